//! Brings a gateway's call counts to the ledgers, many tenants in one command.
//!
//! A report has running totals, so sending it again counts nothing twice. A group that does not respond costs one
//! timeout, and keeps no report from the other groups.

use std::collections::BTreeMap;

use futures::future::join_all;
use model::format::Format;
use model::id::GroupId;
use model::shard::records::RecordStep;
use model::shard::{Command, Outcome, Report};

use super::CHANGE_TIMEOUT;
use super::usage::Usage;
use crate::error::TryError;
use crate::routing::deadline::deadline_in;

/// Most reports in one command.
const BATCH_REPORTS: usize = 128;
/// Batches that one group gets at a time. Its other writes wait while it applies them.
const CONCURRENT_BATCHES: usize = 4;
/// Reports that one group gets at a time in a format without batches.
const CONCURRENT_REPORTS: usize = 16;

impl Usage {
    /// See [`model::tenant::service::Tenancy::report`].
    pub(crate) async fn report(&self, reports: Vec<Report>) -> Vec<Report> {
        let Ok(links) = self.node.links() else {
            return reports;
        };
        let (mut groups, mut failed) = (BTreeMap::<GroupId, Vec<Report>>::new(), Vec::new());
        for report in reports {
            let report = report.in_region(self.node.region);
            match self.regions.ledger_of(&links, report.tenant) {
                Ok(group) => groups.entry(group).or_default().push(report),
                Err(_unknown) => failed.push(report),
            }
            tokio::task::coop::consume_budget().await;
        }
        let sent = groups
            .into_iter()
            .map(|(group, reports)| self.report_to(group, reports));
        failed.extend(join_all(sent).await.into_iter().flatten());
        failed
    }

    /// Returns the reports that the group may lack.
    async fn report_to(&self, group: GroupId, reports: Vec<Report>) -> Vec<Report> {
        let (size, concurrent) = if self.node.writes_format(Format::SPREAD_RECORDS) == Ok(true) {
            (BATCH_REPORTS, CONCURRENT_BATCHES)
        } else {
            (1, CONCURRENT_REPORTS)
        };
        let (mut waves, mut failed) = (reports.chunks(size * concurrent), Vec::new());
        for wave in waves.by_ref() {
            let sent = wave.chunks(size).map(|batch| self.send_batch(group, batch));
            let ends = join_all(sent).await;
            for (batch, end) in wave.chunks(size).zip(&ends) {
                if !matches!(end, Ok(Outcome::Done { changed: 0 })) {
                    failed.extend_from_slice(batch);
                }
            }
            if ends.iter().all(Result::is_err) {
                break;
            }
        }
        failed.extend(waves.flatten().cloned());
        failed
    }

    async fn send_batch(&self, group: GroupId, batch: &[Report]) -> Result<Outcome, TryError> {
        let command = match batch {
            [report] => Command::ReportCalls(report.clone()),
            _ => Command::Records(Box::new(RecordStep::ReportCalls(batch.to_vec()))),
        };
        self.proposer
            .propose_to_group(group, &command, deadline_in(CHANGE_TIMEOUT))
            .await
    }
}
