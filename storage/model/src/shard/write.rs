//! `Create`, `Update`, `Touch` and `Delete`. Each is applied at most once, and only to the version from which it was made.
//!
//! All of them check in the same order: whether the request was carried out before (by its id, then by its idempotency
//! key), whether it is too late, whether its guard fits, whether the session exists in the expected version, whether its
//! chunks exist, and whether the session can remember the request. Only then does anything change.

pub(super) use crate::shard::expiry::{cancel_expiry, schedule_expiry};
pub(super) use crate::shard::tombstone::{remove_content, remove_deleted_content, write_tombstone};

use crate::calendar::{Day, MonthSet};
use crate::codec::Blob;
use crate::id::{RequestId, SessionId, SessionKey, TenantId, Version};
use crate::shard::record::{Content, Live, Record, RequestOutcome};
use crate::shard::sharing::{SharingState, UNSHARED, placeholder};
use crate::shard::write_target::Target;
use crate::shard::write_totals::WriteTotals;
use crate::shard::{
    Command, Event, EventKind, IdempotencyTag, Outcome, Rejection, RememberedRequests, RequestTag,
    TenantCounters, Touch, activation_rights, activations, blind_index, chunk, encryption_keys,
    expiry, idempotency, is_at_limit, replication, versions,
};
use crate::state::{Key, StateError, StateRead, StateWrite};
use crate::tagged::Added;
use crate::tenant::{Policy, ReplicationKind};
use crate::time::UnixMillis;

pub(super) fn apply(
    state: &mut impl StateWrite,
    command: &Command,
    head: &super::ShardHead,
    totals: &mut WriteTotals,
    events: &mut Vec<Event>,
) -> Result<Outcome, StateError> {
    let now = head.log_time;
    let target = Target::of(command, now);
    if head
        .cancelled
        .iter()
        .any(|request| request.id == target.request.id)
    {
        return Ok(Outcome::Rejected(Rejection::Late));
    }
    let record = target.load_record(state, command)?;
    if let Some(outcome) = known_outcome(state, &target, record.as_ref())? {
        return Ok(outcome);
    }
    if let Some(Record::Live(live)) = &record
        && !matches!(command, Command::Create { .. })
    {
        if live.moving.is_some() {
            return Ok(Outcome::Rejected(Rejection::Moving));
        }
        if !live.sharing().admits(command, now) {
            return Ok(Outcome::Rejected(Rejection::SharingChanged));
        }
    }
    match (command, record) {
        (
            Command::Create {
                key,
                content,
                policy,
                ..
            },
            None,
        ) => {
            let inherited = placeholder(state, SessionKey::new(target.tenant, target.session))?;
            if inherited.as_ref().unwrap_or(&UNSHARED).admits(command, now) {
                create(state, &target, inherited, key, content, *policy, events)
            } else {
                Ok(Outcome::Rejected(Rejection::SharingChanged))
            }
        }
        (Command::Create { .. }, Some(_)) => Ok(Outcome::Rejected(Rejection::Exists)),
        (
            Command::Update {
                expected,
                predecessor: after,
                content,
                policy,
                ..
            },
            Some(Record::Live(live)),
        ) => {
            if live.version == *expected && is_made_by(&live, *after) {
                update(state, &target, live, content, *policy, totals, events)
            } else {
                Ok(mismatch(&live))
            }
        }
        (Command::Touch(command), Some(Record::Live(live))) => {
            if live.version == command.expected && is_made_by(&live, command.predecessor) {
                touch(state, &target, live, command, totals, events)
            } else {
                Ok(mismatch(&live))
            }
        }
        (Command::Rename(rename), Some(Record::Live(live))) => {
            if live.version == rename.expected {
                let (content, policy) = (&rename.content, rename.policy);
                update(state, &target, live, content, policy, totals, events)
            } else {
                Ok(mismatch(&live))
            }
        }
        (Command::Delete { expected, .. }, Some(Record::Live(live))) => {
            if expected.is_none_or(|expected| live.version == expected) {
                delete(state, &target, live, events)
            } else {
                Ok(mismatch(&live))
            }
        }
        (_, Some(Record::Moved(away))) => Ok(away.rejection()),
        (_, Some(Record::Replica(copied))) => Ok(copied.pointer.rejection()),
        (_, None | Some(Record::Tombstone(_) | Record::Erased(_))) => {
            Ok(Outcome::Rejected(Rejection::NotFound))
        }
        (_, Some(Record::Live(_))) => {
            unreachable!("only writes are sent here")
        }
    }
}

const fn mismatch(live: &Live) -> Outcome {
    Outcome::Rejected(Rejection::VersionMismatch {
        current: live.version,
    })
}

/// Whether the request `after`, if given, made the session's version.
fn is_made_by(live: &Live, after: Option<RequestId>) -> bool {
    let last = live.remembered.last().map(|last| last.id);
    after.is_none() || after == last
}

