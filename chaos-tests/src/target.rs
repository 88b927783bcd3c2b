//! What the checks need to know of a cluster, whether it runs on loopback or on a rig.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use futures::future::join_all;
use kit::{Cluster, Node, until_within};
use model::placement::ShardTable;
use model::status::ClusterStatus;

/// Time limit for a request to an admin listener.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A cluster, as the checks use it.
#[derive(Clone, Debug)]
pub struct Target {
    /// API key of the tenant that the load uses.
    pub api_key: String,
    /// The nodes with their client and admin listeners. The URLs stay the same after a restart.
    pub nodes: Vec<Node>,
    /// The HTTP client that reaches the nodes.
    pub http: reqwest::Client,
    /// Folders with data and logs, which may contain bytes of sessions.
    pub folders: Vec<PathBuf>,
}

impl Target {
    /// A running `pspd dev`, used by its own tenant.
    #[must_use]
    pub fn of(cluster: &Cluster) -> Self {
        Self {
            api_key: cluster.api_key(),
            nodes: cluster.nodes(),
            http: cluster.http.clone(),
            folders: vec![cluster.folder().to_owned()],
        }
    }

    /// URLs of the client listeners.
    #[must_use]
    pub fn gateways(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.http.clone()).collect()
    }

    /// The same cluster with only the nodes at these positions, which are counted anew.
    #[must_use]
    pub fn only(&self, positions: &[usize]) -> Self {
        let nodes = positions.iter().map(|at| self.nodes[*at].clone());
        Self {
            nodes: nodes.collect(),
            ..self.clone()
        }
    }

    /// Sends an operator's request without a body to a path below `/admin/v1`. Returns whether it succeeded.
    pub async fn operate(&self, position: usize, method: reqwest::Method, path: &str) -> bool {
        let url = format!("{}/admin/v1/{path}", self.nodes[position].admin);
        let request = self.http.request(method, url).timeout(ADMIN_TIMEOUT);
        let answer = request.send().await;
        answer.is_ok_and(|answer| answer.status().is_success())
    }

    /// A node's view of the cluster, or `None` if it does not answer.
    pub async fn status(&self, position: usize) -> Option<ClusterStatus> {
        let url = format!("{}/admin/v1/cluster", self.nodes.get(position)?.admin);
        let request = self.http.get(url).timeout(ADMIN_TIMEOUT);
        request.send().await.ok()?.json().await.ok()
    }

    /// The body of an admin request to a node, or `None` if it does not answer.
    pub async fn admin_page(&self, position: usize, path: &str) -> Option<String> {
        let url = format!("{}{path}", self.nodes.get(position)?.admin);
        let request = self.http.get(url).timeout(ADMIN_TIMEOUT);
        request.send().await.ok()?.text().await.ok()
    }

    /// The value of a node's metric, summed over its labels. `None` if the node does not answer or has no such metric.
    pub async fn metric(&self, position: usize, name: &str) -> Option<f64> {
        let page = self.admin_page(position, "/metrics").await?;
        sum(&page, name)
    }

    /// The position of each shard's leader, by the group's name. Of several nodes that claim to lead, the one with the
    /// highest term counts.
    pub async fn leaders(&self) -> BTreeMap<String, usize> {
        let mut leaders: BTreeMap<String, (u64, usize)> = BTreeMap::new();
        // All nodes are asked at the same time. Asked in turn, a silent node would delay the others, and a group that
        // changes its leader meanwhile could seem to have none.
        let asked = (0..self.nodes.len()).map(|position| self.status(position));
        let answers = join_all(asked).await.into_iter().enumerate();
        for (position, status) in answers.filter_map(|(it, status)| Some((it, status?))) {
            for group in status.groups {
                let leads = group.leader == Some(status.node) && group.is_shard();
                let newer = leaders
                    .get(&group.group)
                    .is_none_or(|(term, _)| group.term > *term);
                if leads && newer {
                    leaders.insert(group.group, (group.term, position));
                }
            }
        }
        let position = |(group, (_, position))| (group, position);
        leaders.into_iter().map(position).collect()
    }

    /// Waits until every shard has a leader and each of these nodes leads its share, rounded down. Returns how long it
    /// took, and fails after `limit`.
    pub async fn until_balanced(&self, nodes: &[usize], limit: Duration) -> Duration {
        let spread = || async {
            let leaders = self.leaders().await;
            let led = |node| leaders.values().filter(|leader| *leader == node).count();
            let shards = self.shards().await.unwrap_or(0);
            shards > 0
                && leaders.len() == usize::from(shards)
                && nodes
                    .iter()
                    .all(|node| led(node) >= leaders.len() / nodes.len())
        };
        let what = format!("the leaders are spread; logs in {:?}", self.folders);
        until_within(&what, limit, spread).await
    }

    /// The region's number of shards, from the first node that answers.
    pub async fn shards(&self) -> Option<u16> {
        Some(self.table().await?.shards())
    }

    /// The region's shards and their slots, from the first node that answers.
    pub async fn table(&self) -> Option<ShardTable> {
        for position in 0..self.nodes.len() {
            if let Some(status) = self.status(position).await {
                return Some(status.table());
            }
        }
        None
    }
}

fn sum(page: &str, name: &str) -> Option<f64> {
    let values = page.lines().filter_map(|line| {
        let (series, value) = line.rsplit_once(' ')?;
        let found = series.split('{').next() == Some(name);
        found.then(|| value.parse::<f64>().ok()).flatten()
    });
    values.reduce(|all, one| all + one)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_is_summed_over_its_labels_and_longer_names_do_not_count() {
        let page = "# TYPE a counter\na 2\nb{x=\"1\"} 1.5\nb{x=\"2\"} 2\nab 7\n";
        assert_eq!(sum(page, "a"), Some(2.0));
        assert_eq!(sum(page, "b"), Some(3.5));
        assert_eq!(sum(page, "c"), None);
    }
}
