//! Finds the nodes of a cluster, and collects their reports.

use environment::console;
use environment::exit::{Exit, OrProblem as _, Problem};
use http::Method;
use model::status::ClusterStatus;

use crate::{Call, Http, report};

/// Path of a node's report.
pub const CLUSTER: &str = "/admin/v1/cluster";
/// The role of a node that stores no sessions.
pub const EDGE: &str = "edge";

/// The combined report of all nodes that can be reached.
pub async fn cluster_status(servers: &Http) -> Result<ClusterStatus, Problem> {
    Ok(report::merge(reports(servers).await?))
}

/// The servers for requests that an edge cannot carry out, because it has no master key and may not change the cluster.
/// If the server that answers is an edge, these are the nodes that store sessions, else the same servers.
pub async fn storage_nodes(servers: Http) -> Http {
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
pub async fn reports(servers: &Http) -> Result<Vec<ClusterStatus>, Problem> {
    let (reports, silent) = collect_reports(servers).await?;
    for server in silent {
        console::note(&format!("no report from {server}"));
    }
    Ok(reports)
}

/// The reports of all nodes that can be reached, in the order of their ids, and the servers that do not answer.
pub async fn collect_reports(servers: &Http) -> Result<(Vec<ClusterStatus>, Vec<String>), Problem> {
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