/// The outcome of a request that does not depend on its session's state: the outcome of an earlier attempt or of an
/// earlier request with the same idempotency key, a refusal of that key, or a refusal because the request is too late
/// at the log time `now`. `None` if there is none of these.
///
/// A leader calls this before it refuses a request for another reason. `record` is the session's record in the same
/// state.
///
/// # Errors
/// When the state cannot be read.
pub fn earlier_outcome(
    state: &impl StateRead,
    tenant: TenantId,
    session: SessionId,
    record: Option<&Record>,
    request: RequestTag,
    idempotency: Option<&IdempotencyTag>,
    now: UnixMillis,
) -> Result<Option<Outcome>, StateError> {
    let target = Target {
        tenant,
        session,
        request,
        idempotency,
        is_use: true,
        sites: None,
        now,
    };
    known_outcome(state, &target, record)
}

fn known_outcome(
    state: &impl StateRead,
    target: &Target<'_>,
    record: Option<&Record>,
) -> Result<Option<Outcome>, StateError> {
    let remembered = record.map(Record::remembered);
    if let Some(old) = remembered.and_then(|list| list.find(target.request.id)) {
        return Ok(Some(old.outcome.replay(target.session)));
    }
    // If the session lives in another region, only that region knows which requests are part of its history.
    let is_elsewhere = matches!(record, Some(Record::Moved(_) | Record::Replica(_)));
    if let Some(tag) = target.idempotency.filter(|_| !is_elsewhere) {
        let place = (target.tenant, target.session.slot());
        if let Some(outcome) = idempotency::known_outcome(state, place.0, place.1, tag, target.now)?
        {
            return Ok(Some(outcome));
        }
    }
    Ok((target.now > target.request.not_after).then_some(Outcome::Rejected(Rejection::Late)))
}

fn create(
    state: &mut impl StateWrite,
    target: &Target<'_>,
    inherited: Option<SharingState>,
    key: &Blob,
    content: &Content,
    policy: Policy,
    events: &mut Vec<Event>,
) -> Result<Outcome, StateError> {
    if let Some(cap) = policy.session_limit
        && is_at_limit(state, target.tenant, cap)?
    {
        return Ok(Outcome::Rejected(Rejection::SessionLimit { cap }));
    }
    let missing = chunk::missing(state, target.tenant, content.body.chunks())?;
    if !missing.is_empty() {
        return Ok(Outcome::Rejected(Rejection::ChunksMissing(missing)));
    }
    if let Some(refusal) = encryption_keys::refusal(state, target.tenant, key)? {
        return Ok(Outcome::Rejected(refusal));
    }
    if !activation_rights::spend(state, target.tenant, None, target.now)? {
        return Ok(Outcome::Rejected(Rejection::NoActivationRight));
    }
    state.put(
        Key::WrappedKey(target.tenant, target.session),
        key.0.clone(),
    );
    if inherited.is_some() {
        placeholder::remove(state, SessionKey::new(target.tenant, target.session))?;
    }
    let mut live = Live {
        home: target.session.birth_region(),
        version: Version::FIRST,
        created: target.now,
        updated: target.now,
        expires: None,
        summary: content.summary.clone(),
        index_tokens: Vec::new(),
        plain_bytes: content.plain_bytes,
        chunks: 0,
        versions: Added::default(),
        revisions: 0,
        equal_versions: Added::default(),
        moving: None,
        highest_epoch: Version::FIRST.epoch,
        active_months: MonthSet::default(),
        remembered: RememberedRequests::default(),
        sharing: Added(inherited.map(Box::new)),
        feed_position: None,
        lost_branches: Vec::new(),
    };
    let mut counters = TenantCounters::today(state, target.tenant, Day::of(target.now))?;
    counters.created(content.plain_bytes);
    counters.put(state, target.tenant);
    target.update_sites(&mut live);
    store_body(state, target, &mut live, content)?;
    store(state, target, live, content, policy, events)
}

fn update(
    state: &mut impl StateWrite,
    target: &Target<'_>,
    mut live: Live,
    content: &Content,
    policy: Policy,
    totals: &mut WriteTotals,
    events: &mut Vec<Event>,
) -> Result<Outcome, StateError> {
    let missing = chunk::missing(state, target.tenant, content.body.chunks())?;
    if !missing.is_empty() {
        return Ok(Outcome::Rejected(Rejection::ChunksMissing(missing)));
    }
    if live.remembered.is_full(target.now) {
        return Ok(Outcome::Rejected(Rejection::TooManyRequests));
    }
    if target.is_use
        && !activation_rights::spend(state, target.tenant, Some(&live.active_months), target.now)?
    {
        return Ok(Outcome::Rejected(Rejection::NoActivationRight));
    }
    let key = SessionKey::new(target.tenant, target.session);
    target.update_sites(&mut live);
    let released = versions::archive_current(
        state,
        key,
        &mut live,
        &content.body,
        policy.retention,
        target.now,
    )?;
    live.version = live.version.next();
    let total = totals.of(state, target.tenant, target.now)?;
    total
        .counters
        .written(live.plain_bytes, content.plain_bytes);
    // The new references come first, so that a chunk that both bodies share is not removed.
    store_body(state, target, &mut live, content)?;
    total.release(state, &released)?;
    store(state, target, live, content, policy, events)
}

