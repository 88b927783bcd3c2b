//! Restores backups. `export.rs` has the other direction, `ledgers.rs` both for ledgers, and `check.rs` a trial.
//!
//! Content is restored as it was sealed. Keys arrive wrapped by the master key (`wrap.rs`). A session is proposed like
//! any other write. If the cluster knows anything of the session, nothing happens, and an erased session stays erased.
//! The names of restored sessions are then bound again.

mod check;
mod export;
mod ledgers;

pub use export::Export;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use interface::{Failure, Refused};
use model::backup::Frame;
use model::codec::Blob;
use model::format::Format;
use model::id::{SessionId, SessionKey, TenantId};
use model::meta::{MetaCommand, MetaOutcome, PhaseCommand, TenantCommand};
use model::shard::records::RecordStep;
use model::shard::{
    Command, KeyCommand, Outcome, Rejection, SessionTransfer, TenantKeyStep, TenantKeys,
};
use model::tenant::{ApiKey, KeyHash};
use tokio::time::Instant;

use crate::Service;
use crate::billing::ledgers::Ledgers;
use crate::core_parts::Core;
use crate::encryption::content::{ContentError, open_summary};
use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::regions::homes::Homes;
use crate::regions::states::Regions;
use crate::routing::links::group_in_region;
use crate::routing::proposer::Proposer;
use crate::routing::router::Router;
use crate::sessions::names::Names;
use crate::tenancy::keys::ApiKeys;
use crate::tenancy::names::NameKeyQuery;
use crate::webhooks::endpoints::Endpoints;

/// Sessions, or chunks of bodies, that are restored at a time.
const CONCURRENT_COMMANDS: usize = 256;
/// How long each command or barrier may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

impl Service {
    /// Authenticates the hash of a backup under the master key with this number, or under the one in use. Returns the
    /// number and the proof. If the same number gives the same proof again, this cluster made the backup, or one with
    /// its master key.
    ///
    /// # Errors
    /// [`Refused::NotFound`] if this node lacks the master key, [`Refused::Invalid`] on an edge.
    pub fn authenticate(
        &self,
        hash: &[u8; 32],
        key: Option<u32>,
    ) -> Result<(u32, [u8; 32]), Failure> {
        let must_store = self.parts.core.node.refuse_on_edge();
        must_store.map_err(|error| error.into_failure(false))?;
        let proof = self.parts.core.node.keys.authenticate(hash, key);
        proof.ok_or_else(|| Refused::NotFound.into())
    }

    /// Restores the frames of a backup, and returns the number of sessions that were restored. Each session comes with
    /// its key, wrapped as it was exported.
    ///
    /// # Errors
    /// See [`Failure`]. The same frames may be restored again.
    pub fn restore(&self, frames: Vec<Frame>) -> BoxFuture<'_, Result<u64, Failure>> {
        Box::pin(async move {
            let restored = self.parts.backups.restore(frames).await;
            restored.map_err(|error| error.into_failure(false))
        })
    }
}

/// Exports groups, and restores what was exported.
pub(crate) struct Backups {
    node: Arc<LocalNode>,
    regions: Arc<Regions>,
    homes: Arc<Homes>,
    router: Arc<Router>,
    proposer: Arc<Proposer>,
    ledgers: Arc<Ledgers>,
    names: Arc<Names>,
    api_keys: Arc<ApiKeys>,
    endpoints: Arc<Endpoints>,
}

impl Backups {
    pub(crate) fn new(
        core: &Core,
        names: &Arc<Names>,
        api_keys: &Arc<ApiKeys>,
        endpoints: &Arc<Endpoints>,
    ) -> Self {
        Self {
            node: Arc::clone(&core.node),
            regions: Arc::clone(&core.regions),
            homes: Arc::clone(&core.homes),
            router: Arc::clone(&core.router),
            proposer: Arc::clone(&core.proposer),
            ledgers: Arc::clone(&core.ledgers),
            names: Arc::clone(names),
            api_keys: Arc::clone(api_keys),
            endpoints: Arc::clone(endpoints),
        }
    }

