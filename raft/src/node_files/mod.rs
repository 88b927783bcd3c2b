//! The node's small files: the restart counter of its disk, what its peers have shown, the cluster map, and up to which
//! erasure its disk is free of erased keys.
//!
//! **Restart counter** (`incarnation`). This counter (`storage::incarnation`) is raised and synced at each start and
//! every few seconds. Peers remember the highest value that a node showed, and which process showed it. A process shows
//! only what is on its disk. So another process of the same node must show a higher value of the same disk. Otherwise
//! it runs on an old or an empty disk and has forgotten what the node promised: it is refused, and must be rebuilt
//! under a new id. The same holds for a process that has less log than a leader saw the node acknowledge. A peer's
//! first value is saved before anything else is accepted from it, and that of each later start at once. So in a crash,
//! this node may forget how often a peer's counter was raised since, but not which disk the peer has.
//!
//! The counter grows only while peers see it ([`NodeFiles::renew`], [`NodeFiles::undo_unseen_raise`]): an old disk that
//! reaches no peer must not overtake what its peers remember. A disk that was refused is marked, and no node starts
//! from it again (`node_files/refused_disk.rs`).
//!
//! **Process** (`process_number`). Each process draws a random number at its start. A greeting may be overtaken on its
//! way: it says what held when it was written. When it is read, the same process may have acknowledged more, and raised
//! its counter, over an older connection. So a process is checked by its first greeting that arrives here. Later
//! greetings of an accepted process never count against it. While the process that was accepted last still answers,
//! another one is a copy of the node, and is refused (`raft::host::copy_detection`).
//!
//! **Cluster map.** This is the meta group's state as last applied here, so that the shards start without waiting for
//! the meta group.
//!
//! Files are replaced as a whole: written aside, synced, renamed. Each has a checksum. A node with a damaged file keeps
//! its groups: the cluster map is restored from the meta group (`host/open.rs`), and the peers' counters are learned
//! from their next greetings. Until a peer has greeted again, this node does not notice if that peer came back with an
//! old disk, but the other nodes do.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bincode::{Decode, Encode};
use model::codec;
use model::format::Format;
use model::id::NodeId;
use model::meta::MetaState;
use parking_lot::Mutex;
use storage::disk::Disk;
use storage::incarnation::{IncarnationCounter, disk_id};
use tokio::time::Instant;

mod departures;
mod processes;
mod refused_disk;
mod small_file;

pub(crate) use departures::{
    Departure, DepartureStage, forget_departures, read_departures, write_departures,
};
use processes::Processes;
pub(crate) use refused_disk::{lift_refusal, refusal_of};
use small_file::decode;
pub(crate) use small_file::{is_damage, read, write};

use crate::random;
use crate::transport::Refusal;

const PEERS: &str = "peers";
const MAP: &str = "map";
/// The file of the cluster map from format 7 on. The old file then names no node that exists, so that pspd 0.1.0, which
/// does not know formats, refuses the folder with exit code 3.
const NEWER_MAP: &str = "map-7";
const PURGED_ERASURES: &str = "forgotten";

/// The node's disk is older than what the peer remembers of it.
pub(crate) const OLD_INCARNATION: u16 = 1;
/// The node has less log than it acknowledged.
pub(crate) const LOST_LOG: u16 = 2;
/// The node was removed from the cluster.
pub(crate) const REMOVED: u16 = 3;
/// The node belongs to another cluster.
pub(crate) const OTHER_CLUSTER: u16 = 4;
/// The greeting does not decode.
pub(crate) const BAD_HELLO: u16 = 5;
/// The node that was greeted has stopped.
pub(crate) const GONE: u16 = 6;
/// The node's program does not read the format that the cluster writes.
pub(crate) const OTHER_FORMAT: u16 = 7;
/// Another process greeted as this node, and still answers.
pub(crate) const SHARED_IDENTITY: u16 = 8;
/// The same, but the peer cannot tell yet which of the two is a copy. The refused process tries again.
pub(crate) const UNDECIDED: u16 = 9;

/// The refusal of `node`. The text names the node, because both sides of a connection see it.
pub(crate) fn refusal(node: NodeId, code: u16, reason: &str) -> Refusal {
    let reason = format!("node {node}: {reason}");
    Refusal { code, reason }
}

