//! The administration of a node: health, metrics and `/admin/v1/*`, behind the gateway's admin listener.
//!
//! [`gateway::routes::ADMIN_ROUTES`] lists the requests, and the gateway refuses all others.
//!
//! An edge answers 400 to requests that need the master key or that change the cluster: join tokens, regions, nodes and
//! the format.
//!
//! `/readyz` answers 503 only if another node would do better: while the node starts, catches up, drains, leaves or
//! stops, is isolated, has an unhealthy disk or clock, or a wrong secret. Problems that all nodes share are only in its body,
//! except a wrong master key.

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::admin::{JoinToken, MasterKeyInput, NodeChanged, Upgraded};
use api::backups::{BackupStatus, Compared};
use api::credentials::{ClusterCredentials, JoinTokens, ListedJoinToken};
use async_trait::async_trait;
use bytes::Bytes;
use gateway::{AdminHooks, AdminReply, AdminRequest, ByteStream};
use http::Method;
use interface::Failure;
use model::backup::{ExportRequest, Unopened};
use model::id::{NodeId, RegionId};
use model::status::{ClusterStatus, MasterKeyStatus, RegionRequest, RegionsReport, StateHashes};
use parking_lot::Mutex;
use raft::host::{CompactReport, ScrubReport};
use serde::Serialize;

use crate::metrics::{NODE_READY, NODE_UNREADY, Registry};
use crate::scale::ScaleStatus;

mod disks;
mod membership;
mod replicas;
mod shards;

pub(crate) use membership::TokenTerms;

/// Why an administrative request was not carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AdminError {
    /// The request is refused; repeating it does not help.
    #[error("{0}")]
    Refused(String),
    /// The cluster cannot decide now; a later request may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The cluster still writes an older format, which has no such command.
    #[error("{0}")]
    Upgrading(String),
}

