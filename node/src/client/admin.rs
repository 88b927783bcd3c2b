//! `pspd cluster status` and `upgrade`, and `pspd node scrub` and `compact`. They use the admin listeners.

use std::time::Duration;

use http::Method;
use model::format::Format;
use model::status::{ClusterStatus, NodeStatus};
use serde_json::{Value, json};

use super::http::{Call, Http};
use super::output::{self, Output, print};
use super::report;
use super::status_tables::tables;
use crate::dev_file::DevFile;
use crate::exit::{Exit, OrProblem as _, Problem};
use crate::{console, progress};

/// Path of a node's report.
pub(super) const CLUSTER: &str = "/admin/v1/cluster";
/// The role of a node that stores no sessions.
pub(super) const EDGE: &str = "edge";
/// Path that starts a scrub (`POST`) and shows its progress (`GET`).
const SCRUB: &str = "/admin/v1/scrub";
/// Path that starts a compaction (`POST`) and shows its progress (`GET`).
const COMPACT: &str = "/admin/v1/compact";
/// How often the progress of a node is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// If the node does nothing at so many checks in a row, it has restarted and lost the command.
const MAX_IDLE: u32 = 40;
/// Path that raises the format that the cluster writes.
const UPGRADE: &str = "/admin/v1/upgrade";

/// Prints the combined report of all nodes that can be reached.
pub(super) async fn status(
    servers: &Http,
    dev: Option<&DevFile>,
    output: Output,
) -> Result<(), Problem> {
    let whole = cluster_status(servers).await?;
    let positions = dev_positions(&whole, dev);
    if output == Output::Table {
        return print(&tables(&whole, &positions));
    }
    let mut status = json!(whole);
    for (at, position) in positions.iter().enumerate() {
        if let Some(position) = position {
            status["nodes"][at]["devNode"] = json!(position);
        }
    }
    output::pretty(&status, None)
}

/// For each node, the number that `pspd dev node` takes for it. A wiped node is listed under its old and its new id
/// for a while: the number belongs to the new one.
fn dev_positions(whole: &ClusterStatus, dev: Option<&DevFile>) -> Vec<Option<u16>> {
    let position = |node: &NodeStatus| {
        let replaces = |other: &NodeStatus| other.admin == node.admin && other.id > node.id;
        let known = dev?.nodes.iter().find(|known| known.admin == node.admin)?;
        (!whole.nodes.iter().any(replaces)).then_some(known.id)
    };
    whole.nodes.iter().map(position).collect()
}

/// Starts a scrub on all nodes that can be reached. Prints a line of JSON for each.
pub(super) async fn scrub(servers: &Http, output: Option<Output>) -> Result<(), Problem> {
    let whole = cluster_status(servers).await?;
    for node in present_nodes(&whole) {
        let report = report_of(servers, &node.admin, Method::POST, SCRUB).await?;
        print_report(node.id, report, output)?;
    }
    Ok(())
}

