//! The faults of a run: chooses the next one and injects it.
//!
//! A fault is counted when it was really injected. It does nothing if it finds no target. Faults may overlap.

use std::collections::BTreeSet;
use std::time::Duration;

use model::id::NodeId;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use storage::disk::CrashKeeps;

use super::decay::DECAY;
use super::plan::Style;
use super::world::{Action, World};
use super::{moves, regions, splits};
use crate::invariants::Violation;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// A process is killed.
    Kill,
    /// The process of a shard's leader is killed.
    KillLeader,
    /// A machine loses its power, so its disks may lose unsynced writes.
    PowerCut,
    /// All machines lose their power at the same time.
    PowerCutAll,
    /// A node is stopped cleanly.
    Stop,
    /// A leader is cut off from all other nodes.
    Isolate,
    /// One node receives nothing from another one.
    CutOneWay,
    /// Two nodes do not reach each other.
    CutPair,
    /// Each node receives messages only from one other node.
    Ring,
    /// Some or all links are slow and lossy.
    SlowLinks,
    /// The syncs of a leader's disk are slow.
    SlowDisk,
    /// No sync of a disk ends for a while.
    StalledDisk,
    /// One sync fails.
    SyncError,
    /// One sync fails before it has any effect.
    CutSync,
    /// One write fails, and only half of it is written.
    WriteError,
    /// The disks of a machine are full for a while.
    FullDisk,
    /// A durable byte of the log changes.
    FlippedLogByte,
    /// A segment of the log vanishes.
    LostFile,
    /// The disks of a machine return to an earlier state.
    OldImage,
    /// The disks of a machine are empty.
    Wipe,
    /// A wall clock jumps.
    Clock,
    /// A leader hands its shard over to another node.
    HandOver,
    /// All nodes purge their logs.
    PurgeLogs,
    /// The same while one node is cut off, which then needs snapshots.
    PurgeLogsAndCut,
    /// A leader is cut off while all other nodes restart.
    LoneLeader,
    /// A node joins.
    AddNode,
    /// A node is removed.
    RemoveNode,
    /// An operator removes a healthy node while another one is lost.
    RemoveWrongNode,
    /// A node returns at another address.
    Readdress,
    /// A copy of a machine starts beside the original.
    CopyMachine,
    /// A node dies right after it has installed a snapshot.
    KillAfterInstall,
    /// A node dies while it or one of its replicas is rebuilt.
    KillInRebuild,
    /// A node dies between its admission and its first start.
    KillBeforeStart,
    /// One node finds a small file of its own damaged.
    DamageFile,
    /// All nodes find the same small file damaged.
    DamageFiles,
    /// An operator drains a node, and undrains it later.
    Drain,
    /// A node is down for longer than the cluster waits for it, and returns.
    LoseNode,
    /// A node dies while it deletes a replica that has moved away.
    KillInDeletion,
    /// All nodes of a region are down for a while.
    LoseRegion,
    /// A region is cut off from all others.
    CutOffRegion,
    /// Two regions do not reach each other.
    CutRegions,
    /// One region receives nothing from another one.
    CutRegionsOneWay,
    /// The cluster gets a new master key.
    RotateMasterKey,
    /// A node restarts without the newest master key.
    LateMasterKey,
    /// A backup is taken.
    BackUp,
}

use Fault::{
    AddNode, BackUp, Clock, CopyMachine, CutOffRegion, CutOneWay, CutPair, CutRegions,
    CutRegionsOneWay, CutSync, DamageFile, DamageFiles, Drain, FlippedLogByte, FullDisk, HandOver,
    Isolate, Kill, KillAfterInstall, KillBeforeStart, KillInDeletion, KillInRebuild, KillLeader,
    LateMasterKey, LoneLeader, LoseNode, LoseRegion, LostFile, OldImage, PowerCut, PowerCutAll,
    PurgeLogs, PurgeLogsAndCut, Readdress, RemoveNode, RemoveWrongNode, Ring, RotateMasterKey,
    SlowDisk, SlowLinks, StalledDisk, Stop, SyncError, Wipe, WriteError,
};

