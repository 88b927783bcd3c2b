//! openraft's state machine: applies log entries to a replica's store with the model's `apply`.
//!
//! Guarantees:
//! - Entries are applied in order, several in one commit ([`BATCH_ENTRIES`], [`BATCH_BYTES`]).
//! - The applied log id and the membership are in the same commit as the data.
//! - Nothing is applied while a truncation of the group's log is not synced. So after a crash the state may be ahead of
//!   the log, but never contradicts it.
//! - The child of a split is durable before the entry that makes it is committed.
//! - Events are published after the commit, and before the proposer gets its outcome.
//! - An entry that cannot be applied stops the group, because replicas must not differ. If a stored value is damaged,
//!   the host rebuilds the replica ([`Progress::damage`]). Otherwise the node's process ends.
//!
//! When a group stops, openraft does not wait for the task that owns the state machine, and that task may still have
//! entries to apply. So a closed state machine commits nothing more ([`Progress::close`]). The store may get another
//! state or another state machine only after the old one is dropped, which [`Progress::ended`] waits for.
//!
//! Commits are not synced: their entries are in the logs of a quorum, and are applied again after a restart.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt};
use model::format::Format;
use model::id::GroupId;
use model::meta::MetaState;
use model::shard::ShardHead;
use model::shard::split::{Child, SplitState};
use model::state::{Extent, Key, StateError, StateRead};
use openraft::OptionalSend;
use openraft::storage::{ApplyResponder, RaftStateMachine};
use storage::error::TabletError;
use storage::log::GroupLog;
use storage::state::{TabletStore, Txn, View};
use tokio_util::sync::DropGuard;

use crate::entries::{Effects, apply_entry};
use crate::fork::{self, Forks};
use crate::format::ClusterFormat;
use crate::log_store::storage_log_id;
use crate::message;
use crate::progress::{Progress, Slots};
use crate::shard::EventSink;
use crate::snapshot::{Builder, Snapshot, SnapshotData, blocking};
use crate::types::{Entry, LogId, Payload, SnapshotMeta, StoredMembership, TypeConfig};

/// Maximum number of entries in one commit.
const BATCH_ENTRIES: usize = 64;
/// Bytes of entries after which a commit is full.
const BATCH_BYTES: usize = 4 << 20;
/// Pause before the next attempt when the disk is full.
const DISK_FULL_RETRY: Duration = Duration::from_millis(200);

/// An entry, and the responder to its proposer, if that is on this node.
type Item = (Entry, Option<ApplyResponder<TypeConfig>>);

/// What a state machine is made of.
pub(crate) struct Parts {
    /// The group.
    pub(crate) group: GroupId,
    /// Its state.
    pub(crate) store: TabletStore,
    /// Its log.
    pub(crate) log: GroupLog,
    /// Receives the events of committed entries.
    pub(crate) events: Arc<dyn EventSink>,
    /// Receives the meta group's format, which is the cluster's.
    pub(crate) format: Arc<ClusterFormat>,
    /// Receives the children of splits.
    pub(crate) forks: Arc<Forks>,
}

/// The state machine of one replica.
pub(crate) struct StateMachine {
    parts: Parts,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// The state's format.
    format: Format,
    progress: Arc<Progress>,
    /// Ends [`Progress::ended`]. Declared last, so that it is dropped last.
    _end: DropGuard,
}

impl StateMachine {
    /// Opens the state machine of a store, with the state that is in it.
    pub(crate) fn open(parts: Parts) -> Result<Self, StateError> {
        let progress = Arc::new(Progress::new(parts.group));
        let mut machine = Self {
            parts,
            applied: None,
            membership: StoredMembership::default(),
            format: Format::default(),
            _end: progress.ended.clone().drop_guard(),
            progress,
        };
        machine.load()?;
        Ok(machine)
    }

    /// The progress of this state machine.
    pub(crate) fn progress(&self) -> Arc<Progress> {
        Arc::clone(&self.progress)
    }

    /// Takes over what the store contains: the applied position, log time and format.
    fn load(&mut self) -> Result<(), StateError> {
        let tablet = self.parts.store.current();
        let meta = match tablet.applied() {
            Some(mark) => message::decode_applied_position(mark)
                .map_err(|bad| StateError::Damaged(format!("applied position: {bad}")))?,
            None => SnapshotMeta::default(),
        };
        let view = SharedView(tablet.view());
        let log_time = match self.parts.group {
            GroupId::Shard(..) | GroupId::Records(_) => {
                let head = ShardHead::load(&view)?;
                self.progress.set_slots(Slots::Known(head.split.slots));
                head.log_time
            }
            GroupId::Meta => {
                let state = MetaState::load(&view)?;
                let log_time = state.log_time;
                self.progress.meta.send_replace(Arc::new(state));
                log_time
            }
        };
        self.format = Format::load(&view)?;
        if self.format > Format::NEWEST {
            let text = format!(
                "the state has format {}, this program reads up to {}",
                self.format,
                Format::NEWEST
            );
            return Err(StateError::Io(text));
        }
        self.publish_format();
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership;
        self.progress.set(self.applied, log_time);
        Ok(())
    }

