//! Tests that inject faults into clusters, and the simulation.
//!
//! They are one program, because each program would have to be linked with the whole server. `scenarios` need root.
//! `.config/suites` says in which suite each test runs.

#![cfg(test)]

mod all_killed;
mod backups;
mod cost;
mod idle_connections;
mod large_body;
mod leader_kill;
mod resources;
mod rewrites;
mod scenarios;
mod scenarios_local;
mod simulation;
mod wiped_disk;

use chaos_tests::run::{start, until_balanced};
use chaos_tests::workload::Mix;
use kit::Cluster;

/// The program of the nodes: `pspd`, as this package builds it.
const PSPD: &str = env!("CARGO_BIN_EXE_victim");

/// A region of three nodes that does not run yet.
fn dev() -> Cluster {
    Cluster::new(PSPD)
}

/// Three regions of three nodes each, on three continents.
fn far_apart(cluster: Cluster) -> Cluster {
    cluster.with_regions("eu-us=80,us-ap=150,eu-ap=220")
}

/// Starts a cluster, and waits until its leaders are spread evenly.
async fn start_balanced(cluster: Cluster) -> Cluster {
    let cluster = start(cluster).await;
    until_balanced(&cluster).await;
    cluster
}

/// The usual load, with this many requests a second.
const fn mix_at(seed: u64, rate: u32) -> Mix {
    Mix {
        rate,
        ..Mix::new(seed)
    }
}

/// The same without large documents.
const fn small_mix_at(seed: u64, rate: u32) -> Mix {
    Mix {
        large_percent: 0,
        ..mix_at(seed, rate)
    }
}