#[rustfmt::skip]
const MIXED: &[Fault] = &[
    Kill, KillLeader, PowerCut, PowerCutAll, Stop, Isolate, CutOneWay, CutPair, Ring, SlowLinks, SlowDisk,
    StalledDisk, SyncError, CutSync, WriteError, FullDisk, FlippedLogByte, LostFile, OldImage, Wipe, Clock, HandOver,
    PurgeLogs, PurgeLogsAndCut, LoneLeader,
];
#[rustfmt::skip]
const CRASHES: &[Fault] = &[
    Kill, KillLeader, KillLeader, PowerCut, PowerCut, PowerCutAll, PowerCutAll, Stop, CutSync, CutSync, Isolate,
    HandOver, SlowDisk, PurgeLogs,
];
#[rustfmt::skip]
const LINKS: &[Fault] = &[
    Isolate, Isolate, CutOneWay, CutOneWay, CutPair, CutPair, Ring, SlowLinks, SlowLinks, HandOver, KillLeader,
    StalledDisk,
];
#[rustfmt::skip]
const DISKS: &[Fault] = &[
    SlowDisk, StalledDisk, SyncError, CutSync, WriteError, FullDisk, FullDisk, FlippedLogByte, FlippedLogByte, LostFile, OldImage, Wipe,
    PowerCut, PowerCutAll, Kill,
];
#[rustfmt::skip]
const CLOCKS: &[Fault] = &[Clock, Clock, Clock, KillLeader, PowerCutAll, Isolate, HandOver, CutOneWay];
#[rustfmt::skip]
const SNAPSHOTS: &[Fault] = &[
    PurgeLogs, PurgeLogsAndCut, PurgeLogsAndCut, Kill, KillLeader, PowerCut, PowerCutAll, FullDisk, Wipe, Isolate,
    SlowLinks,
];
const GATE: &[Fault] = &[
    LoneLeader,
    LoneLeader,
    LoneLeader,
    Isolate,
    KillLeader,
    StalledDisk,
];
#[rustfmt::skip]
const MEMBERS: &[Fault] = &[
    AddNode, AddNode, RemoveNode, RemoveNode, RemoveWrongNode, RemoveWrongNode, Readdress, Readdress, CopyMachine, CopyMachine,
    Kill, KillLeader, PowerCut, Isolate, Wipe, PurgeLogs, HandOver,
];

#[rustfmt::skip]
const STEPS: &[Fault] = &[
    KillAfterInstall, KillAfterInstall, KillInRebuild, KillInRebuild, KillBeforeStart, KillBeforeStart, RemoveNode, Kill, KillLeader,
    PowerCutAll, Isolate,
];
#[rustfmt::skip]
const FILES: &[Fault] = &[DamageFile, DamageFile, DamageFiles, DamageFiles, Kill, PowerCut, KillLeader, PurgeLogs, Isolate, HandOver];
#[rustfmt::skip]
const MOVES: &[Fault] = &[
    Drain, Drain, Drain, Drain, LoseNode, LoseNode, KillInDeletion, KillInDeletion, Kill, KillLeader, PowerCut,
    PowerCutAll, Isolate, CutOneWay, SlowLinks, StalledDisk, FullDisk, PurgeLogs, Wipe,
];
#[rustfmt::skip]
const REGIONS: &[Fault] = &[
    LoseRegion, LoseRegion, CutOffRegion, CutOffRegion, CutRegions, CutRegionsOneWay, RotateMasterKey, LateMasterKey, BackUp, BackUp,
    Kill, PowerCut,
];
#[rustfmt::skip]
const LOCKS: &[Fault] = &[LoseRegion, CutOffRegion, CutRegions, CutRegionsOneWay, BackUp, Kill, KillLeader, PowerCut];
#[rustfmt::skip]
const RECORDS: &[Fault] = &[LoseRegion, CutOffRegion, CutRegions, CutRegionsOneWay, RotateMasterKey, PurgeLogs, Kill, Kill, PowerCut];

/// The faults of a style. A fault that is listed several times is drawn more often.
const fn faults_of(style: Style) -> &'static [Fault] {
    match style {
        Style::Mixed => MIXED,
        Style::Crashes => CRASHES,
        Style::Links => LINKS,
        Style::Disks => DISKS,
        Style::Clocks => CLOCKS,
        Style::Snapshots => SNAPSHOTS,
        Style::Gate => GATE,
        Style::Members => MEMBERS,
        Style::Steps => STEPS,
        Style::Files => FILES,
        Style::Moves => MOVES,
        Style::Regions | Style::Reserved => REGIONS,
        Style::Locks => LOCKS,
        Style::Records => RECORDS,
        Style::Outages | Style::Upgrade | Style::Splits | Style::Failures => &[],
        Style::Growth => &[Kill, PowerCut, CutPair, PurgeLogs],
    }
}

impl Fault {
    /// The name under which the fault is counted.
    pub(super) fn name(self) -> String {
        format!("fault {self:?}")
    }
}

/// From this number of seeds on, every kind of fault must have happened; with a style, every kind of that style.
const MIN_SEEDS: u64 = 500;
const MIN_SEEDS_OF_A_STYLE: u64 = 50;
/// The same for runs with several regions. They take long, so there are few of them.
const MIN_SEEDS_OF_REGIONS: u64 = 8;

