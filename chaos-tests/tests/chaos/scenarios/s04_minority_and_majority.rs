//! Scenario 4: a partition splits five nodes into two and three. First the leader is in the minority, then in the
//! majority.
//!
//! When its leases are over, the minority serves neither writes nor linearizable reads. The majority serves all of
//! them. After the partition heals, all acknowledged writes are there.

use std::time::Duration;

use chaos_tests::faults::network::Links;
use chaos_tests::history::{Action, Operation, OperationOutcome};
use chaos_tests::rig::RigConfig;
use chaos_tests::scenario::Rules;

use crate::mix_at;
use crate::scenarios::play::Play;
use crate::scenarios::scenario_client::ScenarioClient;

const NODES: usize = 5;
/// Time until a leader in the minority has no lease, and the majority has elected another one.
const ELECTION_TIME: Duration = Duration::from_secs(4);
/// How long the partition lasts after that.
const PARTITION_TIME: Duration = Duration::from_secs(5);
/// Sessions in each shard that are used on one side only.
const SESSIONS_PER_SHARD: usize = 2;
/// Time limit for those requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs root: make chaos"]
async fn a_minority_serves_no_request_and_a_majority_serves_all() {
    let seed = kit::seed();
    let config = RigConfig {
        nodes: NODES,
        ..super::rig_config(seed)
    };
    let mix = mix_at(seed, 100);
    let play = Play::begin("4", config, Rules::default(), mix).await;
    let client = ScenarioClient::new(&play);
    let mut sessions = Vec::new();
    for _ in 0..SESSIONS_PER_SHARD {
        sessions.extend(client.create_in_each_shard(None).await.into_values());
    }
    for leader_in_minority in [true, false] {
        let leader = play.leader().await;
        let other = (leader + 1) % NODES;
        let minority: Vec<usize> = if leader_in_minority {
            vec![leader, other]
        } else {
            (0..NODES).filter(|node| *node != leader).take(2).collect()
        };
        let mut cut = Links::split(&minority, NODES);
        play.inject(&mut cut);
        play.scenario.until_passed(ELECTION_TIME).await;
        let (served, _) = probe(&client, &sessions, &minority).await;
        assert!(served.is_empty(), "the minority served {served:?}");
        let majority: Vec<usize> = (0..NODES).filter(|node| !minority.contains(node)).collect();
        let (served, failed) = probe(&client, &sessions, &majority).await;
        assert!(failed.is_empty(), "the majority did not serve {failed:?}");
        assert_eq!(served.len(), 2 * sessions.len());
        play.scenario.until_passed(PARTITION_TIME).await;
        play.heal(&mut cut);
        play.until_serves().await;
    }
    play.finish().await;
}

/// Writes and reads each session through the gateways of one side. Returns the requests that succeeded and those that
/// failed.
async fn probe(
    client: &ScenarioClient,
    sessions: &[String],
    side: &[usize],
) -> (Vec<Operation>, Vec<Operation>) {
    let asks = sessions.iter().flat_map(|session| {
        let ask = |action| client.ask_among(side, REQUEST_TIMEOUT, action, session);
        [Action::Patch, Action::Read].map(ask)
    });
    let ended = futures::future::join_all(asks).await;
    ended
        .into_iter()
        .partition(|it| it.outcome == OperationOutcome::Ok)
}
