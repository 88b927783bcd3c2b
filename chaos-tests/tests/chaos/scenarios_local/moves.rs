//! Three distant regions of three nodes each. Sessions move between them under load, while random nodes are killed
//! during the moves.
//!
//! The history must be linearizable, no epoch of a session may have two homes, and the invoice must be exact. `MOVES`
//! sets the number of moves.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chaos_tests::history::{Action, History, Operation, OperationOutcome};
use chaos_tests::run::start;
use chaos_tests::scenario::{Rules, Scenario};
use chaos_tests::target::Target;
use chaos_tests::workload::Mix;
use futures::future::join_all;
use kit::{seed, variable};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::signal;
use crate::{dev, far_apart};

const REGIONS: [&str; 3] = ["eu", "us", "ap"];
/// Nodes in each region.
const NODES: usize = 3;
/// When a node is killed, in milliseconds after the move was requested. The range covers each step of a move and the
/// time after it.
const MOMENTS: std::ops::Range<u64> = 0..1200;
/// Time limit for a move request.
const MOVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A random session that exists and will not expire, according to the history.
fn pick(history: &History, random: &mut ChaCha8Rng) -> Option<String> {
    let operations = history.operations();
    let deleted_or_expires = |it: &&Operation| it.action == Action::Delete || it.expires.is_some();
    let gone = operations.iter().filter(deleted_or_expires);
    let gone: BTreeSet<&str> = gone.map(|it| it.session.as_str()).collect();
    let created = operations.iter().filter(|it| it.is_acknowledged());
    let remaining: BTreeSet<&str> = created.map(|it| it.session.as_str()).collect();
    let remaining: Vec<&&str> = remaining.difference(&gone).collect();
    let at = random.random_range(0..remaining.len().max(1));
    remaining.get(at).map(|id| (**id).to_owned())
}

/// Requests a move from one gateway, and from the next one if that gives no answer.
async fn request_move(target: &Target, gateway: usize, id: &str, region: &str) -> Option<u16> {
    match request_move_at(target, gateway, id, region).await {
        None => request_move_at(target, (gateway + 1) % target.nodes.len(), id, region).await,
        status => status,
    }
}

async fn request_move_at(target: &Target, gateway: usize, id: &str, region: &str) -> Option<u16> {
    let node = &target.nodes[gateway];
    let url = format!("{}/api/v2/sessions/{id}/move", node.http);
    let request = target.http.post(url).bearer_auth(&target.api_key);
    let request = request
        .json(&json!({ "region": region }))
        .timeout(MOVE_TIMEOUT);
    Some(request.send().await.ok()?.status().as_u16())
}

/// Waits until all nodes are ready. Another kill before that could leave a region without a quorum, which is another
/// scenario.
pub(super) async fn until_ready(scenario: &Scenario, target: &Target) {
    let ready = || async {
        let pages = (0..target.nodes.len()).map(|at| target.admin_page(at, "/readyz"));
        let pages = join_all(pages).await;
        let is_ready = |page: &Option<String>| {
            let page = page.as_deref();
            page.is_some_and(|page| page.contains("\"ready\":true"))
        };
        pages.iter().all(is_ready)
    };
    let limit = Duration::from_secs(60);
    scenario.until("all nodes are ready", limit, ready).await;
}

/// Asserts that the invoice counts each created session exactly once.
pub(super) async fn check_invoice(target: &Target, history: &History) {
    let operations = history.operations();
    let creates = operations.iter().filter(|it| it.action == Action::Create);
    let created = creates.clone().filter(|it| it.is_acknowledged());
    let created: BTreeSet<&str> = created.map(|it| it.session.as_str()).collect();
    let unknown = creates
        .filter(|it| it.outcome == OperationOutcome::Unknown)
        .count();
    let get = async |path: &str| -> Value {
        let url = format!("{}/api/v2/{path}", target.nodes[NODES].http);
        let request = target.http.get(url).bearer_auth(&target.api_key);
        let answer = request.send().await.expect("a gateway answers");
        answer.json().await.expect("it is JSON")
    };
    let usage = get("usage").await;
    let month = usage["months"][0]["month"].as_str().expect("a month");
    let invoice = get(&format!("invoices/{month}")).await;
    let billed = invoice["activeSessions"].as_u64().expect("a number");
    let billed = usize::try_from(billed).expect("few");
    println!(
        "{billed} sessions billed, {} created, {unknown} unknown",
        created.len()
    );
    assert!(
        (created.len()..=created.len() + unknown).contains(&billed),
        "{invoice}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn sessions_move_under_load_while_nodes_of_both_sides_are_killed() {
    let seed = seed();
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut cluster = start(far_apart(dev().with_nodes(NODES)))
        .await
        .without_plan_copies();
    let target = Target {
        api_key: cluster.key("payg"),
        ..Target::of(&cluster)
    };
    let rules = Rules {
        moves: true,
        recovery: Duration::from_secs(30),
        ..Rules::default()
    };
    let mut scenario = Scenario::begin_with("moves", seed, &target, rules);
    let mix = Mix {
        rate: 60,
        clients: 9,
        ..Mix::new(seed)
    };
    scenario.load(mix).await;
    let history = Arc::clone(scenario.history());
    let mut statuses = Vec::new();
    for _ in 0..variable("MOVES").unwrap_or(5) {
        until_ready(&scenario, &target).await;
        let Some(id) = pick(&history, &mut random) else {
            continue;
        };
        let to = random.random_range(0..REGIONS.len());
        let gateway = random.random_range(0..target.nodes.len());
        let moment = Duration::from_millis(random.random_range(MOMENTS));
        // The random node may lead the session's shard on either side of the move.
        let victim = random.random_range(0..target.nodes.len());
        let label = format!(
            "node {victim} killed, {moment:?} into a move to {}",
            REGIONS[to]
        );
        let kill = async {
            scenario.until_passed(moment).await;
            let injected = signal(&cluster, &scenario, victim, Signal::KILL).await;
            scenario.fault(&label, &injected);
        };
        let (status, ()) = tokio::join!(request_move(&target, gateway, &id, REGIONS[to]), kill);
        statuses.push(status);
        cluster.dev_node("start", victim);
        scenario.healed(&label);
    }
    let moved = statuses.iter().filter(|end| **end == Some(200)).count();
    println!(
        "{moved} of {} moves were acknowledged: {statuses:?}",
        statuses.len()
    );
    scenario.record_coverage("some sessions have moved", moved * 3 > statuses.len());
    let end = scenario.history().now();
    until_ready(&scenario, &target).await;
    scenario.note(&format!(
        "all nodes are back, after {} us",
        scenario.history().now() - end
    ));
    let verdicts = scenario.finish().await;
    println!(
        "{:?}, report {}",
        verdicts.outcomes,
        verdicts.report.display()
    );
    check_invoice(&target, &history).await;
    verdicts.assert();
    cluster.stop().await;
}
