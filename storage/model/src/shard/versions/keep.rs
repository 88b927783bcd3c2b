//! Which older versions a session keeps: the plan's newest, the good ones, and the last one of each recent day.
//!
//! A version that has lost its reason stays until the session's next write, or until the plan's days end.

use super::list::{self, Listed};
use crate::calendar::Day;
use crate::id::Version;
use crate::shard::retained::{DAILY_RANK, GOOD_RANK};
use crate::shard::{EqualVersions, Live};
use crate::state::StateError;
use crate::tenant::{MAX_REVISIONS, Retention};
use crate::time::UnixMillis;

/// Most good versions of a session. `apply` ignores further ones.
pub const MAX_GOOD_VERSIONS: usize = crate::sharing::MAX_GOOD_VERSIONS;
/// The number of past UTC days whose last version is kept.
pub const KEPT_DAYS: u32 = 7;
/// Most older versions of a session, for all reasons together.
pub const MAX_OLDER_VERSIONS: usize = (MAX_REVISIONS + KEPT_DAYS) as usize + MAX_GOOD_VERSIONS;

const _: () = assert!(
    2 * (MAX_OLDER_VERSIONS + 1) <= u8::MAX as usize,
    "a slot is a byte, and a delta needs two"
);

impl Live {
    /// Whether a write of equal content would leave the older versions as they are.
    ///
    /// # Errors
    /// When the list is damaged.
    pub fn keeps_no_surplus(
        &self,
        retention: Retention,
        now: UnixMillis,
    ) -> Result<bool, StateError> {
        if self.revisions <= retention.revisions_kept() {
            return Ok(true);
        }
        let Some(before) = list::decode(self)? else {
            return Ok(false);
        };
        let mut after = before.clone();
        take_surplus(&mut after, self, retention, now);
        Ok(after == before)
    }

    /// Whether the content that is stored as `stored` is that of `version`.
    pub(in crate::shard) fn is_same_content(
        &self,
        stored: Version,
        equal: &EqualVersions,
        version: Version,
    ) -> bool {
        let mut lost = self.lost_branches.iter();
        let first = equal.first_version(stored);
        // Revisions continue across epochs: 2.3 sorts between 1.7 and 2.9, but was never made.
        version == stored
            || equal.contains(version)
            || ((first..stored).contains(&version)
                && (first.revision..=stored.revision).contains(&version.revision)
                && !lost.any(|branch| branch.contains(version)))
    }

    /// Whether the current version or one of `older` has the content of `other`.
    pub(super) fn has_content(&self, older: &[Listed], other: &Listed) -> bool {
        let first = other.first_version();
        self.equal_versions.first_version(self.version) == first
            || older.iter().any(|listed| listed.first_version() == first)
    }

    pub(super) fn is_on_lost_branch(&self, version: Version) -> bool {
        self.lost_branches
            .iter()
            .any(|branch| branch.contains(version))
    }

    pub(super) fn is_good(&self, stored: Version, equal: &EqualVersions) -> bool {
        let mut good = self.sharing().good_versions.iter().take(MAX_GOOD_VERSIONS);
        good.any(|version| self.is_same_content(stored, equal, *version))
    }
}

impl Listed {
    pub(super) fn is_good(&self, live: &Live) -> bool {
        live.is_good(self.version, &self.equal_versions)
    }

    /// Whether it was the current version at the end of one of the past [`KEPT_DAYS`].
    pub(super) fn is_last_of_day(&self, now: UnixMillis) -> bool {
        self.ends_a_day() && Day::of(now).0 < Day::of(self.replaced).0.saturating_add(KEPT_DAYS)
    }

    fn ends_a_day(&self) -> bool {
        Day::of(self.equal_versions.first_written(self.written)) < Day::of(self.replaced)
    }

    /// Its place among all that its tenant retains. The lowest is trimmed first.
    pub(super) fn rank(&self, live: &Live) -> UnixMillis {
        let later = if self.is_good(live) {
            GOOD_RANK
        } else if self.ends_a_day() {
            DAILY_RANK
        } else {
            0
        };
        UnixMillis(self.replaced.0.saturating_add(later))
    }
}

/// Takes the versions out of `older` that have no reason to stay. Those that stay beside the newest get the plan's
/// present days if these end sooner, because no number of writes pushes them out.
pub(super) fn take_surplus(
    older: &mut Vec<Listed>,
    live: &Live,
    retention: Retention,
    now: UnixMillis,
) -> Vec<Listed> {
    let newest = usize::try_from(retention.revisions_kept()).unwrap_or(usize::MAX);
    let others = ..older.len().saturating_sub(newest);
    let mut days: u32 = 0;
    let surplus = older.extract_if(others, |listed| {
        let end = retention.revision_end(listed.replaced);
        listed.until = listed.until.into_iter().chain(end).min();
        if newest == 0 || listed.until.is_some_and(|until| until <= now) {
            return true;
        }
        if listed.is_good(live) {
            return false;
        }
        // A day can end twice for a session that moves between regions with different log times.
        let stays = listed.is_last_of_day(now) && days < KEPT_DAYS;
        days = days.saturating_add(u32::from(stays));
        !stays
    });
    surplus.collect()
}
