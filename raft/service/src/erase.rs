//! Erases sessions, reports how far an erasure is (its receipt), and restores deleted sessions.
//!
//! A session is erased in every region that its tenant may ever have used. The first region that takes the erasure
//! sends it to the others, until all have it (`redirects.rs`). A whole tenant is erased in the meta group, and the
//! leaders of all shards follow (`rotate.rs`).
//!
//! A receipt is never stored. Each time, the shards are asked for the number of the erasure, and all nodes of their
//! regions whether their disks are rid of everything up to it (`purge_erased.rs`). A node that does not answer counts
//! as not confirmed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use model::format::Format;
use model::id::{GroupId, NodeId, RegionId, SessionId, SessionKey, TenantId, Version};
use model::placement;
use model::service::{Receipt, Refused};
use model::shard::{Command, Erase, Location, Outcome, Rejection};
use model::tenant::Policy;
use tokio::time::Instant;

use crate::Inner;
use crate::error::{NotReadyReason, TryError};
use crate::route::Links;
use crate::wire::{NodeRequest, Query, QueryReply};

/// Timeout for one region, before the next one is tried.
const REGION_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for asking all regions at once. An erasure is answered after it, even if a region does not have it yet.
const ALL_REGIONS_TIMEOUT: Duration = Duration::from_secs(1);

const fn region_of(group: GroupId) -> Option<RegionId> {
    match group {
        GroupId::Shard(region, _) => Some(region),
        GroupId::Meta => None,
    }
}

impl Inner {
    /// The groups that may store something of a session, this region's first.
    pub(super) fn groups_for_session(
        &self,
        links: &Links,
        SessionKey { tenant, session }: SessionKey,
    ) -> Result<Vec<GroupId>, TryError> {
        let residency = self.residency(links, tenant)?;
        let reaches = |region| residency.as_ref().is_none_or(|it| it.may_have_data(region));
        let regions = links.directory.regions().into_iter();
        let regions = regions.filter(|(region, _)| reaches(*region));
        let mut regions: Vec<RegionId> = regions.map(|(region, _)| region).collect();
        regions.sort_by_key(|region| *region != self.region);
        let groups = regions.into_iter();
        groups
            .map(|region| Self::group_in_region(links, session, region))
            .collect()
    }

    /// See [`model::service::Sessions::is_known`].
    pub(super) async fn knows(
        &self,
        SessionKey { tenant, session }: SessionKey,
    ) -> Result<bool, TryError> {
        let groups = self.groups_for_session(&self.links()?, SessionKey { tenant, session })?;
        let until = Instant::now() + ALL_REGIONS_TIMEOUT;
        let query =
            |group: &GroupId| self.query_group(*group, Query::Location(tenant, session), until);
        let queried = join_all(groups.iter().map(query)).await;
        let unknown = |queried| matches!(queried, Ok(QueryReply::Location(Location::Unknown)));
        // A region that does not answer may know the session.
        Ok(!queried.into_iter().all(unknown))
    }

