//! Follows the meta group: the cluster map in memory and on the disk, and the groups that this node has open.

use std::sync::Arc;
use std::time::Duration;

use model::meta::MetaState;

use super::address::Addresses;
use super::bootstrap::Bootstrap;
use super::cluster_view::ClusterView;
use super::core_parts::Core;
use super::groups::Groups;
use super::lifecycle::Lifecycle;
use super::local_node::LocalNode;
use super::opener::Opener;
use super::replicas::Replicas;
use super::upgrade::Upgrades;
use crate::blocking::blocking;
use crate::error::Fatal;
use crate::node_files::ClusterMap;
use crate::watch;

/// Between two checks whether the meta group's replica is open.
const INTERVAL: Duration = Duration::from_secs(1);

/// Keeps this node in line with the meta group's state.
pub(super) struct MapFollower {
    node: Arc<LocalNode>,
    lifecycle: Arc<Lifecycle>,
    cluster: Arc<ClusterView>,
    replicas: Arc<Replicas>,
    addresses: Arc<Addresses>,
    groups: Arc<Groups>,
    opener: Arc<Opener>,
    bootstrap: Arc<Bootstrap>,
    upgrades: Arc<Upgrades>,
}

impl MapFollower {
    pub(super) fn new(
        core: &Core,
        addresses: &Arc<Addresses>,
        groups: &Arc<Groups>,
        opener: &Arc<Opener>,
        bootstrap: &Arc<Bootstrap>,
        upgrades: &Arc<Upgrades>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            lifecycle: Arc::clone(&core.lifecycle),
            cluster: Arc::clone(&core.cluster),
            replicas: Arc::clone(&core.replicas),
            addresses: Arc::clone(addresses),
            groups: Arc::clone(groups),
            opener: Arc::clone(opener),
            bootstrap: Arc::clone(bootstrap),
            upgrades: Arc::clone(upgrades),
        })
    }

    /// Follows the meta group: updates the cluster map in memory, the nodes' addresses, and the groups that this node
    /// has open.
    pub(super) async fn follow_map(self: Arc<Self>) {
        loop {
            // The replica may be closed for a while, because it is rebuilt.
            let Some(meta) = self.replicas.meta() else {
                if !self.lifecycle.pause(INTERVAL).await {
                    return;
                }
                continue;
            };
            let mut states = meta.state();
            drop(meta);
            let state = Arc::clone(&states.borrow_and_update());
            // After a start, the group may not have applied its last entries yet. Then it still has nodes that were
            // removed.
            // A new node replays the time before its admission. By those maps, its region might be the only one.
            let knows_node = |map: &MetaState| {
                map.nodes.contains_key(&self.node.me) || map.removed.contains(&self.node.me)
            };
            let is_newer = state.removed.is_superset(&self.cluster.map().removed)
                && (knows_node(&state) || !knows_node(&self.cluster.map()));
            if state.is_bootstrapped() && is_newer && *state != *self.cluster.map() {
                self.cluster.set_map(Arc::clone(&state));
                if state.removed.contains(&self.node.me) {
                    self.lifecycle.fail(Fatal::Removed);
                    return;
                }
                self.groups.update_listed();
                self.upgrades.refuse_older();
                self.addresses.apply_map().await;
            }
            for group in self.groups.wanted() {
                // On a full disk, the next round tries again.
                if let Err(error) = self.opener.open_if_room(group).await {
                    let reason = error.to_string();
                    self.lifecycle.fail(Fatal::Group { group, reason });
                }
                self.bootstrap.initialize_later_group(group).await;
            }
            tokio::select! {
                biased;
                () = self.lifecycle.stop.cancelled() => return,
                changed = states.changed() => if changed.is_err() && !self.lifecycle.pause(INTERVAL).await { return },
                // The set of wanted groups may change without the cluster map.
                () = tokio::time::sleep(INTERVAL * 5) => {}
            }
        }
    }

    /// Saves the cluster map whenever it has changed. Nothing else waits for this: even while the disk hangs, this node
    /// must learn which nodes were removed.
    pub(super) async fn save_map(self: Arc<Self>, mut maps: watch::Receiver<Arc<MetaState>>) {
        loop {
            tokio::select! {
                biased;
                () = self.lifecycle.stop.cancelled() => return,
                changed = maps.changed() => if changed.is_err() { return },
            }
            let map = Arc::clone(&maps.borrow_and_update());
            if !map.removed.contains(&self.node.me) {
                self.save(&map).await;
            }
        }
    }

    async fn save(&self, map: &MetaState) {
        let (files, node) = (Arc::clone(&self.node.files), self.node.me);
        let (meta, format) = (map.clone(), self.node.format.applied());
        match blocking(move || files.save_map(&ClusterMap { node, meta }, format)).await {
            Ok(Err(error)) => tracing::error!(%error, "the cluster map cannot be saved"),
            Err(error) => tracing::error!(%error, "saving the cluster map failed"),
            Ok(Ok(())) => {}
        }
    }
}
