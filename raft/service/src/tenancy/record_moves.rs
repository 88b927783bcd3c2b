//! Moves tenants' own records to the record groups that this node leads (`model::shard::records`).
//!
//! The driver keeps nothing in memory. A new leader repeats each step, and continues at the positions that its group has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use futures::future::{select_ok, try_join_all};
use futures::stream::FuturesUnordered;
use model::codec::{self, Blob};
use model::format::Format;
use model::id::{GroupId, NodeId, RegionId, SessionId, SessionKey, TenantId};
use model::meta::records::{OF_ALL_REGIONS, RecordCommand, RecordMove, RecordPlace};
use model::meta::{MetaCommand, MetaState};
use model::service::Refused;
use model::shard::records::{Custody, MoveAction, Page, Position, RecordStep};
use model::shard::{Command, Outcome, ShardHead};
use model::state::Key;
use raft_api::shard::ShardGroup;
use tokio::time::sleep;

use crate::core_parts::Core;
use crate::encryption::tenant_keys::tenant_keys;
use crate::error::{NotReadyReason, TryError};
use crate::node::background::{Job, Turn, next_ended};
use crate::node::local_node::LocalNode;
use crate::node::view::View;
use crate::routing::deadline::{deadline_in, time_left};
use crate::routing::proposer::Proposer;
use crate::routing::retry::retry_pause;
use crate::routing::router::Router;
use crate::routing::router::query::{GroupQuery, LARGE_QUERY, NodeRequest, Queried};

/// Tenants that a node moves at a time.
const CONCURRENT_MOVES: usize = 16;
/// Moves that are read in a round.
const PAGE_MOVES: usize = 256;
/// Timeout for one step.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// Drives the moves of tenants' own records.
pub(crate) struct RecordMoves {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    proposer: Arc<Proposer>,
}

/// The nodes that should have a replica of a record group, outside lost regions.
fn living_keepers(map: &MetaState, group: GroupId) -> impl Iterator<Item = (NodeId, RegionId)> {
    let nodes = map
        .nodes
        .iter()
        .map(|(node, record)| (*node, record.region));
    nodes.filter(move |(node, region)| !map.is_lost(*region) && map.keeps_records(group, *node))
}

