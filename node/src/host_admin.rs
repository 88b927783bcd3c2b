//! The operations of the admin listener ([`AdminApi`]), carried out by the host and the service.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use api::admin::{DroppedSessions, JoinToken};
use api::backups::{BackupStatus, Compared};
use api::credentials::{ClusterCredentials, JoinTokens, ListedJoinToken};
use bytes::Bytes;
use futures::stream;
use gateway::ByteStream;
use interface::{Failure, Refused};
use model::backup::{ExportRequest, Frame, InvalidFrame, Unopened};
use model::id::{GroupId, NodeId, RegionId, TenantId};
use model::meta::{MetaState, NodePhase};
use model::placement;
use model::shard::AuditEvent;
use model::status::{ClusterStatus, MasterKeyStatus, RegionRequest, RegionsReport, StateHashes};
use model::tenant::service::Tenancy as _;
use parking_lot::Mutex;
use raft::host::{ClusterChangeError, CompactReport, Host, ScrubReport, ValidToken};
use service::{Export, KeyRing, Service};
use tokio::time::{Instant, timeout};

use crate::admin::{AdminApi, AdminError, TokenTerms};
use crate::backups::ScheduledBackups;
use crate::credentials::{self, Agreement};
use crate::removal;

/// For how long after its start a node reports `starting` because it has not learned how old its API keys are. If no
/// node knows that for so long, another node would serve clients no better.
const KEY_AGE_GRACE: Duration = Duration::from_secs(10);
/// Longest wait for the audit record of a region's change. The audit log may be in that region.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The host and the service of this node.
pub(crate) struct HostAdmin {
    host: Arc<Host>,
    service: Arc<Service>,
    backups: Arc<ScheduledBackups>,
    /// When the node started.
    since: Instant,
    /// `None` on an edge.
    master_keys: Option<KeyRing>,
    /// Of the cluster secret.
    agreement: Arc<Mutex<Agreement>>,
}

impl HostAdmin {
    pub(crate) fn new(
        host: Arc<Host>,
        service: Arc<Service>,
        backups: Arc<ScheduledBackups>,
        master_keys: Option<KeyRing>,
        agreement: Arc<Mutex<Agreement>>,
    ) -> Self {
        let since = Instant::now();
        Self {
            host,
            service,
            backups,
            since,
            master_keys,
            agreement,
        }
    }

    /// Whether the node started a short time ago and still refuses all API keys, because it does not know yet whether
    /// its copy of them is complete. The same while it has not compared its secrets with the cluster's.
    fn knows_no_key(&self) -> bool {
        let is_unchecked = |keys: &KeyRing| !keys.may_wrap() && !keys.lacks_cluster_key();
        let waits = || {
            self.service.tenancy().copy_age().is_none()
                || matches!(
                    *self.agreement.lock(),
                    Agreement::Unknown | Agreement::Disputed
                )
        };
        self.since.elapsed() < KEY_AGE_GRACE && waits()
            || self.master_keys.as_ref().is_some_and(is_unchecked)
    }
}

fn another_node_has_space(status: &ClusterStatus) -> bool {
    status.nodes.iter().any(|node| {
        let serves = node.reachable && node.role != client::EDGE && node.phase == "active";
        node.id != status.node && node.region == status.region && serves && !node.disk_short
    })
}

impl AdminApi for HostAdmin {
    fn status(&self) -> ClusterStatus {
        self.host.status()
    }

    async fn region_status(&self) -> Result<RegionsReport, AdminError> {
        self.service.homes().await.map_err(service_error)
    }

    async fn change_region(&self, actor: &str, request: RegionRequest) -> Result<(), AdminError> {
        let on = format!("{}: {:?}", request.region, request.act);
        let changed = self
            .service
            .change_region(request)
            .await
            .map_err(service_error);
        // A refused request changed nothing. After any other error, the change may have been applied, so it is audited.
        if !matches!(changed, Err(AdminError::Refused(_)))
            && timeout(
                AUDIT_TIMEOUT,
                self.write_audit_record(actor, "region.change", &on),
            )
            .await
            .is_err()
        {
            tracing::error!(on, "an administrative act may be missing in the audit log");
        }
        changed
    }

