//! Restores the sessions of a backup, and compares them with the cluster's.
//!
//! Of two states of a session, and of two sessions with one name, the one that was written later wins, unless the restore
//! overwrites. An erased session stays erased. Before format 15, whatever the cluster has wins.

use std::collections::BTreeSet;

use bincode::{Decode, Encode};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use interface::{Failure, Refused};
use model::backup::{Comparison, Difference, Frame};
use model::codec::Blob;
use model::format::Format;
use model::id::{ChunkId, GroupId, RegionId, SessionKey, Slot, TenantId};
use model::name::SessionName;
use model::shard::records::RecordStep;
use model::shard::{
    Command, Holding, Outcome, Rejection, Replacement, ReplicationStep, SessionTransfer, TenantKeys,
};
use model::tagged::Added;
use model::time::UnixMillis;

use super::guard::{CheckedRestore, RestoreGuardQuery};
use super::{Backups, STEP_TIMEOUT};
use crate::Service;
use crate::encryption::content::open_summary;
use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::routing::deadline::deadline_in;
use crate::routing::links::group_in_region;
use crate::routing::router::query::{GroupQuery, Queried};

/// Sessions, or chunks of bodies, that are restored at a time.
const CONCURRENT_COMMANDS: usize = 256;
/// Most pointers that lead to a session's region.
const MAX_HOPS: usize = 8;
/// How often a session is checked again because it was written between its check and its restore.
const MAX_ATTEMPTS: usize = 8;

/// The sessions of one request.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) chunks: Vec<(SessionKey, ChunkId, Blob)>,
    pub(super) sessions: Vec<(SessionKey, Box<SessionTransfer>)>,
    pub(super) mode: Mode,
}

/// What a restore may replace.
#[derive(Clone, Copy, Default)]
pub(super) struct Mode {
    /// Later writes and deletions.
    pub(super) overwrites: bool,
    /// Even those after a refresh.
    pub(super) forces: bool,
}

/// The caller sends the batch again.
fn undecided(_: Failure) -> TryError {
    TryError::NotReady(NotReadyReason::NoQuorum)
}

impl Service {
    /// Compares each [`Frame::Session`] with the cluster, in order. It changes nothing. With a [`Frame::Overwrite`],
    /// it also looks for spent tokens.
    ///
    /// # Errors
    /// [`Refused::Invalid`] on an edge and before format 15. Others if a session's region does not answer.
    pub fn compare_backup(
        &self,
        frames: Vec<Frame>,
    ) -> BoxFuture<'_, Result<Vec<Comparison>, Failure>> {
        Box::pin(async move {
            self.parts
                .backups
                .compare(frames)
                .await
                .map_err(|error| error.into_failure(false))
        })
    }
}

impl Backups {
    async fn compare(&self, frames: Vec<Frame>) -> Result<Vec<Comparison>, TryError> {
        self.node.refuse_on_edge()?;
        if !self.node.writes_format(Format::BACKUP_SERVICE)? {
            return Err(Refused::Invalid(
                "the cluster still writes an older format: run `pspd cluster upgrade`".to_owned(),
            )
            .into());
        }
        self.node.meta()?.barrier(STEP_TIMEOUT).await?;
        let (mut each, overwrites) = (Vec::new(), frames.contains(&Frame::Overwrite));
        for frame in frames {
            if let Frame::Session(tenant, session, backup) = frame {
                each.push(Box::pin(self.compare_session(
                    SessionKey { tenant, session },
                    backup,
                    overwrites,
                )));
            }
        }
        stream::iter(each)
            .buffered(CONCURRENT_COMMANDS)
            .try_collect()
            .await
    }

    async fn compare_session(
        &self,
        key: SessionKey,
        backup: Box<SessionTransfer>,
        overwrites: bool,
    ) -> Result<Comparison, TryError> {
        let (name, is_known) = (
            self.name_in(key, &backup)?,
            self.node.tenant(key.tenant)?.is_some(),
        );
        let (home, holding) = if is_known {
            self.find(key).await?
        } else {
            (key.session.birth_region(), Holding::Missing)
        };
        let found = holding.compare(key, &backup);
        let checked = if overwrites {
            self.check_tokens(key, home, &backup, found).await?
        } else {
            None
        };
        let holder = match &name {
            Some(name) if is_known && holding != Holding::Erased => {
                self.holder(key.tenant, name).await?
            }
            _ => None,
        };
        Ok(Comparison {
            name: name.map(|name| name.as_str().to_owned()),
            found,
            has_spent_token: checked.is_some_and(|checked| checked.has_spent_token),
            name_holder: holder.map(|(holder, _)| holder.session.to_string()),
            has_newer_namesake: holder
                .is_some_and(|(holder, updated)| holder != key && updated >= backup.live.updated),
        })
    }

