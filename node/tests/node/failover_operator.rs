//! What an operator does and sees in the tests of `failover.rs`: makes backups, and reads the status and the logs.

use kit::{Cluster, until};
use serde_json::{Value, json};

use crate::support::{AP, EU, US, assert_contains, region_status};

/// Waits until a member of a region's status has a value.
pub(crate) async fn until_region_has(cluster: &Cluster, region: usize, member: &str, value: Value) {
    let has_it = async || (region_status(cluster, region)[member] == value).then_some(());
    until(&format!("{member} of region {region} is {value}"), has_it).await;
}

pub(crate) async fn until_standing(cluster: &Cluster, wanted: &str) {
    until_region_has(cluster, EU, "standing", json!(wanted)).await;
}

pub(crate) async fn until_conflict_is_shown(cluster: &Cluster) {
    let waits = json!({"payg": 1});
    let shown = |region: &usize| region_status(cluster, *region)["conflicts"] == waits;
    let is_shown = async || [EU, US, AP].iter().any(shown).then_some(());
    until("an operator sees which tenant has a conflict", is_shown).await;
}

/// Without a region, a backup lacks its sessions, so it is made only with `--partial`.
pub(crate) fn back_up_a_part(cluster: &Cluster, gone: &str) {
    let to = cluster.folder().join("backups");
    let create = format!("backup create --to {}", to.display());
    assert_contains(&cluster.fails(&create), &[gone]);
    cluster.run(&format!("{create} --partial"));
}

/// How often a node of the meta group began to lead it.
pub(crate) fn elections(cluster: &Cluster) -> usize {
    let leads = "\"this node leads\",\"group\":\"meta\"";
    cluster.logs().matches(leads).count()
}

pub(crate) fn meta_leader(cluster: &Cluster) -> Option<u64> {
    let said = cluster.try_json("cluster status -o json");
    let mut groups = said["groups"].as_array()?.iter();
    groups.find(|it| it["group"] == "meta")?["leader"].as_u64()
}
