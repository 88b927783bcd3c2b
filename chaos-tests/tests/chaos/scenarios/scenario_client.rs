//! A client that a scenario controls directly, beside its load. It uses sessions that no other client touches. Its
//! requests are part of the run's history, so all checks cover them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chaos_tests::history::{Action, Operation};
use chaos_tests::workload::{Client, ClientRequest};
use kit::SHARDS;
use model::id::SessionId;
use model::placement::ShardTable;
use tokio::time::Instant;

use crate::scenarios::play::Play;

/// The number of this client. The clients of the load have lower numbers.
const CLIENT_NUMBER: usize = 900;
/// Time limit of a request that is sent to one gateway only.
const SINGLE_GATEWAY_TIMEOUT: Duration = Duration::from_secs(2);

/// A client that a scenario controls directly.
pub(crate) struct ScenarioClient {
    client: Client,
    number: AtomicU64,
}

impl ScenarioClient {
    /// Uses all gateways, and retries like the clients of the load.
    pub(crate) fn new(play: &Play) -> Self {
        let client = play.scenario.client(play.rig.target().gateways());
        Self {
            client,
            number: AtomicU64::new(0),
        }
    }

    /// Sends a request, and retries until it is answered or the time limit of the load's clients is over.
    pub(crate) async fn ask(&self, action: Action, session: &str, bytes: usize) -> Operation {
        let (operation, _) = self
            .client
            .perform(self.request(action, session, bytes))
            .await;
        operation
    }

    /// Sends a request to one node's gateway.
    pub(crate) async fn ask_at(&self, node: usize, action: Action, session: &str) -> Operation {
        self.ask_among(&[node], SINGLE_GATEWAY_TIMEOUT, action, session)
            .await
    }

    /// Sends a request to the gateways of some nodes, and retries for at most `budget`.
    pub(crate) async fn ask_among(
        &self,
        nodes: &[usize],
        budget: Duration,
        action: Action,
        session: &str,
    ) -> Operation {
        let gateways = nodes.iter().map(|node| self.client.gateways[*node].clone());
        let client = Client {
            gateways: gateways.collect(),
            budget,
            ..self.client.clone()
        };
        let (operation, _) = client
            .perform(self.request(action, session, SMALL_BYTES))
            .await;
        operation
    }

    /// Creates a session, which expires after `ends` if that is given. Returns the group of its shard and its id.
    ///
    /// # Panics
    /// If the session is not created.
    pub(crate) async fn create(&self, bytes: usize, ends: Option<Duration>) -> (String, String) {
        let mut create = self.request(Action::Create, "", bytes);
        create.expires = ends.map(|ahead| {
            let text = self.client.history.wall_in(ahead);
            let at = self.client.history.at_wall(&text).unwrap_or(0);
            (text, at)
        });
        let (created, _) = self.client.perform(create).await;
        assert!(created.is_acknowledged(), "{created:?}");
        let id: SessionId = created.session.parse().expect("a session's id");
        let group = ShardTable::new(SHARDS).group_of(id, id.birth_region());
        (group.to_string(), created.session)
    }

    /// Creates a session in each shard. Returns their ids by the group of the shard.
    pub(crate) async fn create_in_each_shard(
        &self,
        ends: Option<Duration>,
    ) -> BTreeMap<String, String> {
        let mut found = BTreeMap::new();
        while found.len() < usize::from(SHARDS) {
            let (group, session) = self.create(SMALL_BYTES, ends).await;
            found.insert(group, session);
        }
        found
    }

    fn request(&self, action: Action, session: &str, bytes: usize) -> ClientRequest {
        ClientRequest {
            client: CLIENT_NUMBER,
            number: self.number.fetch_add(1, Ordering::Relaxed),
            action,
            session: session.to_owned(),
            bytes,
            expires: None,
            seen: None,
            due: Instant::now(),
        }
    }
}

/// Size of a session in bytes where its size does not matter.
pub(crate) const SMALL_BYTES: usize = 500;
