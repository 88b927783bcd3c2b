//! The end of a run: writes to every shard, runs all checkers and writes the report.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use futures::future::join_all;
use kit::SHARDS;
use model::id::SessionId;
use model::placement::ShardTable;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::{Scenario, TimelineEntry, Verdicts};
use crate::checker::coverage::count_writes_during;
use crate::checker::secrets::{Scan, Secrets};
use crate::checker::{self, Finding, OutcomeCounts, ledger, moves, replicas};
use crate::history::{Action, Operation, OperationOutcome};
use crate::report::{self, ReportData, RunResult};
use crate::workload::{Client, ClientRequest};

/// The client number of the operations at the end of a run.
const AUDITOR: usize = 9999;
/// Number of sessions that are read at the same time at the end.
const PARALLEL_READS: usize = 32;
/// Upper bound of creations to get a session into a shard that has none.
const MAX_CREATIONS: u64 = 400;
/// Number of sessions on a page of a list.
const PAGE_SIZE: usize = 1000;

/// What the end of a run collects.
#[derive(Default)]
struct Audit {
    findings: Vec<Finding>,
    notes: Vec<String>,
    /// Number of the last operation that was sent at the end of the run.
    number: u64,
}

impl Audit {
    fn found(&mut self, checker: &'static str, text: impl Into<String>) {
        self.findings.push(Finding {
            checker,
            session: None,
            text: text.into(),
        });
    }

    fn next(&mut self, action: Action, session: &str) -> ClientRequest {
        self.number += 1;
        ClientRequest {
            client: AUDITOR,
            number: self.number,
            action,
            session: session.to_owned(),
            bytes: 100,
            expires: None,
            seen: None,
            due: Instant::now(),
        }
    }
}

impl Scenario {
    /// Runs the checks and writes the report.
    ///
    /// # Panics
    /// The folder of the run cannot be written.
    pub async fn finish(mut self) -> Verdicts {
        let mut audit = Audit::default();
        self.end_faults(self.history.now());
        let client = Client {
            budget: self.rules.recovery,
            ..self.client(self.target.gateways())
        };
        let table = self.target.table().await;
        let table = table.unwrap_or_else(|| ShardTable::new(SHARDS));
        self.write_everywhere(&client, &table, &mut audit).await;
        self.note("a write in each shard");
        for load in &mut self.loads {
            load.finish().await;
        }
        let quiet = self.history.now();
        self.note("load ended");
        self.read_everything(&client, &mut audit).await;
        self.count_creations(&mut audit).await;
        self.compare_replicas(&mut audit).await;
        self.scan_for_secrets(&mut audit).await;
        self.conclude(audit, &table, quiet)
    }

    /// Writes the report of a run that ended with a panic. It sends no more requests to the nodes.
    fn conclude_after_panic(&mut self) {
        let mut audit = Audit::default();
        audit.found(
            "run",
            "the run ended before its checks, because an assertion failed or a wait timed out",
        );
        let now = self.history.now();
        self.end_faults(now);
        self.conclude(audit, &ShardTable::new(SHARDS), now);
    }

    fn end_faults(&self, at: u64) {
        for mark in self.timeline.lock().iter_mut().filter(|mark| mark.is_fault) {
            mark.to.get_or_insert(at);
        }
    }

    /// Checks that every shard takes a write within the time for recovery.
    async fn write_everywhere(&self, client: &Client, table: &ShardTable, audit: &mut Audit) {
        let mut known_sessions: BTreeMap<u16, String> = BTreeMap::new();
        for operation in self.history.operations().into_iter().rev() {
            let deleted = operation.action == Action::Delete;
            if let (Ok(id), false) = (operation.session.parse(), deleted) {
                let shard = shard_of(id, table);
                known_sessions.entry(shard).or_insert(operation.session);
            }
        }
        let deadline = Instant::now() + self.rules.recovery;
        let writes = (0..table.shards()).map(|shard| {
            let put = known_sessions
                .get(&shard)
                .map(|session| audit.next(Action::Put, session));
            let creates: Vec<ClientRequest> = (0..MAX_CREATIONS)
                .map(|_| audit.next(Action::Create, ""))
                .collect();
            async move {
                if let Some(put) = put {
                    let (operation, _) = client.perform(put).await;
                    if operation.is_acknowledged() {
                        return true;
                    }
                }
                // The session was deleted, or the shard has none. New ids are random, so some belong to this shard.
                for create in creates {
                    if Instant::now() >= deadline {
                        return false;
                    }
                    let (operation, _) = client.perform(create).await;
                    let id = operation.session.parse();
                    if operation.is_acknowledged()
                        && id.is_ok_and(|id| shard_of(id, table) == shard)
                    {
                        return true;
                    }
                }
                false
            }
        });
        let writes: Vec<_> = writes.collect();
        for (shard, written) in join_all(writes).await.into_iter().enumerate() {
            if !written {
                let limit = self.rules.recovery;
                audit.found(
                    "recovery",
                    format!("shard {shard} took no write within {limit:?} after the faults"),
                );
            }
        }
    }

