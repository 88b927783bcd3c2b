//! Scenario 11: replicas move among four nodes, which are drained in turn. In each step of a move, its source, its
//! target and the meta group's leader are killed.
//!
//! Every move is completed or rolled back. In the end each group has one set of voters, and no other node has files of
//! it.
//!
//! A kill counts for a step only if it certainly fell into it. Most steps last until the leader's next round, half a
//! second later, so the kill must come soon after they have begun. In a joint change, it must follow the question to
//! the leader within one round trip between nodes: the change is not committed faster. A deletion must have removed the
//! replica's folder before the kill, and must not be logged as ended after it.

use std::collections::BTreeSet;
use std::time::Duration;

use chaos_tests::checker::placement::{self, Demand};
use chaos_tests::faults::network::Links;
use chaos_tests::rig::RigConfig;
use chaos_tests::rig::link::LinkSpec;
use chaos_tests::scenario::Rules;
use futures::future::join_all;
use reqwest::Method;
use rustix::process::Signal;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::scenarios::move_steps::{Moment, Move, MoveWatch, Step, deletions, folder, shards};
use crate::scenarios::play::{Play, SERVES_WITHIN};
use crate::scenarios::scenario_client::ScenarioClient;
use crate::small_mix_at;

const NODES: usize = 4;
/// The round trip between nodes. It makes the joint change long enough for a kill, and is short enough for elections.
const ROUND_TRIP: Duration = Duration::from_millis(20);
/// Between two questions to the nodes.
const LOOK_INTERVAL: Duration = Duration::from_millis(15);
/// A step has just begun if an answer of at most this age did not show it.
const JUST_NOW: Duration = Duration::from_millis(150);
/// Time limit until the deletion of a dropped replica begins.
const DELETION_TIMEOUT: Duration = Duration::from_millis(2_500);
/// Time limit for all kills.
const KILLS_TIMEOUT: Duration = Duration::from_secs(180);
/// Time limit for the moves after the last kill.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(60);
/// Sessions that make each shard purge its log, so that it is copied by a snapshot: their number and their bytes.
const BALLAST: usize = 1_080;
const BALLAST_BYTES: usize = 16_000;
/// Sessions that are created at a time.
const CONCURRENCY: usize = 12;

/// The part of a node in a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Source,
    Target,
    MetaLeader,
}

const ROLES: [Role; 3] = [Role::Source, Role::Target, Role::MetaLeader];

/// The kills of a run.
struct Kills<'a> {
    play: &'a Play,
    /// The kills that have not happened yet.
    missing: BTreeSet<(Step, Role)>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root: make chaos"]
async fn a_move_ends_with_one_set_of_voters_whichever_node_dies_in_whichever_step() {
    let seed = kit::seed();
    let settings = ["storage.shard_log=1MiB", "cluster.copy_rate=4MiB"];
    let config = RigConfig {
        joiners: 1,
        settings: settings.map(str::to_owned).to_vec(),
        ..super::rig_config(seed)
    };
    let mix = small_mix_at(seed, 60);
    let mut play = Play::begin("11", config, Rules::default(), mix).await;
    let client = ScenarioClient::new(&play);
    for _ in 0..BALLAST / CONCURRENCY {
        join_all((0..CONCURRENCY).map(|_| client.create(BALLAST_BYTES, None))).await;
    }
    play.rig.join(3, None, 0).await.expect("a node can join");
    let ids = [1, 2, 3, play.until_joined(3).await];
    play.scenario.use_nodes_of(play.rig.target());
    let spec = LinkSpec {
        delay: ROUND_TRIP / 2,
        ..LinkSpec::default()
    };
    let mut far = Links::between_nodes("nodes are 10 ms apart", NODES, spec);
    play.inject(&mut far);
    kill_in_each_step(&play, ids).await;
    play.heal(&mut far);

    let target = play.rig.target();
    let placed = placement::until(&target, Demand::Tidy, PLACEMENT_TIMEOUT).await;
    println!(
        "all moves have ended after {:?}",
        placed.expect("all moves end")
    );
    let view = &target.status(0).await.expect("it answers");
    let has_no_other_files = || async {
        shards(view).all(|group| {
            let kept = (0..NODES).filter(|node| folder(&play.rig, *node, group).exists());
            let removed = |node| {
                folder(&play.rig, node, group)
                    .with_extension("removed")
                    .exists()
            };
            kept.count() == 3 && !(0..NODES).any(removed)
        })
    };
    let what = "only the voters of a shard have files of it";
    play.rig
        .until(what, SERVES_WITHIN, has_no_other_files)
        .await;
    play.until_serves().await;
    play.finish().await;
}

