//! `pspd key new-master` and `rotate-master`: replace the master key while the cluster runs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use api::admin::MasterKeyInput;
use http::Method;
use model::status::MasterKeyStatus;
use serde_json::json;
use tokio::time::Instant;

use super::output::{self, Output, print};
use super::table::Table;
use client::{Call, EDGE, Http, reports};
use environment::exit::{Exit, OrProblem as _, Problem};
use environment::secrets::{RELOAD_INTERVAL, add_master_key};
use environment::{console, progress};

const MASTER_KEY: &str = "/admin/v1/master-key";
/// How long the command waits at first for nodes that do not answer or lack the new key.
const START_TIMEOUT: Duration = Duration::from_mins(1);
/// How long nodes may take to see a changed file: their interval, and time to read it.
const RELOAD_TIMEOUT: Duration = RELOAD_INTERVAL.saturating_add(Duration::from_secs(2));
/// How often the progress is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Adds a master key to a file.
pub(super) fn add(file: &Path, output: Option<Output>) -> Result<(), Problem> {
    let number = add_master_key(file).or_problem(Exit::Config, || "no key was added")?;
    let text = format!(
        "{} has master key {number} now. Keep a copy in another place than the disks; put this same file on every node; then `pspd key rotate-master`",
        file.display()
    );
    let added = json!({"file": file.display().to_string(), "key": number});
    output::text(&text, &added, output)
}

/// The status of each node that stores sessions, by its id, and the number of shards.
async fn gather(servers: &Http) -> Result<(BTreeMap<u64, MasterKeyStatus>, u64), Problem> {
    let (mut found, all) = (BTreeMap::new(), reports(servers).await?);
    for report in &all {
        for node in &report.nodes {
            if found.contains_key(&node.id) || node.admin.is_empty() || node.role == EDGE {
                continue;
            }
            let call = Call::new(Method::GET, MASTER_KEY);
            let answer = servers.call_server(&node.admin, &call).await?;
            let status = serde_json::from_slice(&answer)
                .or_problem(Exit::Failed, || "the answer is not JSON")?;
            found.insert(node.id, status);
        }
    }
    Ok((found, most_shards(&all)))
}

/// The number of shards in all regions. A node that lags knows of fewer.
fn most_shards(all: &[model::status::ClusterStatus]) -> u64 {
    let counts = all.iter().map(|report| {
        let regions = report.regions.iter();
        regions.map(|it| u64::from(it.shards)).sum::<u64>()
    });
    counts.max().unwrap_or(0)
}

/// The newest key that all nodes have, and the nodes that lack the newest one of all.
fn newest(nodes: &BTreeMap<u64, MasterKeyStatus>) -> (Option<u32>, Vec<u64>) {
    let all: BTreeSet<u32> = nodes.values().flat_map(|it| it.known.clone()).collect();
    let has = |key: &u32| nodes.values().all(|it| it.known.contains(key));
    let lack = all.last().map_or_else(Vec::new, |last| {
        let without = nodes.iter().filter(|(_, it)| !it.known.contains(last));
        without.map(|(node, _)| *node).collect()
    });
    (all.iter().rev().copied().find(has), lack)
}

/// The number of tenants' keys under each master key, over all nodes.
fn under(nodes: &BTreeMap<u64, MasterKeyStatus>) -> BTreeMap<u32, u64> {
    let mut sum = BTreeMap::new();
    for (key, count) in nodes.values().flat_map(|it| &it.wrapped) {
        *sum.entry(*key).or_default() += count;
    }
    sum
}

/// A rotation that has begun.
struct Rotation {
    /// The master key that is in use from now on.
    key: u32,
    /// Whether another one was in use before.
    is_new: bool,
    /// The other keys that nodes have.
    older: BTreeSet<u32>,
}