/// Whether a refusal is about the node `me`, and is final.
pub(crate) fn is_final_for(refusal: &Refusal, me: NodeId) -> bool {
    let final_codes = [
        OLD_INCARNATION,
        LOST_LOG,
        REMOVED,
        OTHER_FORMAT,
        SHARED_IDENTITY,
    ];
    final_codes.contains(&refusal.code) && refusal.reason.starts_with(&format!("node {me}:"))
}

/// A node's greeting, the first message on every connection.
#[derive(Debug, Encode, Decode)]
pub(crate) struct Hello {
    /// Zero when not known yet.
    pub(crate) cluster: [u8; 16],
    /// The restart counter of the node's disk.
    pub(crate) incarnation: u64,
    /// The node's process: a random number that it drew at its start.
    pub(crate) process_number: u64,
    /// Groups by number, and the last index that the node has of each, in its log or in its state.
    pub(crate) logs: Vec<(u32, u64)>,
}

/// What a peer has shown in its greetings and probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
struct KnownPeer {
    /// The highest restart counter.
    incarnation: u64,
    /// The process that was accepted last; zero when it is not known.
    process_number: u64,
}

/// The cluster map with which a node starts.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct ClusterMap {
    /// The node to which this copy belongs.
    pub(crate) node: NodeId,
    /// As last applied here.
    pub(crate) meta: MetaState,
}

/// The node's small files.
#[derive(Debug)]
pub(crate) struct NodeFiles {
    disk: Arc<dyn Disk>,
    counter: Mutex<IncarnationCounter>,
    incarnation: AtomicU64,
    /// Whether a peer has seen the restart counter that is on disk.
    is_seen_by_peer: AtomicBool,
    /// Whether this process has greeted any peer.
    has_greeted: AtomicBool,
    process_number: u64,
    seen: Mutex<BTreeMap<NodeId, KnownPeer>>,
    /// If both are locked, `seen` is locked first.
    processes: Mutex<Processes>,
    /// Whether `seen` has changes that are not on disk.
    unsaved: AtomicBool,
    /// One writer at a time for each of the files.
    writing: Mutex<()>,
}

impl NodeFiles {
    /// Reads the files, and raises the restart counter. Blocks.
    ///
    /// # Errors
    /// When a file cannot be read or written.
    pub(crate) fn open(disk: Arc<dyn Disk>, counter: IncarnationCounter) -> io::Result<Self> {
        let seen = read(&*disk, PEERS)
            .and_then(|bytes| bytes.map(|bytes| decode_seen(&bytes)).transpose());
        let (seen, is_lost) = match seen {
            Ok(seen) => (seen.unwrap_or_default(), false),
            Err(error) if is_damage(&error) => {
                tracing::error!(%error, "the peers' restart counters are damaged: they are learned again from the peers' greetings");
                (BTreeMap::new(), true)
            }
            Err(error) => return Err(error),
        };
        let files = Self {
            disk,
            counter: Mutex::new(counter),
            incarnation: AtomicU64::new(0),
            is_seen_by_peer: AtomicBool::new(false),
            has_greeted: AtomicBool::new(false),
            process_number: random::with_rng(|chance| chance.next_u64()),
            processes: Mutex::new(Processes::from_disk(&seen)),
            seen: Mutex::new(seen),
            unsaved: AtomicBool::new(is_lost),
            writing: Mutex::new(()),
        };
        files.raise()?;
        files.save_peers()?;
        Ok(files)
    }

    /// The restart counter that is on disk.
    pub(crate) fn incarnation(&self) -> u64 {
        self.incarnation.load(Ordering::Acquire)
    }

    /// The restart counter, for a greeting. From now on, a peer may have seen it.
    pub(crate) fn incarnation_to_greet(&self) -> u64 {
        self.has_greeted.store(true, Ordering::Release);
        self.incarnation()
    }

    /// Records that a peer has accepted this process and has seen its restart counter.
    pub(crate) fn seen_by_peer(&self) {
        self.is_seen_by_peer.store(true, Ordering::Release);
    }

