//! Deletes a replica that has moved away from this node, and lets a later one return safely.
//!
//! A replica is deleted only if the group's leader *releases* it: a quorum has just confirmed that leader, its
//! committed members do not include this node, and a majority of its voters answer and hold all that is committed. The
//! replica is closed before the leader is asked the last time. So no leader can count on an acknowledgement from it.
//!
//! The node keeps its id, so a later replica of the group must not contradict the deleted one. A [`Departure`] is saved
//! before anything is deleted. The later replica begins with its vote, and neither votes nor campaigns until it reaches
//! its index. Otherwise it could elect a node that has missed the move and still counts this node as a voter.
//!
//! A node that is leaving the cluster deletes nothing.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use model::format::Format;
use model::id::GroupId;
use model::meta::NodePhase;
use storage::state::TabletStore;
use tokio::sync::oneshot;

use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::departures::Departures;
use super::disks::{Disks, is_unused};
use super::groups::Groups;
use super::lifecycle::Lifecycle;
use super::local_node::LocalNode;
use super::opener::Opener;
use super::purge_erased::ErasurePurger;
use super::release::Releases;
use super::repair::Repairs;
use super::replicas::Replicas;
use super::service_slot::ServiceSlot;
use crate::error::Fatal;
use crate::metrics;
use crate::node_files::{Departure, DepartureStage};
use crate::replica::Replica;
use crate::shard::EventSink as _;

/// Between two checks whether a replica has moved away.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Deletes the replicas that have moved away.
pub(super) struct ReplicaDeleter {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    disks: Arc<Disks>,
    service: Arc<ServiceSlot>,
    replicas: Arc<Replicas>,
    departures: Arc<Departures>,
    groups: Arc<Groups>,
    repairs: Arc<Repairs>,
    opener: Arc<Opener>,
    purger: Arc<ErasurePurger>,
    releases: Arc<Releases>,
}

