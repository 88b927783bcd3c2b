//! Reads, copies and changes one replica on the disks of a node that does not run.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::mpsc;
use std::time::Duration;

use model::format::Format;
use model::id::{GroupId, NodeId};
use model::meta::records::RecordPlace;
use model::meta::{self, MetaCommand, MetaEntry, MetaState, RegionRecord, tenants};
use model::placement::{self, SlotRange, Split};
use model::shard::split::SplitStep;
use model::shard::{Command, ShardHead};
use model::state::StateError;
use model::time::UnixMillis;
use storage::error::TabletError;
use storage::log::{Callback, GroupLog, LogId, Vote};

use super::{Engines, RecoveryError, ReplicaReport, ReplicaRole, Survivor};
use crate::entries::{Effects, GroupEntry, apply_entry};
use crate::types::{EncodedEntry, Entry, Membership, Payload};
use crate::{log_store, message};

/// How much of a log is read at a time.
const READ_BYTES: usize = 1 << 20;
/// How long the disk may take for one change of the log.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// The least term and index at which a log ends once its group has begun again.
#[derive(Clone, Copy, Default)]
pub(super) struct Position {
    pub(super) term: u64,
    pub(super) index: u64,
}

/// An entry that divides a shard.
pub(super) struct Division {
    pub(super) split: Split,
    pub(super) index: u64,
    pub(super) log_time: UnixMillis,
}

/// What the disk has of one group.
pub(super) struct Found<'a> {
    pub(super) survivor: &'a Survivor,
    pub(super) group: GroupId,
    pub(super) log: GroupLog,
    /// A shard's slots since a split, as its state has them.
    pub(super) applied_slots: Option<SlotRange>,
    /// The splits in its log that its state lacks.
    pub(super) divisions: Vec<Division>,
    /// The last entry, in the log or applied.
    pub(super) last: Option<LogId>,
    committed: u64,
    pub(super) membership: Membership,
    last_written: UnixMillis,
}

impl<'a> Found<'a> {
    fn is_missing(&self) -> bool {
        self.last.is_none() && self.log.vote().is_none()
    }

    /// A shard's slots since a split, once its whole log is applied.
    pub(super) fn slots(&self) -> Option<SlotRange> {
        self.divisions
            .last()
            .map(|it| it.split.kept)
            .or(self.applied_slots)
    }

    /// The highest term that the replica knows.
    pub(super) fn term(&self) -> u64 {
        let voted = self.log.vote().map_or(0, |vote| vote.term);
        voted.max(self.last.map_or(0, |last| last.term))
    }

    pub(super) fn is_alone(&self, me: NodeId) -> bool {
        let alone = BTreeSet::from([me.0]);
        self.membership.get_joint_config().as_slice() == [alone]
            && self.membership.non_write_voter_ids().next().is_none()
    }

    pub(super) fn report(&self) -> ReplicaReport {
        let me = self.survivor.map.node;
        let role = if self.last.is_none() {
            ReplicaRole::Missing
        } else if self.membership.voter_ids().any(|node| node == me.0) {
            ReplicaRole::Voter
        } else if self
            .membership
            .non_write_voter_ids()
            .any(|node| node == me.0)
        {
            ReplicaRole::Learner
        } else {
            ReplicaRole::Former
        };
        ReplicaReport {
            group: self.group,
            role,
            node: me,
            last_term: self.last.map_or(0, |last| last.term),
            last_index: self.last.map_or(0, |last| last.index),
            committed_index: self.committed,
            last_written: self.last_written,
            is_only_member: self.is_alone(me),
        }
    }

    /// Puts this replica in the place of a node's own. After an interruption, the copy is missing or behind, and is made again.
    pub(super) fn bring_to(self, own: &'a Survivor) -> Result<Self, RecoveryError> {
        if std::ptr::eq(self.survivor, own) {
            return Ok(self);
        }
        let (group, raw) = (self.group, self.group.to_raw());
        durably(|done| own.log.remove_group(raw, done))?;
        let mark =
            copy_state(&self.survivor.engines, &own.engines, raw).map_err(io::Error::other)?;
        let (applied, log) = (applied(group, mark)?.0, own.log.group(raw));
        if let Some(applied) = applied {
            log.purge(applied);
        }
        let (mut from, end) = (next(applied), next(self.log.state().last));
        while from < end {
            let entries = self.log.read(from, end, READ_BYTES)?;
            from = entries
                .last()
                .ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?
                .id
                .index
                + 1;
            durably(|done| log.append(entries, done))?;
        }
        Ok(Self {
            survivor: own,
            log,
            ..self
        })
    }