    /// The number of this process.
    pub(crate) const fn process_number(&self) -> u64 {
        self.process_number
    }

    /// Whether this process of a peer is the one that was accepted last.
    pub(crate) fn is_accepted(&self, node: NodeId, process_number: u64) -> bool {
        let seen = self.seen.lock();
        seen.get(&node)
            .is_some_and(|it| it.process_number == process_number)
    }

    /// Whether a process of this peer was ever accepted.
    pub(crate) fn has_accepted(&self, node: NodeId) -> bool {
        self.seen.lock().contains_key(&node)
    }

    fn raise(&self) -> io::Result<()> {
        let raised = self.counter.lock().increment()?;
        self.incarnation.store(raised, Ordering::Release);
        Ok(())
    }

    /// Raises the restart counter if a peer has seen its last value, else writes the same value again. Also saves what
    /// is new of the peers. Blocks. Returns how long the counter's sync took.
    ///
    /// # Errors
    /// When it cannot be written; the counter is as before.
    pub(crate) fn renew(&self) -> io::Result<Duration> {
        let began = Instant::now();
        if self.is_seen_by_peer.swap(false, Ordering::AcqRel) {
            self.raise()?;
        } else {
            self.counter.lock().rewrite()?;
        }
        let took = began.elapsed();
        self.save_peers()?;
        Ok(took)
    }

    /// Takes back the counter's raise at this process's start, if the process has greeted no peer. The transport must
    /// be closed, or must never have started. Blocks.
    ///
    /// # Errors
    /// When it cannot be written; then the counter stays one higher.
    pub(crate) fn undo_unseen_raise(&self) -> io::Result<()> {
        if self.has_greeted.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        let lowered = self.counter.lock().decrement()?;
        self.incarnation.store(lowered, Ordering::Release);
        Ok(())
    }

    /// Saves what is new of the peers. Blocks.
    ///
    /// # Errors
    /// When it cannot be written; it is still known, and saved later.
    pub(crate) fn save_peers(&self) -> io::Result<()> {
        let _writing = self.writing.lock();
        if self.unsaved.swap(false, Ordering::AcqRel) {
            let seen = self.seen.lock().clone();
            if let Err(error) = write(&*self.disk, PEERS, &codec::encode(&seen)) {
                self.unsaved.store(true, Ordering::Release);
                return Err(error);
            }
        }
        Ok(())
    }

    /// Accepts a process of a peer that greets with this restart counter. Returns whether it replaces another process:
    /// then [`Self::save_peers`] is due.
    ///
    /// # Errors
    /// When it is another process than before, and its counter is not higher, or is that of another disk.
    pub(crate) fn accept(
        &self,
        node: NodeId,
        restart_counter: u64,
        process_number: u64,
    ) -> Result<bool, Refusal> {
        let mut seen = self.seen.lock();
        let before = seen.get(&node).copied();
        if let Some(before) = before {
            if before.process_number == process_number {
                // Two connections greet at the same time.
                return Ok(false);
            }
            if before.is_newer_than(restart_counter) {
                return Err(refusal(
                    node,
                    OLD_INCARNATION,
                    "its disk is older than what it showed before",
                ));
            }
        }
        let shown = KnownPeer {
            incarnation: restart_counter,
            process_number,
        };
        seen.insert(node, shown);
        self.processes.lock().add(node, process_number);
        self.unsaved.store(true, Ordering::Release);
        drop(seen);
        // This happens once for each peer, so it may block.
        if before.is_none()
            && let Err(error) = self.save_peers()
        {
            tracing::warn!(%node, %error, "the restart counter of a new peer is not saved yet");
        }
        Ok(before.is_some())
    }

    /// Records the restart counter that an accepted peer shows. Returns false if it is lower than the known one, or of
    /// another disk: then it was sent before a restart.
    pub(crate) fn record_incarnation(&self, node: NodeId, restart_counter: u64) -> bool {
        let mut seen = self.seen.lock();
        let Some(known) = seen.get_mut(&node) else {
            return false;
        };
        if restart_counter < known.incarnation
            || disk_id(restart_counter) != disk_id(known.incarnation)
        {
            return false;
        }
        if restart_counter > known.incarnation {
            known.incarnation = restart_counter;
            self.unsaved.store(true, Ordering::Release);
        }
        true
    }

