//! The newest report of each process about each session, on the session's leader.
//!
//! It lets one command store the counts of all nodes. The reporters keep their counts, so a report may be evicted.

use std::collections::BTreeMap;
use std::time::Duration;

use model::id::{GroupId, SessionId, SessionKey};
use tokio::time::Instant;

use super::budget::Budget;
use super::report::Report;

/// A process that runs has its counts stored before its report is this old.
const ORPHAN_AFTER: Duration = Duration::from_secs(90);

struct Held {
    report: Report,
    group: GroupId,
    received: Instant,
}

/// Reports by session and reporter.
pub(super) struct Received {
    reports: BTreeMap<(SessionKey, u64), Held>,
    budget: Budget,
}

impl Received {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self {
            reports: BTreeMap::new(),
            budget: Budget::new(max_bytes),
        }
    }

    /// Keeps a report, unless a newer one is there. Other sessions of its tenant make room for it.
    pub(super) fn hold(&mut self, group: GroupId, report: &Report) {
        let id = (report.key, report.reporter);
        if self
            .reports
            .get(&id)
            .is_some_and(|held| held.report.stamp >= report.stamp)
        {
            return;
        }
        self.remove(id);
        while !self.budget.take(report.key.tenant, report.weight()) {
            let Some(other) = self.next_of_tenant(report.key) else {
                return;
            };
            self.remove(other);
        }
        let (report, received) = (report.clone(), Instant::now());
        self.reports.insert(
            id,
            Held {
                report,
                group,
                received,
            },
        );
    }

    /// A report about the tenant's next session, or else its first. Ids are random, so this is a random choice.
    fn next_of_tenant(&self, key: SessionKey) -> Option<(SessionKey, u64)> {
        let first = SessionKey::new(key.tenant, SessionId::FIRST);
        [(key, u64::MAX), (first, 0)].into_iter().find_map(|from| {
            let (&(other, reporter), _) = self.reports.range(from..).next()?;
            (other.tenant == key.tenant && other != key).then_some((other, reporter))
        })
    }

    fn remove(&mut self, id: (SessionKey, u64)) {
        if let Some(Held { report, .. }) = self.reports.remove(&id) {
            self.budget.give_back(report.key.tenant, report.weight());
        }
    }

    /// The reports about a session.
    pub(super) fn of(&self, key: SessionKey) -> Vec<Report> {
        let reports = self.reports.range((key, 0)..=(key, u64::MAX));
        reports.map(|(_, held)| held.report.clone()).collect()
    }

    /// Drops a report whose counts are stored, or an older one. Open counts stay for the client that has asked for them.
    pub(super) fn release(&mut self, stored: &Report) {
        let id = (stored.key, stored.reporter);
        let is_included = |held: &Held| held.report.stamp <= stored.stamp;
        if stored.open.is_empty() && self.reports.get(&id).is_some_and(is_included) {
            self.remove(id);
        }
    }

    pub(super) fn forget(&mut self, key: SessionKey) {
        for report in self.of(key) {
            self.remove((key, report.reporter));
        }
    }

    /// Takes the reports whose process has ended, or has reported to another leader since.
    pub(super) fn take_orphans(&mut self) -> BTreeMap<GroupId, Vec<Report>> {
        let (now, mut orphans) = (Instant::now(), BTreeMap::<_, Vec<_>>::new());
        let old = self
            .reports
            .extract_if(.., |_, held| held.received + ORPHAN_AFTER <= now);
        for ((key, _), held) in old {
            self.budget.give_back(key.tenant, held.report.weight());
            orphans.entry(held.group).or_default().push(held.report);
        }
        orphans
    }
}
