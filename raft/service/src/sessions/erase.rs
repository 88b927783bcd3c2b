//! Erases sessions, reports how far an erasure is (its receipt), and restores deleted sessions.
//!
//! A session is erased in every region that its tenant may ever have used. The first region that takes the erasure
//! sends it to the others, until all have it (`moves/redirects.rs`). A whole tenant is erased in the meta group, and the
//! leaders of all shards follow (`key_rotation/`).
//!
//! A receipt is never stored. Each time, the shards are asked for the number of the erasure, and all nodes of their
//! regions whether their disks are rid of everything up to it (`purge_erased.rs`). A node that does not answer counts
//! as not confirmed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use interface::{Receipt, Refused};
use model::format::Format;
use model::id::{GroupId, NodeId, RegionId, SessionId, SessionKey, TenantId, Version};
use model::meta::MetaState;
use model::meta::records::{RecordMove, RecordPlace};
use model::shard::{Command, Erase, Location, MoveStep, Outcome, Rejection};
use model::tagged::Added;
use model::tenant::{Actor, Policy, slot_of};
use tokio::time::Instant;

use crate::core_parts::Core;
use crate::error::{NotReadyReason, TryError};
use crate::node::local_node::LocalNode;
use crate::regions::homes::{ALL_REGIONS_TIMEOUT, Homes};
use crate::regions::states::Regions;
use crate::routing::links::{Links, group_in_region};
use crate::routing::proposer::Proposer;
use crate::routing::router::Router;
use crate::routing::shards::Shard;
use crate::sessions::names::Names;
use crate::sessions::receipts::{ErasureQuery, PurgedAfterSplits, PurgedErasures};
use crate::tenancy::session_limits::SessionLimits;

/// Timeout for one region, before the next one is tried.
pub(crate) const REGION_TIMEOUT: Duration = Duration::from_secs(3);

/// Erases and undeletes sessions.
pub(crate) struct Erasures {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    regions: Arc<Regions>,
    homes: Arc<Homes>,
    proposer: Arc<Proposer>,
    session_limits: Arc<SessionLimits>,
    names: Arc<Names>,
}

