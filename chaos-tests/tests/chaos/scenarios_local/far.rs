//! What PSP Edge guarantees when its regions are far apart: three regions of three nodes each, with round trips of 80,
//! 150 and 220 ms.
//!
//! All checks run one after another on one cluster, because starting nine processes takes longest. The measured times
//! are printed. `pspd dev link cut` cuts links between regions.

use std::time::Duration;

use chaos_tests::run::start;
use kit::{Cluster, until_within};
use model::status::ClusterStatus;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::time::{Instant, interval};

use crate::{dev, far_apart};

/// Nodes in each region.
const NODES: usize = 3;
/// The positions of the first node in each region.
const EU: usize = 0;
const US: usize = NODES;
const AP: usize = 2 * NODES;

/// Round trip between the regions eu and ap.
const EU_AP_ROUND_TRIP: Duration = Duration::from_millis(220);

/// Sends requests as users at the gateways of all nodes.
struct Users<'a> {
    cluster: &'a Cluster,
    key: String,
    gateways: Vec<String>,
}

impl<'a> Users<'a> {
    fn new(cluster: &'a Cluster) -> Self {
        let nodes = cluster.nodes().into_iter();
        Self {
            key: cluster.key("payg"),
            gateways: nodes.map(|node| node.http).collect(),
            cluster,
        }
    }

    async fn ask(&self, node: usize, method: Method, path: &str, body: Value) -> (u16, Value) {
        let url = format!("{}/api/v2/{path}", self.gateways[node]);
        let request = self.cluster.http.request(method, url);
        let request = request.bearer_auth(&self.key);
        let request = match body.is_null() {
            true => request,
            false => request.json(&body),
        };
        let response = request.send().await.expect("the gateway answers");
        let status = response.status().as_u16();
        (status, response.json().await.expect("it is JSON"))
    }

    async fn create(&self, node: usize) -> String {
        let created = self
            .ask(node, Method::POST, "sessions", json!({"name": "0"}))
            .await;
        assert_eq!(created.0, 201, "{}", created.1);
        created.1["id"].as_str().expect("an id").to_owned()
    }

    /// Writes a session `count` times through one node's gateway, one after another, and returns how long each write
    /// took.
    async fn write(&self, node: usize, id: &str, count: usize) -> Vec<Duration> {
        let mut took = Vec::new();
        for number in 0..count {
            let began = Instant::now();
            let body = json!({"name": number.to_string()});
            let path = format!("sessions/{id}");
            let written = self.ask(node, Method::PATCH, &path, body).await;
            assert_eq!(written.0, 200, "{}", written.1);
            took.push(began.elapsed());
        }
        took
    }

    /// Reads a session `count` times through one node's gateway, one after another, and returns how long each read
    /// took.
    async fn read(&self, node: usize, id: &str, count: usize) -> Vec<Duration> {
        let mut took = Vec::new();
        for _ in 0..count {
            let began = Instant::now();
            let path = format!("sessions/{id}");
            let read = self.ask(node, Method::GET, &path, Value::Null).await;
            assert_eq!(read.0, 200, "{}", read.1);
            took.push(began.elapsed());
        }
        took
    }
}

