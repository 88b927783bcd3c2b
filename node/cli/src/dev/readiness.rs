//! Waits until a node is ready, and says what it waits for if that takes too long.
//!
//! A node that reaches no other one may become ready only after another node is started. So `pspd dev node start` waits
//! for other nodes only for [`PEERS_TIMEOUT`].

use std::time::Duration;

use client::{Call, Http};
use environment::exit::{Problem, chain};
use http::Method;
use tokio::time::{Instant, sleep};

/// How long a node may take to become ready. It replays its log, or copies all data when it joins.
const READY_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a running node may wait for the other nodes of its region.
const PEERS_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a node is asked whether it is ready.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What is being started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// The whole cluster. It is ready once every group has a leader.
    Cluster,
    /// A single node, which may be the only running one.
    Node,
}

/// Polls a node until it is ready, for a limited time. The error says what the node waits for.
pub(super) async fn until_ready(http: &Http, admin: &str, start: Start) -> Result<(), String> {
    let mut wait = Wait::begin(start);
    let call = Call::new(Method::GET, "/readyz");
    loop {
        if let Some(ended) = wait.ended(http.call_any_status(admin, &call).await) {
            return ended;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The state of the wait for a node.
struct Wait {
    start: Start,
    began: Instant,
    /// Since when the node has been waiting for other nodes.
    waiting_for_peers_since: Option<Instant>,
}

impl Wait {
    fn begin(start: Start) -> Self {
        Self {
            start,
            began: Instant::now(),
            waiting_for_peers_since: None,
        }
    }

    /// The result of the wait, if it ends with this answer of the node.
    fn ended(&mut self, answer: Result<Vec<u8>, Problem>) -> Option<Result<(), String>> {
        let (waits_for, waits_for_peers) = match answer {
            Ok(body) => match Readiness::parse(&body, self.start) {
                Readiness::Ready => return Some(Ok(())),
                Readiness::NotReady(what) => (what, false),
                Readiness::WaitsForPeers(what) => (what, self.start == Start::Node),
            },
            Err(problem) => (chain(&problem), false),
        };
        let (since, limit) = if waits_for_peers {
            let since = *self
                .waiting_for_peers_since
                .get_or_insert_with(Instant::now);
            (since, PEERS_TIMEOUT)
        } else {
            self.waiting_for_peers_since = None;
            (self.began, READY_TIMEOUT)
        };
        let text = || format!("not ready after {} s: {waits_for}", limit.as_secs());
        (since.elapsed() >= limit).then(|| Err(text()))
    }
}

/// What `/readyz` says.
#[derive(Debug, PartialEq, Eq)]
enum Readiness {
    Ready,
    /// The node is not ready, for this reason.
    NotReady(String),
    /// The node waits for other nodes.
    WaitsForPeers(String),
}

impl Readiness {
    fn parse(body: &[u8], start: Start) -> Self {
        let Ok(body) = serde_json::from_slice::<api::admin::Readiness>(body) else {
            return Self::NotReady("the answer of `/readyz` is not JSON".to_owned());
        };
        let (reasons, leaderless) = (body.reasons, body.leaderless);
        let has = |reason: &str| reasons.iter().any(|it| it == reason);
        if has("alone") {
            let text = "it runs, but reaches no other node of its region. Start another one: then it becomes ready by itself";
            return Self::WaitsForPeers(text.to_owned());
        }
        if has("unreachable") {
            let text = "it runs, but the other nodes of its region do not reach it. It becomes ready by itself once they do";
            return Self::WaitsForPeers(text.to_owned());
        }
        // A node that is drained or leaves does not become ready, but it serves clients.
        // So does one without its region's lease, which may come only after the start of another region.
        let is_phase = |reason: &String| {
            reason == "draining" || reason == "leaving" || reason == "lease" && start == Start::Node
        };
        let serves = !reasons.is_empty() && reasons.iter().all(is_phase);
        if !serves && !body.ready {
            return Self::NotReady(format!("`/readyz` says: {}", reasons.join(", ")));
        }
        // A single node can be ready while groups have no leader, a cluster cannot.
        if start == Start::Cluster && !leaderless.is_empty() {
            return Self::NotReady(format!("no leader of {}", leaderless.join(", ")));
        }
        Self::Ready
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALONE: &str = r#"{"ready": false, "reasons": ["alone"], "leaderless": ["meta"]}"#;
    const READY: &str = r#"{"ready": true, "reasons": [], "leaderless": ["meta"]}"#;

    /// Waits for a node whose answer depends on the seconds that have passed. Returns the result and the duration in
    /// seconds.
    async fn wait(start: Start, answer: impl Fn(u64) -> &'static str) -> (Result<(), String>, u64) {
        let mut wait = Wait::begin(start);
        for second in 0.. {
            if let Some(ended) = wait.ended(Ok(answer(second).into())) {
                return (ended, second);
            }
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        unreachable!("every wait has a limit")
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_reaches_no_other_one_says_so_after_a_few_seconds() {
        let (error, seconds) = wait(Start::Node, |_| ALONE).await;
        let error = error.unwrap_err();
        assert!(error.contains("reaches no other node"), "{error}");
        assert_eq!(seconds, 10);
        // If another node starts within the limit, the wait succeeds.
        let found = |second| if second < 9 { ALONE } else { READY };
        assert_eq!(wait(Start::Node, found).await, (Ok(()), 9));
        // While the whole cluster starts, the longer limit applies, and all groups need a leader.
        let (error, seconds) = wait(Start::Cluster, found).await;
        let error = error.unwrap_err();
        assert!(error.contains("no leader of meta"), "{error}");
        assert_eq!(seconds, 300);
    }

    #[tokio::test(start_paused = true)]
    async fn a_drained_node_has_started_once_it_has_caught_up() {
        let behind = r#"{"ready": false, "reasons": ["catching-up", "draining"]}"#;
        let drained = r#"{"ready": false, "reasons": ["draining"]}"#;
        let found = |second| if second < 3 { behind } else { drained };
        assert_eq!(wait(Start::Cluster, found).await, (Ok(()), 3));
        let unleased = r#"{"ready": false, "reasons": ["lease"]}"#;
        assert_eq!(wait(Start::Node, |_| unleased).await, (Ok(()), 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_start_gets_the_longer_limit() {
        let starting = r#"{"ready": false, "reasons": ["starting"], "leaderless": []}"#;
        let found = |second| if second < 200 { starting } else { READY };
        assert_eq!(wait(Start::Node, found).await, (Ok(()), 200));
        let (error, _) = wait(Start::Node, |_| starting).await;
        let expected = "not ready after 300 s: `/readyz` says: starting";
        assert_eq!(error.unwrap_err(), expected);
    }
}
