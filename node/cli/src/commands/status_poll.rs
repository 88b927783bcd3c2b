//! Asks for the cluster's status again and again, for the commands with `--wait`.
//!
//! The status comes from one admin listener at a time. If that one fails or is cut off, the next node of the cluster
//! is asked.

use std::collections::VecDeque;
use std::time::Duration;

use client::{CLUSTER, Call, EDGE, Http};
use environment::exit::{Exit, OrProblem as _, Problem};
use http::Method;
use model::status::ClusterStatus;
use tokio::time::timeout;

/// How long a wait lasts without `--timeout`.
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_hours(1);
/// How long a wait goes on while no node gives a current status, or the one that answers has not applied the change.
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_mins(1);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long one node has to answer.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// The nodes that can be asked.
pub(super) struct StatusPoll<'a> {
    client: &'a Http,
    /// The admin listeners. The first one is asked.
    servers: VecDeque<String>,
}

impl<'a> StatusPoll<'a> {
    /// Looks up the admin listeners of the other nodes.
    pub(super) async fn prepare(client: &'a Http) -> Result<Self, Problem> {
        let status = parse(&client.call(&Call::new(Method::GET, CLUSTER)).await?)?;
        let mut servers: VecDeque<String> = client.servers().iter().cloned().collect();
        for other in status.nodes {
            if other.role != EDGE && !other.admin.is_empty() && !servers.contains(&other.admin) {
                servers.push_back(other.admin);
            }
        }
        Ok(Self { client, servers })
    }

    /// The view of one node. After an error, the next call asks another node.
    pub(super) async fn status(&mut self) -> Result<ClusterStatus, Problem> {
        let status = self.ask_first().await;
        if status.is_err() {
            self.servers.rotate_left(1);
        }
        status
    }

    async fn ask_first(&self) -> Result<ClusterStatus, Problem> {
        let server = &self.servers[0];
        let call = Call::new(Method::GET, CLUSTER);
        let answer = timeout(STATUS_TIMEOUT, self.client.call_server(server, &call)).await;
        let answer = answer.or_problem(Exit::Unavailable, || format!("no answer from {server}"))?;
        let status = parse(&answer?)?;
        if status.nodes.is_empty() {
            let text = format!("{server} does not know the cluster yet");
            return Err(Problem::new(Exit::Unavailable, text));
        }
        if !reaches_majority(&status) {
            let text = format!("{server} reaches no majority of the meta group");
            return Err(Problem::new(Exit::Unavailable, text));
        }
        Ok(status)
    }
}

/// Whether the node that answers reaches most voters of the meta group. Otherwise its view may be stale for good. The
/// leader that it names is no sign: a node that is cut off can still name the last one.
fn reaches_majority(status: &ClusterStatus) -> bool {
    let meta = status.groups.iter().filter(|it| it.group == "meta");
    let replicas = meta.flat_map(|it| &it.replicas);
    let (reached, missed): (Vec<u64>, Vec<u64>) = replicas
        .filter(|it| it.role == "voter")
        .map(|it| it.node)
        .partition(|id| status.nodes.iter().any(|it| it.id == *id && it.reachable));
    reached.len() > missed.len()
}

fn parse(body: &[u8]) -> Result<ClusterStatus, Problem> {
    serde_json::from_slice(body)
        .or_problem(Exit::Failed, || "the answer is not the status of a cluster")
}
