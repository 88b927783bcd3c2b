//! Shared parts of the tests that kill nodes: sessions whose shard a given node leads, a load of writers, and the
//! checks at its end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kit::{Cluster, LIMIT, until_within};
use model::id::SessionId;
use rand::{RngExt as _, SeedableRng};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::checker::{self, OutcomeCounts};
use crate::history::History;
use crate::target::Target;
use crate::workload::{self, Document, Writer};

/// Starts a cluster whose HTTP client has the time limits of the load.
///
/// # Panics
/// The cluster is not ready in time.
pub async fn start(mut cluster: Cluster) -> Cluster {
    cluster.http = workload::client::http().build().expect("an HTTP client");
    cluster.start().await
}

/// Waits at most 30 seconds until all nodes lead equally many shards.
pub async fn until_balanced(cluster: &Cluster) {
    let (target, limit) = (Target::of(cluster), Duration::from_secs(30));
    let all: Vec<usize> = (0..target.nodes.len()).collect();
    target.until_balanced(&all, limit).await;
}

/// Creates `count` sessions whose shards are led by the node at `position`, or by any node if it is `None`. Returns
/// their ids. `position` is an index into [`Cluster::nodes`].
///
/// # Panics
/// The node leads no shard.
pub async fn create_sessions(
    cluster: &Cluster,
    count: usize,
    position: Option<usize>,
) -> Vec<String> {
    let node = &cluster.nodes()[position.unwrap_or(0)];
    let target = Target::of(cluster);
    let (leaders, table) = (
        target.leaders().await,
        target.table().await.expect("a node answers"),
    );
    let mut found = Vec::new();
    for attempt in 0..count * 40 {
        if found.len() == count {
            break;
        }
        let name = format!("chaos {attempt}");
        let id = workload::create(&cluster.http, &node.http, &cluster.api_key(), &name).await;
        let session: SessionId = id.parse().expect("a session's id");
        let shard = table.group_of(session, session.birth_region());
        if position.is_none() || leaders.get(&shard.to_string()) == position.as_ref() {
            found.push(id);
        }
    }
    assert_eq!(found.len(), count, "the node leads no shard: {leaders:?}");
    found
}

/// Stores `count` more sessions, each with `bytes` bytes of random text. Like tokens, it hardly compresses.
///
/// # Panics
/// A session cannot be stored.
pub async fn fill_sessions(cluster: &Cluster, count: usize, bytes: usize) {
    const CLIENTS: usize = 48;
    let api_key: Arc<str> = cluster.api_key().into();
    let gateways: Vec<Arc<str>> = cluster.nodes().into_iter().map(|n| n.http.into()).collect();
    let mut clients = JoinSet::new();
    for client in 0..CLIENTS {
        let (http, api_key) = (cluster.http.clone(), Arc::clone(&api_key));
        let gateway = Arc::clone(&gateways[client % gateways.len()]);
        clients.spawn(async move {
            let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(client as u64);
            for number in (client..count).step_by(CLIENTS) {
                let text: String = (0..bytes)
                    .map(|_| char::from(random.sample(rand::distr::Alphanumeric)))
                    .collect();
                let body =
                    serde_json::json!({"name": format!("fill {number}"), "description": text});
                let response = http
                    .post(format!("{gateway}/api/v2/sessions"))
                    .bearer_auth(&api_key)
                    .header("content-type", "application/json")
                    .header("prefer", "return=minimal")
                    .body(body.to_string())
                    .send()
                    .await
                    .expect("the gateway answers");
                assert_eq!(response.status(), 201);
                response.bytes().await.expect("the answer is complete");
            }
        });
    }
    while let Some(client) = clients.join_next().await {
        client.expect("every session is stored");
    }
}

/// A running load: one writer for each session.
#[derive(Debug)]
pub struct Load {
    history: Arc<History>,
    stop: CancellationToken,
    writers: JoinSet<()>,
    /// The revision of each session before the load.
    initial_revisions: BTreeMap<String, u64>,
}

impl Load {
    /// Starts one writer for each session. Each of them uses all `gateways` in turn, and writes once in each `period`.
    pub async fn start(
        cluster: &Cluster,
        sessions: &[String],
        gateways: &[String],
        period: Duration,
    ) -> Self {
        let history = Arc::new(History::default());
        let document = Arc::new(Document::new(0));
        let stop = CancellationToken::new();
        let mut writers = JoinSet::new();
        let mut initial_revisions = BTreeMap::new();
        for (client, session) in sessions.iter().enumerate() {
            initial_revisions.insert(session.clone(), revision_now(cluster, session).await);
            let writer = Writer {
                client,
                session: session.clone(),
                gateways: gateways.to_vec(),
                api_key: cluster.api_key(),
                period,
                bytes: 512,
                document: Arc::clone(&document),
            };
            writers.spawn(writer.run(cluster.http.clone(), Arc::clone(&history), stop.clone()));
        }
        Self {
            history,
            stop,
            writers,
            initial_revisions,
        }
    }

    /// The operations that have ended so far.
    #[must_use]
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Waits until `count` more writes have ended.
    ///
    /// # Panics
    /// It takes more than a minute.
    pub async fn until_progress(&self, count: usize) {
        let goal = self.history.len() + count;
        let is_done = || async { self.history.len() >= goal };
        until_within("the load makes progress", LIMIT, is_done).await;
    }

    /// Stops the writers, and waits for their writes in progress.
    pub async fn finish(&mut self) {
        self.stop.cancel();
        while self.writers.join_next().await.is_some() {}
    }

    /// Compares each session with the history, and saves the history in the cluster's folder.
    ///
    /// # Panics
    /// A checker found a violation. The message names the session.
    pub async fn check(&self, cluster: &Cluster) -> OutcomeCounts {
        let operations = self.history.operations();
        let path = cluster.folder().join("history.jsonl");
        self.history
            .save(&path)
            .expect("the history can be written");
        for (session, writes) in checker::by_session(&operations) {
            let last = revision_now(cluster, session).await;
            let verdict = checker::applied_once(&writes, self.initial_revisions[session], last);
            assert!(
                verdict.is_ok(),
                "session {session}: {verdict:?}; history in {}",
                path.display()
            );
        }
        checker::count_outcomes(&operations)
    }
}

/// The revision of a session in a linearizable read, through the first node that answers.
///
/// # Panics
/// No node answers, or the session does not exist.
pub async fn revision_now(cluster: &Cluster, session: &str) -> u64 {
    for node in cluster.nodes() {
        let request = cluster
            .http
            .get(format!("{}/api/v2/sessions/{session}", node.http))
            .bearer_auth(cluster.api_key());
        if let Ok(response) = request.send().await {
            assert_eq!(
                response.status(),
                200,
                "session {session} through node {}",
                node.id
            );
            let tag = response
                .headers()
                .get("etag")
                .expect("an entity tag")
                .to_str()
                .expect("text");
            return workload::version(tag).expect("a version").revision;
        }
    }
    unreachable!("a quorum of nodes runs, so one of them answers");
}