    /// Reads every session a last time, with a linearizable read.
    async fn read_everything(&self, client: &Client, audit: &mut Audit) {
        let operations = self.history.operations();
        let sessions: BTreeSet<String> = operations.into_iter().map(|it| it.session).collect();
        let reads: Vec<ClientRequest> = sessions
            .iter()
            .filter(|session| !session.is_empty())
            .map(|session| audit.next(Action::Read, session))
            .collect();
        for batch in reads.chunks(PARALLEL_READS) {
            let reads = batch.iter().map(|ask| client.perform(ask.clone()));
            for (operation, _) in join_all(reads).await {
                if operation.outcome != OperationOutcome::Ok {
                    audit.findings.push(Finding {
                        checker: "recovery",
                        session: Some(operation.session),
                        text: format!(
                            "cannot be read at the end: {:?} {:?}",
                            operation.status, operation.code
                        ),
                    });
                }
            }
        }
    }

    /// Checks that each creation is in the list of all sessions as often as it must be.
    async fn count_creations(&self, audit: &mut Audit) {
        let mut names = Vec::new();
        let mut cursor = String::new();
        loop {
            match self.page(&cursor).await {
                Some((more, next)) => {
                    names.extend(more);
                    match next {
                        Some(next) => cursor = next,
                        None => break,
                    }
                }
                None => return audit.found("ledger", "the list of all sessions cannot be read"),
            }
        }
        for text in ledger::creations(&self.history.operations(), &names) {
            audit.found("ledger", text);
        }
    }

    /// The names on one page of the list of all sessions, and the cursor of the next page.
    async fn page(&self, cursor: &str) -> Option<(Vec<String>, Option<String>)> {
        for gateway in self.target.gateways() {
            let url = format!("{gateway}/api/v2/sessions?limit={PAGE_SIZE}&cursor={cursor}");
            let request = self.target.http.get(url).bearer_auth(&self.target.api_key);
            let Ok(response) = request.send().await else {
                continue;
            };
            let Ok(body) = response.json::<serde_json::Value>().await else {
                continue;
            };
            let Some(sessions) = body["sessions"].as_array() else {
                continue;
            };
            let names = sessions.iter().filter_map(|it| it["name"].as_str());
            let next = body["nextCursor"].as_str().map(str::to_owned);
            return Some((names.map(str::to_owned).collect(), next));
        }
        None
    }

    async fn compare_replicas(&self, audit: &mut Audit) {
        let comparison = replicas::until_equal(&self.target, self.rules.recovery).await;
        for text in comparison.different.iter().chain(&comparison.incomplete) {
            audit.found("replicas", text.as_str());
        }
        for (group, index, keys, count) in &comparison.equal {
            audit.notes.push(format!(
                "{group}: {count} replicas equal at index {index}, {keys} keys"
            ));
        }
    }

    async fn scan_for_secrets(&self, audit: &mut Audit) {
        let secrets = Secrets::new(self.document.secret());
        let mut scan = Scan::default();
        secrets.scan_bytes("an error answer", &self.errors.lock(), &mut scan);
        for position in 0..self.target.nodes.len() {
            for path in ["/metrics", "/readyz", "/admin/v1/cluster"] {
                let page = self
                    .target
                    .admin_page(position, path)
                    .await
                    .unwrap_or_default();
                secrets.scan_bytes(
                    &format!("{path} of node {position}"),
                    page.as_bytes(),
                    &mut scan,
                );
            }
        }
        let folders = self.target.folders.clone();
        let walk = spawn_blocking(move || {
            let walked = secrets.scan_folders(&folders, &mut scan);
            (walked, scan)
        });
        let (walked, scan) = walk.await.expect("the scan does not panic");
        if let Err(error) = walked {
            audit.found("secrets", format!("not all files could be read: {error}"));
        }
        if scan.files == 0 {
            audit.found("secrets", "no file was scanned");
        }
        for text in &scan.found {
            audit.found("secrets", text.as_str());
        }
        let mebibytes = scan.bytes >> 20;
        audit.notes.push(format!(
            "{} files of {mebibytes} MiB scanned for secrets",
            scan.files
        ));
    }