/// What the admin listener can ask of a node and its cluster.
///
/// It does not use `async_trait`. For each signature with that macro's lifetime bounds, the compiler proves again that all
/// parts of the host are `Send` and `Sync`, which takes it many seconds.
pub(crate) trait AdminApi: Send + Sync + 'static {
    /// This node's view of the cluster.
    fn status(&self) -> ClusterStatus;

    /// The state of the regions, and where sessions live. Reads the record of every session.
    fn region_status(&self) -> impl Future<Output = Result<RegionsReport, AdminError>> + Send;

    /// Writes to the operator's audit log that `actor` did `what`, and `on` what. A failure is logged, and
    /// does not stop the act.
    fn write_audit_record(
        &self,
        actor: &str,
        what: &str,
        on: &str,
    ) -> impl Future<Output = ()> + Send;

    /// The master keys of this node, and what each encrypts.
    fn master_key(&self) -> impl Future<Output = Result<MasterKeyStatus, AdminError>> + Send;

    /// Has the tenants' keys encrypted with this master key from now on.
    fn use_master_key(&self, key: u32) -> impl Future<Output = Result<(), AdminError>> + Send;

    /// Changes the state of a region, as an operator requests.
    fn change_region(
        &self,
        actor: &str,
        request: RegionRequest,
    ) -> impl Future<Output = Result<(), AdminError>> + Send;

    /// Sets the number of replicas of a region's groups.
    fn set_replicas(
        &self,
        region: RegionId,
        replicas: u16,
    ) -> impl Future<Output = Result<(), AdminError>> + Send;

    /// Has a region split until it has so many shards.
    fn set_shards(
        &self,
        region: RegionId,
        shards: u16,
    ) -> impl Future<Output = Result<(), AdminError>> + Send;

    /// The autoscaler's present decision for this node's region.
    fn scale(&self) -> impl Future<Output = Result<ScaleStatus, AdminError>> + Send;

    /// A hash of each replica on this node. Reads all of its state. `None` while another call does.
    fn hashes(&self) -> impl Future<Output = Option<StateHashes>> + Send;

    /// Reasons why another node would serve clients better. Empty if this node is healthy.
    fn unready(&self) -> Vec<String>;

    /// Starts a scrub: reads all stored data to find damage.
    fn scrub(&self);

    /// What scrubs have found since the start.
    fn scrub_report(&self) -> ScrubReport;

    /// Starts a compaction: rewrites all state, so that only current data takes space.
    fn compact(&self);

    /// Drops the content of deleted sessions in the shards that this node leads.
    fn drop_deleted(
        &self,
    ) -> impl Future<Output = Result<api::admin::DroppedSessions, AdminError>> + Send;

    /// The result of compactions since the start.
    fn compact_report(&self) -> CompactReport;

    /// Damaged replicas that are being rebuilt from other nodes, each with the damage that was found.
    fn repairs(&self) -> Vec<(String, String)>;

    /// Creates a token with which new nodes may join.
    fn join_token(
        &self,
        terms: TokenTerms,
    ) -> impl Future<Output = Result<JoinToken, AdminError>> + Send;

    /// The join tokens that still admit nodes.
    fn join_tokens(&self) -> impl Future<Output = Result<JoinTokens, AdminError>> + Send;

    /// Revokes a join token, and returns it as it was.
    fn revoke_join_token(
        &self,
        id: &str,
    ) -> impl Future<Output = Result<ListedJoinToken, AdminError>> + Send;

    /// The credentials that the nodes use.
    fn credentials(&self) -> impl Future<Output = ClusterCredentials> + Send;

    /// Has the cluster write the newest format that all its nodes read. Returns that format's number.
    fn upgrade(&self) -> impl Future<Output = Result<u16, AdminError>> + Send;

    /// Begins to remove a node. Without `force`, the request is refused while the remaining nodes have no majority.
    fn remove(
        &self,
        node: NodeId,
        force: bool,
    ) -> impl Future<Output = Result<(), AdminError>> + Send;

    /// Cancels the removal of a node that is not gone yet.
    fn keep(&self, node: NodeId) -> impl Future<Output = Result<(), AdminError>> + Send;

    /// Has a node give away its leaderships and replicas.
    fn drain(&self, node: NodeId) -> impl Future<Output = Result<(), AdminError>> + Send;

    /// Makes a draining node active again.
    fn undrain(&self, node: NodeId) -> impl Future<Output = Result<(), AdminError>> + Send;

    /// The state of the scheduled backups.
    fn backups(&self) -> Result<BackupStatus, AdminError>;

    /// Compares the frames of a backup with the cluster.
    fn compare_backup(
        &self,
        frames: Bytes,
    ) -> impl Future<Output = Result<Compared, AdminError>> + Send;

    /// Streams the backup of one group.
    fn export(
        &self,
        group: &str,
        request: ExportRequest,
    ) -> impl Future<Output = Result<ByteStream, Failure>> + Send;

    /// Restores sessions from the frames of a backup, and returns how many.
    fn restore(
        &self,
        actor: &str,
        frames: Bytes,
    ) -> impl Future<Output = Result<u64, Failure>> + Send;

    /// See [`AdminHooks::check_backup`].
    fn check_backup(
        &self,
        frames: Bytes,
    ) -> impl Future<Output = Result<Vec<Unopened>, Failure>> + Send;

    /// See [`AdminHooks::authenticate_backup`].
    fn prove(&self, hash: &[u8; 32], key: Option<u32>) -> Result<(u32, [u8; 32]), Failure>;
}

/// The hooks with which the gateway answers requests on the admin listener. They answer from the start of the process,
/// most of them with an error until the store is attached.
pub(crate) struct Hooks<Store> {
    registry: Registry,
    /// The host and the service of this node, once they run.
    store: OnceLock<Store>,
    stopping: AtomicBool,
    /// The reasons for not being ready that have a series in the metrics.
    known_reasons: Mutex<BTreeSet<String>>,
}

impl<Store: AdminApi> Hooks<Store> {
    /// Hooks of a node that starts and has no store yet.
    pub(crate) fn new(registry: Registry) -> Self {
        Self {
            registry,
            store: OnceLock::new(),
            stopping: AtomicBool::new(false),
            known_reasons: Mutex::new(BTreeSet::from(["starting".to_owned()])),
        }
    }

    /// Attaches the host and the service. From now on, they decide whether the node is ready.
    pub(crate) fn attach(&self, store: Store) {
        assert!(self.store.set(store).is_ok(), "a node has one store");
    }