/// Drains one node after another until all kills have happened, and undrains the last one in the middle of a move.
async fn kill_in_each_step(play: &Play, ids: [u64; NODES]) {
    let pairs = Step::ALL
        .into_iter()
        .flat_map(|step| ROLES.map(|role| (step, role)));
    let all: BTreeSet<(Step, Role)> = pairs.collect();
    let missing = all.clone();
    let mut kills = Kills { play, missing };
    let mut watch = MoveWatch::new(&play.rig, ids);
    let mut period = interval(LOOK_INTERVAL);
    period.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let began = Instant::now();
    let (mut before, mut asked_before) = (Moment::default(), began);
    let (mut drained, mut has_moved) = (None, true);
    while began.elapsed() < KILLS_TIMEOUT {
        period.tick().await;
        let asked = Instant::now();
        let moment = watch.look().await;
        let is_in = |step| moment.moves.iter().any(|it| it.step == step);
        if kills.missing.is_empty() && is_in(Step::LearnerAdded) {
            break;
        }
        let is_fresh = asked - asked_before < JUST_NOW;
        let new = moment
            .moves
            .iter()
            .filter(|it| is_fresh && !before.moves.contains(it));
        let new: Vec<Move> = new.copied().collect();
        if !kills.in_new_step(&new, moment.meta_leader, asked).await {
            kills.in_deletion(&moment).await;
        }
        has_moved |= !moment.is_at_rest && !moment.moves.is_empty();
        if has_moved && moment.is_at_rest && moment.moves.is_empty() {
            let next = drained.map_or(0, |node| (node + 1) % NODES);
            let drain = format!("nodes/{}/drain", ids[next]);
            play.operate(next, Method::POST, &drain).await;
            undrain(play, drained.replace(next), ids).await;
            has_moved = false;
        }
        (before, asked_before) = (moment, asked);
    }
    undrain(play, drained, ids).await;
    println!(
        "kills took {:?}; missing: {:?}",
        began.elapsed(),
        kills.missing
    );
    for (step, role) in all {
        let held = !kills.missing.contains(&(step, role));
        play.reached(format!("a kill of the {role:?} fell into {step:?}"), held);
    }
}

async fn undrain(play: &Play, node: Option<usize>, ids: [u64; NODES]) {
    if let Some(node) = node {
        let path = format!("nodes/{}/undrain", ids[node]);
        play.operate(node, Method::POST, &path).await;
    }
}

/// The node that has a role in a move.
const fn node_of(role: Role, of: &Move, meta_leader: Option<usize>) -> Option<usize> {
    match role {
        Role::Source => Some(of.source),
        Role::Target => Some(of.target),
        Role::MetaLeader => meta_leader,
    }
}

impl Kills<'_> {
    /// A node whose kill in this step of a move is missing.
    fn victim(&self, of: &Move, meta_leader: Option<usize>) -> Option<usize> {
        let mut missing = ROLES
            .into_iter()
            .filter(|role| self.missing.contains(&(of.step, *role)));
        missing.find_map(|role| node_of(role, of, meta_leader))
    }

    /// Kills a node in one of these steps, about which the leaders were `asked`. Returns whether it did.
    async fn in_new_step(
        &mut self,
        new: &[Move],
        meta_leader: Option<usize>,
        asked: Instant,
    ) -> bool {
        let is_in_time = |of: &Move| match of.step {
            Step::JointChange => asked.elapsed() < ROUND_TRIP,
            _ => asked.elapsed() < JUST_NOW,
        };
        let found = new
            .iter()
            .find_map(|it| Some((it, self.victim(it, meta_leader)?)));
        let Some((of, victim)) = found.filter(|(of, _)| is_in_time(of)) else {
            return false;
        };
        self.play.rig.signal(victim, Signal::KILL);
        if is_in_time(of) {
            self.count(of, victim, meta_leader);
        }
        self.restart(victim).await;
        true
    }

    /// If only kills in a deletion are missing for a dropped replica, waits for its deletion and kills a node then.
    async fn in_deletion(&mut self, moment: &Moment) {
        let rig = &self.play.rig;
        let dropped = moment.moves.iter().find(|it| it.step == Step::Dropped);
        let Some(dropped) = dropped.filter(|it| self.victim(it, moment.meta_leader).is_none())
        else {
            return;
        };
        let of = Move {
            step: Step::Deleting,
            ..*dropped
        };
        let Some(victim) = self.victim(&of, moment.meta_leader) else {
            return;
        };
        let ended = deletions(rig, of.source, of.group);
        let (folder, began) = (folder(rig, of.source, of.group), Instant::now());
        if !folder.exists() {
            return;
        }
        let mut period = interval(Duration::from_millis(1));
        while folder.exists() {
            if began.elapsed() > DELETION_TIMEOUT {
                return;
            }
            period.tick().await;
        }
        rig.signal(victim, Signal::KILL);
        if deletions(rig, of.source, of.group) == ended {
            self.count(&of, victim, moment.meta_leader);
        }
        self.restart(victim).await;
    }

    /// Counts a kill for each role that its victim has.
    fn count(&mut self, of: &Move, victim: usize, meta_leader: Option<usize>) {
        for role in ROLES {
            if node_of(role, of, meta_leader) == Some(victim)
                && self.missing.remove(&(of.step, role))
            {
                let note = format!("{}: the {role:?} is killed in {:?}", of.group, of.step);
                println!("{note}");
                self.play.scenario.note(&note);
            }
        }
    }

    /// Starts a killed node again, and waits until it answers and every shard has a leader.
    async fn restart(&self, victim: usize) {
        let mut killed = self.play.kill(victim);
        self.play.heal(&mut killed);
        let target = self.play.rig.target();
        let is_back = || async {
            let view = target.status(victim).await;
            view.is_some_and(|view| view.placement.iter().all(|it| it.leader.is_some()))
        };
        self.play
            .rig
            .until("the node is back", SERVES_WITHIN, is_back)
            .await;
    }
}