    async fn set_replicas(&self, region: RegionId, replicas: u16) -> Result<(), AdminError> {
        let changed = self.host.set_region_replicas(region, replicas).await;
        changed.map_err(join_error)
    }

    async fn set_shards(&self, region: RegionId, shards: u16) -> Result<(), AdminError> {
        let changed = self.host.set_region_shards(region, shards).await;
        changed.map_err(join_error)
    }

    async fn write_audit_record(&self, actor: &str, what: &str, on: &str) {
        let act = AuditEvent {
            id: rand::random(),
            actor: actor.to_owned(),
            action: what.to_owned(),
            target: on.to_owned(),
        };
        if let Err(error) = self.service.tenancy().audit(TenantId::OPERATOR, act).await {
            tracing::error!(%error, on, "an administrative act could not be written to the audit log");
        }
    }

    async fn master_key(&self) -> Result<MasterKeyStatus, AdminError> {
        self.service.master_key().await.map_err(service_error)
    }

    async fn use_master_key(&self, key: u32) -> Result<(), AdminError> {
        self.service
            .use_master_key(key)
            .await
            .map_err(service_error)
    }

    async fn scale(&self) -> Result<crate::scale::ScaleStatus, AdminError> {
        let none = "no node of the region decides on scaling now: try again in 10 seconds";
        let status = crate::scale::status(&self.host).await;
        status.ok_or_else(|| AdminError::Unavailable(none.to_owned()))
    }

    async fn hashes(&self) -> Option<StateHashes> {
        self.host.hashes().await
    }

    fn unready(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        if self.host.has_wrong_clock() {
            reasons.push("clock".to_owned());
        }
        let status = self.host.status();
        let is_full =
            self.host.is_disk_short() || self.host.log_stats().is_some_and(|log| log.out_of_space);
        // If all disks are full, no other node would do better, and reads go on.
        if is_full && another_node_has_space(&status) {
            reasons.push("disk".to_owned());
        }
        reasons.extend(self.host.unfit_reasons().into_iter().map(str::to_owned));
        // Also if all nodes lack it: none of them can serve a session.
        if self
            .master_keys
            .as_ref()
            .is_some_and(KeyRing::lacks_cluster_key)
            && !reasons.iter().any(|reason| reason == "no-master-key")
        {
            reasons.push("no-master-key".to_owned());
        }
        if *self.agreement.lock() == Agreement::Outvoted {
            reasons.push("cluster-secret".to_owned());
        }
        if status.nodes.is_empty() || self.host.is_being_created() || self.knows_no_key() {
            // The cluster is being created, or this node has not learned of it yet.
            reasons.push("starting".to_owned());
        }
        reasons.extend(self.service.unready().map(str::to_owned));
        if self.host.is_catching_up() {
            reasons.push("catching-up".to_owned());
        }
        match self.host.phase() {
            Some(NodePhase::Draining | NodePhase::Retiring) => reasons.push("draining".to_owned()),
            Some(NodePhase::Leaving) => reasons.push("leaving".to_owned()),
            Some(NodePhase::Active) | None => {}
        }
        if self.service.tenancy().is_cut_off() {
            reasons.push("auth-stale".to_owned());
        }
        if self.host.is_isolated() {
            reasons.push("alone".to_owned());
        } else if self.host.is_unreachable() {
            reasons.push("unreachable".to_owned());
        }
        reasons
    }

    fn scrub(&self) {
        self.host.scrub();
    }

    fn compact(&self) {
        self.host.compact();
    }

    async fn drop_deleted(&self) -> Result<DroppedSessions, AdminError> {
        let dropped = self.service.drop_deleted().await.map_err(service_error)?;
        Ok(DroppedSessions {
            sessions: dropped.sessions,
            finished: dropped.finished.iter().map(ToString::to_string).collect(),
        })
    }

    fn compact_report(&self) -> CompactReport {
        self.host.compact_report()
    }