    /// See [`model::service::Sessions::erase`].
    pub(super) async fn erase(
        &self,
        key: SessionKey,
        deadline: Instant,
    ) -> Result<Receipt, TryError> {
        let mut groups = self.groups_for_session(&self.links()?, key)?;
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
        let (notify_regions, mut end) = (
            groups.len() > 1,
            Err(TryError::NotReady(NotReadyReason::Unreachable)),
        );
        for (place, group) in groups.iter().enumerate() {
            let until = deadline.min(Instant::now() + REGION_TIMEOUT);
            end = self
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
        join_all(others.map(|group| self.propose_accepted(*group, erase(false), until))).await;
        Ok(self
            .receipt(key.tenant, Some(key.session))
            .await?
            .unwrap_or_default())
    }

    /// Sends the erasure of a session to the other regions. `silent`: regions that have not answered in this round.
    pub(super) async fn send_erasure(
        &self,
        key: SessionKey,
        silent: &mut BTreeSet<RegionId>,
    ) -> Result<(), TryError> {
        let session = key.session;
        let erase = Erase::Session {
            session,
            notify_regions: false,
        };
        let mut end = Ok(());
        for group in self.groups_for_session(&self.links()?, key)? {
            let region = region_of(group).filter(|region| *region != self.region);
            let Some(region) = region else { continue };
            if silent.contains(&region) {
                end = Err(TryError::NotReady(NotReadyReason::Unreachable));
                continue;
            }
            let command = Command::Erase(key.tenant, erase);
            if let Err(error) = self
                .propose_accepted(group, command, Instant::now() + REGION_TIMEOUT)
                .await
            {
                silent.insert(region);
                end = Err(error);
            }
        }
        end?;
        self.finish_redirect(key, true).await
    }

    /// The receipt for the erasure of a session, or of a whole tenant. `None` if nothing was erased. It first
    /// removes the bindings of names that an erased session still has.
    pub(super) async fn receipt(
        &self,
        tenant: TenantId,
        session: Option<SessionId>,
    ) -> Result<Option<Receipt>, TryError> {
        let links = self.links()?;
        let groups = match session {
            Some(session) => self.groups_for_session(&links, SessionKey { tenant, session })?,
            None => {
                let mut groups = self.shards_of(&links, tenant)?;
                if self.read_meta(Format::load)? >= Format::SEALED_NAMES {
                    // The directory may have the tenant's name key.
                    groups.push(placement::directory_group(self.ledger_region_of(tenant)?));
                }
                groups
            }
        };
        let until = Instant::now() + ALL_REGIONS_TIMEOUT;
        let queries = groups.iter();
        let queries =
            queries.map(|group| self.query_group(*group, Query::Erasure(tenant, session), until));
        let queried = join_all(queries).await;
        let (mut regions, mut silent) = (BTreeSet::new(), None);
        let mut erased: BTreeMap<RegionId, Vec<(GroupId, u64)>> = BTreeMap::new();
        for (group, queried) in groups.into_iter().zip(queried) {
            let Some(region) = region_of(group) else {
                continue;
            };
            match queried {
                Ok(QueryReply::Erasure(Some(number))) => {
                    erased.entry(region).or_default().push((group, number));
                }
                queried => {
                    regions.insert(region);
                    silent = queried.err().or(silent);
                }
            }
        }
        // The erasure of a tenant begins in the meta group, so the shards may not have it yet.
        if erased.is_empty() && (session.is_some() || silent.is_some()) {
            return silent.map_or(Ok(None), Err);
        }
        if let Some(session) = session {
            let until = Instant::now() + ALL_REGIONS_TIMEOUT;
            let key = SessionKey { tenant, session };
            for (group, number) in self.erase_bindings(key, until).await? {
                match (region_of(group), number) {
                    (Some(region), Ok(number)) => {
                        erased.entry(region).or_default().push((group, number));
                    }
                    (region, _) => regions.extend(region),
                }
            }
        }
        let asked = erased.into_iter().flat_map(|(region, groups)| {
            let nodes = links.directory.nodes_of(region).into_iter();
            nodes.map(move |node| (node, groups.clone()))
        });
        let asked = asked.map(|(node, groups)| self.unless_purged(&links, node, groups));
        let nodes = join_all(asked).await.into_iter().flatten().collect();
        Ok(Some(Receipt {
            regions: regions.into_iter().collect(),
            nodes,
        }))
    }

    /// Returns the node if its disk may still have what was erased, or if it does not answer.
    async fn unless_purged(
        &self,
        links: &Links,
        node: NodeId,
        erasures: Vec<(GroupId, u64)>,
    ) -> Option<NodeId> {
        let count = u32::try_from(erasures.len()).unwrap_or(u32::MAX);
        let ask = NodeRequest::PurgedErasures(erasures);
        let gone = match node == links.directory.me() {
            true => self.handle_node_request(&ask).await,
            false => self.request_node(node, ask).await,
        };
        (gone != Ok(count)).then_some(node)
    }

    /// See [`model::service::Sessions::undelete`]. Asks all regions: the session ended in its last home, and its birth
    /// region may have dropped the pointer to it. Also returns whether the session was back already.
    pub(super) async fn undelete(
        &self,
        key: SessionKey,
        policy: Policy,
        deadline: Instant,
    ) -> Result<(Version, bool), TryError> {
        let SessionKey { tenant, session } = key;
        let command = Command::Undelete {
            tenant,
            session,
            policy,
        };
        let mut end = TryError::from(Refused::NotFound);
        for group in self.groups_for_session(&self.links()?, key)? {
            let until = deadline.min(Instant::now() + REGION_TIMEOUT);
            match self.propose_to_group(group, &command, until).await {
                Ok(Outcome::Written {
                    version, replayed, ..
                }) => {
                    if let Some(region) = region_of(group) {
                        self.home_cache.learn(session, region, version.epoch);
                    }
                    return Ok((version, replayed));
                }
                Ok(Outcome::Rejected(Rejection::SessionLimit { cap })) => {
                    return Err(Refused::SessionLimit { cap }.into());
                }
                Ok(Outcome::Rejected(Rejection::NotFound | Rejection::Moved(_))) => {}
                Ok(_) => end = TryError::Unknown,
                Err(error) => end = error,
            }
        }
        Err(end)
    }
}
