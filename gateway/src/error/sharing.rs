//! The errors of locks, refreshes, rollbacks and saves by site.

use std::time::Duration;

use model::date::format_date;
use model::sharing::SharingRefusal;

use super::{ApiError, Code};

/// Most locks are released long before their end, so `Retry-After` does not name that.
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl ApiError {
    /// Whether a turn has refused the request.
    pub(crate) const fn is_turn(&self) -> bool {
        self.0.is_turn
    }
}

impl From<SharingRefusal> for ApiError {
    fn from(refusal: SharingRefusal) -> Self {
        match refusal {
            SharingRefusal::Locked {
                holder,
                is_turn,
                until,
            } => {
                let mut error = Self::retry(Code::Locked, RETRY_AFTER);
                error.0.is_turn = is_turn.0;
                error.with(|details| {
                    details.holder = Some(holder);
                    details.expires = Some(format_date(until));
                })
            }
            SharingRefusal::LockLost => Code::LockLost.into(),
            SharingRefusal::BaseTooOld => Code::BaseTooOld.into(),
            SharingRefusal::OutdatedGeneration { current } => Self::from(Code::OutdatedGeneration)
                .with(|details| details.generation = Some(current)),
            SharingRefusal::RefreshInterrupted => Code::RefreshInterrupted.into(),
            SharingRefusal::RefreshInProgress => Code::RefreshInProgress.into(),
            SharingRefusal::TooManyWaiters | SharingRefusal::TooManyPlaceholders => {
                Self::new(Code::TooManyRequests, refusal.to_string()).retry_after(RETRY_AFTER)
            }
            SharingRefusal::SpentToken { ref sites } => {
                Self::new(Code::SpentToken, refusal.to_string())
                    .with(|details| details.sites = Some(sites.clone()))
            }
            SharingRefusal::NoGoodVersion(_) => Self::new(Code::NoGoodVersion, refusal.to_string()),
            SharingRefusal::VersionNotKept(_) => {
                Self::new(Code::RevisionNotFound, refusal.to_string())
            }
            SharingRefusal::Invalid(why) => Self::new(Code::InvalidRequest, why),
        }
    }
}
