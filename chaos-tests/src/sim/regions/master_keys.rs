//! The nodes' files with master keys, and the rotation of these keys while the cluster serves.
//!
//! The cluster uses a new key once every node has it. A node may lose it again, as when an operator restores an old
//! file. Then the node restarts with the old file and leads nothing, until it gets the key some seconds later.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::id::NodeId;
use parking_lot::Mutex;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use service::{KeyRing, MasterKey};
use tokio::time::sleep;

use crate::sim::faults::Fault;
use crate::sim::lab::Lab;
use crate::sim::plan::rng;
use crate::sim::world::{Action, World};

/// Pause between two attempts to have the cluster use a key.
const RETRY_PAUSE: Duration = Duration::from_millis(700);
/// Upper bound of attempts. They fail while a node is down, because it has not confirmed the key.
const MAX_ATTEMPTS: usize = 60;
/// Upper bound of keys in one run.
const MAX_KEYS: u32 = 4;

/// The master keys of all nodes.
#[derive(Debug, Default)]
pub(in crate::sim) struct KeyFiles {
    files: Mutex<BTreeMap<NodeId, File>>,
    state: Mutex<Rotation>,
}

/// The file with the master keys of one node.
#[derive(Debug)]
struct File {
    /// The number of the newest key in the file.
    newest: u32,
    /// The keys that the running node has read.
    read: KeyRing,
}

#[derive(Clone, Copy, Debug, Default)]
struct Rotation {
    /// The number of the newest key, after the first rotation.
    newest: Option<u32>,
    /// Whether the cluster does not use the newest key yet, or a node lacks it.
    in_progress: bool,
}

fn master_key(number: u32) -> MasterKey {
    let byte = u8::try_from(number).unwrap_or(u8::MAX);
    MasterKey::new(number, [byte.wrapping_add(6); 32])
}

impl KeyFiles {
    /// A node starts and reads its file.
    pub(in crate::sim) fn read(&self, node: NodeId) -> KeyRing {
        let mut files = self.files.lock();
        let newest = files.get(&node).map_or(1, |file| file.newest);
        let read = KeyRing::new(master_key(1), (2..=newest).map(master_key).collect());
        let file = File {
            newest,
            read: read.clone(),
        };
        files.insert(node, file);
        read
    }

    /// Writes the keys up to this number to a node's file. A running node reads them at once.
    fn write(&self, node: NodeId, newest: u32) {
        if let Some(file) = self.files.lock().get_mut(&node) {
            file.newest = newest;
            file.read
                .replace_file_keys((1..=newest).map(master_key).collect());
        }
    }

    /// Gives the nodes of a new cluster, before they start, the keys of the cluster whose backup it restores.
    pub(super) fn copy_from(&self, other: &Self, nodes: u64) {
        let newest = other.state.lock().newest.unwrap_or(1);
        for node in (1..=nodes).map(NodeId) {
            self.read(node);
            self.write(node, newest);
        }
    }

    /// Gives all keys to all nodes.
    pub(super) fn complete(&self) {
        let newest = self.state.lock().newest.unwrap_or(1);
        let nodes: Vec<NodeId> = self.files.lock().keys().copied().collect();
        for node in nodes {
            self.write(node, newest);
        }
    }
}

/// Gives all nodes a new key, at different times, and has the cluster use it.
async fn rotate(lab: Arc<Lab>, number: u32) {
    let keys = &lab.regions.master_keys;
    let mut dice = rng(lab.plan.seed, 300 + u64::from(number));
    let nodes: Vec<NodeId> = (1..=lab.plan.nodes).map(NodeId).collect();
    for node in nodes {
        sleep(Duration::from_millis(dice.random_range(0..=1_500))).await;
        keys.write(node, number);
    }
    for _ in 0..MAX_ATTEMPTS {
        let endpoint = lab.any_endpoint(&mut dice);
        if let Some((_, endpoint)) = endpoint
            && endpoint.service.use_master_key(number).await.is_ok()
        {
            lab.trace
                .record_text("fault", format!("the cluster uses master key {number}"));
            lab.coverage.count("master key rotated");
            break;
        }
        sleep(RETRY_PAUSE).await;
    }
    keys.state.lock().in_progress = false;
}

impl World {
    /// Starts a rotation, unless one is in progress.
    pub(super) fn rotate_master_key(&mut self) -> bool {
        let number = {
            let mut state = self.lab.regions.master_keys.state.lock();
            let number = state.newest.unwrap_or(1) + 1;
            if state.in_progress || number > MAX_KEYS {
                return false;
            }
            (state.newest, state.in_progress) = (Some(number), true);
            number
        };
        self.trace_fault(format!("master key {number} is given to all nodes"));
        self.lab.tasks.spawn(rotate(Arc::clone(&self.lab), number));
        true
    }

    /// Restarts a node without the newest key, which it gets later. The fault is counted when the node is killed.
    pub(super) fn withhold_master_key(&mut self) {
        let Some(node) = self.running().choose(&mut self.dice).copied() else {
            return;
        };
        let newest = {
            let mut state = self.lab.regions.master_keys.state.lock();
            let Some(newest) = state.newest.filter(|_| !state.in_progress) else {
                return;
            };
            state.in_progress = true;
            newest
        };
        self.lab.regions.master_keys.write(node, newest - 1);
        self.trace_fault(format!("{node} restarts without master key {newest}"));
        self.schedule(0, Action::Kill(node, Fault::LateMasterKey));
        let lab = Arc::clone(&self.lab);
        let millis = self.dice.random_range(5_000..=15_000);
        self.lab.tasks.spawn(async move {
            sleep(Duration::from_millis(millis)).await;
            let keys = &lab.regions.master_keys;
            keys.write(node, newest);
            keys.state.lock().in_progress = false;
            lab.trace
                .record_text("fault", format!("{node} has master key {newest} again"));
        });
    }
}