    /// Returns the number of sessions that have changed.
    pub(super) async fn restore_sessions(&self, batch: Batch) -> Result<u64, TryError> {
        let mut sessions = Vec::new();
        self.check_tenants_exist(batch.sessions.iter().map(|(key, _)| key.tenant).collect())
            .await?;
        for (key, backup) in batch.sessions {
            let name = self.name_in(key, &backup)?;
            sessions.push(Box::pin(
                self.restore_session(key, backup, name, batch.mode),
            ));
        }
        // A body comes after the chunks that it refers to.
        stream::iter(batch.chunks)
            .map(Ok)
            .try_for_each_concurrent(CONCURRENT_COMMANDS, |(key, chunk, data)| {
                Box::pin(self.restore_chunk(key, chunk, data))
            })
            .await?;
        // A refused session does not keep the others from being restored, and hides no failure of theirs.
        let (mut changed, mut refusal) = (0, None);
        let mut results = stream::iter(sessions).buffer_unordered(CONCURRENT_COMMANDS);
        while let Some(result) = results.try_next().await? {
            match result {
                Ok(count) => changed += count,
                Err(spent) => refusal = Some(spent),
            }
        }
        refusal.map_or(Ok(changed), |refusal| Err(refusal.into()))
    }

    /// Stores a chunk in its session's shard. A shard also takes one after it has given the session's slot away, and the
    /// session may come in a later request. So the chunk counts as stored only if the shard still has the slot afterwards:
    /// any later child then inherits it.
    async fn restore_chunk(
        &self,
        key: SessionKey,
        chunk: ChunkId,
        data: Blob,
    ) -> Result<(), TryError> {
        let mut stored_in = None;
        for _ in 0..MAX_HOPS {
            let (home, holding) = self.find(key).await?;
            if holding == Holding::Erased {
                return Ok(());
            }
            let group = self.group(key, home)?;
            if stored_in.replace(group) == Some(group) {
                return Ok(());
            }
            let put = Command::PutChunk {
                tenant: key.tenant,
                chunk,
                data: data.clone(),
            };
            self.propose(key, home, put).await?;
        }
        Err(TryError::NotReady(NotReadyReason::Moving))
    }

    /// Checks a restore over a later write or a deletion. `None` if there is nothing to check.
    async fn check_tokens(
        &self,
        key: SessionKey,
        home: RegionId,
        backup: &SessionTransfer,
        found: Difference,
    ) -> Result<Option<CheckedRestore>, TryError> {
        if !matches!(found, Difference::Changed | Difference::Deleted)
            || !self.node.writes_format(Format::RECORDED_LOSSES)?
        {
            return Ok(None);
        }
        let (group, query) = (self.group(key, home)?, RestoreGuardQuery::new(key, backup));
        Box::pin(self.router.query(group, query, deadline_in(STEP_TIMEOUT))).await
    }

    /// The inner error refuses a spent token.
    async fn restore_session(
        &self,
        key: SessionKey,
        mut backup: Box<SessionTransfer>,
        name: Option<SessionName>,
        mode: Mode,
    ) -> Result<Result<u64, Refused>, TryError> {
        let updated = (!mode.overwrites).then_some(backup.live.updated);
        backup.prepare_restore(self.node.clock.now());
        let mut attempts = 0..MAX_ATTEMPTS;
        let changed = loop {
            attempts.next().ok_or(TryError::Unknown)?;
            let (home, holding) = self.find(key).await?;
            if let Holding::Elsewhere(gone) = holding {
                let step = RecordStep::DropPointer(key, vec![gone]);
                self.propose(key, home, Command::Records(Box::new(step)))
                    .await?;
            }
            let found = match holding.compare(key, &backup) {
                Difference::Erased => return Ok(Ok(0)),
                Difference::Missing => {
                    let restore = Command::Restore(key.tenant, key.session, home, backup);
                    break self.propose(key, home, restore).await?;
                }
                found if found.is_replaced(mode.overwrites) => found,
                _ => break 0,
            };
            let mut step = Box::new(Replacement {
                key,
                home,
                backup: (*backup).clone(),
                checked: Added(None),
                overwrites: mode.overwrites,
                policy: self.names.policy_of(key.tenant)?,
            });
            if let Some(checked) = self.check_tokens(key, home, &backup, found).await? {
                if checked.has_spent_token && !mode.forces {
                    return Ok(Err(Refused::Invalid(format!(
                        "a refresh may have spent the backup's token of session {}: --force restores it anyway",
                        key.session
                    ))));
                }
                (step.checked.0, step.backup.live.sharing.0) =
                    (Some(checked.replaced), checked.sharing);
            }
            let replace = Command::Replicate(ReplicationStep::Replace(step));
            if self.propose(key, home, replace).await? > 0 {
                break 1;
            }
        };
        if let Some(name) = name {
            Box::pin(self.restore_name(key, &name, updated)).await?;
        }
        Ok(Ok(changed))
    }