fn touch(
    state: &mut impl StateWrite,
    target: &Target<'_>,
    mut live: Live,
    command: &Touch,
    totals: &mut WriteTotals,
    events: &mut Vec<Event>,
) -> Result<Outcome, StateError> {
    if live.remembered.is_full(target.now) {
        return Ok(Outcome::Rejected(Rejection::TooManyRequests));
    }
    if !activation_rights::spend(state, target.tenant, Some(&live.active_months), target.now)? {
        return Ok(Outcome::Rejected(Rejection::NoActivationRight));
    }
    let key = SessionKey::new(target.tenant, target.session);
    let content = Content {
        summary: live.summary.clone(),
        index_tokens: live.index_tokens.clone(),
        // Watches get the body with each version.
        body: live.body_place(key).load(state)?,
        plain_bytes: live.plain_bytes,
        note: Added::default(),
        expires: command.expires,
    };
    target.update_sites(&mut live);
    // A retention that keeps fewer versions holds from the next write on.
    let retention = command.policy.retention;
    let released = versions::drop_surplus(state, key, &mut live, retention, target.now)?;
    live.remember_first_write(state.format());
    live.equal_versions.repeat(live.version);
    live.version = live.version.next();
    let total = totals.of(state, target.tenant, target.now)?;
    total.counters.written(live.plain_bytes, live.plain_bytes);
    total.release(state, &released)?;
    store(state, target, live, &content, command.policy, events)
}

/// Stores a session's body, with its note and its references to chunks.
fn store_body(
    state: &mut impl StateWrite,
    target: &Target<'_>,
    live: &mut Live,
    content: &Content,
) -> Result<(), StateError> {
    live.set_note(content.note.as_ref());
    let key = SessionKey::new(target.tenant, target.session);
    versions::put_body(state, key, live, &content.body);
    chunk::add_references(state, content.body.chunks())
}

/// Stores the record and the due times of a session whose new version is `live.version`.
fn store(
    state: &mut impl StateWrite,
    target: &Target<'_>,
    mut live: Live,
    content: &Content,
    policy: Policy,
    events: &mut Vec<Event>,
) -> Result<Outcome, StateError> {
    let Target {
        tenant,
        session,
        now,
        ..
    } = *target;
    let key = SessionKey::new(tenant, session);
    let (version, scheduled) = (live.version, live.expires);
    if target.is_use {
        activations::record_activity(state, key, &mut live.active_months, now);
    }
    let before = live.feed_position;
    // The session keeps a position in the feed until no other region has a copy of any session of the tenant.
    live.feed_position = match policy.replication_kind {
        ReplicationKind::None => replication::refresh_position(state, key, before)?,
        ReplicationKind::Copied | ReplicationKind::Leased => {
            replication::append_to_feed(state, key, before, policy.replication_kind)?
        }
    };
    replication::update_counts(state, tenant, before, live.feed_position)?;
    live.updated = now;
    let kept = policy.retention.end(live.created, now);
    live.expires = content.expires.into_iter().chain(kept).min();
    live.summary = content.summary.clone();
    blind_index::update_tokens(state, key, &live.index_tokens, &content.index_tokens)?;
    live.index_tokens.clone_from(&content.index_tokens);
    live.plain_bytes = content.plain_bytes;
    live.chunks = u32::try_from(content.body.chunks().len()).unwrap_or(u32::MAX);
    if let (Some(update), Some(sharing)) = (target.sites, live.sharing.as_deref_mut()) {
        sharing.alerts.advance(state, key, update.alert_due);
    }
    expiry::reschedule_expiry(state, key, scheduled, live.expires, now);
    let ending = RequestOutcome::Written(version);
    live.remembered.remember(&target.remembered(ending), now);
    if let Some(tag) = target.idempotency {
        idempotency::remember(state, tenant, session, ending, tag, now)?;
    }
    let record = Record::Live(live);
    record.put(state, key);
    if let Record::Live(mut live) = record {
        let body = versions::with_base(state, key, &live, &content.body)?;
        live.forget_slots();
        let kind = EventKind::Updated(Box::new(live), body);
        events.push(Event::new(tenant, session, version, kind));
    }
    Ok(Outcome::Written {
        session,
        version,
        replayed: false,
    })
}

fn delete(
    state: &mut impl StateWrite,
    target: &Target<'_>,
    mut live: Live,
    events: &mut Vec<Event>,
) -> Result<Outcome, StateError> {
    if live.remembered.is_full(target.now) {
        return Ok(Outcome::Rejected(Rejection::TooManyRequests));
    }
    let remembered = target.remembered(RequestOutcome::Deleted);
    live.remembered.remember(&remembered, target.now);
    let (tenant, session, now) = (target.tenant, target.session, target.now);
    if let Some(tag) = target.idempotency {
        idempotency::remember(state, tenant, session, RequestOutcome::Deleted, tag, now)?;
    }
    let key = SessionKey::new(tenant, session);
    write_tombstone(state, key, live, true, now, events)?;
    Ok(Outcome::Deleted {
        session,
        replayed: false,
    })
}
