//! Why a named session logs no agent in, although none of its sites needs a login.

use std::time::Duration;

use bincode::{Decode, Encode};
use primitives::time::UnixMillis;

use super::table::SiteTable;

/// How long the removal of a site is shown. It is also how a user gives up a login, so it raises no alert.
const REMOVAL_NOTICE: Duration = Duration::from_hours(7 * 24);

/// What is wrong with a named session as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Unusable {
    /// Its expiry has passed.
    Expired,
    /// It has no cookies and no storage.
    Empty,
    /// Within the last week, a save has removed a site that had worked.
    SiteRemoved,
}

impl Unusable {
    /// The word in the API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::Empty => "empty",
            Self::SiteRemoved => "site_removed",
        }
    }
}

impl SiteTable {
    /// What the table shows of [`Unusable`].
    #[must_use]
    pub fn unusable(&self, now: UnixMillis) -> Option<Unusable> {
        let (mut is_empty, mut removed) = (!self.is_encrypted(), None);
        for entry in &self.entries {
            if entry.is_stored() {
                is_empty = false;
            } else {
                removed = removed.max(entry.details().removed);
            }
        }
        if is_empty {
            return Some(Unusable::Empty);
        }
        (now < removed?.plus(REMOVAL_NOTICE)).then_some(Unusable::SiteRemoved)
    }

    /// Whether [`Self::unusable`] has a result at some time.
    #[must_use]
    pub fn may_be_unusable(&self) -> bool {
        self.unusable(UnixMillis(0)).is_some()
    }
}