    async fn restore(&self, frames: Vec<Frame>) -> Result<u64, TryError> {
        let (mut pieces, mut sessions, mut named) = (Vec::new(), Vec::new(), Vec::new());
        let mut ledgers: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for frame in frames {
            match frame {
                Frame::Chunk(tenant, session, chunk, data) => {
                    let put = Command::PutChunk {
                        tenant,
                        chunk,
                        data,
                    };
                    pieces.push((session, put));
                }
                Frame::Session(tenant, session, mut arrival) => {
                    let key = SessionKey::new(tenant, session);
                    if self.may_have_name(key, &arrival)? {
                        named.push(key);
                    }
                    self.check_format(&arrival)?;
                    arrival.prepare_restore(self.node.clock.now());
                    let home = session.birth_region();
                    let restore = Command::Restore(tenant, session, home, arrival);
                    sessions.push((session, restore));
                }
                Frame::RemovedRegion(region) => {
                    self.node.needs_format(Format::RECORD_GROUPS)?;
                    self.node
                        .meta()?
                        .change(MetaCommand::Phase(PhaseCommand::Retire(region)))
                        .await?;
                }
                Frame::Plans(plans) => {
                    self.restore_meta(TenantCommand::RestorePlans(plans))
                        .await?;
                }
                // An owner of a tenant with the operator's number would read the operator's audit log.
                Frame::Tenant(tenant) if tenant.id != TenantId::OPERATOR => {
                    self.restore_meta(TenantCommand::Restore(tenant)).await?;
                }
                Frame::TenantBeforeLedger(tenant, start) if tenant.id != TenantId::OPERATOR => {
                    self.restore_meta(TenantCommand::RestoreBeforeLedger(tenant, start))
                        .await?;
                }
                Frame::RestoreLedger(tenant, part, origin) => {
                    ledgers.entry(tenant).or_default().push((part, origin));
                }
                Frame::ApiKey(hash, key) => self.restore_api_key(hash, key).await?,
                Frame::RestoreWebhooks(tenant, backup) => {
                    self.endpoints.restore(tenant, backup).await?;
                }
                Frame::NameKey(tenant, form) => self.restore_name_key(tenant, &form).await?,
                _ => {
                    return Err(
                        Refused::Invalid("a frame of this kind cannot be restored".into()).into(),
                    );
                }
            }
        }
        Box::pin(self.restore_ledgers(ledgers)).await?;
        self.check_tenants_exist(&sessions).await?;
        // A body comes after the chunks that it refers to.
        self.restore_commands(pieces).await?;
        let restored = self.restore_commands(sessions).await?;
        self.restore_names(named).await?;
        Ok(restored)
    }

    /// Fails if the cluster's format lacks a part of a session.
    fn check_format(&self, arrival: &SessionTransfer) -> Result<(), TryError> {
        if arrival.has_equal_versions() || arrival.has_notes() {
            self.node.needs_format(Format::VERSION_LISTS)?;
        }
        if arrival.has_sharing() {
            self.node.needs_format(Format::SHARING)?;
        }
        Ok(())
    }

    /// Whether a session in a backup has a name, or this node cannot tell. Fails if the cluster's format lacks
    /// a field of the session's summary.
    fn may_have_name(&self, key: SessionKey, arrival: &SessionTransfer) -> Result<bool, TryError> {
        // A key in transport form needs none of the tenant's keys.
        let opened = self
            .node
            .keys
            .open_session_key(&TenantKeys::default(), key, &arrival.key.0);
        let summary = opened
            .ok()
            .and_then(|opened| open_summary(&opened, key, &arrival.live.summary).ok());
        if summary.as_ref().is_some_and(|it| it.creator_tag.is_some()) {
            self.node.needs_format(Format::CREATOR_TAGS)?;
        }
        match summary.map(|summary| summary.unique_name) {
            None => Ok(true),
            Some(None) => Ok(false),
            Some(Some(_)) => self.node.needs_format(Format::SESSION_NAMES).map(|()| true),
        }
    }

    /// Binds the names of restored sessions. A backup has no bindings.
    async fn restore_names(&self, sessions: Vec<SessionKey>) -> Result<(), TryError> {
        let each = stream::iter(sessions).map(Ok);
        each.try_for_each_concurrent(CONCURRENT_COMMANDS, |key| async move {
            let until = Instant::now() + STEP_TIMEOUT;
            match Box::pin(self.names.reconcile_name(key, until)).await {
                Ok(_) => Ok(()),
                // The batch is sent again.
                Err(_undecided) => Err(TryError::NotReady(NotReadyReason::NoQuorum)),
            }
        })
        .await
    }

    /// Refuses sessions of unknown tenants: the next new tenant could get such a tenant's number, and with it the
    /// sessions.
    async fn check_tenants_exist(&self, restored: &[(SessionId, Command)]) -> Result<(), TryError> {
        let tenant_of = |(_, command): &(SessionId, Command)| match command {
            Command::Restore(tenant, ..) => Some(*tenant),
            _ => None,
        };
        let tenants: BTreeSet<TenantId> = restored.iter().filter_map(tenant_of).collect();
        if tenants.is_empty() {
            return Ok(());
        }
        self.node.meta()?.barrier(STEP_TIMEOUT).await?;
        for tenant in tenants {
            if self.node.tenant(tenant)?.is_none() {
                let why = format!("there is no tenant with the number {}", tenant.0);
                return Err(Refused::Invalid(why).into());
            }
        }
        Ok(())
    }

