//! Alerts: one for each episode in which a site needs a login, or ends soon.
//!
//! Only [`SiteTable::check_alerts`] begins and fires an alert. The change that ends the episode resolves it, so the next
//! episode fires again, however soon it begins.

use std::time::Duration;

use bincode::{Decode, Encode};
use primitives::time::UnixMillis;

use super::entry::{Entry, SOON};
use super::table::SiteTable;
use super::types::{Circumstances, Health, HealthReason};

/// How long a site needs a login before its alert fires. An agent may log in by itself meanwhile.
const GRACE: Duration = Duration::from_secs(5);
/// The same while the session is locked, as it is while an agent logs in.
const LOCKED_GRACE: Duration = Duration::from_mins(2);
const AT_ONCE: UnixMillis = UnixMillis(0);

/// The alert of a site's present episode.
#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct Alert {
    health: Health,
    state: AlertState,
}

#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
enum AlertState {
    /// The site needs a login since this time, and its grace is not over.
    Pending(UnixMillis),
    /// It fires when the tenant subscribes to its kind.
    Muted,
    Fired,
}

/// An alert that a check has fired.
pub struct FiredAlert {
    /// The site.
    pub site: String,
    /// [`Health::NeedsLogin`] or [`Health::EndsSoon`].
    pub health: Health,
    /// What has decided the health.
    pub reason: HealthReason,
    /// The end of the site's credentials.
    pub ends: Option<UnixMillis>,
}

/// The result of [`SiteTable::check_alerts`].
#[derive(Default)]
pub struct CheckedAlerts {
    /// Sorted by site.
    pub fired: Vec<FiredAlert>,
    /// When the next check is due, unless the table or the lock changes before.
    pub due: Option<UnixMillis>,
    /// The health of the alerts that wait for a subscription.
    pub muted: Option<Health>,
}

impl SiteTable {
    /// When the first check is due after a change of the table. `None` if only another change can cause an alert.
    #[must_use]
    pub fn alert_due(&self) -> Option<UnixMillis> {
        let due = |entry: &Entry| match entry.details().alert {
            Some(alert) if alert.health == Health::NeedsLogin => self.due_by_time(entry, None),
            _ if entry.details().report.is_some_and(|report| !report.is_ok) => Some(AT_ONCE),
            _ if self.any_in_group(entry, Entry::is_rotating) => Some(AT_ONCE),
            _ => self.due_by_time(entry, None),
        };
        self.listed().filter_map(due).min()
    }

    /// Begins and fires the alerts that are due. `lock_end` is the end of `at.lock`. Alerts of the health `muted` wait.
    pub fn check_alerts(
        &mut self,
        at: Circumstances,
        lock_end: Option<UnixMillis>,
        muted: Option<Health>,
    ) -> CheckedAlerts {
        self.resolve_alerts(&at);
        let (mut checked, mut alerts) = (CheckedAlerts::default(), Vec::new());
        for entry in self.listed() {
            let ((health, reason), ends) = (self.health_of(entry, &at), self.end_of(entry));
            let known = entry.details().alert.filter(|alert| alert.health == health);
            let since = match (health, known.map(|alert| alert.state)) {
                (Health::Ok | Health::Unknown, _) | (_, Some(AlertState::Fired)) => continue,
                (Health::EndsSoon, _) | (_, Some(AlertState::Muted)) => None,
                (_, Some(AlertState::Pending(since))) => Some(since),
                (_, None) if reason == HealthReason::End => ends,
                (_, None) => Some(at.now),
            };
            let state = match since {
                Some(since) if at.now < end_of_grace(since, lock_end) => AlertState::Pending(since),
                _ if muted == Some(health) => {
                    checked.muted = muted;
                    AlertState::Muted
                }
                _ => {
                    let site = entry.site.clone();
                    checked.fired.push(FiredAlert {
                        site,
                        health,
                        reason,
                        ends,
                    });
                    AlertState::Fired
                }
            };
            alerts.push((entry.site.clone(), Alert { health, state }));
        }
        for (site, alert) in alerts {
            self.entry(&site).details_mut().alert = Some(alert);
        }
        let interruption = lock_end.filter(|_| self.entries.iter().any(Entry::is_rotating));
        let by_time = self
            .listed()
            .filter_map(|entry| self.due_by_time(entry, lock_end));
        checked.due = by_time.chain(interruption).min();
        checked
    }

    /// Removes the alerts of the sites whose health has improved.
    pub(super) fn resolve_alerts(&mut self, at: &Circumstances) {
        let has_improved = |entry: &&Entry| {
            entry.details().alert.is_some_and(|alert| {
                let (health, _) = self.health_of(entry, at);
                health != alert.health && health != Health::NeedsLogin
            })
        };
        let improved = self.entries.iter().filter(has_improved);
        let sites: Vec<String> = improved.map(|entry| entry.site.clone()).collect();
        for site in sites {
            self.entry(&site).details_mut().alert = None;
        }
    }

    fn due_by_time(&self, entry: &Entry, lock_end: Option<UnixMillis>) -> Option<UnixMillis> {
        match entry
            .details()
            .alert
            .map(|alert| (alert.health, alert.state))
        {
            None => self.end_of(entry).map(|end| end.minus(SOON)),
            Some((_, AlertState::Pending(since))) => Some(end_of_grace(since, lock_end)),
            Some((Health::EndsSoon, _)) => self.end_of(entry),
            Some(_) => None,
        }
    }
}

fn end_of_grace(since: UnixMillis, lock_end: Option<UnixMillis>) -> UnixMillis {
    lock_end
        .unwrap_or(since)
        .clamp(since.plus(GRACE), since.plus(LOCKED_GRACE))
}