    /// Runs the checkers on the history and writes the report. `quiet` is when the load ended, in microseconds of the
    /// history.
    fn conclude(&mut self, mut audit: Audit, table: &ShardTable, quiet: u64) -> Verdicts {
        self.concluded = true;
        let operations = self.history.operations();
        let check = match self.rules.moves {
            true => moves::check,
            false => checker::check,
        };
        let (found, undecided) = check(&operations, self.rules.expiry_tolerance);
        audit.findings.splice(0..0, found);
        let marks = self.timeline.lock().clone();
        let mut coverage = self.coverage.lock().clone();
        for session in undecided {
            coverage.claim(format!("the order of session {session} was decided"), false);
        }
        let load: Vec<Operation> = operations
            .iter()
            .filter(|it| it.client != AUDITOR)
            .cloned()
            .collect();
        let counts = checker::count_outcomes(&load);
        let first_fault = marks
            .iter()
            .filter(|mark| mark.is_fault)
            .map(|mark| mark.from)
            .min();
        if let Some(first) = first_fault {
            let rules = &self.rules;
            let faults = marks.iter().filter(|mark| mark.is_fault);
            let spans: Vec<_> = faults
                .map(|mark| mark.from..=mark.to.unwrap_or(u64::MAX))
                .collect();
            let met = count_writes_during(&load, &spans);
            let least = rules.min_writes_under_fault;
            let claim = format!("{met} writes succeeded while a fault was there, at least {least}");
            coverage.claim(claim, met >= least);
            let later = first..=u64::MAX;
            let met = count_writes_during(&load, &[later]);
            let least = rules.min_writes_after_fault;
            let claim = format!("{met} writes succeeded after the first fault, at least {least}");
            coverage.claim(claim, met >= least);
        }
        let gaps = checker::longest_gaps(&load, table, first_fault.unwrap_or(0), quiet);
        let longest = gaps.iter().max_by_key(|(_, gap)| **gap);
        let longest_gap = longest.map_or((String::new(), Duration::ZERO), |(shard, gap)| {
            (shard.clone(), *gap)
        });
        self.check_rules(&mut audit, &longest_gap, counts);
        let line = RunResult {
            scenario: self.name.clone(),
            seed: self.seed,
            faults: faults(&marks),
            checked: checked(),
            operations: load.len() as u64,
            ok: counts.ok,
            fail: counts.fail,
            unknown: counts.unknown,
            longest_gap_ms: u64::try_from(longest_gap.1.as_millis()).unwrap_or(u64::MAX),
            property: audit.findings.is_empty(),
            coverage: coverage.missing().is_empty(),
            seconds: self.begun.elapsed().as_secs_f64(),
            commit: kit::variable("CHAOS_COMMIT"),
        };
        let report = self.write(&line, &audit, &coverage, &load, &marks, &gaps);
        Verdicts {
            findings: audit.findings,
            missing: coverage.missing(),
            outcomes: counts,
            longest_gap,
            report,
            repeat_command: self.repeat_command.clone(),
        }
    }

    /// Checks the limits that this scenario has of its own.
    fn check_rules(
        &self,
        audit: &mut Audit,
        longest_gap: &(String, Duration),
        counts: OutcomeCounts,
    ) {
        if let Some(bound) = self.rules.longest_gap
            && longest_gap.1 > bound
        {
            let (shard, gap) = longest_gap;
            audit.found(
                "gap",
                format!("{shard} took no write for {gap:?}, the bound is {bound:?}"),
            );
        }
        if !self.rules.failures_allowed && counts.fail + counts.unknown > 0 {
            audit.found(
                "failures",
                format!(
                    "careful clients saw {} failed and {} unknown requests",
                    counts.fail, counts.unknown
                ),
            );
        }
    }

    fn write(
        &self,
        line: &RunResult,
        audit: &Audit,
        coverage: &checker::coverage::Coverage,
        load: &[Operation],
        marks: &[TimelineEntry],
        gaps: &BTreeMap<String, Duration>,
    ) -> PathBuf {
        let history = self.folder.join("history.jsonl");
        self.history
            .save(&history)
            .expect("the history can be written");
        let seen = self.sampler.take();
        let page = ReportData {
            line,
            repeat_command: self.repeat_command.clone(),
            findings: &audit.findings,
            notes: &audit.notes,
            claims: coverage.claims(),
            operations: load,
            timeline: marks,
            samples: &seen.samples,
            usage: &seen.usage,
            gaps,
        };
        let path = self.folder.join("report.html");
        std::fs::write(&path, report::page(&page)).expect("the report can be written");
        if let Some(results) = kit::variable::<String>("CHAOS_RESULTS") {
            line.append(results.as_ref())
                .expect("the results can be written");
        }
        path
    }
}

impl Drop for Scenario {
    fn drop(&mut self) {
        if !self.concluded && std::thread::panicking() {
            self.conclude_after_panic();
        }
    }
}

fn shard_of(id: SessionId, table: &ShardTable) -> u16 {
    table.shard_of(id.slot()).0
}

/// The labels of the injected faults, each once.
fn faults(marks: &[TimelineEntry]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let faults = marks
        .iter()
        .filter(|mark| mark.is_fault && mark.doubt.is_none());
    let labels = faults.map(|mark| mark.label.clone());
    labels.filter(|label| seen.insert(label.clone())).collect()
}

/// The names of the checkers, for the table of results.
fn checked() -> Vec<String> {
    [
        "linearizable",
        "versions",
        "ledger",
        "expiry",
        "replicas",
        "secrets",
        "recovery",
    ]
    .map(str::to_owned)
    .to_vec()
}
