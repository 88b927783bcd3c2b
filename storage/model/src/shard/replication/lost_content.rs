//! Gives a session the content of a lost branch, once a client or an operator has chosen it. The session gets a new
//! epoch, so a version never identifies two contents.

use super::refresh_position;
use crate::calendar::Day;
use crate::codec::Blob;
use crate::format::Format;
use crate::id::{RegionId, SessionKey, Version};
use crate::shard::moves::{self, PendingMove};
use crate::shard::record::{Body, Live, Record, Tombstone};
use crate::shard::{
    Event, EventKind, SessionTransfer, TenantCounters, alerts, blind_index, chunk, redirects,
    sweep, versions, write,
};
use crate::state::{StateError, StateWrite};
use crate::tenant::Policy;
use crate::time::UnixMillis;

/// The content of the version that was chosen on the lost branch.
#[derive(Clone, Copy)]
pub(super) struct LostContent<'a> {
    pub(super) live: &'a Live,
    pub(super) body: &'a Body,
    /// What the session shows as the time of its last write.
    pub(super) updated: UnixMillis,
    /// Whether the site table in `live` was made from the session's own, and so knows all its refreshes.
    pub(super) continues_table: bool,
}

/// Keeps what only a table from another branch invalidates: the answers, and earlier versions as bases.
fn continue_table(live: &mut Live, other: &Live) {
    if let Some(sharing) = live.sharing.as_deref_mut() {
        sharing.answers.clone_from(&other.sharing().answers);
        sharing.chosen_epoch = other.sharing().chosen_epoch;
    }
}

/// Gives a session the content of the lost branch, in a new epoch. Its own content is kept as an older version.
pub(super) fn take_lost_content(
    state: &mut impl StateWrite,
    key: SessionKey,
    mut live: Live,
    LostContent {
        live: other,
        body,
        updated,
        continues_table,
    }: LostContent<'_>,
    policy: Policy,
    now: UnixMillis,
    events: &mut Vec<Event>,
) -> Result<(), StateError> {
    let released = versions::archive_current(state, key, &mut live, body, policy.retention, now)?;
    chunk::add_references(state, body.chunks())?;
    released.apply(state, key.tenant)?;
    write::cancel_expiry(state, key.tenant, key.session, live.expires);
    let mut counters = TenantCounters::today(state, key.tenant, Day::of(now))?;
    counters.written(live.plain_bytes, other.plain_bytes);
    counters.put(state, key.tenant);
    blind_index::update_tokens(state, key, &live.index_tokens, &other.index_tokens)?;
    alerts::leave(state, key, &live);
    let epoch = live
        .highest_epoch
        .max(other.highest_epoch)
        .max(live.version.epoch);
    let epoch = epoch.saturating_add(1);
    live.take_table_of(other, epoch);
    if continues_table {
        continue_table(&mut live, other);
    }
    live.set_note(other.note());
    live.take_base_of(other);
    versions::note_good_versions(state, key, &mut live)?;
    alerts::enter(state, key, &mut live, now);
    let live = Live {
        version: Version::new(epoch, live.version.revision.saturating_add(1)),
        highest_epoch: epoch,
        updated,
        expires: sweep::renewable_expiry(other.expires, now),
        summary: other.summary.clone(),
        index_tokens: other.index_tokens.clone(),
        plain_bytes: other.plain_bytes,
        chunks: other.chunks,
        feed_position: refresh_position(state, key, live.feed_position)?,
        ..live
    };
    write::schedule_expiry(state, key, live.expires);
    versions::put_body(state, key, &live, body);
    Record::Live(live.clone()).put(state, key);
    let version = live.version;
    let kind = EventKind::Updated(Box::new(live), body.clone());
    events.push(Event::new(key.tenant, key.session, version, kind));
    Ok(())
}

/// Restores a deleted session with the content of the lost branch, in a new epoch.
pub(super) fn restore_lost_content(
    state: &mut impl StateWrite,
    session_key: SessionKey,
    ended: &Tombstone,
    home: RegionId,
    LostContent {
        live: other,
        body,
        updated,
        continues_table,
    }: LostContent<'_>,
    now: UnixMillis,
    events: &mut Vec<Event>,
) -> Result<(), StateError> {
    let kept = ended.restorable.as_deref();
    write::remove_deleted_content(state, session_key, ended)?;
    chunk::add_references(state, body.chunks())?;
    let named = kept
        .map_or(0, |live| live.highest_epoch)
        .max(other.highest_epoch);
    let epoch = named.max(ended.version.epoch).saturating_add(1);
    let mut live = other.clone();
    live.take_table_of(other, epoch);
    if continues_table {
        continue_table(&mut live, other);
    }
    if let Some(activity) = kept.and_then(|kept| kept.sharing().activity.clone()) {
        live.sharing.get_or_insert_default().activity = Some(activity);
    }
    live.version.revision = ended.version.revision.max(other.version.revision);
    (live.highest_epoch, live.lost_branches) = (epoch, ended.lost.clone());
    live.feed_position = ended.change;
    live.expires = sweep::renewable_expiry(live.expires, now);
    if state.format() >= Format::RENEWAL_AFTER_WRITE {
        live.updated = updated;
    }
    if state.format() >= Format::VERSION_LISTS {
        // The versions between the lost one and the new one had other contents.
        let version = Version::new(epoch, live.version.revision);
        live.equal_versions.begin_at(version, now);
    }
    if home != session_key.session.birth_region() {
        // The birth region has learned of the deletion, and must learn that the session lives again.
        redirects::schedule(state, session_key, home);
    }
    let arrival = SessionTransfer {
        from: home,
        moving: PendingMove {
            to: home,
            epoch,
            until: now,
        },
        live,
        key: Blob::default(),
        body: body.clone(),
        revisions: Vec::new(),
        // The shard has them already.
        idempotency_outcomes: Vec::new(),
    };
    moves::install(state, session_key, arrival, home, epoch, now, events)
}