/// The faults that a campaign with this many seeds should have had, but did not, by the names of their counts.
#[must_use]
pub fn missing(seeds: u64, style: Option<Style>, have: impl Fn(&str) -> bool) -> BTreeSet<String> {
    let enough = match style {
        None => MIN_SEEDS,
        Some(Style::Regions | Style::Locks | Style::Records | Style::Reserved) => {
            MIN_SEEDS_OF_REGIONS
        }
        Some(_) => MIN_SEEDS_OF_A_STYLE,
    };
    if seeds < enough {
        return BTreeSet::new();
    }
    let styles = style.map_or_else(Style::drawn, |style| vec![style]);
    let menus = styles.into_iter().flat_map(faults_of);
    let names = menus.map(|fault| fault.name());
    let others: &[&str] = match style {
        Some(Style::Regions) => &regions::REQUIRED_EVENTS,
        Some(Style::Locks) => &regions::locks::REQUIRED_EVENTS,
        Some(Style::Reserved) => &regions::reserved::REQUIRED_EVENTS,
        Some(Style::Moves) => &moves::REQUIRED_EVENTS,
        Some(Style::Records) => &regions::records::REQUIRED_EVENTS,
        Some(Style::Outages | Style::Growth | Style::Upgrade | Style::Splits | Style::Failures) => {
            &[]
        }
        _ => &[DECAY, super::large::DELTAS],
    };
    let kills = (style == Some(Style::Splits)).then(splits::script::required_events);
    names
        .chain(kills.into_iter().flatten())
        .chain(others.iter().map(|name| (*name).to_owned()))
        .filter(|name| !have(name))
        .collect()
}

impl World {
    /// Injects a random fault, if it finds a target.
    pub(super) async fn fault(&mut self) -> Result<(), Violation> {
        self.note_deltas();
        if self.lab.plan.regions.is_empty() {
            self.decay();
        }
        let faults = faults_of(self.lab.plan.style);
        let fault = *faults
            .choose(&mut self.dice)
            .expect("a style without faults schedules none");
        let injected = match fault {
            Kill | KillLeader | PowerCut | PowerCutAll | Stop | LoneLeader => {
                self.death(fault).await
            }
            Isolate | CutOneWay | CutPair | Ring | SlowLinks => self.network(fault),
            SlowDisk | StalledDisk | SyncError | CutSync | WriteError | FullDisk => {
                self.disk(fault)
            }
            FlippedLogByte | LostFile | OldImage | Wipe => self.hurt(fault),
            Clock => self.clock(),
            HandOver => self.hand_over(),
            PurgeLogs | PurgeLogsAndCut => self.purge_logs(fault),
            AddNode | RemoveNode | RemoveWrongNode | Readdress | CopyMachine => {
                self.change_members(fault).await
            }
            KillAfterInstall | KillInRebuild | KillBeforeStart => {
                self.await_step(fault);
                false
            }
            Drain | LoseNode | KillInDeletion => self.cause_moves(fault),
            DamageFile | DamageFiles => self.damage_files(fault),
            LoseRegion | CutOffRegion | CutRegions | CutRegionsOneWay | RotateMasterKey
            | LateMasterKey | BackUp => self.fault_of_regions(fault),
        };
        if injected {
            self.lab.coverage.count(&fault.name());
        }
        Ok(())
    }

    /// A random running node.
    pub(super) fn victim(&mut self) -> Option<NodeId> {
        let running = self.running();
        running.choose(&mut self.dice).copied()
    }

    /// Draws what a power cut leaves of the unsynced writes.
    pub(super) fn keeps(&mut self) -> CrashKeeps {
        *[
            CrashKeeps::Nothing,
            CrashKeeps::Random,
            CrashKeeps::Random,
            CrashKeeps::Everything,
        ]
        .choose(&mut self.dice)
        .expect("not empty")
    }

    /// Starts a node after a random time.
    pub(super) fn start_later(&mut self, node: NodeId) {
        let millis = *[0, 30, 200, 800, 2500]
            .choose(&mut self.dice)
            .expect("not empty");
        let millis = millis + self.dice.random_range(0..=30);
        self.schedule(millis, Action::Start(node));
    }

