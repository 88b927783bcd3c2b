//! `--wait` of `pspd node drain` and `remove`: follows a node until it is drained or gone, and shows what is left.

use client::Http;
use environment::exit::{Exit, Problem};
use environment::{console, progress};
use model::status::{ClusterStatus, DrainProgress};
use tokio::time::{Instant, sleep};

use super::status_poll::{POLL_INTERVAL, SILENCE_TIMEOUT, StatusPoll, WAIT_TIMEOUT};

/// What is waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    /// The node has given away all that other nodes can take.
    Drained,
    /// The node has left the cluster.
    Gone,
}

/// What one status says about the node.
#[derive(Debug, PartialEq, Eq)]
enum Stage {
    /// The change is not applied yet, or was canceled.
    Active,
    Underway(DrainProgress),
    Done {
        staying: usize,
    },
}

/// The wait for one node.
pub(super) struct NodeWait<'a> {
    poll: StatusPoll<'a>,
    node: u64,
}

impl<'a> NodeWait<'a> {
    /// Looks up the admin listeners of the other nodes.
    pub(super) async fn prepare(client: &'a Http, node: u64) -> Result<Self, Problem> {
        let poll = StatusPoll::prepare(client).await?;
        Ok(Self { poll, node })
    }

    /// Waits for the goal, and returns in how many groups the node keeps its vote. `deadline` is that of `--timeout`,
    /// which ends the command from outside.
    pub(super) async fn until(
        mut self,
        goal: Goal,
        deadline: Option<Instant>,
    ) -> Result<usize, Problem> {
        let node = self.node;
        let began = Instant::now();
        let mut heard = began;
        let mut shown = None;
        progress::say(&format!("waiting for node {node}"));
        loop {
            match self
                .poll
                .status()
                .await
                .map(|status| stage(&status, node, goal))
            {
                Ok(Stage::Done { staying }) => {
                    console::note(&done_text(node, goal, staying));
                    return Ok(staying);
                }
                Ok(Stage::Underway(left)) => {
                    heard = Instant::now();
                    if shown.replace(left) != Some(left) {
                        console::note(&progress_text(node, goal, left));
                    }
                }
                Ok(Stage::Active) if shown.is_some() || heard.elapsed() > SILENCE_TIMEOUT => {
                    let text = format!("node {node} is active again: the change was canceled");
                    return Err(Problem::new(Exit::Failed, text));
                }
                Err(problem) if heard.elapsed() > SILENCE_TIMEOUT => {
                    return Err(
                        gave_up("no node has given a current status for a minute").because(problem)
                    );
                }
                Ok(Stage::Active) | Err(_) => {}
            }
            if deadline.is_none() && began.elapsed() > WAIT_TIMEOUT {
                return Err(gave_up(&format!("node {node} is not done after an hour")));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn stage(status: &ClusterStatus, node: u64, goal: Goal) -> Stage {
    let Some(listed) = status.nodes.iter().find(|it| it.id == node) else {
        return Stage::Done { staying: 0 };
    };
    let left = status.drain_progress(node);
    match (goal, listed.phase.as_str()) {
        (_, "active") | (Goal::Gone, "draining" | "retiring") => Stage::Active,
        (Goal::Drained, _) if left.is_done() => Stage::Done {
            staying: left.staying,
        },
        _ => Stage::Underway(left),
    }
}

fn progress_text(node: u64, goal: Goal, left: DrainProgress) -> String {
    let DrainProgress {
        leads,
        moving,
        staying,
    } = left;
    let text =
        format!("node {node}: leaderships to hand over: {leads}, replicas to move: {moving}");
    if goal == Goal::Gone && staying > 0 {
        return format!("{text}, replicas that no other node can take now: {staying}");
    }
    text
}

fn done_text(node: u64, goal: Goal, staying: usize) -> String {
    match (goal, staying) {
        (Goal::Gone, _) => format!("node {node} has left the cluster"),
        (Goal::Drained, 0) => format!("node {node} is drained: it leads nothing and has no vote"),
        (Goal::Drained, _) => format!(
            "node {node} leads nothing, but keeps {staying} of its replicas, because no other node can take them: \
             while it is stopped, their groups have one copy less"
        ),
    }
}

fn gave_up(text: &str) -> Problem {
    let hint =
        "the cluster goes on with the change: `pspd cluster status` shows the replicas that move";
    Problem::new(Exit::Unknown, text).hint(hint)
}

#[cfg(test)]
mod tests {
    use model::status::{GroupPlacement, NodeStatus};

    use super::*;

    /// So many nodes with one shard on the first three. Node 1 has this phase.
    fn cluster(nodes: u64, phase: &str) -> ClusterStatus {
        let node = |id| NodeStatus {
            id,
            phase: if id == 1 { phase } else { "active" }.to_owned(),
            role: "store".to_owned(),
            reachable: true,
            ..NodeStatus::default()
        };
        ClusterStatus {
            nodes: (1..=nodes).map(node).collect(),
            placement: vec![GroupPlacement {
                group: "r0-s0".to_owned(),
                replicas: vec![1, 2, 3],
                leader: Some(2),
                target_replicas: vec![1, 2, 3],
                target_leader: Some(2),
            }],
            ..ClusterStatus::default()
        }
    }

    #[test]
    fn a_drain_ends_once_no_other_node_can_take_a_replica() {
        let of = |nodes, phase| stage(&cluster(nodes, phase), 1, Goal::Drained);
        assert_eq!(of(3, "active"), Stage::Active);
        assert_eq!(of(3, "draining"), Stage::Done { staying: 1 });
        assert!(matches!(of(4, "draining"), Stage::Underway(left) if left.moving == 1));
    }

    #[test]
    fn a_removal_ends_only_when_the_node_is_no_longer_listed() {
        let mut status = cluster(3, "leaving");
        assert!(matches!(stage(&status, 1, Goal::Gone), Stage::Underway(_)));
        status.nodes.remove(0);
        assert_eq!(stage(&status, 1, Goal::Gone), Stage::Done { staying: 0 });
    }
}