    /// Appends an entry that makes `me` the only voter, and after it the entry `more`, if there is one. Both have a new
    /// term, in which no other node can have led. Blank entries fill the log up to `end`. Durable on return.
    pub(super) fn make_alone(
        &self,
        me: NodeId,
        more: Option<EncodedEntry>,
        end: Position,
    ) -> Result<(), RecoveryError> {
        let term = end.term.max(self.term() + 1);
        if let Some(last) = self.last
            && self.log.state().last.is_none_or(|it| it.index < last.index)
        {
            // After a crash, the state may be ahead of the log. The entries in between are not needed any more.
            self.log.purge(last);
        }
        let alone = BTreeSet::from([me.0]);
        let membership = Membership::new(vec![alone], BTreeMap::from([(me.0, ())]));
        let membership = membership.map_err(io::Error::other)?;
        let mut payloads = vec![Payload::Membership(membership)];
        payloads.extend(more.map(Payload::Normal));
        let first = next(self.last);
        let blanks = (first..=end.index).skip(payloads.len());
        payloads.extend(blanks.map(|_| Payload::Blank));
        let entries = (first..).zip(payloads);
        let entries = entries.map(|(index, payload)| storage::log::Entry {
            id: LogId::new(term, me.0, index),
            payload: message::encode_payload(&payload),
        });
        let vote = Vote {
            term,
            node: me.0,
            committed: true,
        };
        durably(|done| self.log.save_vote(vote, done))?;
        Ok(durably(|done| self.log.append(entries.collect(), done))?)
    }
}

/// Changes the log, and waits until that is durable.
pub(super) fn durably(change: impl FnOnce(Callback)) -> io::Result<()> {
    let (written, result) = mpsc::channel();
    change(Box::new(move |result| drop(written.send(result))));
    result
        .recv_timeout(WRITE_TIMEOUT)
        .map_err(|_late| io::Error::from(io::ErrorKind::TimedOut))?
}

/// Copies a group's state as a snapshot, which checks every value. Returns its applied position.
fn copy_state(
    from: &Engines,
    to: &Engines,
    group: u32,
) -> Result<Option<bytes::Bytes>, TabletError> {
    let source = from.state.open(&from.groups, group)?;
    to.state.remove_group(&to.groups, group)?;
    if source.current().applied().is_none() {
        return Ok(None);
    }
    let (snapshot, target) = (
        source.checkpoint()?.seal()?,
        to.state.open(&to.groups, group)?,
    );
    let mut receiver = target.receive(snapshot.manifest().clone())?;
    while let Some(part) = receiver.missing().pop() {
        receiver.write_at(
            part.file,
            part.offset,
            &snapshot.read_at(part.file, part.offset, READ_BYTES)?,
        )?;
    }
    Ok(target.install(&receiver)?.applied())
}

/// What the meta group knows after all entries of its log are applied.
#[derive(Default)]
pub(super) struct Cluster {
    pub(super) meta: MetaState,
    pub(super) format: Format,
    /// Each tenant's name, and the group of its ledger.
    pub(super) ledgers: Vec<(String, GroupId)>,
}

pub(super) fn examine_meta(
    found: &mut Found<'_>,
    more: &[MetaCommand],
) -> Result<Cluster, RecoveryError> {
    let (group, engines) = (GroupId::Meta, &found.survivor.engines);
    if found.is_missing() {
        return Ok(Cluster::default());
    }
    let damaged = |error: StateError| of_state(group, &error);
    let store = engines.state.open(&engines.groups, group.to_raw());
    let store = store.map_err(|error| damaged(error.into()))?;
    let tablet = store.current();
    let applied = applied(group, tablet.applied())?.0;
    // This is never committed to the store: the node applies the same entries after its start.
    let mut state = tablet.begin();
    let mut effects = Effects {
        format: Format::load(&state).map_err(damaged)?,
        ..Effects::default()
    };
    each_entry(&found.log, group, next(applied), |entry| {
        apply_entry(&mut state, entry, &mut effects).map_err(damaged)
    })?;
    if !more.is_empty() {
        let (apply_version, commands) = (effects.format.apply_version(), more.to_vec());
        let entry = MetaEntry {
            apply_version,
            log_time: UnixMillis(0),
            commands,
        };
        meta::apply(&mut state, &entry).map_err(damaged)?;
    }
    let meta = MetaState::load(&state).map_err(damaged)?;
    found.last_written = meta.log_time;
    let mut ledgers = Vec::new();
    for tenant in tenants::all(&state).map_err(damaged)? {
        let region = tenant.residency.ledger_region;
        let shard = placement::ledger_group(
            tenant.id,
            region,
            meta.regions.get(&region).map_or(1, RegionRecord::founded),
        );
        let place = RecordPlace::load(&state, tenant.id).map_err(damaged)?;
        ledgers.push((tenant.name, place.map_or(shard, |place| place.group)));
    }
    Ok(Cluster {
        meta,
        format: effects.format,
        ledgers,
    })
}

