//! What other tasks can see of a replica's state machine.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use model::id::GroupId;
use model::meta::MetaState;
use model::placement::SlotRange;
use model::shard::split::{OwnView, SplitState};
use model::state::StateError;
use model::time::UnixMillis;
use parking_lot::{Mutex, RwLock};
use storage::state::{TabletStore, View};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio_util::sync::CancellationToken;

use crate::traced_entries::TracedEntries;
use crate::types::LogId;
use crate::watch;

/// The slots in a shard's state, so that a request need not read them.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Slots {
    /// As in [`SplitState::slots`].
    Known(Option<SlotRange>),
    /// A split is being committed, or a snapshot installed.
    Changing,
}

/// The progress of a replica's state machine, for other tasks to read.
#[derive(Debug)]
pub(crate) struct Progress {
    applied: Mutex<Option<LogId>>,
    slots: RwLock<Slots>,
    /// The last entry of the snapshot that was installed last.
    pub(crate) installed: Mutex<Option<LogId>>,
    /// The applied index.
    index: watch::Sender<u64>,
    /// The highest index that readers may have seen.
    shown: AtomicU64,
    /// Time that applying entries has taken, in microseconds.
    pub(crate) apply_micros: AtomicU64,
    /// Notified when another node waits to apply what is committed here.
    asked: Notify,
    log_time: Mutex<UnixMillis>,
    pub(crate) meta: watch::Sender<Arc<MetaState>>,
    /// The damage that was found when an entry was applied. The group has stopped because of it.
    pub(crate) damage: OnceLock<String>,
    /// Whether the state machine may commit nothing more.
    closed: AtomicBool,
    /// Cancelled when the state machine is dropped.
    pub(crate) ended: CancellationToken,
    pub(crate) traced: Arc<TracedEntries>,
}

impl Progress {
    /// The last entry of the snapshot that was installed last by this process.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn installed_snapshot(&self) -> Option<LogId> {
        *self.installed.lock()
    }

    /// The progress of a replica that has applied nothing.
    pub(crate) fn new(group: GroupId) -> Self {
        Self {
            traced: Arc::new(TracedEntries::new(group)),
            applied: Mutex::new(None),
            slots: RwLock::new(Slots::Known(None)),
            installed: Mutex::new(None),
            index: watch::Sender::new(0),
            shown: AtomicU64::new(0),
            apply_micros: AtomicU64::new(0),
            asked: Notify::new(),
            log_time: Mutex::new(UnixMillis(0)),
            meta: watch::Sender::new(Arc::default()),
            damage: OnceLock::new(),
            closed: AtomicBool::new(false),
            ended: CancellationToken::new(),
        }
    }

    /// Keeps the state machine from committing anything more. A commit may still be in progress until the state machine
    /// has [ended](Self::ended).
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Waits until the state machine is dropped. From then on it does not touch its store.
    pub(crate) async fn ended(&self) {
        self.ended.cancelled().await;
    }

    /// The damage in the state, if it keeps entries from being applied.
    pub(crate) fn damage(&self) -> Option<String> {
        self.damage.get().cloned()
    }

    /// The last entry applied.
    pub(crate) fn applied(&self) -> Option<LogId> {
        *self.applied.lock()
    }

    /// Watches the applied index. It is zero before the first entry.
    pub(crate) fn watch_applied_index(&self) -> watch::Receiver<u64> {
        self.index.subscribe()
    }

    /// The applied index, now.
    pub(crate) fn applied_index(&self) -> u64 {
        *self.index.borrow()
    }

    /// Records that readers may see entries up to this index from now on. This is called before the entries are applied
    /// here, and on a leader also before it tells its followers that they are committed.
    pub(crate) fn mark_visible(&self, index: u64) {
        self.shown.fetch_max(index, Ordering::AcqRel);
    }

    /// The highest index that readers may have seen, on this replica or, if it leads, on any. It may be higher than the
    /// applied index.
    pub(crate) fn visible_index(&self) -> u64 {
        self.shown.load(Ordering::Acquire)
    }

    /// Records that another node waits to apply what is committed here.
    pub(crate) fn request_commit_index(&self) {
        self.asked.notify_waiters();
    }

    /// Waits for the next call of [`Self::request_commit_index`].
    pub(crate) fn commit_index_requested(&self) -> Notified<'_> {
        self.asked.notified()
    }

    /// The log time of the last entry applied.
    pub(crate) fn log_time(&self) -> UnixMillis {
        *self.log_time.lock()
    }

    /// The meta group's state; empty for a shard.
    pub(crate) fn meta(&self) -> watch::Receiver<Arc<MetaState>> {
        self.meta.subscribe()
    }

    /// Sets what is known of the shard's slots: [`Slots::Changing`] before the state gets other ones.
    pub(crate) fn set_slots(&self, slots: Slots) {
        *self.slots.write() = slots;
    }

    /// A view of the store that has only the shard's own slots.
    pub(crate) fn own_view(&self, store: &TabletStore) -> Result<View, StateError> {
        let (view, slots) = {
            let slots = self.slots.read();
            (store.current().view(), *slots)
        };
        let slots = match slots {
            Slots::Known(slots) => slots,
            Slots::Changing => SplitState::load(&view)?.slots,
        };
        Ok(match slots {
            Some(slots) => Arc::new(OwnView { state: view, slots }),
            None => view,
        })
    }

    /// The slots of a shard that was split or comes from a split, unless they are changing.
    pub(crate) fn slots(&self) -> Option<SlotRange> {
        match *self.slots.read() {
            Slots::Known(slots) => slots,
            Slots::Changing => None,
        }
    }

    /// Records the last entry applied, and its log time.
    pub(crate) fn set(&self, applied: Option<LogId>, log_time: UnixMillis) {
        self.mark_visible(applied.map_or(0, |id| id.index));
        *self.applied.lock() = applied;
        {
            let mut time = self.log_time.lock();
            *time = log_time.max(*time);
        }
        self.index.send_replace(applied.map_or(0, |id| id.index));
    }
}
