//! Scenario 16: nodes change their program one by one under load, from the released program to the current one, back,
//! and up again.
//!
//! Then the cluster starts to write the newest format, and a node with the released program refuses to start.
//!
//! No request fails. A client retries at another node with the same `Idempotency-Key` after a refused connection or a
//! 503, and has its answer within 5 s. Nodes of both programs are killed in between. After each stage the load stops
//! and everything is checked, also that all replicas have the same state at the same index, whichever program they run.
//!
//! `PSPD_BEFORE` has the paths of released programs, which are upgraded one after another. `MINUTES` is how long nodes
//! of both programs serve together; the default is a few seconds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chaos_tests::faults::Injected;
use chaos_tests::history::{Operation, OperationOutcome};
use chaos_tests::run::until_balanced;
use chaos_tests::scenario::{Rules, Scenario};
use chaos_tests::target::Target;
use chaos_tests::upgrade::{MixedCluster, Programs, Release};
use chaos_tests::workload::{Document, Mix};
use kit::{seed, variable};
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::time::Instant;

use super::until_caught_up;
use crate::{PSPD, far_apart, mix_at};

/// Time limit for the answer to a client that retries at other nodes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time between two kills while nodes of both programs serve for minutes.
const KILL_INTERVAL: Duration = Duration::from_secs(25);
/// Sizes in bytes of sessions that are written once. The larger ones are stored in several chunks.
const STORED_BYTES: [usize; 4] = [100, 4000, 60_000, 900_000];

/// A step of the upgrade, under load.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// This node is restarted with this program.
    Restart(usize, Release),
    /// A random node that runs this program is killed and starts again with it.
    KillOne(Release),
    /// No change for this time.
    Wait(Duration),
    /// `pspd cluster upgrade`: from now on the cluster writes the newest format.
    RaiseFormat,
    /// The released program is started on a node that has the newest format. It must refuse to start.
    RefuseDowngrade(usize),
}

/// At 104 operations per second, of which half are writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs the released program: make chaos, make upgrade"]
async fn a_region_is_upgraded_node_by_node_and_back_while_it_serves() {
    let seed = seed();
    for programs in Programs::find(PSPD).expect("scenario 16 was NOT RUN") {
        let name = format!("a region of {}", programs.released_name());
        let cluster = MixedCluster::start(programs, |dev| dev).await;
        until_balanced(cluster.cluster()).await;
        let target = Target::of(cluster.cluster());
        let mix = mix_at(seed, 104);
        let upgrade = Upgrade::new(name, cluster, target, rules(), mix);
        upgrade.await.play().await;
    }
}

/// At five writes a second. Clients use the nodes of all regions in turn, so sessions sometimes follow them.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs the released program: make upgrade"]
async fn three_regions_are_upgraded_node_by_node_and_back_while_they_serve() {
    let seed = seed();
    for programs in Programs::find(PSPD).expect("scenario 16 was NOT RUN") {
        let name = format!("three regions of {}", programs.released_name());
        let cluster = MixedCluster::start(programs, far_apart).await;
        let target = Target {
            api_key: cluster.cluster().key("payg"),
            ..Target::of(cluster.cluster())
        };
        let rules = Rules {
            moves: true,
            recovery: Duration::from_secs(30),
            // At five writes a second, only two or three happen during a restart of half a second.
            min_writes_under_fault: 1,
            ..rules()
        };
        let mix = mix_at(seed, 10);
        let upgrade = Upgrade::new(name, cluster, target, rules, mix);
        upgrade.await.play().await;
    }
}

/// The rules of each stage. A restart may take less than a second, so few writes happen during it.
fn rules() -> Rules {
    Rules {
        failures_allowed: false,
        budget: ANSWER_TIMEOUT,
        min_writes_under_fault: 5,
        min_writes_after_fault: 5,
        ..Rules::default()
    }
}