    /// Binds a restored session's name: a backup has no bindings. Another session keeps it if it was written after `updated`.
    async fn restore_name(
        &self,
        key: SessionKey,
        name: &SessionName,
        updated: Option<UnixMillis>,
    ) -> Result<(), TryError> {
        let until = deadline_in(STEP_TIMEOUT);
        if let Some((holder, written)) = self.holder(key.tenant, name).await?
            && holder != key
            && updated.is_none_or(|updated| written < updated)
            && self
                .names
                .current_name(key, until)
                .await
                .map_err(undecided)?
                .as_ref()
                == Some(name)
        {
            self.names
                .take_name(holder, name, until)
                .await
                .map_err(undecided)?;
        }
        self.names
            .reconcile_name(key, until)
            .await
            .map(drop)
            .map_err(undecided)
    }

    /// The session that has a name, and the time of its last write.
    async fn holder(
        &self,
        tenant: TenantId,
        name: &SessionName,
    ) -> Result<Option<(SessionKey, UnixMillis)>, TryError> {
        let Some(key) = Box::pin(self.names.holder(tenant, name, deadline_in(STEP_TIMEOUT)))
            .await
            .map_err(undecided)?
        else {
            return Ok(None);
        };
        Ok(match self.find(key).await?.1 {
            Holding::Live { updated, .. } => Some((key, updated)),
            _ => None,
        })
    }

    /// The region that has a session, or is to get it, and what it has. It is `Elsewhere` only in a region that is gone.
    async fn find(&self, key: SessionKey) -> Result<(RegionId, Holding), TryError> {
        let mut home = key.session.birth_region();
        if self
            .node
            .tenant(key.tenant)?
            .is_some_and(|record| record.erased.is_some())
        {
            return Ok((home, Holding::Erased));
        }
        if !self.node.writes_format(Format::BACKUP_SERVICE)? {
            return Ok((home, Holding::Missing));
        }
        let mut first = None;
        for _ in 0..MAX_HOPS {
            if self.regions.is_gone(home) || self.regions.is_lost(home) {
                home = match (Box::pin(self.homes.locate(key)).await?, first) {
                    (Some((home, _)), _) => home,
                    (None, _) if self.regions.is_lost(home) => home,
                    (None, Some(first)) => return Ok((first, Holding::Elsewhere(home))),
                    (None, None) => self.regions.ledger_region_of(key.tenant)?,
                };
            }
            match self
                .router
                .query(
                    self.group(key, home)?,
                    HoldingQuery(key),
                    deadline_in(STEP_TIMEOUT),
                )
                .await?
            {
                Holding::Elsewhere(next) => (first, home) = (first.or(Some(home)), next),
                holding => return Ok((home, holding)),
            }
        }
        Err(TryError::NotReady(NotReadyReason::Moving))
    }

    fn group(&self, key: SessionKey, region: RegionId) -> Result<GroupId, TryError> {
        group_in_region(&self.node.links()?, key.session, region).map_err(|_unknown| {
            Refused::Invalid(format!("this cluster has no region {}", region.get())).into()
        })
    }

    async fn propose(
        &self,
        key: SessionKey,
        region: RegionId,
        command: Command,
    ) -> Result<u64, TryError> {
        match Box::pin(self.proposer.propose_to_group(
            self.group(key, region)?,
            &command,
            deadline_in(STEP_TIMEOUT),
        ))
        .await?
        {
            Outcome::Done { changed } => Ok(u64::from(changed)),
            // The session's tenant was erased since.
            Outcome::Rejected(Rejection::Erased) => Ok(0),
            Outcome::Rejected(Rejection::Invalid(why)) => Err(Refused::Invalid(why).into()),
            _ => Err(TryError::Unknown),
        }
    }

    /// The name of a session in a backup. Fails if the session does not open, or the cluster's format lacks a part of it.
    fn name_in(
        &self,
        key: SessionKey,
        backup: &SessionTransfer,
    ) -> Result<Option<SessionName>, TryError> {
        // A key in transport form needs none of the tenant's keys.
        let opened = self
            .node
            .keys
            .open_session_key(&TenantKeys::default(), key, &backup.key.0)
            .map_err(crate::routing::proposer::open_error)?;
        let summary = open_summary(&opened, key, &backup.live.summary)?;
        for (has_it, format) in [
            (summary.creator_tag.is_some(), Format::CREATOR_TAGS),
            (summary.unique_name.is_some(), Format::SESSION_NAMES),
            (
                backup.has_equal_versions() || backup.has_notes(),
                Format::VERSION_LISTS,
            ),
            (backup.has_sharing(), Format::SHARING),
        ] {
            if has_it {
                self.node.needs_format(format)?;
            }
        }
        Ok(summary.unique_name)
    }

    /// Refuses sessions of unknown tenants: the next new tenant could get such a tenant's number, and with it the
    /// sessions.
    async fn check_tenants_exist(&self, tenants: BTreeSet<TenantId>) -> Result<(), TryError> {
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
}

/// What a shard has of a session. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct HoldingQuery(SessionKey);

impl GroupQuery for HoldingQuery {
    const NUMBER: u8 = 83;
    type Answer = Holding;
    type Part = LocalNode;

    fn slot(&self) -> Option<Slot> {
        Some(self.0.session.slot())
    }

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<Holding, TryError> {
        Ok(Holding::load(&at.view, self.0)?)
    }
}
