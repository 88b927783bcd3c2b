//! What the tests of the server add to the [`kit`]: the program of this build, and the usual clusters.
//!
//! Tests wait for conditions with a time limit, and never for a fixed time. Their output is shown only if they fail.
//!
//! | module | content |
//! |---|---|
//! | [`clients`] | requests as tenants send them |
//! | [`disks`] | a search of what stopped nodes have stored |
//! | [`mails`] | the mails of a cluster |
//! | [`process`] | a `pspd serve` beside a cluster |
//! | [`releases`] | the folders of `node/tests/released` |

pub(crate) mod clients;
pub(crate) mod disks;
pub(crate) mod mails;
pub(crate) mod process;
pub(crate) mod releases;

use kit::Cluster;
use serde_json::Value;

/// The program of this build.
pub(crate) const PSPD: &str = env!("CARGO_BIN_EXE_pspd");

/// Positions of the nodes of [`start_regions`].
pub(crate) const EU: usize = 0;
pub(crate) const US: usize = 1;
pub(crate) const AP: usize = 2;

/// Round trips between regions on three continents.
pub(crate) const FAR: &str = "eu-us=80,us-ap=150,eu-ap=220";

/// A region of three nodes that does not run yet.
pub(crate) fn dev() -> Cluster {
    Cluster::new(PSPD)
}

/// Starts a region of three nodes.
pub(crate) async fn start() -> Cluster {
    dev().start().await
}

/// The same, with settings for every node.
pub(crate) async fn start_with(settings: &[&str]) -> Cluster {
    let cluster = settings.iter().copied().fold(dev(), Cluster::with_setting);
    cluster.start().await
}

/// Starts three regions of one node each, with these round trips between them. No plan has copies.
pub(crate) async fn start_regions(round_trips: &str) -> Cluster {
    let cluster = dev().with_nodes(1).with_regions(round_trips);
    cluster.start().await.without_plan_copies()
}

/// Starts a cluster of one node, with the master key of another cluster.
pub(crate) async fn start_beside(other: &Cluster) -> Cluster {
    let cluster = dev().with_nodes(1).with_master_key_of(other.folder());
    cluster.start().await
}

/// The status of a region, as an operator sees it.
pub(crate) fn region_status(cluster: &Cluster, region: usize) -> Value {
    cluster.try_json("region status -o json")["regions"][region].take()
}

/// Creates sessions with the names `session 0`, `session 1` and so on, through three nodes in turn.
pub(crate) async fn create_numbered(cluster: &Cluster, count: usize) -> Vec<String> {
    let mut ids = Vec::new();
    for number in 0..count {
        let body = format!(r#"{{"name":"session {number}"}}"#);
        ids.push(cluster.create(number % 3, &body).await);
    }
    ids
}

/// Reads sessions through a node. They must have the names that [`create_numbered`] gives.
pub(crate) async fn read_numbered(cluster: &Cluster, node: usize, ids: &[String]) {
    for (number, id) in ids.iter().enumerate() {
        let session = cluster.read(node, id).await;
        assert_eq!(session["name"], format!("session {number}"));
    }
}

/// Asserts that an object has these members. It may have more.
#[track_caller]
pub(crate) fn assert_members(object: &Value, members: &Value) {
    for (name, value) in members.as_object().expect("an object") {
        assert_eq!(&object[name], value, "{name} in {object}");
    }
}

#[track_caller]
pub(crate) fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` is not in: {text}");
    }
}