/// Reads what the disk has of a group.
pub(super) fn examine(survivor: &Survivor, group: GroupId) -> Result<Found<'_>, RecoveryError> {
    let (engines, log) = (&survivor.engines, survivor.log.group(group.to_raw()));
    let state = log.state();
    let mut found = Found {
        survivor,
        group,
        log,
        applied_slots: None,
        divisions: Vec::new(),
        last: state.last,
        committed: 0,
        membership: Membership::default(),
        last_written: UnixMillis(0),
    };
    let damaged = |error: StateError| of_state(group, &error);
    // The child of a split has a state before it has a log.
    let stored = engines
        .state
        .groups(&engines.groups)
        .map_err(|error| damaged(error.into()))?;
    if found.is_missing() && !stored.contains(&group.to_raw()) {
        return Ok(found);
    }
    let store = engines.state.open(&engines.groups, group.to_raw());
    let store = store.map_err(|error| damaged(error.into()))?;
    let tablet = store.current();
    let (applied, membership) = applied(group, tablet.applied())?;
    if next(applied) < next(state.purged) {
        let what = "its state ends before its log begins".to_owned();
        return Err(RecoveryError::Damaged { group, what });
    }
    if next(applied) > next(state.last) {
        found.last = applied;
    }
    let committed = found.log.committed().max(applied);
    found.committed = committed.map_or(0, |id| id.index);
    found.membership = membership;
    if group != GroupId::Meta {
        let head = ShardHead::load(&tablet.view()).map_err(damaged)?;
        (found.last_written, found.applied_slots) = (head.log_time, head.split.slots);
    }
    let mut last_written = found.last_written;
    each_entry(&found.log.clone(), group, next(applied), |entry| {
        let index = entry.log_id.index;
        match &entry.payload {
            Payload::Membership(membership) => found.membership = membership.clone(),
            Payload::Normal(EncodedEntry(bytes)) => {
                if let Ok(GroupEntry::Shard(entry)) = model::codec::decode(bytes) {
                    last_written = last_written.max(entry.log_time);
                    for command in entry.commands {
                        if let Command::Split(SplitStep::Divide(split)) = command
                            && found.slots().is_none_or(|slots| slots == split.whole())
                        {
                            found.divisions.push(Division {
                                split,
                                index,
                                log_time: last_written,
                            });
                        }
                    }
                }
            }
            Payload::Blank => {}
        }
        Ok(())
    })?;
    found.last_written = last_written;
    Ok(found)
}

/// The last entry that a group's state has applied, and the membership at that entry.
pub(super) fn applied(
    group: GroupId,
    mark: Option<bytes::Bytes>,
) -> Result<(Option<LogId>, Membership), RecoveryError> {
    let Some(mark) = mark else {
        return Ok((None, Membership::default()));
    };
    let meta = message::decode_applied_position(mark).map_err(|bad| RecoveryError::Damaged {
        group,
        what: bad.to_string(),
    })?;
    let membership = meta.last_membership.membership().clone();
    Ok((
        meta.last_log_id.as_ref().map(log_store::storage_log_id),
        membership,
    ))
}

pub(super) fn next(last: Option<LogId>) -> u64 {
    last.map_or(0, |last| last.index + 1)
}

/// Reads the log from an index to its end.
pub(super) fn each_entry(
    log: &GroupLog,
    group: GroupId,
    mut from: u64,
    mut then: impl FnMut(&Entry) -> Result<(), RecoveryError>,
) -> Result<(), RecoveryError> {
    let end = next(log.state().last);
    while from < end {
        let entries = log.read(from, end, READ_BYTES)?;
        if entries.is_empty() {
            let what = format!("entry {from} is missing");
            return Err(RecoveryError::Damaged { group, what });
        }
        for entry in entries {
            let entry = log_store::decode(entry)?;
            then(&entry)?;
            from = entry.log_id.index + 1;
        }
    }
    Ok(())
}

pub(super) fn of_state(group: GroupId, error: &StateError) -> RecoveryError {
    let what = error.to_string();
    RecoveryError::Damaged { group, what }
}
