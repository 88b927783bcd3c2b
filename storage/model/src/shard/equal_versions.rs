//! Writes that leave a session's content as it is. They raise the version, but store no body and keep no older version.
//!
//! The record of the content lists the versions that have it. The list becomes part of the older version when the
//! content is replaced, and travels with moves, copies and backups. It names only versions that were made, so a version
//! of a lost branch never gets another content.

use crate::format::Format;
use crate::id::{RequestId, SessionId, TenantId, Version};
use crate::shard::{IdempotencyTag, Live, RequestTag, WriteGuard};
use crate::tagged::Added;
use crate::tagged_fields;
use crate::tenant::Policy;
use crate::time::UnixMillis;

/// Most epochs whose versions one content lists. The oldest are dropped.
const MAX_EPOCHS: usize = 16;

/// A write whose content is that of the expected version. The fields are those of
/// [`Command::Update`](crate::shard::Command::Update).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Touch {
    /// The session's owner.
    pub tenant: TenantId,
    /// The session.
    pub session: SessionId,
    /// The request.
    pub request: RequestTag,
    /// The client's idempotency key, if it sent one.
    pub idempotency: Option<IdempotencyTag>,
    /// The version that has the content.
    pub expected: Version,
    /// The request that makes the expected version, if that was not applied yet.
    pub predecessor: Option<RequestId>,
    /// The expiry in the content, if it has one.
    pub expires: Option<UnixMillis>,
    /// The settings of the tenant that `apply` needs.
    pub policy: Policy,
    /// What the write expects of the sharing state, and changes there.
    pub guard: Added<Option<Box<WriteGuard>>>,
}

tagged_fields!(Touch {
    1: tenant, 2: session, 3: request, 4: idempotency, 5: expected, 6: predecessor, 7: expires, 8: policy
} optional { 9: guard });

/// Versions of one epoch that follow each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct VersionRange {
    first: Version,
    last: Version,
}

tagged_fields!(VersionRange { 1: first, 2: last } optional {});

/// The write that brought a content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FirstWrite {
    version: Version,
    time: UnixMillis,
}

tagged_fields!(FirstWrite { 1: version, 2: time } optional {});

/// Versions that have one content. It is empty until a [`Touch`] or a new epoch repeats that content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EqualVersions {
    /// The oldest first.
    ranges: Vec<VersionRange>,
    /// All versions since this write have the content, but those of lost branches.
    first_write: Option<Box<FirstWrite>>,
}

tagged_fields!(EqualVersions { 1: ranges } optional { 2: first_write });

impl EqualVersions {
    /// Whether nothing has repeated the content.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.ranges.is_empty() && self.first_write.is_none()
    }

    /// The version that brought the content whose last version is `last`.
    #[must_use]
    pub fn first_version(&self, last: Version) -> Version {
        self.first_write
            .as_ref()
            .map_or(last, |first| first.version)
    }

    /// When the content came that was last written at `last`.
    pub(super) fn first_written(&self, last: UnixMillis) -> UnixMillis {
        self.first_write.as_ref().map_or(last, |first| first.time)
    }

    /// Notes the write that brought the content.
    pub(super) fn begin_at(&mut self, version: Version, time: UnixMillis) {
        self.first_write = Some(Box::new(FirstWrite { version, time }));
    }

    /// Whether a version is among them.
    #[must_use]
    pub fn contains(&self, version: Version) -> bool {
        self.range_of(version).is_some()
    }

    /// Whether a version of any epoch with this revision is among them.
    #[must_use]
    pub fn contains_revision(&self, revision: u64) -> bool {
        let mut ranges = self.ranges.iter();
        ranges.any(|range| (range.first.revision..=range.last.revision).contains(&revision))
    }

    /// The first version of its epoch that has the content of `version`.
    pub(super) fn first_like(&self, version: Version) -> Version {
        self.range_of(version).map_or(version, |range| range.first)
    }

    /// Adds the current version and the next one.
    pub(super) fn repeat(&mut self, current: Version) {
        let last = current.next();
        match self.ranges.last_mut() {
            Some(range) if range.last == current => range.last = last,
            Some(_) | None => self.ranges.push(VersionRange {
                first: current,
                last,
            }),
        }
        if self.ranges.len() > MAX_EPOCHS {
            self.ranges.remove(0);
        }
    }

    fn range_of(&self, version: Version) -> Option<&VersionRange> {
        let mut ranges = self.ranges.iter();
        ranges.find(|range| (range.first..=range.last).contains(&version))
    }
}

impl Live {
    /// Call this before the session gets another version with the same content. Its good versions then still name that
    /// content. A session from another region may have some before this shard has their format.
    pub(super) fn remember_first_write(&mut self, format: Format) {
        let is_stored = format >= Format::VERSION_LISTS || !self.sharing().good_versions.is_empty();
        if is_stored && self.equal_versions.first_write.is_none() {
            self.equal_versions.begin_at(self.version, self.updated);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn only_versions_that_were_made_are_listed_and_of_the_newest_epochs() {
        let mut equal = EqualVersions::default();
        equal.repeat(Version::new(1, 3));
        equal.repeat(Version::new(1, 4));
        assert_eq!(
            codec::encode(&equal).as_ref(),
            [6, 1, 1, 1, 1, 3, 2, 1, 5, 0, 0]
        );
        equal.repeat(Version::new(3, 5));
        let listed = |epoch, revision| equal.contains(Version::new(epoch, revision));
        assert!(listed(1, 3) && listed(1, 5) && listed(3, 5) && listed(3, 6));
        assert!(!listed(1, 2) && !listed(1, 6) && !listed(2, 5) && !listed(3, 4));
        for epoch in 4..100 {
            equal.repeat(Version::new(epoch, 6));
        }
        assert_eq!(equal.ranges.len(), MAX_EPOCHS);
        assert!(equal.contains(Version::new(99, 7)));
    }
}