impl RecordMoves {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            node: Arc::clone(&core.node),
            router: Arc::clone(&core.router),
            proposer: Arc::clone(&core.proposer),
        }
    }

    /// Runs until the service is closed. Moves take turns, so one that waits for a region delays the others little.
    pub(crate) async fn move_records(&self) {
        let mut rounds = Job::MoveRecords.rounds(&self.node);
        let (mut under_way, mut tenants, mut next) =
            (FuturesUnordered::new(), BTreeSet::new(), TenantId(0));
        while let Some(turn) = rounds.next_or(next_ended(&mut under_way)).await {
            if let Turn::Event(tenant) = turn {
                tenants.remove(&tenant);
                continue;
            }
            let led = self.node.led_record_groups().unwrap_or_default();
            if led.is_empty() {
                continue;
            }
            let page = self
                .node
                .read_meta(|view| RecordMove::page(view, next, PAGE_MOVES))
                .unwrap_or_default();
            next = page
                .get(PAGE_MOVES - 1)
                .map_or(TenantId(0), |last| last.tenant);
            for moving in page {
                if tenants.len() >= CONCURRENT_MOVES {
                    next = moving.tenant;
                    break;
                }
                if let Some(group) = led.iter().find(|group| group.id() == moving.to).cloned()
                    && tenants.insert(moving.tenant)
                {
                    under_way.push(async move {
                        if let Err(error) = self.drive(&group, &moving).await {
                            tracing::info!(tenant = moving.tenant.0, %error, "a tenant's records have not moved yet: it is tried again");
                        }
                        moving.tenant
                    });
                }
            }
        }
    }

    /// Runs until the service is closed. The leader of the first record group drives [`model::meta::record_spread`].
    pub(crate) async fn spread_records(&self) {
        let mut rounds = Job::SpreadRecords.rounds(&self.node);
        while rounds.next().await {
            if let Err(error) = self.spread_next().await {
                tracing::debug!(%error, "tenants are not spread over record groups yet: it is tried again");
            }
        }
    }

    async fn spread_next(&self) -> Result<(), TryError> {
        let first = self.node.links()?.directory.local_replica(OF_ALL_REGIONS);
        if first.is_some_and(|group| group.is_leader())
            && self.node.writes_format(Format::SPREAD_RECORDS)?
            && let Some(command) = self
                .node
                .read_meta(|view| MetaState::load(view)?.next_spread(view))?
        {
            self.node
                .meta()?
                .change(MetaCommand::Records(command))
                .await?;
        }
        Ok(())
    }

    async fn drive(
        &self,
        group: &Arc<dyn ShardGroup>,
        moving: &RecordMove,
    ) -> Result<(), TryError> {
        let sources = || moving.from.iter().copied();
        // An old group that was read to its end may be lost by now.
        let custody = Custody::load(&View::of(group)?, moving.tenant)?;
        let unread: Vec<_> = sources()
            .filter(|from| {
                custody
                    .as_ref()
                    .is_none_or(|custody| custody.position(moving.number, *from) != Position::End)
            })
            .collect();
        let unread = || unread.iter().copied();
        try_join_all(unread().map(|from| async move {
            self.step(
                from,
                moving,
                MoveAction::Leave {
                    from,
                    to: moving.to,
                },
            )
            .await?;
            self.copy(group, moving, from).await
        }))
        .await?;
        if unread().next().is_some() {
            self.until_kept_elsewhere(moving.to).await?;
        }
        // Requests for the records wait from here until the group has opened them.
        try_join_all(unread().map(|from| async move {
            self.step(from, moving, MoveAction::Freeze).await?;
            self.copy(group, moving, from).await
        }))
        .await?;
        self.step(moving.to, moving, MoveAction::Open(moving.from.clone()))
            .await?;
        if !Custody::load(&View::of(group)?, moving.tenant)?
            .is_some_and(|custody| custody.has_arrived())
        {
            return Err(TryError::records_moved(None));
        }
        let meta = self.node.meta()?;
        if self
            .node
            .read_meta(|view| RecordPlace::load(view, moving.tenant))?
            .is_none_or(|place| place.moves < moving.number)
        {
            meta.change(MetaCommand::Records(RecordCommand::Switch(moving.clone())))
                .await?;
        }
        let erasures = try_join_all(sources().map(|from| async move {
            if self.is_given_up(from)? {
                return Ok((from, 0));
            }
            while self.step(from, moving, MoveAction::Clear).await? > 0 {}
            let count = self
                .router
                .query(from, ErasureCountQuery, deadline_in(STEP_TIMEOUT))
                .await?;
            Ok::<_, TryError>((from, count))
        }))
        .await?;
        let erasures: BTreeMap<_, _> = erasures
            .into_iter()
            .filter(|(_, count)| *count > 0)
            .collect();
        meta.change(MetaCommand::Records(RecordCommand::Finish(
            moving.clone(),
            erasures,
        )))
        .await?;
        meta.barrier(STEP_TIMEOUT).await?;
        if self
            .node
            .tenant(moving.tenant)?
            .is_some_and(|tenant| tenant.erased.is_some())
        {
            self.node.keys_changed.notify_one();
        }
        tracing::info!(tenant = moving.tenant.0, group = %moving.to, "a tenant's records have moved");
        Ok(())
    }

    fn is_given_up(&self, group: GroupId) -> Result<bool, TryError> {
        Ok(self.node.read_meta(MetaState::load)?.is_given_up(group))
    }

    /// The node that has the most of a group that is given up, if any has a replica. All must answer, so that every driver
    /// reads the same state.
    async fn newest_replica(&self, group: GroupId) -> Result<Option<NodeId>, TryError> {
        let map = self.node.read_meta(MetaState::load)?;
        let applied = try_join_all(living_keepers(&map, group).map(|(node, _)| async move {
            self.applied_index(group, node)
                .await
                .map(|index| (index, node))
        }))
        .await?;
        let (index, node) = applied.into_iter().max().ok_or(TryError::NotLeader(None))?;
        Ok((index > 0).then_some(node))
    }

    async fn applied_index(&self, group: GroupId, node: NodeId) -> Result<u32, TryError> {
        self.router
            .request_any_node(&*self.node, node, &AppliedIndex(group))
            .await
    }

    /// Waits until the other region of a group of two has what this node has now. Before that, the loss of this region would
    /// take all of a tenant's records.
    async fn until_kept_elsewhere(&self, group: GroupId) -> Result<(), TryError> {
        let map = self.node.read_meta(MetaState::load)?;
        let others: Vec<_> = living_keepers(&map, group)
            .filter(|(_, region)| *region != self.node.region)
            .collect();
        if others.is_empty() || map.voting_regions(group).len() > 1 {
            return Ok(());
        }
        let (own, deadline) = (
            AppliedIndex(group).answer(&self.node).await?,
            deadline_in(STEP_TIMEOUT),
        );
        let waits = others.into_iter().map(|(node, _)| {
            Box::pin(async move {
                while self.applied_index(group, node).await? < own {
                    sleep(retry_pause().min(time_left(deadline)?)).await;
                }
                Ok(())
            })
        });
        select_ok(waits).await.map(drop)
    }

    /// Returns what the step has changed.
    async fn step(
        &self,
        group: GroupId,
        moving: &RecordMove,
        action: MoveAction,
    ) -> Result<u32, TryError> {
        if self.is_given_up(group)? {
            return Ok(0);
        }
        let command = Command::Records(Box::new(RecordStep::Move(
            moving.tenant,
            moving.number,
            action,
        )));
        match Box::pin(
            self.proposer
                .propose_to_group(group, &command, deadline_in(STEP_TIMEOUT)),
        )
        .await?
        {
            Outcome::Done { changed } => Ok(changed),
            _ => Err(TryError::Unknown),
        }
    }

    /// Copies the pages of an old group, until one is not full.
    async fn copy(
        &self,
        group: &Arc<dyn ShardGroup>,
        moving: &RecordMove,
        from: GroupId,
    ) -> Result<(), TryError> {
        let tenant = moving.tenant;
        while group.is_leader() {
            let custody = Custody::load(&View::of(group)?, tenant)?;
            let position = custody
                .map(|custody| custody.position(moving.number, from))
                .unwrap_or_default();
            if position == Position::End {
                return Ok(());
            }
            let (mut page, keys) = if from.is_records() && self.is_given_up(from)? {
                if let Some(node) = self.newest_replica(from).await? {
                    let query = SalvageQuery(PageQuery(tenant, position));
                    self.router
                        .query_node(node, from, query, deadline_in(STEP_TIMEOUT))
                        .await?
                } else {
                    tracing::warn!(
                        tenant = tenant.0,
                        "no living region has a replica of a tenant's records: they begin anew"
                    );
                    (
                        Page {
                            next: Position::End,
                            ..Page::default()
                        },
                        Vec::new(),
                    )
                }
            } else {
                self.router
                    .query(from, PageQuery(tenant, position), deadline_in(STEP_TIMEOUT))
                    .await?
            };
            if from.is_directory() {
                let shards = u16::try_from(moving.from.len() - 1).unwrap_or(u16::MAX);
                page.rows
                    .push((Key::NameShards(tenant), Some(Blob(codec::encode(&shards)))));
            }
            for (id, form) in keys {
                let (ring, key) = (&self.node.keys, SessionKey::new(tenant, id));
                let keys = match tenant_keys(ring, group, tenant, deadline_in(STEP_TIMEOUT)).await {
                    Err(TryError::Refused(Refused::Erased)) => break,
                    keys => keys?,
                };
                let form = ring.stored_form(&keys, key, ring.import_key(tenant, &form)?)?;
                page.rows.push((Key::WrappedKey(tenant, id), Some(form)));
            }
            let is_full = page.is_full;
            self.step(moving.to, moving, MoveAction::Import(from, position, page))
                .await?;
            if !is_full {
                return Ok(());
            }
        }
        Err(TryError::NotLeader(None))
    }
}