    /// Makes the node report `stopping`, so that load balancers leave it out.
    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
    }

    async fn answer(&self, request: AdminRequest) -> Result<AdminReply, AdminError> {
        let store = self
            .store
            .get()
            .ok_or_else(|| AdminError::Unavailable("starting".into()))?;
        if let (Some(id), &Method::DELETE) =
            (request.path.strip_prefix("join-tokens/"), &request.method)
        {
            return json_reply(200, &store.revoke_join_token(id).await?);
        }
        let node = request.path.strip_prefix("nodes/");
        if let Some((id, change)) = node.and_then(|node| node.split_once('/')) {
            return membership::change_phase(store, &request.method, id, change).await;
        }
        let node = node.map(str::parse::<u64>);
        match (request.path.as_str(), &request.method, node) {
            ("cluster", &(Method::GET | Method::HEAD), _) => json_reply(200, &store.status()),
            ("scale", &(Method::GET | Method::HEAD), _) => json_reply(200, &store.scale().await?),
            ("regions", &(Method::GET | Method::HEAD), _) => {
                json_reply(200, &store.region_status().await?)
            }
            ("regions", &Method::POST, _) => {
                let change: RegionRequest = serde_json::from_slice(&request.body).map_err(|_json| {
                    AdminError::Refused("the body must be {\"region\": NAME, \"act\": ACT}; acts are failover, evacuate, return, serve, add, remove and give-up".into())
                })?;
                store.change_region(&request.actor, change).await?;
                json_reply(200, &store.region_status().await?)
            }
            ("backups", &Method::GET, _) => json_reply(200, &store.backups()?),
            ("backups/compare", &Method::POST, _) => {
                json_reply(200, &store.compare_backup(request.body).await?)
            }
            ("regions/replicas", &Method::POST, _) => replicas::set(store, &request).await,
            ("regions/shards", &Method::POST, _) => shards::set(store, &request).await,
            ("master-key", &Method::POST, _) => use_master_key(store, &request.body).await,
            ("master-key", &(Method::GET | Method::HEAD), _) => {
                json_reply(200, &store.master_key().await?)
            }
            ("hashes", &(Method::GET | Method::HEAD), _) => {
                let busy = || {
                    AdminError::Unavailable(
                        "another request reads the state: try again later".into(),
                    )
                };
                json_reply(200, &store.hashes().await.ok_or_else(busy)?)
            }
            ("scrub" | "compact" | "drop-deleted", _, _) => disks::answer(store, &request).await,
            ("upgrade", &Method::POST, _) => {
                let format = store.upgrade().await?;
                json_reply(200, &Upgraded { format })
            }
            ("credentials", &(Method::GET | Method::HEAD), _) => {
                json_reply(200, &store.credentials().await)
            }
            ("join-tokens", &(Method::GET | Method::HEAD), _) => {
                json_reply(200, &store.join_tokens().await?)
            }
            ("join-tokens", &Method::POST, _) => membership::join_token(store, &request.body).await,
            (_, &Method::DELETE, Some(Ok(node))) => {
                let force = request.query.split('&').any(|it| it == "force=true");
                store.remove(NodeId(node), force).await?;
                node_reply(NodeId(node), "leaving")
            }
            (_, _, _) => Ok(AdminReply::NotFound),
        }
    }
}

/// Answers `POST master-key`.
async fn use_master_key(store: &impl AdminApi, body: &[u8]) -> Result<AdminReply, AdminError> {
    let wanted: MasterKeyInput = serde_json::from_slice(body).map_err(|_json| {
        AdminError::Refused("the body must be {\"key\": N}, the number of a master key".into())
    })?;
    store.use_master_key(wanted.key).await?;
    json_reply(200, &store.master_key().await?)
}

fn starting() -> Failure {
    Failure::Unavailable {
        reason: "starting".to_owned(),
        retry_after: Duration::from_secs(1),
    }
}

#[async_trait]
impl<Store: AdminApi> AdminHooks for Hooks<Store> {
    fn unhealthy(&self) -> Vec<String> {
        // A node that cannot continue ends its process by itself.
        Vec::new()
    }

    fn unready(&self) -> Vec<String> {
        if self.stopping.load(Ordering::Acquire) {
            return vec!["stopping".to_owned()];
        }
        self.store
            .get()
            .map_or_else(|| vec!["starting".to_owned()], Store::unready)
    }