/// Compacts one node after the other, and waits for each, because a compaction needs space on the disk. Prints a line
/// of JSON for each.
pub(super) async fn compact(servers: &Http, output: Option<Output>) -> Result<(), Problem> {
    let whole = cluster_status(servers).await?;
    for node in present_nodes(&whole) {
        progress::say(&format!("compacting node {}", node.id));
        let begun = report_of(servers, &node.admin, Method::POST, COMPACT).await?;
        let mut idle = 0;
        let report = loop {
            let report = report_of(servers, &node.admin, Method::GET, COMPACT).await?;
            if report["passes"].as_u64() > begun["passes"].as_u64() {
                break report;
            }
            idle = if report["running"] == true {
                0
            } else {
                idle + 1
            };
            if idle > MAX_IDLE {
                let what = format!(
                    "node {} restarted meanwhile: run the command again",
                    node.id
                );
                return Err(Problem::new(Exit::Failed, what));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        print_report(node.id, report, output)?;
    }
    Ok(())
}

/// The nodes with an admin listener, without the lost ones, which stay listed until they are removed.
fn present_nodes(whole: &ClusterStatus) -> impl Iterator<Item = &NodeStatus> {
    for lost in whole.nodes.iter().filter(|node| node.lost) {
        console::note(&format!("node {} is lost, and is left out", lost.id));
    }
    let nodes = whole.nodes.iter();
    nodes.filter(|node| !node.lost && !node.admin.is_empty())
}

async fn report_of(
    servers: &Http,
    server: &str,
    method: Method,
    path: &str,
) -> Result<Value, Problem> {
    let answer = servers
        .call_server(server, &Call::new(method, path))
        .await?;
    serde_json::from_slice(&answer).or_problem(Exit::Failed, || "the answer is not JSON".to_owned())
}

fn print_report(node: u64, mut report: Value, output: Option<Output>) -> Result<(), Problem> {
    report["node"] = node.into();
    output::compact(&report, output)
}

pub(crate) async fn cluster_status(servers: &Http) -> Result<ClusterStatus, Problem> {
    Ok(report::merge(reports(servers).await?))
}

/// The servers for requests that an edge cannot carry out, because it has no master key and may not change the cluster.
/// If the server that answers is an edge, these are the nodes that store sessions, else the same servers.
pub(crate) async fn storage_nodes(servers: Http) -> Http {
    let answer = servers.call(&Call::new(Method::GET, CLUSTER)).await;
    let report = answer.map_or_else(
        |_silent| ClusterStatus::default(),
        |answer| serde_json::from_slice(&answer).unwrap_or_default(),
    );
    let own = report.nodes.iter().find(|node| node.id == report.node);
    if own.is_none_or(|own| own.role != EDGE) {
        return servers;
    }
    let others = report.nodes.into_iter();
    let stores = others.filter(|node| node.role != EDGE && node.reachable);
    servers.with_servers(stores.map(|node| node.admin).collect())
}

/// The reports of all nodes that can be reached, in the order of their ids. Prints a note for each server that does not
/// answer.
pub(super) async fn reports(servers: &Http) -> Result<Vec<ClusterStatus>, Problem> {
    let (reports, silent) = collect_reports(servers).await?;
    for server in silent {
        console::note(&format!("no report from {server}"));
    }
    Ok(reports)
}

/// The reports of all nodes that can be reached, in the order of their ids, and the servers that do not answer.
pub(super) async fn collect_reports(
    servers: &Http,
) -> Result<(Vec<ClusterStatus>, Vec<String>), Problem> {
    let (mut reports, mut silent) = (Vec::new(), Vec::new());
    let mut asked: Vec<String> = Vec::new();
    let mut failed = Problem::new(Exit::Unavailable, "no server was named");
    let mut next: Vec<String> = servers.servers().to_vec();
    // First the given servers, then the servers in their reports.
    while let Some(server) = next.pop() {
        asked.push(server.clone());
        match servers
            .call_server(&server, &Call::new(Method::GET, CLUSTER))
            .await
        {
            Ok(body) => {
                let report: ClusterStatus = serde_json::from_slice(&body)
                    .or_problem(Exit::Failed, || {
                        format!("{server} does not report a cluster")
                    })?;
                for node in &report.nodes {
                    let known = |url: &String| url.trim_end_matches('/') == node.admin;
                    if !node.admin.is_empty() && !asked.iter().chain(&next).any(known) {
                        next.push(node.admin.clone());
                    }
                }
                reports.push(report);
            }
            Err(problem) => {
                silent.push(server);
                failed = problem;
            }
        }
    }
    if reports.is_empty() {
        return Err(failed.hint("is the cluster running? is this its admin listener?"));
    }
    reports.sort_by_key(|report| report.node);
    Ok((reports, silent))
}

/// Raises the cluster's format to the newest one that all nodes can read.
pub(super) async fn upgrade(servers: &Http, output: Option<Output>) -> Result<(), Problem> {
    let answer = servers
        .call_with_retries(&Call::new(Method::POST, UPGRADE))
        .await;
    let answer = answer.map_err(|problem| match problem.exit() {
        Exit::NotFound => Problem::new(
            Exit::Refused,
            "the node that was asked runs an older version: upgrade all nodes first",
        ),
        _ => problem,
    })?;
    let answer: Value = serde_json::from_slice(&answer)
        .or_problem(Exit::Failed, || "the answer is not JSON".to_owned())?;
    output::text(&upgraded(&answer)?, &answer, output)
}

/// The text for the answer. A node with an older version raises the format only to the newest one that it knows itself.
fn upgraded(answer: &Value) -> Result<String, Problem> {
    let format = answer["format"].as_u64().unwrap_or_default();
    let newest = Format::NEWEST;
    if format < u64::from(newest.0) {
        let text = format!(
            "the cluster writes format {format}, not {newest}: the node that was asked runs an older version. Upgrade all nodes first"
        );
        return Err(Problem::new(Exit::Refused, text));
    }
    Ok(format!("the cluster writes format {format}"))
}

#[test]
fn an_upgrade_by_an_older_node_is_an_error() {
    let said = |format: u16| upgraded(&serde_json::json!({ "format": format }));
    let refused = said(Format::NEWEST.0 - 1).unwrap_err();
    assert_eq!(refused.exit(), Exit::Refused);
    assert!(said(Format::NEWEST.0).is_ok() && said(Format::NEWEST.0 + 1).is_ok());
}
