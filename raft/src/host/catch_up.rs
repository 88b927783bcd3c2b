//! Tells whether a restarted node's replicas have caught up with their leaders.
//!
//! A rolling restart waits for this before it stops the next node: a replica that is behind cannot help to commit. A
//! group without a leader is not waited for, because no other node would serve it better.

use std::sync::atomic::Ordering;
use std::time::Duration;

use model::id::{GroupId, NodeId};

use super::Host;
use super::inner::PeerView;

/// A replica has caught up if it has applied what its leader had committed this long ago.
const MAX_AGE: Duration = Duration::from_secs(2);

impl Host {
    /// Whether the node has started a short time ago, and a replica of it still lacks what its leader has committed.
    /// Once that is over, it stays over.
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        let inner = &self.inner;
        if inner.is_new || inner.has_caught_up.load(Ordering::Relaxed) {
            return false;
        }
        let is_near = |node: &NodeId| inner.is_in_own_region(*node) && !inner.is_edge(*node);
        let others: Vec<NodeId> = inner.other_nodes().into_iter().filter(is_near).collect();
        let mut led: Vec<GroupId> = Vec::new();
        for node in others {
            match inner.peers.lock().get(&node) {
                Some(PeerView {
                    answered_recently: true,
                    leads: Some(leads),
                    ..
                }) => led.extend(leads),
                Some(peer) if peer.is_silent() => {}
                // It is not known yet what this node leads.
                _ => return true,
            }
        }
        let mut replicas = led.iter().filter_map(|group| inner.open_replica(*group));
        let is_behind = replicas.any(|opened| {
            let replica = &opened.replica;
            replica.is_in_service() && replica.staleness().is_none_or(|age| age > MAX_AGE)
        });
        if !is_behind {
            inner.has_caught_up.store(true, Ordering::Relaxed);
        }
        is_behind
    }
}