/// Makes the newest key the one in use. All nodes must have it, so nodes that do not answer for a moment are waited
/// for.
async fn begin(servers: &Http, wanted: Option<u32>) -> Result<Rotation, Problem> {
    let start = Instant::now();
    let mut noted = String::new();
    loop {
        let has_waited = start.elapsed() >= RELOAD_TIMEOUT;
        match try_to_begin(servers, wanted, has_waited).await {
            Ok(Some(rotation)) => return Ok(rotation),
            Ok(None) => progress::say("waiting until the nodes have read their key files again"),
            Err(problem)
                if problem.has_code("unauthorized") || start.elapsed() >= START_TIMEOUT =>
            {
                return Err(problem);
            }
            Err(problem) => {
                let text = format!("{problem}; trying again");
                if text != noted {
                    console::note(&text);
                    noted = text;
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// `None` while the nodes have no new key, but may not have read their files again yet.
async fn try_to_begin(
    servers: &Http,
    wanted: Option<u32>,
    has_waited: bool,
) -> Result<Option<Rotation>, Problem> {
    let (nodes, _) = gather(servers).await?;
    let (key, lack) = newest(&nodes);
    let refused = |text: String| {
        Problem::new(Exit::Refused, text).hint(
            "copy the file to each node that stores sessions; nodes read it every ten seconds",
        )
    };
    if !lack.is_empty() {
        return Err(refused(format!(
            "these nodes lack the newest master key: {lack:?}"
        )));
    }
    let key = key.ok_or_else(|| Problem::new(Exit::Failed, "no node has a master key"))?;
    if let Some(wanted) = wanted.filter(|wanted| *wanted != key) {
        return Err(refused(format!(
            "the nodes' newest master key is {key}, not {wanted}"
        )));
    }
    let is_new = nodes.values().all(|it| it.current != key);
    if !is_new && !has_waited && wanted.is_none() {
        return Ok(None);
    }
    let call = Call::new(Method::POST, MASTER_KEY).json(&MasterKeyInput { key });
    servers.call(&call).await?;
    let known = nodes.values().flat_map(|it| it.known.iter().copied());
    let older = known.filter(|known| *known != key).collect();
    Ok(Some(Rotation { key, is_new, older }))
}

/// Says by their numbers which key must stay and which may go.
fn advice(rotation: &Rotation) -> String {
    let key = rotation.key;
    let mut text = format!("Master key {key} is in use: keep it in the files.");
    if !rotation.older.is_empty() {
        let older: Vec<String> = rotation.older.iter().map(u32::to_string).collect();
        text.push_str(&format!(
            " In five minutes, you can remove these keys from them: {}. Until then, keys in transit and data on the disks may still need them. Keep a copy for as long as you keep older backups.",
            older.join(", ")
        ));
    }
    text
}

/// Puts all tenants' keys under the newest master key, and waits until this is done. `wanted` is the number that this
/// key must have.
pub(super) async fn rotate(
    servers: &Http,
    wanted: Option<u32>,
    output: Output,
) -> Result<(), Problem> {
    let rotation = begin(servers, wanted).await?;
    let key = rotation.key;
    if !rotation.is_new && wanted.is_none() {
        console::note(&format!(
            "warning: no node has a newer master key than {key}, which stays in use. If you added one, copy the file to the nodes and run this again"
        ));
    }
    progress::say(&format!("putting the tenants' keys under master key {key}"));
    let count = loop {
        // Nodes that do not answer or are starting are waited for, and so are shards without a leader.
        if let Ok((nodes, shards)) = gather(servers).await {
            let led: u64 = nodes.values().map(|it| it.shards_led).sum();
            let under = under(&nodes);
            let used = nodes.values().all(|it| it.current == key);
            // The disks must not have anything under the older keys any more.
            let gone = !nodes.values().any(|it| it.leftovers);
            if used && gone && led == shards && under.keys().all(|wrapped| *wrapped == key) {
                // A shard that a split has added meanwhile may have been counted in the place of one without a leader.
                let later = reports(servers).await;
                if later.is_ok_and(|later| most_shards(&later) == shards) {
                    break under.get(&key).copied().unwrap_or(0);
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    if output == Output::Json {
        return print(
            &json!({"key": key, "tenantKeys": count, "olderKeys": rotation.older}).to_string(),
        );
    }
    let mut table = Table::new(["MASTER KEY", "TENANT KEYS"]);
    table.row([key.to_string(), count.to_string()]);
    print(&table.text())?;
    print(&format!("\n{}", advice(&rotation)))
}

#[cfg(test)]
mod tests {
    use model::status::{ClusterStatus, RegionStatus};

    use super::*;

    fn node(known: &[u32], wrapped: &[(u32, u64)]) -> MasterKeyStatus {
        MasterKeyStatus {
            known: known.to_vec(),
            wrapped: wrapped.iter().copied().collect(),
            ..MasterKeyStatus::default()
        }
    }

    #[test]
    fn the_shards_of_all_regions_are_counted_by_the_node_that_knows_of_most() {
        let region = |shards| RegionStatus {
            shards,
            ..RegionStatus::default()
        };
        let report = |shards: [u16; 2]| ClusterStatus {
            regions: shards.map(region).to_vec(),
            ..ClusterStatus::default()
        };
        assert_eq!(most_shards(&[[6, 3], [8, 4], [7, 3]].map(report)), 12);
    }

    #[test]
    fn the_newest_common_key_is_used_and_nodes_without_a_newer_one_are_named() {
        let whole = BTreeMap::from([
            (1, node(&[1, 2], &[(1, 5), (2, 1)])),
            (2, node(&[1, 2], &[(2, 3)])),
        ]);
        assert_eq!(newest(&whole), (Some(2), Vec::new()));
        assert_eq!(under(&whole), BTreeMap::from([(1, 5), (2, 4)]));
        let partly = BTreeMap::from([(1, node(&[1, 2], &[])), (2, node(&[1], &[]))]);
        assert_eq!(newest(&partly), (Some(1), vec![2]));
    }
}