/// The median.
fn median(took: &[Duration]) -> Duration {
    let mut sorted = took.to_vec();
    sorted.sort_unstable();
    sorted[sorted.len() / 2]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn sessions_follow_their_users_and_outlive_links_regions_and_the_meta_group() {
    let mut cluster = start(far_apart(dev().with_nodes(NODES)))
        .await
        .without_plan_copies();
    let users = Users::new(&cluster);
    remote_reads_cost_one_round_trip(&users).await;
    sessions_follow_users(&users).await;
    cut(&users).await;
    without_a_majority_of_meta(&users).await;
    without_the_birth_region(&users).await;
    cluster.stop().await;
}

async fn remote_reads_cost_one_round_trip(users: &Users<'_>) {
    let id = users.create(EU).await;
    for (region, trip) in [(EU, 0), (US, 80), (AP, 220)] {
        // The first requests find the leader. There are too few reads for the session to follow its user.
        users.read(region, &id, 2).await;
        let took = median(&users.read(region, &id, 7).await);
        users.write(EU, &id, 10).await;
        let trip = Duration::from_millis(trip);
        kit::aim_at_most(
            format!("median read over a round trip of {trip:?}"),
            took,
            trip + Duration::from_millis(20),
        );
    }
}

async fn sessions_follow_users(users: &Users<'_>) {
    let id = users.create(EU).await;
    users.write(EU, &id, 20).await;
    let (took, read) = tokio::join!(users.write(AP, &id, 60), users.read(EU + 1, &id, 0));
    assert!(read.is_empty());
    let far = took
        .iter()
        .filter(|took| **took >= EU_AP_ROUND_TRIP)
        .count();
    let (first, then) = (median(&took[..10]), median(&took[far + 2..]));
    let longest = took.iter().max().expect("sixty");
    println!(
        "a user goes from eu to ap: a write takes {first:?}, and {then:?} after {far} writes; the longest took {longest:?}"
    );
    assert!(first >= EU_AP_ROUND_TRIP && then < EU_AP_ROUND_TRIP);
    kit::aim_at_most(
        "median write after the session has followed",
        then,
        Duration::from_millis(10),
    );
    assert!(far <= 20, "{took:?}");
    // The longest write takes one way to the old home, at most three round trips until the move is done, and the way to
    // the new home.
    assert!(*longest < EU_AP_ROUND_TRIP * 5, "{longest:?}");
}

/// Cuts the link between the old home and the new one at different moments of a move. Writes through the old home
/// continue.
async fn cut(users: &Users<'_>) {
    // The slowest case is first, while the link is whole: the move is decided, and its activation is lost.
    for late in [380_u64, 0, 240, 480, 600, 720] {
        let id = users.create(EU).await;
        let path = format!("sessions/{id}/move");
        let began = Instant::now();
        let cut = async {
            let mut once = interval(Duration::from_millis(late.max(1)));
            once.tick().await;
            once.tick().await;
            users.cluster.run("dev link cut eu-ap");
        };
        let ((status, _), (), took) = tokio::join!(
            users.ask(EU, Method::POST, &path, json!({"region": "ap"})),
            cut,
            async {
                let mut took = Vec::new();
                // A session keeps the keys of at most a thousand recent requests, and refuses further ones.
                let mut pace = interval(Duration::from_millis(20));
                while began.elapsed() < Duration::from_secs(5) {
                    pace.tick().await;
                    took.extend(users.write(EU, &id, 1).await);
                }
                took
            }
        );
        let longest = took.iter().max().expect("some");
        let count = took.len();
        println!(
            "cut {late} ms into a move ({status}): {count} writes, the longest took {longest:?}"
        );
        // A session is frozen for at most two seconds of log time. A move that was decided before the cut completes
        // through the region us.
        assert!(*longest < Duration::from_millis(3500), "{longest:?}");
        // If the session has moved, writes cross the regions until it has followed its user back.
        let far = took
            .iter()
            .filter(|took| **took >= EU_AP_ROUND_TRIP)
            .count();
        assert!(far <= 20 && far < count, "{far} of {count} writes");
        users.cluster.run("dev link heal eu-ap");
    }
}

/// Stops five of the meta group's nine voters. Two regions still have a majority of their nodes.
async fn without_a_majority_of_meta(users: &Users<'_>) {
    let voters = [EU, US, US + 1, US + 2, AP];
    for node in voters {
        users.cluster.dev_node("kill", node);
    }
    for region in [EU, AP] {
        let id = users.create(region + 1).await;
        users.write(region + 1, &id, 10).await;
        users.read(region + 2, &id, 10).await;
    }
    let began = Instant::now();
    let change = json!({"title": "another"});
    let (status, body) = users
        .ask(AP + 1, Method::PATCH, "tenant", change.clone())
        .await;
    println!(
        "without a majority of the meta group a tenant's change ends after {:?}: {status} {body}",
        began.elapsed()
    );
    // Not every plan lets this key change its tenant. What counts is that the cluster decided nothing.
    assert!([503, 504].contains(&status), "{status} {body}");
    users.cluster.dev_nodes("start", voters);
    let again = || async {
        let changed = users.ask(AP + 1, Method::PATCH, "tenant", change.clone());
        changed.await.0 == StatusCode::OK.as_u16()
    };
    let limit = Duration::from_secs(30);
    until_within("the meta group accepts changes again", limit, again).await;
}

/// Whether each node knows that each shard has the leader that the planner wants.
async fn leaders_are_settled(cluster: &Cluster) -> bool {
    for node in cluster.nodes() {
        let request = cluster.http.get(format!("{}/admin/v1/cluster", node.admin));
        let response = request.send().await.expect("the node answers");
        let status: ClusterStatus = response.json().await.expect("it is a status");
        let mut shards = status.placement.iter().filter(|group| group.is_shard());
        if !shards.all(|shard| shard.leader.is_some() && shard.leader == shard.target_leader) {
            return false;
        }
    }
    true
}

/// Stops the region that created a session, after the session has moved away. All other nodes still find it.
async fn without_the_birth_region(users: &Users<'_>) {
    // Restarted nodes get their leaderships back after some seconds. A read that meets such a transfer asks twice.
    let settled = || leaders_are_settled(users.cluster);
    until_within(
        "leaderships have returned",
        Duration::from_secs(60),
        settled,
    )
    .await;
    let id = users.create(EU).await;
    let path = format!("sessions/{id}/move");
    let (status, body) = users
        .ask(EU, Method::POST, &path, json!({"region": "ap"}))
        .await;
    assert_eq!(status, 200, "{body}");
    for node in EU..EU + NODES {
        users.cluster.dev_node("kill", node);
    }
    // The nodes in the region us have not used the session before.
    for node in [US, US + 1, US + 2, AP, AP + 1, AP + 2] {
        let took = users.read(node, &id, 1).await;
        println!(
            "the region that created the session is down: found through node {node} in {took:?}"
        );
        assert!(took[0] < Duration::from_secs(1), "{took:?}");
    }
    users.write(US, &id, 2).await;
    users.cluster.dev_nodes("start", EU..EU + NODES);
}