/// A run of this scenario.
struct Upgrade {
    name: String,
    cluster: MixedCluster,
    target: Target,
    rules: Rules,
    mix: Mix,
    random: ChaCha8Rng,
    /// Sessions that the released program wrote once, by id, with the version and document that a read returned then.
    stored: BTreeMap<String, String>,
}

impl Upgrade {
    async fn new(
        name: String,
        cluster: MixedCluster,
        target: Target,
        rules: Rules,
        mix: Mix,
    ) -> Self {
        Self {
            stored: store(&target, mix.seed).await,
            random: ChaCha8Rng::seed_from_u64(mix.seed),
            name,
            cluster,
            target,
            rules,
            mix,
        }
    }

    async fn play(mut self) {
        let mixed = Duration::from_mins(variable("MINUTES").unwrap_or(0));
        for release in [Release::Current, Release::Released] {
            // The first part is one node more than half, so the majority changes its program first.
            let (first, last) = self.restarts(release, self.target.nodes.len() / 2 + 1);
            let some = format!("some nodes get {release}");
            self.stage(&some, &first).await;
            self.both_serve(mixed / 2).await;
            self.stage(&format!("all nodes get {release}"), &last).await;
        }
        let (upgrade_again, _) = self.restarts(Release::Current, self.target.nodes.len());
        self.stage("upgraded again", &upgrade_again).await;
        let crash = Step::KillOne(Release::Current);
        let newest = [Step::RaiseFormat, crash, Step::RefuseDowngrade(0)];
        self.stage("the newest format", &newest).await;
        assert_eq!(self.cluster.panics(), 0, "a node panicked");
        self.cluster.stop().await;
    }

    /// The restarts that bring all nodes to a program, in two parts. The first part has `first` nodes.
    fn restarts(&self, release: Release, first: usize) -> (Vec<Step>, Vec<Step>) {
        let nodes = 0..self.target.nodes.len();
        let mut steps: Vec<Step> = nodes.map(|node| Step::Restart(node, release)).collect();
        let last = steps.split_off(first);
        (steps, last)
    }

    /// Lets nodes of both programs serve together for at least this time, and kills one of each about once a minute.
    async fn both_serve(&mut self, length: Duration) {
        let begun = Instant::now();
        let pause = Step::Wait(KILL_INTERVAL.min(length));
        let wave =
            [Release::Current, Release::Released].map(|release| [Step::KillOne(release), pause]);
        loop {
            self.stage("both programs serve", &wave.concat()).await;
            if begun.elapsed() >= length {
                return;
            }
        }
    }

    /// Carries out steps under load, then stops the load and checks everything.
    async fn stage(&mut self, what: &str, steps: &[Step]) {
        let seed = u64::from(self.random.random::<u32>());
        let name = format!("16 {}: {what}", self.name);
        let mut scenario = Scenario::begin_with(&name, seed, &self.target, self.rules);
        let minutes: u64 = variable("MINUTES").unwrap_or(0);
        scenario.set_repeat_command(format!(
            "make upgrade SEED={} MINUTES={minutes}",
            self.mix.seed
        ));
        self.cluster.keep_logs_in(scenario.folder());
        scenario.load(Mix { seed, ..self.mix }).await;
        scenario.until_progress(50).await;
        for step in steps {
            self.carry_out(&scenario, *step).await;
        }
        let history = Arc::clone(scenario.history());
        let verdicts = scenario.finish().await;
        let load = history.operations().into_iter();
        let load: Vec<Operation> = load.filter(|it| it.client < self.mix.clients).collect();
        let (shard, gap) = &verdicts.longest_gap;
        println!(
            "{name}: {:?}, longest gap {gap:?} in {shard}, report {}",
            verdicts.outcomes,
            verdicts.report.display()
        );
        let longest = longest(&load);
        println!(
            "{name}: the longest request took {longest:?}; {:?}",
            unclear(&load)
        );
        verdicts.assert();
        assert!(longest <= ANSWER_TIMEOUT, "a request took {longest:?}");
        self.check_stored().await;
    }