    fn scrub_report(&self) -> ScrubReport {
        self.host.scrub_report()
    }

    fn repairs(&self) -> Vec<(String, String)> {
        let repairs = self.host.repairs().into_iter();
        repairs
            .map(|(group, what)| (group.to_string(), what))
            .collect()
    }

    async fn join_token(&self, terms: TokenTerms) -> Result<JoinToken, AdminError> {
        self.host
            .create_join_token(terms.validity, terms.lets_in, terms.uses)
            .await
            .map(|token| JoinToken {
                token: token.reveal(),
                id: token.id(terms.lets_in),
            })
            .map_err(join_error)
    }

    async fn join_tokens(&self) -> Result<JoinTokens, AdminError> {
        let mut tokens = self.host.join_tokens().await.ok_or_else(no_meta_group)?;
        tokens.sort_by_key(|token| token.until);
        Ok(JoinTokens {
            tokens: tokens.iter().map(listed).collect(),
        })
    }

    async fn revoke_join_token(&self, id: &str) -> Result<ListedJoinToken, AdminError> {
        let tokens = self.host.join_tokens().await.ok_or_else(no_meta_group)?;
        let unknown = || {
            AdminError::Refused(
                "no valid join token has this id: `pspd node join-tokens` lists them".to_owned(),
            )
        };
        let token = tokens
            .iter()
            .find(|token| token.id.eq_ignore_ascii_case(id))
            .ok_or_else(unknown)?;
        self.host
            .revoke_join_token(token)
            .await
            .map_err(join_error)?;
        Ok(listed(token))
    }

    async fn credentials(&self) -> ClusterCredentials {
        credentials::of_all(&self.host).await
    }

    async fn upgrade(&self) -> Result<u16, AdminError> {
        let raised = self.host.upgrade().await.map_err(join_error)?;
        Ok(raised.0)
    }

    async fn remove(&self, node: NodeId, force: bool) -> Result<(), AdminError> {
        if force {
            return self.host.remove(node, true).await.map_err(join_error);
        }
        let (map, reports) = tokio::join!(self.host.current_map(), self.credentials());
        let map = map.map_or_else(|| Arc::clone(&self.host.map().borrow()), Arc::new);
        let holders = removal::holders(&self.host.status(), &reports);
        // A removal that is under way was checked, or forced.
        let is_new = map
            .nodes
            .get(&node)
            .is_some_and(|record| record.phase != NodePhase::Leaving);
        let objection =
            |map: &MetaState| removal::objection(map, node, &holders).filter(|_| is_new);
        if let Some(reason) = objection(&map) {
            return Err(AdminError::Refused(reason));
        }
        self.host.remove(node, false).await.map_err(join_error)?;
        // Of two removals at the same time, at least the later one sees the other here.
        if let Some(reason) = self
            .host
            .current_map()
            .await
            .and_then(|map| objection(&map))
            && self.host.cancel_removal(node).await.is_ok()
        {
            return Err(AdminError::Refused(reason));
        }
        Ok(())
    }

    async fn keep(&self, node: NodeId) -> Result<(), AdminError> {
        self.host.cancel_removal(node).await.map_err(join_error)
    }

    async fn drain(&self, node: NodeId) -> Result<(), AdminError> {
        self.host.drain_node(node, false).await.map_err(join_error)
    }

    async fn undrain(&self, node: NodeId) -> Result<(), AdminError> {
        self.host.undrain_node(node).await.map_err(join_error)
    }

    async fn export(&self, group: &str, request: ExportRequest) -> Result<ByteStream, Failure> {
        let map = Arc::clone(&self.host.map().borrow());
        let shards = map.regions.iter();
        let shards = shards.flat_map(|(region, it)| placement::shard_groups(*region, it.shards));
        let found = shards
            .chain(map.records.regions.keys().copied())
            .chain([GroupId::Meta])
            .find(|it| it.to_string() == group);
        let found =
            found.ok_or_else(|| Refused::Invalid("there is no group with this name".to_owned()))?;
        let export = self.service.export(found, request).await?;
        Ok(Box::pin(stream::unfold(Some(export), next_piece)))
    }

