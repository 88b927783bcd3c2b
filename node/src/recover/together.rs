//! `pspd recover --inventories`: the survivors of several regions continue together. The operator copies their files.

use std::fs::{self, File};
use std::path::Path;

use cli::{RecoverArgs, Table};
use environment::config::Config;
use environment::exit::{Exit, OrProblem as _, Problem};
use environment::markers::RECOVERED_REGIONS_FILE;
use model::id::NodeId;
use raft::host::Tuning;
use raft::host::recovery::{Inventory, recover_together};
use serde_json::json;

use super::{losses, not_recovered, print, replica_table, to_json};

const EXTENSION: &str = "inventory";

/// Takes the node's inventory, or with `--lost` reports the plan. Carries that out only with `--accept-loss`.
pub(super) fn run(config: &Config, folder: &Path, args: &RecoverArgs) -> Result<(), Problem> {
    if args.lost.is_empty() {
        return take_inventory(config, folder, args);
    }
    let (all, changed) = (read_all(folder)?, args.accept_loss);
    let lost = args.lost.iter().copied().map(NodeId).collect();
    let found = recover_together(&config.data, &all, &lost, Tuning::default().state, changed);
    let found = found.map_err(|error| not_recovered(config, error))?;
    let next = if changed {
        File::create(config.data.join(RECOVERED_REGIONS_FILE))
            .and_then(|_| File::open(&config.data)?.sync_all())
            .or_problem(Exit::Failed, || "cannot write to the data folder")?;
        "Run the same command on every other survivor. Then start them all."
    } else {
        "Nothing was changed. Make sure that the lost nodes never start again, then add --accept-loss on every survivor."
    };
    let text = format!(
        "The groups that span regions can continue with these replicas:\n\n{}\n{}\n{next}\n",
        replica_table(&found),
        losses(&found, changed)
    );
    print(args.output, &to_json(&found, &[], changed), text)
}

fn take_inventory(config: &Config, folder: &Path, args: &RecoverArgs) -> Result<(), Problem> {
    if args.accept_loss {
        let problem = Problem::new(Exit::Config, "no node is named as lost");
        return Err(problem.hint("add --lost, or leave out --accept-loss to take an inventory"));
    }
    let inventory = Inventory::take(&config.data, Tuning::default().state);
    let inventory = inventory.map_err(|error| not_recovered(config, error))?;
    let (node, cluster) = (inventory.node(), inventory.cluster());
    let file = folder.join(format!("node-{node}.{EXTENSION}"));
    fs::create_dir_all(folder)
        .and_then(|()| fs::write(&file, inventory.to_bytes()))
        .or_problem(Exit::Failed, || format!("cannot write {}", file.display()))?;
    let mut table = Table::new(["NODE", "REGION", "PEER"]);
    for (id, record) in &cluster.nodes {
        let region = cluster
            .regions
            .get(&record.region)
            .map(|it| it.name.clone());
        table.row([
            id.to_string(),
            region.unwrap_or_default(),
            record.address.peer.clone(),
        ]);
    }
    let file = file.display().to_string();
    let text = format!(
        "The inventory of node {node} is in {file}. Its cluster has these nodes:\n\n{}\n\
         Give every survivor the inventories of all survivors. Then name the other nodes with --lost.\n",
        table.text()
    );
    print(
        args.output,
        &json!({"node": node.0, "inventory": file}),
        text,
    )
}

fn read_all(folder: &Path) -> Result<Vec<Inventory>, Problem> {
    let unreadable = |path: &Path| format!("cannot read {}", path.display());
    let mut all: Vec<Inventory> = Vec::new();
    for entry in fs::read_dir(folder).or_problem(Exit::Config, || unreadable(folder))? {
        let file = entry
            .or_problem(Exit::Config, || unreadable(folder))?
            .path();
        if file.extension().is_none_or(|it| it != EXTENSION) {
            continue;
        }
        let bytes = fs::read(&file).or_problem(Exit::Config, || unreadable(&file))?;
        let is_new = |read: &Inventory| all.iter().all(|other| other.node() != read.node());
        let Some(inventory) = Inventory::from_bytes(&bytes).filter(is_new) else {
            let hint = "the folder must have one inventory of each survivor, taken by this version of pspd";
            return Err(
                Problem::new(Exit::Config, format!("cannot use {}", file.display())).hint(hint),
            );
        };
        all.push(inventory);
    }
    Ok(all)
}