    /// The cluster map, if there is one. Blocks.
    ///
    /// # Errors
    /// When it is damaged or cannot be read.
    pub(crate) fn map(&self) -> io::Result<Option<ClusterMap>> {
        map_of(&*self.disk)
    }

    /// Replaces the cluster map, in a cluster that writes this format. Blocks.
    ///
    /// # Errors
    /// When it cannot be written; the old one is still there.
    pub(crate) fn save_map(&self, map: &ClusterMap, format: Format) -> io::Result<()> {
        let _writing = self.writing.lock();
        write_map(&*self.disk, map, format)
    }
}

/// Up to which erasure the erased keys of a group are removed from this disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct PurgedErasures {
    /// The tablet for which that holds. One that was installed since may have erased keys again.
    pub(crate) tablet: u64,
    /// The number of the last such erasure.
    pub(crate) erasures: u64,
}

impl NodeFiles {
    /// Up to which erasure the erased keys are removed from this disk, by the groups' numbers. Blocks.
    ///
    /// # Errors
    /// When it is damaged or cannot be read.
    pub(crate) fn purged_erasures(&self) -> io::Result<BTreeMap<u32, PurgedErasures>> {
        let bytes = read(&*self.disk, PURGED_ERASURES)?;
        bytes.map_or_else(
            || Ok(BTreeMap::new()),
            |bytes| decode(&bytes, PURGED_ERASURES),
        )
    }

    /// Replaces what [`Self::purged_erasures`] returns. Blocks.
    ///
    /// # Errors
    /// When it cannot be written; the old one is still there.
    pub(crate) fn save_purged_erasures(
        &self,
        groups: &BTreeMap<u32, PurgedErasures>,
    ) -> io::Result<()> {
        let _writing = self.writing.lock();
        write(&*self.disk, PURGED_ERASURES, &codec::encode(groups))
    }
}

/// Saves the cluster map in the empty folder of a node that has just joined.
pub(crate) fn save_joined_map(disk: &dyn Disk, map: &ClusterMap) -> io::Result<()> {
    // An earlier refusal and earlier departures were about the node that had this folder before.
    lift_refusal(disk)?;
    forget_departures(disk)?;
    write(disk, MAP, &codec::encode(map))
}

/// Replaces the cluster map of a node that does not run, in a cluster that writes this format. Blocks.
///
/// # Errors
/// When it cannot be written; the old one is still there.
pub(crate) fn write_map(disk: &dyn Disk, map: &ClusterMap, format: Format) -> io::Result<()> {
    if format == Format::OLDEST {
        return write(disk, MAP, &codec::encode(map));
    }
    write(disk, NEWER_MAP, &codec::encode(map))?;
    let no_node = ClusterMap {
        node: NodeId(u64::MAX),
        meta: MetaState::default(),
    };
    write(disk, MAP, &codec::encode(&no_node))
}

/// The cluster map in a node's folder, if there is one that can be read.
pub(crate) fn read_map(disk: &dyn Disk) -> Option<ClusterMap> {
    map_of(disk).ok()?
}

fn map_of(disk: &dyn Disk) -> io::Result<Option<ClusterMap>> {
    if let Some(bytes) = read(disk, NEWER_MAP)? {
        return decode(&bytes, NEWER_MAP).map(Some);
    }
    let bytes = read(disk, MAP)?;
    bytes.map(|bytes| decode(&bytes, MAP)).transpose()
}

/// Reads what the peers have shown. In files of older versions, the processes are missing.
fn decode_seen(bytes: &[u8]) -> io::Result<BTreeMap<NodeId, KnownPeer>> {
    decode(bytes, PEERS).or_else(|error| {
        let counters: BTreeMap<NodeId, u64> = codec::decode(bytes).map_err(|_also| error)?;
        let unknown = |restart_counter| KnownPeer {
            incarnation: restart_counter,
            process_number: 0,
        };
        Ok(counters
            .into_iter()
            .map(|(node, restart_counter)| (node, unknown(restart_counter)))
            .collect())
    })
}

#[cfg(test)]
mod tests;