    fn prove(&self, hash: &[u8; 32], key: Option<u32>) -> Result<(u32, [u8; 32]), Failure> {
        self.service.authenticate(hash, key)
    }

    async fn restore(&self, actor: &str, frames: Bytes) -> Result<u64, Failure> {
        let frames = read_frames(frames)?;
        if frames.contains(&Frame::Overwrite)
            && let Some(Frame::Session(tenant, first, _)) = frames
                .iter()
                .find(|frame| matches!(frame, Frame::Session(..)))
        {
            let forced = if frames.contains(&Frame::Force) {
                ", forced"
            } else {
                ""
            };
            self.write_audit_record(
                actor,
                "backup.replace",
                &format!(
                    "sessions of tenant {}, among them {first}{forced}",
                    tenant.0
                ),
            )
            .await;
        }
        if let [Frame::ResolveLoss(id)] = frames.as_slice() {
            self.write_audit_record(actor, "backup.resolve", &format!("loss {id}"))
                .await;
        }
        self.service.restore(frames).await
    }

    fn backups(&self) -> Result<BackupStatus, AdminError> {
        self.backups
            .status()
            .map_err(|problem| AdminError::Unavailable(problem.to_string()))
    }

    async fn compare_backup(&self, frames: Bytes) -> Result<Compared, AdminError> {
        let compared = self
            .service
            .compare_backup(read_frames(frames).map_err(service_error)?)
            .await;
        Ok(Compared {
            sessions: compared.map_err(service_error)?,
        })
    }

    async fn check_backup(&self, frames: Bytes) -> Result<Vec<Unopened>, Failure> {
        self.service.check_backup(read_frames(frames)?).await
    }
}

fn no_meta_group() -> AdminError {
    AdminError::Unavailable(
        "the meta group does not answer: try again, or ask another node".to_owned(),
    )
}

fn listed(token: &ValidToken) -> ListedJoinToken {
    let end = i64::try_from(token.until.0 / 1000)
        .ok()
        .and_then(|second| jiff::Timestamp::from_second(second).ok());
    ListedJoinToken {
        id: token.id.clone(),
        expires: end.unwrap_or(jiff::Timestamp::MAX).to_string(),
        uses: token.uses,
    }
}

fn read_frames(mut bytes: Bytes) -> Result<Vec<Frame>, Failure> {
    let bad = |error: InvalidFrame| Failure::from(Refused::Invalid(error.to_string()));
    let mut frames = Vec::new();
    while let Some(frame) = Frame::read(&mut bytes).map_err(bad)? {
        frames.push(frame);
    }
    if !bytes.is_empty() {
        return Err(Refused::Invalid("the last frame is incomplete".to_owned()).into());
    }
    Ok(frames)
}

/// The next piece of an export. An error ends the stream.
async fn next_piece(export: Option<Export>) -> Option<(io::Result<Bytes>, Option<Export>)> {
    let mut export = export?;
    match export.next_piece().await {
        Ok(None) => None,
        Ok(Some(piece)) => Some((Ok(piece.into()), Some(export))),
        Err(failure) => Some((Err(io::Error::other(failure)), None)),
    }
}

fn service_error(failure: Failure) -> AdminError {
    match failure {
        Failure::Refused(refused) => AdminError::Refused(refused.to_string()),
        other => AdminError::Unavailable(other.to_string()),
    }
}

fn join_error(error: ClusterChangeError) -> AdminError {
    match error {
        ClusterChangeError::Refused(reason) => AdminError::Refused(reason),
        ClusterChangeError::NoAuthority => AdminError::Refused(error.to_string()),
        ClusterChangeError::Upgrading => AdminError::Upgrading(error.to_string()),
        ClusterChangeError::NoAnswer
        | ClusterChangeError::Exchange(_)
        | ClusterChangeError::Keys(_)
        | ClusterChangeError::BadAnswer
        | ClusterChangeError::Folder(_) => {
            AdminError::Unavailable(environment::exit::chain(&error))
        }
    }
}