/// A page of the records that leave a group. One that is not full comes with their keys. Since format 15.
#[derive(Clone, Copy, Encode, Decode)]
pub(crate) struct PageQuery(TenantId, Position);

impl GroupQuery for PageQuery {
    const NUMBER: u8 = 73;
    type Answer = (Page, Vec<(SessionId, Blob)>);
    type Part = LocalNode;

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        let is_frozen =
            Custody::load(&at.view, self.0)?.is_some_and(|custody| custody.serves().is_err());
        self.read(node, at.group.id(), at.view, is_frozen).await
    }
}

impl PageQuery {
    async fn read(
        self,
        node: &LocalNode,
        group: GroupId,
        view: View,
        is_frozen: bool,
    ) -> Result<<Self as GroupQuery>::Answer, TryError> {
        let (Self(tenant, position), rows) = (self, view.clone());
        let page = node
            .worker_threads
            .run(LARGE_QUERY, move || {
                Page::read(&rows, tenant, position, is_frozen)
            })
            .await??;
        let keys = if page.is_full {
            Vec::new()
        } else {
            node.keys.export_record_keys(&view, group, tenant)?
        };
        Ok((page, keys))
    }
}

/// The number of a group's last erasure. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct ErasureCountQuery;

impl GroupQuery for ErasureCountQuery {
    const NUMBER: u8 = 74;
    type Answer = u64;
    type Part = LocalNode;

    async fn answer(&self, _: &LocalNode, at: Queried<'_>) -> Result<u64, TryError> {
        Ok(ShardHead::load(&at.view)?.erasures)
    }
}

/// A page of a group that is given up. Its replicas have no leader, so they no longer change. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct SalvageQuery(PageQuery);

impl GroupQuery for SalvageQuery {
    const NUMBER: u8 = 81;
    const NEEDS_LEADER: bool = false;
    type Answer = <PageQuery as GroupQuery>::Answer;
    type Part = LocalNode;

    async fn answer(&self, node: &LocalNode, at: Queried<'_>) -> Result<Self::Answer, TryError> {
        self.0.read(node, at.group.id(), at.view, true).await
    }
}

/// The last entry of a group that a node has applied, or 0 without a replica. Since format 15.
#[derive(Encode, Decode)]
pub(crate) struct AppliedIndex(GroupId);

impl NodeRequest for AppliedIndex {
    const NUMBER: u8 = 21;
    type Part = LocalNode;

    async fn answer(&self, node: &LocalNode) -> Result<u32, TryError> {
        let directory = &node.links()?.directory;
        let index = match directory.local_replica(self.0) {
            Some(local) => *local.applied().borrow(),
            None if directory.has_log_of(self.0) => {
                return Err(TryError::NotReady(NotReadyReason::Starting));
            }
            None => 0,
        };
        Ok(u32::try_from(index).unwrap_or(u32::MAX))
    }
}
