//! Restores backups. `sessions.rs` has the part for sessions, `export.rs` the other direction, `ledgers.rs` both for ledgers
//! and audit logs, `check.rs` a trial, `guard.rs` the check for spent tokens, and `schedule.rs` the state of scheduled backups.
//! An export reads tenants with `tenants.rs`, and their small rows through `read_ahead.rs`.
//!
//! Content is restored as it was sealed. Keys arrive wrapped by the master key (`wrap.rs`).

mod check;
mod export;
pub(crate) mod guard;
mod ledgers;
mod read_ahead;
mod schedule;
pub(crate) mod sessions;
mod tenants;

pub use export::Export;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use interface::{Failure, Refused};
use model::backup::Frame;
use model::codec::Blob;
use model::format::Format;
use model::id::{SessionKey, TenantId};
use model::meta::{DataLossCommand, MetaCommand, MetaOutcome, PhaseCommand, TenantCommand};
use model::shard::{Command, KeyCommand, Outcome, Rejection, TenantKeyStep};
use model::tenant::{ApiKey, KeyHash};
use tokio::time::Instant;

use crate::Service;
use crate::billing::ledgers::Ledgers;
use crate::core_parts::Core;
use crate::encryption::content::ContentError;
use crate::error::TryError;
use crate::node::local_node::LocalNode;
use crate::regions::homes::Homes;
use crate::regions::states::Regions;
use crate::routing::proposer::Proposer;
use crate::routing::router::Router;
use crate::sessions::names::Names;
use crate::tenancy::keys::ApiKeys;
use crate::tenancy::names::NameKeyQuery;
use crate::webhooks::endpoints::Endpoints;

/// How long each command or barrier may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// About how many bytes a piece of an export has.
const PIECE_BYTES: usize = 1 << 20;
/// Tenants that an export reads at a time.
const PAGE_TENANTS: usize = 256;
/// Size of an export's jobs for the worker threads: large enough to keep them off the threads that serve requests.
const WORK_BYTES: usize = usize::MAX;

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
        let mut batch = sessions::Batch::default();
        let mut ledgers: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for frame in frames {
            match frame {
                Frame::Chunk(tenant, session, chunk, data) => {
                    batch
                        .chunks
                        .push((SessionKey { tenant, session }, chunk, data));
                }
                Frame::Session(tenant, session, arrival) => {
                    batch
                        .sessions
                        .push((SessionKey { tenant, session }, arrival));
                }
                Frame::Overwrite => {
                    self.node.needs_format(Format::BACKUP_SERVICE)?;
                    batch.mode.overwrites = true;
                }
                Frame::Force => batch.mode.forces = true,
                Frame::ResolveLoss(id) => {
                    self.node.needs_format(Format::RECORDED_LOSSES)?;
                    let resolve = MetaCommand::DataLoss(DataLossCommand::Resolve(id));
                    self.node.meta()?.change(resolve).await?;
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
        Box::pin(self.restore_sessions(batch)).await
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