    fn metrics(&self) -> String {
        let reasons = self.unready();
        metrics::gauge!(NODE_READY).set(f64::from(reasons.is_empty()));
        let mut known = self.known_reasons.lock();
        known.extend(reasons.iter().cloned());
        for reason in known.iter() {
            let holds = f64::from(reasons.contains(reason));
            metrics::gauge!(NODE_UNREADY, "reason" => reason.clone()).set(holds);
        }
        self.registry.text()
    }

    async fn export(
        &self,
        actor: &str,
        group: &str,
        request: ExportRequest,
    ) -> Result<ByteStream, Failure> {
        let store = self.store.get().ok_or_else(starting)?;
        if request.since.is_none_or(|since| since.0 == 0) && request.ledgers.is_none() {
            store.write_audit_record(actor, "backup", group).await;
        }
        store.export(group, request).await
    }

    fn authenticate_backup(
        &self,
        hash: &[u8; 32],
        key: Option<u32>,
    ) -> Result<(u32, [u8; 32]), Failure> {
        let store = self.store.get().ok_or_else(starting)?;
        store.prove(hash, key)
    }

    async fn restore(&self, actor: &str, frames: Bytes) -> Result<u64, Failure> {
        let store = self.store.get().ok_or_else(starting)?;
        store.restore(actor, frames).await
    }

    async fn check_backup(&self, frames: Bytes) -> Result<Vec<Unopened>, Failure> {
        let store = self.store.get().ok_or_else(starting)?;
        store.check_backup(frames).await
    }

    async fn admin(&self, request: AdminRequest) -> AdminReply {
        let (method, actor) = (request.method.clone(), request.actor.clone());
        let path = match request.path.strip_prefix("join-tokens/") {
            // A client may send the text of a token in place of its id.
            Some(id) if id.len() != 16 => "join-tokens/{token}".to_owned(),
            _ => request.path.clone(),
        };
        let changes =
            !matches!(request.method, Method::GET | Method::HEAD) && path != "backups/compare";
        let act = format!("{method} {path}");
        // A grant, such as a join token, is audited before it is given. It does not fail with the audit log, because an
        // operator may need it to repair the cluster.
        let grants =
            method == Method::POST && matches!(path.as_str(), "join-tokens" | "master-key");
        // Changes of regions write their own audit record, with the region and the act.
        let is_audited = matches!(
            path.as_str(),
            "regions" | "regions/replicas" | "regions/shards"
        );
        let store = self.store.get();
        if let Some(store) = store.filter(|_| grants) {
            store.write_audit_record(&actor, "admin", &act).await;
        }
        let answer = self.answer(request).await;
        if changes {
            let done = matches!(&answer, Ok(AdminReply::Json { status, .. }) if *status < 300);
            tracing::info!(path, done, by = actor, "administrative request");
            if let Some(store) = store.filter(|_| done && !grants && !is_audited) {
                store.write_audit_record(&actor, "admin", &act).await;
            }
            let is_refused = matches!(answer, Err(AdminError::Refused(_)));
            if let Some(store) = store.filter(|_| is_refused && grants) {
                store.write_audit_record(&actor, "admin failed", &act).await;
            }
        }
        answer.unwrap_or_else(|error| {
            let (status, code) = match &error {
                AdminError::Refused(_) => (400, "refused"),
                AdminError::Unavailable(_) => (503, "unavailable"),
                AdminError::Upgrading(_) => (503, "upgrading"),
            };
            let (error, code) = (error.to_string(), code.to_owned());
            let text = api::to_json(&api::admin::AdminError { error, code }).to_string();
            AdminReply::Json { status, text }
        })
    }
}

/// A JSON reply.
#[expect(
    clippy::unnecessary_wraps,
    reason = "every arm that answers reads the same"
)]
fn json_reply(status: u16, body: &impl Serialize) -> Result<AdminReply, AdminError> {
    Ok(AdminReply::Json {
        status,
        text: api::to_json(body).to_string(),
    })
}

/// The reply to a change of a node's phase.
fn node_reply(node: NodeId, phase: &str) -> Result<AdminReply, AdminError> {
    let status = phase.to_owned();
    json_reply(200, &NodeChanged { id: node.0, status })
}

#[cfg(test)]
mod tests;
