//! Scenario 3: the leader is paused for longer than its lease, and resumes with requests that it has not answered.
//!
//! It must not return stale data, and a write that was in progress must happen once or not at all. For that, requests
//! are sent to the paused node, and the checkers see what it answers when it resumes.

use std::time::Duration;

use chaos_tests::faults::process::Paused;
use chaos_tests::history::Action;
use chaos_tests::workload::{Client, ClientRequest};
use kit::variable;
use rand::RngExt as _;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::scenarios::play::Play;

/// Requests that are sent to the paused node in each round.
const PROBES: u64 = 40;
/// The client number of the first round's requests.
const PROBE_CLIENT: usize = 7000;
/// Time limit of these requests. It is longer than any pause, so that the paused node answers them.
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root: make chaos"]
async fn a_leader_paused_beyond_its_lease_serves_no_stale_data() {
    let mut play = Play::with_defaults("3").await;
    for round in 0..variable("PAUSES").unwrap_or(3) {
        play.rig.until_balanced(Duration::from_secs(30)).await;
        let victim = play.leader().await;
        let before = play.rig.target().leaders().await;
        let mut pause = Paused(victim);
        play.inject(&mut pause);
        let mut probes = probes(&play, victim, PROBE_CLIENT + round);
        let time = Duration::from_millis(play.random.random_range(3000..6000));
        play.scenario.until_passed(time).await;
        let now = play.rig.target().leaders().await;
        let moved = |(group, node): (&String, &usize)| {
            *node == victim && now.get(group).is_some_and(|leader| leader != node)
        };
        play.reached("other nodes lead its shards", before.iter().any(moved));
        play.heal(&mut pause);
        let mut answered = 0;
        while let Some(ended) = probes.join_next().await {
            answered += usize::from(ended.expect("a probe ends"));
        }
        println!("{answered} of {PROBES} requests were answered after the pause");
        play.reached("requests sent during the pause were answered", answered > 0);
        play.until_serves().await;
    }
    play.finish().await;
}

/// Sends reads and writes to one node only. Each task returns whether its request was answered.
fn probes(play: &Play, node: usize, number: usize) -> JoinSet<bool> {
    let gateway = play.rig.target().gateways()[node].clone();
    let client = Client {
        budget: PROBE_TIMEOUT,
        attempt: PROBE_TIMEOUT,
        ..play.scenario.client(vec![gateway])
    };
    let written = play.scenario.history().operations();
    let mut sessions = written
        .iter()
        .rev()
        .filter(|operation| operation.is_acknowledged() && operation.action == Action::Put)
        .map(|operation| operation.session.clone())
        .collect::<Vec<_>>();
    sessions.dedup();
    let mut probes = JoinSet::new();
    for probe in 0..PROBES {
        let at = usize::try_from(probe).expect("few") % sessions.len();
        let request = ClientRequest {
            client: number,
            number: probe,
            action: if probe % 4 == 0 {
                Action::Put
            } else {
                Action::Read
            },
            session: sessions[at].clone(),
            bytes: 200,
            expires: None,
            seen: None,
            due: Instant::now(),
        };
        let client = client.clone();
        probes.spawn(async move { client.perform(request).await.0.status.is_some() });
    }
    probes
}
