//! The record of the replicas that have left this node, or are leaving it (`departure/`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use model::id::GroupId;
use parking_lot::Mutex;

use super::core_parts::Core;
use super::local_node::LocalNode;
use crate::blocking::blocking;
use crate::node_files::{Departure, DepartureStage};

/// The replicas that have left this node, or are leaving it.
pub(super) struct Departures {
    node: Arc<LocalNode>,
    /// As saved on the disk.
    saved: Mutex<BTreeMap<GroupId, Departure>>,
    /// Held while the file is changed.
    saving: tokio::sync::Mutex<()>,
    /// Groups whose replicas are closed for a departure, or are partly deleted.
    under_way: Mutex<BTreeSet<GroupId>>,
    /// Deleted replicas whose old entries an erasure waits for.
    to_purge: Mutex<BTreeSet<GroupId>>,
}

impl Departures {
    pub(super) fn new(core: &Core, saved: BTreeMap<GroupId, Departure>) -> Arc<Self> {
        let deleting = saved
            .iter()
            .filter(|(_, it)| it.stage == DepartureStage::Deleting);
        let under_way = deleting.map(|(group, _)| *group).collect();
        Arc::new(Self {
            node: Arc::clone(&core.node),
            saved: Mutex::new(saved),
            saving: tokio::sync::Mutex::default(),
            under_way: Mutex::new(under_way),
            to_purge: Mutex::default(),
        })
    }

    /// A group's last departure.
    pub(super) fn of(&self, group: GroupId) -> Option<Departure> {
        self.saved.lock().get(&group).copied()
    }

    pub(super) fn all(&self) -> BTreeMap<GroupId, Departure> {
        self.saved.lock().clone()
    }

    /// Whether a group's replica is being deleted. Then nothing else may open it.
    pub(super) fn is_under_way(&self, group: GroupId) -> bool {
        self.under_way.lock().contains(&group)
    }

    /// Keeps the group's replica from being opened, until [`Self::cancel`].
    pub(super) fn begin(&self, group: GroupId) {
        self.under_way.lock().insert(group);
    }

    /// Lets the group's replica be opened again.
    pub(super) fn cancel(&self, group: GroupId) {
        self.under_way.lock().remove(&group);
    }

    /// The deleted replicas of which the log's files may still have entries.
    pub(super) fn in_log_files(&self) -> BTreeMap<GroupId, Departure> {
        let mut all = self.all();
        all.retain(|_, departure| departure.stage == DepartureStage::Deleted);
        all
    }

    /// Asks for the removal of a deleted replica's old entries. Returns whether anything of it may be on the disk.
    pub(super) fn request_purge(&self, group: GroupId) -> bool {
        let stage = self.of(group).map(|departure| departure.stage);
        if stage == Some(DepartureStage::Deleted) {
            self.to_purge.lock().insert(group);
        }
        stage.is_some_and(|stage| stage != DepartureStage::Purged)
    }

    pub(super) fn is_purge_requested(&self) -> bool {
        let in_log_files = self.in_log_files();
        let mut to_purge = self.to_purge.lock();
        to_purge.retain(|group| in_log_files.contains_key(group));
        !to_purge.is_empty()
    }

    /// Records that the log's files have no entries of this departure's replica any more.
    pub(super) async fn mark_purged(&self, group: GroupId, departure: Departure) -> io::Result<()> {
        let stage = DepartureStage::Purged;
        // The group may have returned and departed again meanwhile.
        let purged = |saved| (saved == Some(departure)).then_some(Departure { stage, ..departure });
        self.save(group, purged).await
    }

    /// Saves what `change` makes of a group's departure, unless that is `None`.
    pub(super) async fn save(
        &self,
        group: GroupId,
        change: impl FnOnce(Option<Departure>) -> Option<Departure>,
    ) -> io::Result<()> {
        let _one_at_a_time = self.saving.lock().await;
        let mut all = self.all();
        let Some(departure) = change(all.get(&group).copied()) else {
            return Ok(());
        };
        all.insert(group, departure);
        let files = Arc::clone(&self.node.files);
        let saved = blocking(move || files.save_departures(&all)).await;
        saved.map_err(io::Error::other)??;
        self.saved.lock().insert(group, departure);
        Ok(())
    }
}
