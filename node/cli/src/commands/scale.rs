//! `pspd cluster scale`: the autoscaler's present decision for the region of the node that answers, and its load.

use super::output::{self, Output, cell, cells, print};
use super::table::Table;
use api::scale::ScaleStatus;
use client::{Http, get, typed};
use environment::exit::Problem;

const SCALE: &str = "/admin/v1/scale";

pub(super) async fn status(servers: &Http, output: Output) -> Result<(), Problem> {
    let json = get(servers, SCALE).await?;
    if output == Output::Json {
        return output::pretty(&json, None);
    }
    let status: ScaleStatus = typed(&json)?;
    let provider = cell(&status.provider);
    let mut decisions = Table::new(["OF", "PRESENT", "WANTED", "REASON"]);
    for (name, verdict) in [("nodes", status.nodes), ("edges", status.edges)] {
        decisions.row(cells![
            name,
            verdict.present,
            verdict.wanted,
            verdict.reason
        ]);
    }
    let mut loads = Table::new(["NODE", "CPU%", "MEMORY%", "DISK%", "REQUESTS/S"]);
    for (node, load) in status.load {
        let [cpu, memory, disk] = [load.cpu, load.memory, load.disk].map(|share| share / 10);
        loads.row(cells![node, cpu, memory, disk, load.requests]);
    }
    print(&format!(
        "node {} decides, with the provider {provider}\n\n{}\n{}",
        status.decider,
        decisions.text(),
        loads.text()
    ))
}