    async fn carry_out(&mut self, scenario: &Scenario, step: Step) {
        let label = match step {
            Step::Wait(time) => return scenario.until_passed(time).await,
            Step::Restart(node, release) => format!("node {node} restarts with {release}"),
            Step::KillOne(release) => format!("a node with {release} is killed"),
            Step::RaiseFormat => "pspd cluster upgrade".to_owned(),
            Step::RefuseDowngrade(node) => format!("node {node} refuses the released program"),
        };
        scenario.fault(&label, &Injected::Installed);
        let begun = Instant::now();
        match step {
            Step::Wait(_) => {}
            Step::Restart(node, release) => self.cluster.restart(node, release).await,
            Step::KillOne(release) => {
                let running = self.cluster.running(release);
                let node = running.choose(&mut self.random).expect("a node runs it");
                self.cluster.kill_and_restart(*node).await;
                // Another kill before this node has caught up could leave no quorum, which is another scenario.
                until_caught_up(scenario, &self.target).await;
            }
            Step::RaiseFormat => self.cluster.run_pspd(&["cluster", "upgrade"]).await,
            Step::RefuseDowngrade(node) => self.cluster.check_downgrade_is_refused(node).await,
        }
        scenario.healed(&label);
        println!("{label}: done after {:?}", begun.elapsed());
        // All nodes serve for about two seconds before the next step.
        scenario.until_progress(self.mix.rate as usize * 2).await;
    }

    /// Asserts that the sessions written once by the released program are unchanged.
    async fn check_stored(&self) {
        for (at, (id, before)) in self.stored.iter().enumerate() {
            let node = at % self.target.nodes.len();
            let now = read(&self.target, node, id).await;
            assert!(now == *before, "session {id} has changed on node {node}");
        }
    }
}

/// Writes sessions of some sizes, and returns what a read of each returns.
async fn store(target: &Target, seed: u64) -> BTreeMap<String, String> {
    let document = Document::new(seed);
    let mut stored = BTreeMap::new();
    for (number, bytes) in STORED_BYTES.into_iter().enumerate() {
        let url = format!("{}/api/v2/sessions", target.nodes[0].http);
        let mut body = document.body(&format!("stored-{number}"), bytes);
        body["name"] = "stored once".into();
        let request = target.http.post(url).bearer_auth(&target.api_key);
        let answer = request.json(&body).send().await.expect("a node answers");
        assert_eq!(answer.status(), 201);
        let created: serde_json::Value = answer.json().await.expect("it is JSON");
        let id = created["id"].as_str().expect("an id").to_owned();
        let first_read = read(target, 0, &id).await;
        stored.insert(id, first_read);
    }
    stored
}

/// A session's version and document, as a node returns them.
async fn read(target: &Target, node: usize, id: &str) -> String {
    let url = format!("{}/api/v2/sessions/{id}", target.nodes[node].http);
    let request = target.http.get(url).bearer_auth(&target.api_key);
    let answer = request.send().await.expect("a node answers");
    assert_eq!(answer.status(), 200, "session {id} through node {node}");
    let version = answer.headers().get("etag").cloned();
    let body = answer.text().await.expect("it is text");
    format!("{version:?} {body}")
}

/// The longest time from a request's first try to its answer.
fn longest(load: &[Operation]) -> Duration {
    let answered = load.iter().filter(|it| it.outcome == OperationOutcome::Ok);
    let longest = answered.map(|it| it.end.saturating_sub(it.start)).max();
    Duration::from_micros(longest.unwrap_or(0))
}

/// The number of requests that had a try with an unknown outcome, by reason.
fn unclear(load: &[Operation]) -> BTreeMap<&str, usize> {
    let mut count = BTreeMap::new();
    for why in load.iter().filter_map(|it| it.unclear.as_deref()) {
        *count.entry(why).or_default() += 1;
    }
    count
}
