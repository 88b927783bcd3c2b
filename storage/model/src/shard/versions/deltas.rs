//! `ExpandDelta`: replaces a delta by its whole body. Since format 15.
//!
//! A base has values that later versions have replaced, so it must not outlive the `revisionDays` of its own version.
//! Shortly before, the leader expands all deltas of the session. It builds no delta that could apply after that time, so
//! none finds another base than its own.

use std::time::Duration;

use bincode::{Decode, Encode};

use super::BodyPlace;
use super::list::{self, EarlyRows, Listed};
use crate::codec::{self, Blob};
use crate::id::{SessionKey, Version};
use crate::shard::{Body, Live, Outcome, Record};
use crate::state::{StateError, StateRead, StateWrite};
use crate::time::UnixMillis;

/// How long before the end of a base its deltas may be expanded. Less than the shortest `revisionDays`.
pub const EXPANSION_LEAD: Duration = Duration::from_hours(12);

/// Changes how one version is stored, and nothing that a client sees.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ExpandDelta {
    /// A session, a copy, or a deleted session.
    pub key: SessionKey,
    /// The version of its [`newest_delta`], and the whole sealed body. `None` ends the expansion if no delta is left.
    pub whole: Option<(Version, Blob)>,
}

impl Live {
    /// Notes the end of the base that comes with the body of another record.
    pub(in crate::shard) fn take_base_of(&mut self, other: &Self) {
        let end = other.versions().bases_until;
        self.edit_versions(|versions| {
            versions.bases_until = versions.bases_until.into_iter().chain(end).min();
        });
    }

    /// Whether its deltas are to be expanded at this time.
    #[must_use]
    pub fn must_expand(&self, at: UnixMillis) -> bool {
        self.versions()
            .bases_until
            .is_some_and(|until| until <= at.plus(EXPANSION_LEAD))
    }
}

/// The newest version that is stored as a delta. An older one may hold its base.
///
/// # Errors
/// When the state cannot be read.
pub fn newest_delta(
    state: &impl StateRead,
    key: SessionKey,
    live: &Live,
) -> Result<Option<(Version, BodyPlace)>, StateError> {
    let older = list::decode(live)?.unwrap_or_default();
    let older = older
        .iter()
        .map(|listed| (listed.version, listed.place(key)));
    for (version, place) in older.chain([(live.version, live.body_place(key))]).rev() {
        if matches!(place.as_stored(state)?, Some(Body::Delta { .. })) {
            return Ok(Some((version, place)));
        }
    }
    Ok(None)
}

impl ExpandDelta {
    pub(in crate::shard) fn apply(
        &self,
        state: &mut impl StateWrite,
        now: UnixMillis,
    ) -> Result<Outcome, StateError> {
        let key = self.key;
        let mut record = Record::load(state, key.tenant, key.session)?;
        let Some(live) = record
            .as_mut()
            .and_then(Record::content_mut)
            .filter(|live| live.must_expand(now))
        else {
            return Ok(Outcome::Done { changed: 0 });
        };
        match (newest_delta(state, key, live)?, &self.whole) {
            (None, _) => live.edit_versions(|versions| versions.bases_until = None),
            (Some((newest, place)), Some((version, body))) if newest == *version => {
                state.put(place.0, codec::encode(&Body::Inline(body.clone())));
                release_base(state, key, live, place)?;
            }
            (Some(_), _) => return Ok(Outcome::Done { changed: 0 }),
        }
        if let Some(record) = record {
            record.put(state, key);
        }
        Ok(Outcome::Done { changed: 1 })
    }
}

/// Notes that the body in this place is whole, and deletes its base unless another version needs it.
fn release_base(
    state: &mut impl StateWrite,
    key: SessionKey,
    live: &mut Live,
    place: BodyPlace,
) -> Result<(), StateError> {
    let (mut older, mut base) = (list::decode(live)?.unwrap_or_default(), None);
    if let Some(listed) = older.iter_mut().find(|listed| listed.place(key) == place) {
        base = listed.base.take();
        list::store(state, key, live, &older, EarlyRows::Stay);
    } else {
        live.edit_versions(|versions| base = versions.base.take());
    }
    let mut needed = older
        .iter()
        .flat_map(Listed::slots)
        .chain(live.versions().slots());
    if let Some(base) = base.filter(|base| needed.all(|slot| slot != *base)) {
        state.delete(BodyPlace::of_slot(key, base).0);
    }
    Ok(())
}