impl ReplicaDeleter {
    pub(super) fn new(
        core: &Core,
        departures: &Arc<Departures>,
        groups: &Arc<Groups>,
        repairs: &Arc<Repairs>,
        opener: &Arc<Opener>,
        purger: &Arc<ErasurePurger>,
        releases: &Arc<Releases>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            disks: Arc::clone(&core.disks),
            service: Arc::clone(&core.service),
            replicas: Arc::clone(&core.replicas),
            departures: Arc::clone(departures),
            groups: Arc::clone(groups),
            repairs: Arc::clone(repairs),
            opener: Arc::clone(opener),
            purger: Arc::clone(purger),
            releases: Arc::clone(releases),
        })
    }

    /// Deletes the replicas that have moved away, for as long as the host runs.
    pub(super) async fn run(self: Arc<Self>) {
        self.open_orphans().await;
        while self.lifecycle.pause(CHECK_INTERVAL).await {
            self.groups.update_listed();
            for opened in self.replicas.open_replicas() {
                if self.has_moved_away(&opened.replica)
                    && let Err(error) = self.depart(&opened.replica).await
                {
                    let (group, reason) = (opened.replica.parts.group, error.to_string());
                    self.lifecycle.fail(Fatal::Group { group, reason });
                }
            }
            for (group, departure) in self.departures.all() {
                if departure.stage == DepartureStage::Deleting
                    && let Err(error) = self.delete(group, departure).await
                {
                    tracing::warn!(%group, %error, "a replica that has moved away is not deleted yet");
                }
            }
        }
    }

    /// Whether the cluster map and the group's target both have the group on other nodes only.
    fn has_moved_away(&self, replica: &Replica) -> bool {
        let group = replica.parts.group;
        !replica.is_in_service()
            && self.node.format.applied() >= Format::TARGETS
            && self
                .cluster
                .phase(self.node.me)
                .is_some_and(|phase| phase != NodePhase::Leaving)
            && self
                .replicas
                .target(group)
                .is_none_or(|target| !target.voters.contains(&self.node.me))
    }

    /// Closes a replica and saves its departure, if its leader releases it. Otherwise it stays open, or is opened
    /// again.
    async fn depart(&self, replica: &Replica) -> io::Result<()> {
        let (group, store) = (replica.parts.group, replica.parts.store.clone());
        if self.releases.ask(replica).await.is_none() {
            return Ok(());
        }
        self.departures.begin(group);
        // A repair checks the same after it has begun, so at most one of the two goes on.
        if self.repairs.has(group) || replica.is_closed() {
            self.departures.cancel(group);
            return Ok(());
        }
        if !self.groups.close(group).await {
            return Err(io::Error::other("it does not stop, and cannot be deleted"));
        }
        let Some(release) = self.releases.ask(replica).await else {
            return self.reopen(group, store).await;
        };
        let own = replica.parts.log.vote().map(|vote| (vote.term, vote.node));
        let departure = Departure {
            leadership: release.leadership.max(own.unwrap_or_default()),
            index: release.index,
            stage: DepartureStage::Deleting,
        };
        // After an error, the disk may have the departure all the same. So the replica stays closed, and this is
        // repeated.
        while let Err(error) = self.departures.save(group, |_| Some(departure)).await {
            tracing::warn!(%group, %error, "the departure of a replica cannot be saved");
            if !self.lifecycle.pause(CHECK_INTERVAL).await {
                break;
            }
        }
        Ok(())
    }

    async fn reopen(&self, group: GroupId, store: TabletStore) -> io::Result<()> {
        if self.lifecycle.stop.is_cancelled() {
            return Ok(());
        }
        let opened = self.opener.reopen(group, store).await;
        opened.map_err(|error| io::Error::other(error.to_string()))
    }

    /// Deletes the log and then the state of a closed replica. It can be repeated after a crash at any point.
    async fn delete(&self, group: GroupId, departure: Departure) -> io::Result<()> {
        let raw = group.to_raw();
        // At once, because a closed replica purges nothing, and its entries would keep the files that all groups share.
        self.remove_log(raw).await?;
        // A request or a backup may still read it. Its files must be closed before a later replica makes the same ones.
        if self.lifecycle.stop.is_cancelled() || self.disks.state.is_in_use(&self.disks.folder, raw)
        {
            return Ok(());
        }
        let (engine, folder) = (self.disks.state.clone(), self.disks.folder.clone());
        let remove = move || {
            engine.remove_quarantined(&folder, raw)?;
            engine.remove_group(&folder, raw)
        };
        crate::snapshot::blocking(remove).await?;
        self.purger.forget(group).await?;
        let stage = DepartureStage::Deleted;
        self.departures
            .save(group, |_| Some(Departure { stage, ..departure }))
            .await?;
        self.service.snapshot_installed(group);
        self.departures.cancel(group);
        metrics::replica_deleted(group);
        tracing::info!(%group, "a replica that has moved away is deleted");
        Ok(())
    }

    /// Removes a group's log. Returns when that is durable, or when the host stops.
    async fn remove_log(&self, raw: u32) -> io::Result<()> {
        let (done, removed) = oneshot::channel();
        match &*self.disks.log.lock() {
            Some(log) if !is_unused(&log.group(raw)) => {
                log.remove_group(raw, Box::new(move |result| drop(done.send(result))));
            }
            _ => return Ok(()),
        }
        let removed = self.lifecycle.stop.run_until_cancelled(removed).await;
        removed.map_or(Ok(()), |removed| removed.map_err(io::Error::other)?)
    }

    /// Opens the replicas that a crash left with a state and without a log, just after they were created. They are then
    /// used or deleted like any other.
    async fn open_orphans(&self) {
        let stored = self
            .disks
            .state
            .groups(&self.disks.folder)
            .unwrap_or_default();
        for group in stored.into_iter().filter_map(GroupId::from_raw) {
            if !self.groups.is_listed(group)
                && let Err(error) = self.opener.open(group).await
            {
                tracing::warn!(%group, %error, "the state of a replica that is not in use cannot be opened");
            }
        }
    }
}

#[cfg(test)]
mod tests;
