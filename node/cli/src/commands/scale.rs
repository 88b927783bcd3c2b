//! `pspd cluster scale`: the autoscaler's present decision for the region of the node that answers, and its load.

use http::Method;
use serde_json::Value;

use super::output::{self, Output, print};
use super::table::Table;
use api::scale::ScaleStatus;
use client::{Call, Http};
use environment::exit::{Exit, OrProblem as _, Problem};

const SCALE: &str = "/admin/v1/scale";

pub(super) async fn status(servers: &Http, output: Output) -> Result<(), Problem> {
    let answer = servers.call(&Call::new(Method::GET, SCALE)).await?;
    let unreadable = || "the answer is no decision of the autoscaler".to_owned();
    let json: Value = serde_json::from_slice(&answer).or_problem(Exit::Failed, unreadable)?;
    if output == Output::Json {
        return output::pretty(&json, None);
    }
    let provider = output::cell(&json["provider"]);
    let status: ScaleStatus = serde_json::from_value(json).or_problem(Exit::Failed, unreadable)?;
    let mut decisions = Table::new(["OF", "PRESENT", "WANTED", "REASON"]);
    for (name, verdict) in [("nodes", status.nodes), ("edges", status.edges)] {
        let [present, wanted] = [verdict.present, verdict.wanted].map(|it| it.to_string());
        decisions.row([name.to_owned(), present, wanted, verdict.reason]);
    }
    let mut loads = Table::new(["NODE", "CPU%", "MEMORY%", "DISK%", "REQUESTS/S"]);
    for (node, load) in status.load {
        let shares = [load.cpu, load.memory, load.disk];
        let [cpu, memory, disk] = shares.map(|share| (share / 10).to_string());
        let requests = load.requests.to_string();
        loads.row([node.to_string(), cpu, memory, disk, requests]);
    }
    print(&format!(
        "node {} decides, with the provider {provider}\n\n{}\n{}",
        status.decider,
        decisions.text(),
        loads.text()
    ))
}