impl Erasures {
    pub(crate) fn new(core: &Core, names: &Arc<Names>) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            regions: Arc::clone(&core.regions),
            homes: Arc::clone(&core.homes),
            proposer: Arc::clone(&core.proposer),
            session_limits: Arc::clone(&core.session_limits),
            names: Arc::clone(names),
        }
    }

    /// See [`interface::Sessions::erase`].
    pub(crate) async fn erase(
        &self,
        key: SessionKey,
        deadline: Instant,
    ) -> Result<Receipt, TryError> {
        let mut groups = self.regions.groups_for_session(&self.node.links()?, key)?;
        let erase = |notify_regions| {
            let session = key.session;
            Command::Erase(
                key.tenant,
                Erase::Session {
                    session,
                    notify_regions,
                },
            )
        };
        let notify_regions = groups.len() > 1;
        let mut end = Err(TryError::NotReady(NotReadyReason::Unreachable));
        for (place, group) in groups.iter().enumerate() {
            let until = deadline.min(Instant::now() + REGION_TIMEOUT);
            end = self
                .proposer
                .propose_accepted(*group, erase(notify_regions), until)
                .await;
            if end.is_ok() {
                groups.remove(place);
                break;
            }
        }
        end?;
        let until = Instant::now() + ALL_REGIONS_TIMEOUT;
        let others = groups.iter();
        // A region that does not answer now gets the erasure later.
        join_all(others.map(|group| self.proposer.propose_accepted(*group, erase(false), until)))
            .await;
        Ok(self
            .receipt(key.tenant, Some(key.session))
            .await?
            .unwrap_or_default())
    }

    /// See [`interface::Sessions::check_deleted`].
    pub(crate) async fn check_deleted(
        &self,
        key: SessionKey,
        versions: &[Version],
    ) -> Result<(), TryError> {
        let (mut deletion, mut silent) = (Version::ZERO, None);
        for location in self.homes.locations(key).await? {
            match location {
                Ok(Location::Deleted(None)) => return Ok(()),
                Ok(Location::Deleted(Some(version))) => deletion = deletion.max(version),
                // It was undeleted a moment ago.
                Ok(Location::Here(..)) => return Err(TryError::NotReady(NotReadyReason::Stale)),
                Ok(Location::Moved(_) | Location::Unknown) => {}
                Err(error) => silent = Some(error),
            }
        }
        // A tombstone that a redirect has made has the revision 0.
        let Some(revision) = deletion.revision.checked_sub(1) else {
            return silent.map_or(Ok(()), Err);
        };
        let current = Version::new(deletion.epoch, revision);
        if versions.contains(&current) || versions.contains(&deletion) {
            return Ok(());
        }
        Err(Refused::VersionMismatch { current }.into())
    }

    /// The receipt for the erasure of a session, or of a whole tenant. `None` if nothing was erased. It first
    /// removes the bindings of names that an erased session still has.
    pub(crate) async fn receipt(
        &self,
        tenant: TenantId,
        session: Option<SessionId>,
    ) -> Result<Option<Receipt>, TryError> {
        let links = self.node.links()?;
        let shards = || match session {
            Some(session) => self
                .regions
                .shards_for_session(&links, SessionKey { tenant, session }),
            None => {
                let mut shards = self.regions.shards_of(&links, tenant)?;
                if self.node.writes_format(Format::SEALED_NAMES)? {
                    // It may have the tenant's name key.
                    shards.push(self.regions.keys_group(tenant)?.into());
                }
                Ok(shards)
            }
        };
        let until = Instant::now() + ALL_REGIONS_TIMEOUT;
        let queried = self
            .router
            .query_each(&shards, &ErasureQuery { tenant, session }, until)
            .await?;
        let mut unaware = Vec::new();
        let (mut erased, mut pending, mut silent) = (Vec::new(), Vec::new(), None);
        for (Shard { group, .. }, queried) in queried {
            match queried {
                Ok(Some(number)) => erased.push((group, number)),
                queried => {
                    unaware.extend(queried.is_ok().then_some(group));
                    pending.push(group);
                    silent = queried.err().or(silent);
                }
            }
        }
        // The erasure of a tenant begins in the meta group, so the shards may not have it yet.
        if erased.is_empty() && session.is_some() {
            return silent.map_or(Ok(None), Err);
        }
        if let Some(session) = session {
            let until = Instant::now() + REGION_TIMEOUT;
            let key = SessionKey { tenant, session };
            for (group, number) in self.names.erase_bindings(key, until).await? {
                match number {
                    Ok(number) => erased.push((group, number)),
                    Err(_silent) => pending.push(group),
                }
            }
        }
        // The groups that had the tenant's names and keys before must be rid of them, too.
        let (map, place, moving) = self.node.read_meta(|view| {
            Ok((
                MetaState::load(view)?,
                RecordPlace::load(view, tenant)?,
                RecordMove::load(view, tenant)?,
            ))
        })?;
        erased.extend(place.into_iter().flat_map(|place| place.erasures));
        if let Some(session) = session.filter(|_| map.records.regions_changed.0 > 0) {
            // A region that has joined since has never heard of the erasure.
            let (erase, until) = (
                Command::Erase(
                    tenant,
                    Erase::Session {
                        session,
                        notify_regions: false,
                    },
                ),
                Instant::now() + ALL_REGIONS_TIMEOUT,
            );
            join_all(
                unaware
                    .iter()
                    .map(|group| self.proposer.propose_to_group(*group, &erase, until)),
            )
            .await;
        }
        pending.extend(moving.into_iter().flat_map(|moving| moving.from));
        Ok(Some(self.receipt_of(&links, &map, erased, pending).await))
    }

    /// Asks the nodes that may have had these erasures' groups. The `pending` groups have not taken theirs.
    async fn receipt_of(
        &self,
        links: &Links,
        map: &MetaState,
        erased: Vec<(GroupId, u64)>,
        pending: Vec<GroupId>,
    ) -> Receipt {
        let regions: BTreeSet<_> = pending
            .into_iter()
            .flat_map(|group| map.voting_regions(group))
            .collect();
        let mut by_region: BTreeMap<RegionId, Vec<(GroupId, u64)>> = BTreeMap::new();
        for (group, number) in erased {
            for region in map.regions_of(group) {
                by_region.entry(region).or_default().push((group, number));
            }
        }
        let asked = by_region.into_iter().flat_map(|(region, groups)| {
            let nodes = links.directory.nodes_of(region).into_iter();
            let table = links.directory.shard_table(region);
            let shards = table
                .filter(|table| !table.splits().is_empty())
                .map(|table| table.shards());
            nodes.map(move |node| self.unless_purged(node, shards, groups.clone()))
        });
        let nodes = join_all(asked).await.into_iter().flatten().collect();
        Receipt {
            regions: regions.into_iter().collect(),
            nodes,
        }
    }

    /// Returns the node if its disk may still have what was erased, or if it does not answer. `shards` is the number
    /// of its region's shards, if any was split.
    async fn unless_purged(
        &self,
        node: NodeId,
        shards: Option<u16>,
        erasures: Vec<(GroupId, u64)>,
    ) -> Option<NodeId> {
        let count = u32::try_from(erasures.len()).unwrap_or(u32::MAX);
        let ask = PurgedErasures(erasures);
        let gone = match shards {
            Some(shards) => {
                self.router
                    .request_any_node(&*self.node, node, &PurgedAfterSplits(shards, ask))
                    .await
            }
            None => self.router.request_any_node(&*self.node, node, &ask).await,
        };
        (gone != Ok(count)).then_some(node)
    }

    /// See [`interface::Sessions::undelete`]. Asks all regions: the session ended in its last home, and its birth
    /// region may have dropped the pointer to it. Also returns whether the session was back already.
    pub(crate) async fn undelete(
        &self,
        key: SessionKey,
        policy: Policy,
        by: Option<&Actor>,
        deadline: Instant,
    ) -> Result<(Version, bool), TryError> {
        let mut slot_shard = None;
        if policy.session_limit.is_some() {
            slot_shard = self
                .session_limits
                .count(key.tenant, &policy, deadline)
                .await?;
        }
        let mut end = TryError::from(Refused::NotFound);
        for group in self.regions.groups_for_session(&self.node.links()?, key)? {
            let until = deadline.min(Instant::now() + REGION_TIMEOUT);
            match self
                .undelete_in(group, key, policy, by, slot_shard, until)
                .await
            {
                Ok(Outcome::Written {
                    version, replayed, ..
                }) => {
                    if let Some(region) = group.region() {
                        self.homes
                            .home_cache
                            .learn(key.session, region, version.epoch);
                        self.redirect_birth_region(key, region, version.epoch).await;
                    }
                    return Ok((version, replayed));
                }
                Ok(Outcome::Rejected(Rejection::SessionLimit { cap })) => {
                    return Err(Refused::SessionLimit { cap }.into());
                }
                Ok(Outcome::Rejected(
                    Rejection::NotFound | Rejection::Moved(_) | Rejection::Sealed,
                )) => {}
                Ok(_) => end = TryError::Unknown,
                Err(error @ TryError::Refused(Refused::SessionLimit { .. })) => return Err(error),
                Err(error) => end = error,
            }
        }
        Err(end)
    }

    /// Tells a session's birth region that the session lives again in `home`. Until it knows, it answers "not found" to
    /// all other nodes. If it does not answer now, it learns this later (`moves/redirects.rs`).
    async fn redirect_birth_region(&self, key: SessionKey, home: RegionId, epoch: u32) {
        let birth = key.session.birth_region();
        if birth == home || self.regions.is_lost(birth) {
            return;
        }
        let step = MoveStep::Redirect {
            home: Some(home),
            epoch,
            expires: false,
            lost: Vec::new(),
        };
        let command = Command::Move(key.tenant, key.session, step);
        let sent = async {
            let group = group_in_region(&self.node.links()?, key.session, birth)?;
            let until = Instant::now() + ALL_REGIONS_TIMEOUT;
            self.proposer.propose_accepted(group, command, until).await
        };
        if let Err(error) = Box::pin(sent).await {
            tracing::debug!(%error, "the birth region does not know of an undeletion yet");
        }
    }

    /// Undeletes a session in one group. `slot_shard` enforces the tenant's limit of live sessions, if it has to count
    /// other shards.
    async fn undelete_in(
        &self,
        group: GroupId,
        key: SessionKey,
        policy: Policy,
        by: Option<&Actor>,
        slot_shard: Option<GroupId>,
        deadline: Instant,
    ) -> Result<Outcome, TryError> {
        let is_audited = by.is_some() && self.node.writes_format(Format::SESSION_EVENTS)?;
        let with_limit = |session_limit| Command::Undelete {
            tenant: key.tenant,
            session: key.session,
            by: Added(by.filter(|_| is_audited).map(Actor::for_audit)),
            policy: Policy {
                session_limit,
                ..policy
            },
        };
        let propose = |limit| {
            let command = with_limit(limit);
            Box::pin(async move {
                self.proposer
                    .propose_to_group(group, &command, deadline)
                    .await
            })
        };
        // A split may part any other slot from the tenant's before the command is applied.
        let has_tenants_slot = key.session.slot() == slot_of(key.tenant);
        let slot_shard = slot_shard
            .filter(|slot_shard| !has_tenants_slot || slot_shard.region() != group.region());
        let (Some(slot_shard), Some(limit)) = (slot_shard, policy.session_limit) else {
            return propose(policy.session_limit).await;
        };
        // With a limit of 0, a group only says whether it could undelete the session.
        let mut outcome = propose(Some(0)).await;
        if matches!(
            outcome,
            Ok(Outcome::Rejected(Rejection::SessionLimit { .. }))
        ) {
            self.session_limits
                .reserve(slot_shard, key, limit, deadline)
                .await?;
            outcome = propose(None).await;
        } else if !matches!(outcome, Ok(Outcome::Written { .. })) {
            return outcome;
        }
        // An earlier try may have left the reservation of a session that is live.
        if matches!(outcome, Ok(_) | Err(TryError::Refused(_))) {
            self.session_limits.release(slot_shard, key).await;
        }
        outcome
    }
}
