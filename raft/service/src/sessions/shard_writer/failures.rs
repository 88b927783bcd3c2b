//! The failures that holders have reported with the release of a lock, so that the waiters need not repeat them.
//!
//! They exist in this leader's memory only, so a new leader knows none. The placeholders of a free name have different
//! ids, but the gateway gives them one slot. The failure of a free name is therefore stored under the name.

use std::time::Duration;

use interface::LockFailure;
use model::id::{SessionKey, TenantId};
use model::lru::Lru;
use model::name::SessionName;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::share::ShareRound;
use crate::routing::wire::name_check::NameCheck;

/// How long grants show a failure.
const FAILURE_TTL: Duration = Duration::from_mins(2);
/// Most remembered failures. They take about 8 MiB.
const MAX_FAILURES: usize = 10_000;

#[derive(PartialEq, Eq, Hash)]
enum Subject {
    Session(SessionKey),
    FreeName(TenantId, SessionName),
}

impl Subject {
    fn session_of(round: &ShareRound<'_>) -> Option<Self> {
        round.live.map(|_| Self::Session(round.job.session_key()))
    }

    fn name_of(round: &ShareRound<'_>) -> Option<Self> {
        let name = round.job.name.and_then(NameCheck::addressed_name)?;
        Some(Self::FreeName(round.job.request.tenant, name.clone()))
    }
}

struct Reported {
    message: String,
    at: Instant,
}

/// The last failure of each session or free name.
#[derive(Default)]
pub(super) struct Failures(Mutex<Lru<Subject, Reported, MAX_FAILURES>>);

impl Failures {
    /// Remembers the failure in a holder's release, if it has one.
    pub(super) fn note(&self, round: &ShareRound<'_>) {
        if let Some(failure) = &round.job.request.options.failure
            && let Some(subject) = Subject::session_of(round).or_else(|| Subject::name_of(round))
        {
            let (message, at) = (failure.message.clone(), Instant::now());
            self.0.lock().insert(subject, Reported { message, at });
        }
    }

    /// The failure for a grant.
    pub(super) fn recent(&self, round: &ShareRound<'_>) -> Option<LockFailure> {
        let of_session = Subject::session_of(round).and_then(|session| self.get(&session));
        of_session.or_else(|| {
            let mut failure = self.get(&Subject::name_of(round)?)?;
            if !round.job.sees_placeholder() {
                failure.message.clear();
            }
            Some(failure)
        })
    }

    fn get(&self, subject: &Subject) -> Option<LockFailure> {
        let mut all = self.0.lock();
        let reported = all.peek(subject)?;
        let (message, age) = (reported.message.clone(), reported.at.elapsed());
        if age >= FAILURE_TTL {
            all.remove(subject);
            return None;
        }
        Some(LockFailure { message, age })
    }
}