    async fn restore_commands(&self, commands: Vec<(SessionId, Command)>) -> Result<u64, TryError> {
        let put = commands
            .into_iter()
            .map(|(session, mut command)| async move {
                if let Command::Restore(tenant, ..) | Command::PutChunk { tenant, .. } = command
                    && self
                        .node
                        .tenant(tenant)?
                        .is_some_and(|record| record.erased.is_some())
                {
                    return Ok(0);
                }
                let mut home = session.birth_region();
                if let Command::Restore(tenant, ..) | Command::PutChunk { tenant, .. } = command
                    && self.regions.is_gone(home)
                {
                    // No birth region can say that the session lives elsewhere.
                    if self
                        .homes
                        .locate(SessionKey { tenant, session })
                        .await?
                        .is_some()
                    {
                        return Ok(0);
                    }
                    home = self.regions.ledger_region_of(tenant)?;
                    if let Command::Restore(_, _, own, _) = &mut command {
                        *own = home;
                    }
                }
                let group =
                    group_in_region(&self.node.links()?, session, home).map_err(|_unknown| {
                        let why = format!("this cluster has no region {}", home.get());
                        TryError::from(Refused::Invalid(why))
                    })?;
                let removed = self.regions.meta_state().removed_regions();
                if let Command::Restore(tenant, ..) = command
                    && !removed.is_empty()
                    && self
                        .homes
                        .locate(SessionKey { tenant, session })
                        .await?
                        .is_none()
                {
                    let step = RecordStep::DropPointer(SessionKey { tenant, session }, removed);
                    self.proposer
                        .propose_accepted(
                            group,
                            Command::Records(Box::new(step)),
                            Instant::now() + STEP_TIMEOUT,
                        )
                        .await?;
                }
                match self
                    .proposer
                    .propose_to_group(group, &command, Instant::now() + STEP_TIMEOUT)
                    .await?
                {
                    Outcome::Done { changed } => Ok(u64::from(changed)),
                    // The session's tenant was erased since.
                    Outcome::Rejected(Rejection::Erased) => Ok(0),
                    Outcome::Rejected(Rejection::Invalid(why)) => Err(Refused::Invalid(why).into()),
                    _ => Err(TryError::Unknown),
                }
            });
        let put = stream::iter(put).buffer_unordered(CONCURRENT_COMMANDS);
        put.try_fold(0, |sum, one| async move { Ok(sum + one) })
            .await
    }

    async fn restore_meta(&self, command: TenantCommand) -> Result<(), TryError> {
        self.node.needs_format(command.format())?;
        match self
            .node
            .meta()?
            .change(MetaCommand::Tenants(command))
            .await?
        {
            MetaOutcome::Refused(why) => Err(Refused::Invalid(why).into()),
            _ => Ok(()),
        }
    }

    /// Gives a restored tenant the key for its names, unless it has one.
    async fn restore_name_key(&self, tenant: TenantId, form: &Blob) -> Result<(), TryError> {
        let form = self.node.keys.always_rewrap_tenant_key(tenant, &form.0);
        let form = form.map_err(ContentError::from)?;
        self.node.meta()?.barrier(STEP_TIMEOUT).await?;
        let record = self.node.tenant(tenant)?;
        if record.is_none_or(|record| record.erased.is_some()) {
            // The key of an erased tenant must not enter a log again.
            return Ok(());
        }
        let (group, until) = (
            self.regions.keys_group(tenant)?,
            Instant::now() + STEP_TIMEOUT,
        );
        if self.node.writes_format(Format::RECORD_GROUPS)? {
            return match self
                .router
                .query(group, NameKeyQuery(tenant, Some(form)), until)
                .await
            {
                Ok(_) | Err(TryError::Refused(Refused::Erased)) => Ok(()),
                Err(error) => Err(error),
            };
        }
        let next = Command::TenantKey(tenant, TenantKeyStep::Next(1, form));
        match self.proposer.propose_to_group(group, &next, until).await? {
            // The tenant was erased since.
            Outcome::Done { .. } | Outcome::Rejected(Rejection::Erased) => Ok(()),
            _ => Err(TryError::Unknown),
        }
    }

    async fn restore_api_key(&self, hash: KeyHash, mut key: ApiKey) -> Result<(), TryError> {
        if !self.node.writes_format(Format::ACTIVITY)? {
            key.last_used.0 = None;
        }
        let id = key.id;
        // Older formats do not have `KeyCommand::Restore`.
        let make = if self.node.writes_format(Format::SESSION_KEY_COUNTS)? {
            KeyCommand::Restore { hash, key }
        } else {
            KeyCommand::Make { hash, key }
        };
        self.node.meta()?.barrier(STEP_TIMEOUT).await?;
        self.api_keys
            .restore_key(make, id, Instant::now() + STEP_TIMEOUT)
            .await
    }
}