    fn publish_format(&self) {
        if self.parts.group == GroupId::Meta {
            self.parts.format.learn(self.format);
        }
    }

    /// Fails once the state machine is closed.
    fn check_open(&self) -> io::Result<()> {
        if self.progress.is_closed() {
            return Err(io::Error::other("the replica is closed"));
        }
        Ok(())
    }

    async fn apply_batch(&mut self, mut batch: Vec<Item>) -> io::Result<()> {
        self.parts.log.wait_truncated().await?;
        self.check_open()?;
        let began = tokio::time::Instant::now();
        let tablet = self.parts.store.current();
        let mut effects = Effects {
            format: self.format,
            ..Effects::default()
        };
        let mut txn = tablet.begin();
        let (mut spans, mut children) = (Vec::new(), Vec::new());
        // A shared borrow of the responders could not be held while a fork is awaited.
        for (entry, _) in &mut batch {
            self.progress
                .traced
                .begin("apply", &entry.log_id, &mut spans);
            apply_entry(&mut txn, entry, &mut effects)
                .map_err(|error| self.record_failure(&error.into()))?;
            if let Some(child) = effects.child.take() {
                let membership = effects.membership.as_ref().unwrap_or(&self.membership);
                children.push(self.fork(&txn, child, membership).await?);
                self.progress.set_slots(Slots::Changing);
            }
        }
        self.progress
            .mark_visible(effects.applied.map_or(0, |id| id.index));
        let membership = effects.membership.as_ref().unwrap_or(&self.membership);
        let mark = message::encode_applied_position(effects.applied.as_ref(), membership);
        while let Err(error) = tablet.commit(&txn, &mark) {
            if !error.is_disk_full() {
                return Err(self.record_failure(&error));
            }
            tracing::warn!(group = %self.parts.group, "disk full: applying entries waits");
            tokio::time::sleep(DISK_FULL_RETRY).await;
            self.check_open()?;
        }
        drop(spans);
        let took = u64::try_from(began.elapsed().as_micros()).unwrap_or(0);
        self.progress
            .apply_micros
            .fetch_add(took, Ordering::Relaxed);
        self.applied = effects.applied;
        if effects.format > self.format {
            self.format = effects.format;
            self.publish_format();
        }
        if let Some(membership) = effects.membership {
            self.membership = membership;
        }
        if self.parts.group == GroupId::Meta {
            let state = MetaState::load(&SharedView(tablet.view()))
                .map_err(|error| self.record_failure(&error.into()))?;
            // An entry that only sets targets stores no log time, so a replica that is opened again would not know it.
            effects.log_time = state.log_time;
            self.progress.meta.send_replace(Arc::new(state));
        }
        self.progress.set(self.applied, effects.log_time);
        if !effects.events.is_empty() {
            self.parts
                .events
                .committed(self.parts.group, effects.events);
        }
        if !effects.active_tenants.is_empty() {
            self.parts
                .events
                .ledgers_changed(self.parts.group, &effects.active_tenants);
        }
        if !children.is_empty() {
            let split = SplitState::load(&tablet.view())
                .map_err(|error| self.record_failure(&error.into()))?;
            self.progress.set_slots(Slots::Known(split.slots));
            self.parts.events.snapshot_installed(self.parts.group);
            self.parts.forks.add(self.parts.group, children);
        }
        for ((_, responder), reply) in batch.into_iter().zip(effects.replies) {
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    /// Makes the state of a split's child from this one with the changes of `txn`, unless this node has one.
    async fn fork(
        &self,
        txn: &Txn,
        child: Child,
        membership: &StoredMembership,
    ) -> io::Result<GroupId> {
        let region = self
            .parts
            .group
            .region()
            .ok_or_else(|| io::Error::other("only a shard can be split"))?;
        let group = GroupId::Shard(region, child.shard);
        let first_state = Arc::new(fork::first_state(group, txn, child, membership));
        loop {
            let (store, first_state) = (self.parts.store.clone(), Arc::clone(&first_state));
            match blocking(move || store.fork(&first_state)).await {
                Ok(is_new) => {
                    tracing::info!(group = %self.parts.group, child = %group, is_new, "the shard is divided");
                    return Ok(group);
                }
                Err(error) if storage::disk::is_full(&error) && !self.parts.log.is_closed() => {
                    tracing::warn!(group = %self.parts.group, "disk full: the split waits");
                    tokio::time::sleep(DISK_FULL_RETRY).await;
                    self.check_open()?;
                }
                Err(error) => return Err(self.record_install_damage(error)),
            }
        }
    }

    /// If a snapshot was not installed or a child not made because of damage, records that, so that the host rebuilds the replica.
    fn record_install_damage(&self, error: io::Error) -> io::Error {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        if cause.is_some_and(TabletError::is_damage) {
            self.progress.damage.get_or_init(|| error.to_string());
        }
        error
    }

    /// Records why a batch could not be applied; none of it is committed. If the state is damaged, the host rebuilds
    /// the replica, which then applies the batch again.
    fn record_failure(&self, error: &TabletError) -> io::Error {
        if error.is_damage() {
            self.progress.damage.get_or_init(|| error.to_string());
        }
        tracing::error!(group = %self.parts.group, %error, "state cannot be read or written");
        io::Error::other(error.to_string())
    }
}

/// Gives the model's functions access to a shared view.
pub(crate) struct SharedView(pub(crate) View);

impl StateRead for SharedView {
    fn get(&self, key: &Key) -> Result<Option<Bytes>, StateError> {
        self.0.get(key)
    }

    fn scan_within(
        &self,
        extent: Extent,
        from: &Key,
        limit: usize,
    ) -> Result<Vec<(Key, Bytes)>, StateError> {
        self.0.scan_within(extent, from, limit)
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<Item>> + Unpin + OptionalSend,
    {
        let mut entries = entries.fuse();
        while let Some(first) = entries.next().await {
            let mut batch = vec![first?];
            let mut bytes = weight(&batch[0].0);
            while batch.len() < BATCH_ENTRIES && bytes < BATCH_BYTES {
                // Adds only entries that are available without waiting.
                let Some(Some(next)) = entries.next().now_or_never() else {
                    break;
                };
                let next = next?;
                bytes += weight(&next.0);
                batch.push(next);
            }
            self.apply_batch(batch).await?;
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        loop {
            // The checkpoint needs a flush. Only this group waits for it before it applies more entries.
            let builder = self.get_snapshot_builder().await;
            if !builder.is_disk_full() || self.parts.log.is_closed() || self.progress.is_closed() {
                return Some(builder);
            }
            tracing::warn!(group = %self.parts.group, force, "disk full: no snapshot");
            // openraft panics if a forced snapshot is missing. It forces one at a start, for example, if the snapshot
            // that allowed the last purge of the log is gone.
            if !force {
                return None;
            }
            tokio::time::sleep(DISK_FULL_RETRY).await;
        }
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder::take(self.parts.store.clone(), self.parts.log.clone()).await
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        data: SnapshotData,
    ) -> io::Result<()> {
        self.parts.log.wait_truncated().await?;
        self.check_open()?;
        // openraft never installs such a snapshot. It would undo applied entries.
        if meta.last_log_id < self.applied {
            let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
            return Err(io::Error::other(format!(
                "the snapshot ends at entry {}, and entry {} is applied here",
                index(meta.last_log_id),
                index(self.applied)
            )));
        }
        self.progress.set_slots(Slots::Changing);
        while let Err(error) = data.clone().install(self.parts.store.clone()).await {
            if !storage::disk::is_full(&error) || self.parts.log.is_closed() {
                return Err(self.record_install_damage(error));
            }
            tracing::warn!(group = %self.parts.group, "disk full: the snapshot waits");
            tokio::time::sleep(DISK_FULL_RETRY).await;
            self.check_open()?;
        }
        *self.progress.installed.lock() = meta.last_log_id;
        self.load()
            .map_err(|error| self.record_failure(&error.into()))?;
        self.parts.format.note(self.format).await;
        if self.applied != meta.last_log_id {
            return Err(io::Error::other(
                "the snapshot does not end where its metadata says",
            ));
        }
        tracing::info!(group = %self.parts.group, index = ?self.applied.map(|id| id.index()), "snapshot installed");
        self.parts.events.snapshot_installed(self.parts.group);
        Ok(())
    }

    /// Returns no snapshot that ends before the log begins. A crash can leave a state that is ahead of the log. At the
    /// next start, openraft then purges the log up to the state, and takes a snapshot only if there is none. A leader
    /// with an older snapshot would send it to a new replica for ever, because the entries between the snapshot and the
    /// log no longer exist.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let purged = self.parts.log.state().purged;
        let Some(taken) = self.parts.store.snapshot() else {
            // Otherwise a child would serve nothing until openraft has had all its files hashed.
            let is_child = purged == Some(storage_log_id(&fork::BIRTH));
            return Ok(is_child.then(|| Snapshot {
                meta: SnapshotMeta {
                    last_log_id: Some(fork::BIRTH),
                    ..SnapshotMeta::default()
                },
                snapshot: SnapshotData::Deferred(self.parts.store.clone()),
            }));
        };
        let snapshot = SnapshotData::Taken(taken).with_meta()?;
        let reaches = snapshot.meta.last_log_id.map(|id| id.index) >= purged.map(|id| id.index);
        Ok(reaches.then_some(snapshot))
    }
}

fn weight(entry: &Entry) -> usize {
    match &entry.payload {
        Payload::Normal(data) => data.0.len(),
        Payload::Blank | Payload::Membership(_) => 0,
    }
}
