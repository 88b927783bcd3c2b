//! Opens this node's replicas from their states on the disk, one at a time. A damaged one is rebuilt instead.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::id::GroupId;
use parking_lot::Mutex;
use storage::error::TabletError;
use storage::state::TabletStore;
use tokio::time::Instant;

use super::core_parts::Core;
use super::departures::Departures;
use super::disks::Disks;
use super::groups::{Groups, OpenFailure};
use super::lifecycle::Lifecycle;
use super::quarantine::Quarantine;
use super::repair::Repairs;
use super::replicas::Replicas;
use super::startup_stores::StartupStores;
use crate::blocking::blocking;
use crate::error::StartError;

/// The shortest time between two attempts to open a replica on a full disk.
pub(super) const DISK_FULL_RETRY: Duration = Duration::from_secs(1);

/// Opens replicas.
pub(super) struct Opener {
    lifecycle: Arc<Lifecycle>,
    disks: Arc<Disks>,
    replicas: Arc<Replicas>,
    startup_stores: Arc<StartupStores>,
    departures: Arc<Departures>,
    groups: Arc<Groups>,
    quarantine: Arc<Quarantine>,
    repairs: Arc<Repairs>,
    /// Held while a group is opened, so that no group is opened twice.
    opening: tokio::sync::Mutex<()>,
    /// The groups that the disk had no room to open, each with the time of the last attempt.
    without_room: Mutex<BTreeMap<GroupId, Instant>>,
}

impl Opener {
    pub(super) fn new(
        core: &Core,
        startup_stores: &Arc<StartupStores>,
        departures: &Arc<Departures>,
        groups: &Arc<Groups>,
        quarantine: &Arc<Quarantine>,
        repairs: &Arc<Repairs>,
    ) -> Arc<Self> {
        Arc::new(Self {
            lifecycle: Arc::clone(&core.lifecycle),
            disks: Arc::clone(&core.disks),
            replicas: Arc::clone(&core.replicas),
            startup_stores: Arc::clone(startup_stores),
            departures: Arc::clone(departures),
            groups: Arc::clone(groups),
            quarantine: Arc::clone(quarantine),
            repairs: Arc::clone(repairs),
            opening: tokio::sync::Mutex::default(),
            without_room: Mutex::default(),
        })
    }

    /// Opens a replica, and starts it. One that is damaged is rebuilt instead, if another node has it too.
    pub(super) async fn open(&self, group: GroupId) -> Result<(), StartError> {
        let _one_at_a_time = self.opening.lock().await;
        let stops = || self.lifecycle.stop.is_cancelled();
        let is_busy = self.repairs.has(group) || self.departures.is_under_way(group);
        if stops() || is_busy || self.replicas.open_replica(group).is_some() {
            return Ok(());
        }
        let store = self.open_store(group).await;
        self.start_or_repair(group, store).await
    }

    /// Like [`Self::open`], but a full disk is no error. Returns false then, and the caller tries again later.
    pub(super) async fn open_if_room(&self, group: GroupId) -> Result<bool, StartError> {
        let tried = self.without_room.lock().get(&group).copied();
        if tried.is_some_and(|at| at.elapsed() < DISK_FULL_RETRY) {
            return Ok(false);
        }
        let opened = self.open(group).await;
        let mut without_room = self.without_room.lock();
        if !opened.as_ref().is_err_and(is_disk_full) {
            without_room.remove(&group);
            return opened.map(|()| true);
        }
        if without_room.insert(group, Instant::now()).is_none() {
            tracing::warn!(%group, "disk full: opening the replica waits");
        }
        Ok(false)
    }

    /// Opens a replica again that was closed for a departure which does not take place.
    pub(super) async fn reopen(
        &self,
        group: GroupId,
        store: TabletStore,
    ) -> Result<(), StartError> {
        let _one_at_a_time = self.opening.lock().await;
        self.departures.cancel(group);
        self.start_or_repair(group, Ok(store)).await
    }

    async fn start_or_repair(
        &self,
        group: GroupId,
        store: Result<TabletStore, OpenFailure>,
    ) -> Result<(), StartError> {
        let stops = || self.lifecycle.stop.is_cancelled();
        let opened = match store {
            Ok(store) => self.repairs.start_watched(group, store).await,
            Err(unopened) => Err(unopened),
        };
        self.startup_stores.remove(group);
        match opened {
            Ok(()) => {
                // A repair that a crash interrupted may have left a quarantined state.
                self.quarantine.remove(group);
                // If the host began to stop before this replica was open, it has not closed it.
                if stops() {
                    self.groups.close(group).await;
                }
                Ok(())
            }
            Err(OpenFailure::Failed(error)) => Err(error),
            Err(OpenFailure::Damaged { what, store }) => {
                if self.repairs.start_repair(group, &what, store) {
                    return Ok(());
                }
                let source = what.into();
                Err(StartError::State { group, source })
            }
        }
    }

    async fn open_store(&self, group: GroupId) -> Result<TabletStore, OpenFailure> {
        if let Some(store) = self.startup_stores.take(group) {
            return Ok(store);
        }
        let (engine, folder) = (self.disks.state.clone(), self.disks.folder.clone());
        let opened = blocking(move || engine.open(&folder, group.to_raw())).await;
        let failed = |source: Box<dyn std::error::Error + Send + Sync>| {
            OpenFailure::Failed(StartError::State { group, source })
        };
        opened
            .map_err(|error| failed(Box::new(error)))?
            .map_err(|error| match error.is_damage() {
                true => OpenFailure::Damaged {
                    what: error.to_string(),
                    store: None,
                },
                false => failed(Box::new(error)),
            })
    }
}

fn is_disk_full(error: &StartError) -> bool {
    let StartError::State { source, .. } = error else {
        return false;
    };
    source
        .downcast_ref::<TabletError>()
        .is_some_and(TabletError::is_disk_full)
}