    /// Ends the processes of some nodes, which start again later. Returns whether it did.
    async fn death(&mut self, fault: Fault) -> bool {
        if self.has_old_disk() {
            return false;
        }
        let group = self.any_shard();
        let victim = match fault {
            KillLeader | LoneLeader => self.leader(group),
            _ => self.victim(),
        };
        let Some(victim) = victim else { return false };
        match fault {
            LoneLeader => return self.gate(victim),
            PowerCutAll => {
                for node in self.running() {
                    let keeps = self.keeps();
                    self.trace_fault(format!("power cut of all: {node} keeps {keeps:?}"));
                    self.kill(node, Some(keeps));
                    self.start_later(node);
                }
                return true;
            }
            PowerCut => {
                let keeps = self.keeps();
                self.trace_fault(format!("power cut of {victim}, keeps {keeps:?}"));
                self.kill(victim, Some(keeps));
            }
            Stop => {
                self.trace_fault(format!("{victim} stops"));
                let lab = std::sync::Arc::clone(&self.lab);
                if let Some(machine) = self.machines.get_mut(&victim) {
                    machine.stop(&lab).await;
                }
            }
            _ => {
                self.trace_fault(format!("{victim} is killed"));
                self.kill(victim, None);
            }
        }
        self.start_later(victim);
        true
    }

    /// Isolates a leader, and restarts all other nodes, so that they forget their promises to it.
    fn gate(&mut self, leader: NodeId) -> bool {
        let others: Vec<NodeId> = self
            .running()
            .into_iter()
            .filter(|node| *node != leader)
            .collect();
        self.trace_fault(format!("{leader} is alone, and {others:?} are killed"));
        let ways = self.cut_off(leader);
        for node in others {
            self.kill(node, None);
            let millis = self.dice.random_range(0..=20);
            self.schedule(millis, Action::Start(node));
        }
        let millis = self.dice.random_range(600..=2000);
        self.schedule(millis, Action::Heal(ways));
        true
    }

    fn clock(&mut self) -> bool {
        // Most clocks must be right, or there is no correct time. A wrong clock may become wrong in another way.
        let wrong = self.machines.values().filter(|it| it.clock.is_wrong());
        let wrong: Vec<NodeId> = wrong.map(|it| it.node).collect();
        // If nodes are lost, a group with five voters may continue with three.
        let voters = match self.lab.plan.style {
            Style::Clocks => self.lab.plan.nodes,
            _ => 3,
        };
        let max_wrong = usize::try_from((voters - 1) / 2).unwrap_or(0);
        let nodes = if wrong.len() < max_wrong {
            self.nodes()
        } else {
            wrong
        };
        let Some(node) = nodes.choose(&mut self.dice).copied() else {
            return false;
        };
        let ahead = *[3_600_000, -7_200_000, 2_000, -2_000, 400, -400, 90_000_000]
            .choose(&mut self.dice)
            .expect("not empty");
        if let Some(machine) = self.machines.get(&node) {
            machine.clock.set_ahead(ahead);
        }
        self.trace_fault(format!("the clock of {node} is {ahead} ms ahead"));
        let millis = self.dice.random_range(200..=5000);
        self.schedule(millis, Action::RestoreClock(node));
        true
    }

    fn hand_over(&mut self) -> bool {
        let group = self.any_shard();
        let Some(leader) = self.leader(group) else {
            return false;
        };
        let nodes: Vec<NodeId> = self
            .nodes()
            .into_iter()
            .filter(|it| *it != leader)
            .collect();
        let Some(to) = nodes.choose(&mut self.dice).copied() else {
            return false;
        };
        let Some(host) = self.machines.get(&leader).and_then(|it| it.host().cloned()) else {
            return false;
        };
        self.trace_fault(format!("{leader} hands {group} over to {to}"));
        self.lab
            .tasks
            .spawn(async move { host.transfer_leadership(group, to).await });
        true
    }

    /// Purges the logs of all shards. With [`PurgeLogsAndCut`], one node is cut off and keeps its logs.
    pub(super) fn purge_logs(&mut self, fault: Fault) -> bool {
        let cut = fault == PurgeLogsAndCut;
        let Some(behind) = self.victim() else {
            return false;
        };
        if cut {
            let ways = self.cut_off(behind);
            let millis = self.dice.random_range(800..=2500);
            self.schedule(millis, Action::Heal(ways));
        }
        let mut groups = self.lab.shards();
        groups.extend(self.voters().into_keys().filter(|group| group.is_records()));
        let delay = if cut { 500 } else { 0 };
        for machine in self
            .machines
            .values()
            .filter(|it| it.node != behind || !cut)
        {
            let Some(host) = machine.host().cloned() else {
                continue;
            };
            let groups = groups.clone();
            self.lab.tasks.spawn(async move {
                tokio::time::sleep(Duration::from_millis(delay)).await;
                for group in groups {
                    // The second call purges what the first one has saved in a snapshot.
                    host.snapshot_and_purge(group, 0).await;
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    host.snapshot_and_purge(group, 0).await;
                }
            });
        }
        self.trace_fault(format!("logs are shortened, {behind} is cut off: {cut}"));
        true
    }
}
