//! The cluster that is backed up. Finds its shards, and requests their exports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use client::{Call, Http, cluster_status};
use environment::console;
use environment::exit::{Exit, Problem};
use model::id::{GroupId, RegionId, ShardId, Slot};
use model::placement::{ShardTable, SlotRange, Split, founding_shard};
use model::status::{ClusterStatus, GroupStatus, RegionStatus};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::frames::Frames;
use super::set::{region_of, shard_of};

/// How long a shard that comes from a split has to appear in the cluster's status, and then to serve an export.
const CHILD_TIMEOUT: Duration = Duration::from_secs(30);
/// The first pause while a command waits for such a shard. Each further one is twice as long.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// A shard that a node has reported.
pub(crate) struct Shard {
    pub(crate) region: RegionId,
    pub(crate) id: ShardId,
    /// The table of its region.
    pub(crate) table: ShardTable,
    /// The most slots that it may have. Only an export says where they end.
    pub(crate) slots: SlotRange,
    status: GroupStatus,
}

impl Shard {
    /// Its name, as in `r1-s0`.
    pub(crate) fn name(&self) -> &str {
        &self.status.group
    }

    /// The slots with which it was founded, or the shard from which it descends.
    pub(crate) fn founding_slots(&self) -> SlotRange {
        let founded = self.table.founded();
        ShardTable::new(founded).slots(founding_shard(Slot::wrapping(self.slots.first), founded))
    }
}

/// What a command has learned of the shards since it began.
#[derive(Default)]
struct Layout {
    /// The last status that was read.
    status: Arc<ClusterStatus>,
    /// The newest table of each region.
    tables: BTreeMap<RegionId, ShardTable>,
    /// The shards that do not answer, each by its region and first slot.
    silent: BTreeSet<(RegionId, u16)>,
}

/// A cluster, with its status when the command began.
pub(crate) struct SourceCluster<'a> {
    pub(crate) servers: &'a Http,
    pub(crate) cluster: ClusterStatus,
    /// Whether the keys of what it has erased stay in the place. `owner.rs` decides that.
    pub(crate) keeps_keys: bool,
    layout: Mutex<Layout>,
}

fn reported(status: &ClusterStatus, region: RegionId, shard: ShardId) -> Option<&GroupStatus> {
    let name = GroupId::Shard(region, shard).to_string();
    status.groups.iter().find(|group| group.group == name)
}

/// The table of each region. A region that the status does not list is known by its reported shards.
fn tables_of(status: &ClusterStatus) -> BTreeMap<RegionId, ShardTable> {
    let mut tables = BTreeMap::new();
    for group in &status.groups {
        if let (Some(region), Some(shard)) = (region_of(&group.group), shard_of(&group.group)) {
            let table = tables.entry(region).or_insert_with(|| ShardTable::new(1));
            *table = ShardTable::new(table.shards().max(shard.0.saturating_add(1)));
        }
    }
    let listed = |it: &RegionStatus| Some((RegionId::new(it.region)?, it.table()));
    tables.extend(status.regions.iter().filter_map(listed));
    tables
}

/// The shards that must exist and that no node has reported. The child of a region's last split may not exist yet.
fn unreported(status: &ClusterStatus) -> Vec<(RegionId, ShardId)> {
    let mut all = Vec::new();
    for listed in status.regions.iter().filter(|it| it.standing != "founding") {
        let (Some(region), table) = (RegionId::new(listed.region), listed.table()) else {
            continue;
        };
        let certain = table.founded().max(table.shards().saturating_sub(1));
        let shards = (0..certain).map(|shard| (region, ShardId(shard)));
        all.extend(shards.filter(|(_, shard)| reported(status, region, *shard).is_none()));
    }
    all
}

/// The pauses of a command that waits for a shard from a split.
struct Backoff {
    next: Duration,
    end: Instant,
}

impl Backoff {
    fn new() -> Self {
        Self {
            next: FIRST_PAUSE,
            end: Instant::now() + CHILD_TIMEOUT,
        }
    }

    /// Returns `false` at once if the time is over.
    async fn pause(&mut self) -> bool {
        if Instant::now() >= self.end {
            return false;
        }
        sleep(self.next).await;
        self.next = MAX_PAUSE.min(self.next * 2);
        true
    }
}

impl<'a> SourceCluster<'a> {
    pub(crate) async fn open(servers: &'a Http) -> Result<Self, Problem> {
        let cluster = cluster_status(servers).await?;
        let layout = Layout {
            tables: tables_of(&cluster),
            ..Layout::default()
        };
        let source = Self {
            servers,
            cluster,
            keeps_keys: false,
            layout: Mutex::new(layout),
        };
        let mut silent = unreported(&source.cluster);
        // Nodes report one after the other, so the table may be newer than the reports of a child's nodes.
        if silent
            .iter()
            .any(|(region, shard)| source.is_child(*region, *shard))
        {
            let later = source.refresh().await?;
            silent.retain(|(region, shard)| {
                !source.is_child(*region, *shard) || reported(&later, *region, *shard).is_none()
            });
        }
        for (region, shard) in silent {
            let first = source.table(region).slots(shard).first;
            source.layout.lock().silent.insert((region, first));
        }
        Ok(source)
    }

    /// Reads the status again.
    pub(crate) async fn refresh(&self) -> Result<Arc<ClusterStatus>, Problem> {
        let status = Arc::new(cluster_status(self.servers).await?);
        let mut layout = self.layout.lock();
        for listed in &status.regions {
            let known = RegionId::new(listed.region).and_then(|id| layout.tables.get_mut(&id));
            if let Some(known) = known.filter(|known| known.shards() < listed.shards) {
                *known = listed.table();
            }
        }
        layout.status = Arc::clone(&status);
        Ok(status)
    }

    /// The regions when the command began.
    pub(crate) fn regions(&self) -> Vec<RegionId> {
        self.layout.lock().tables.keys().copied().collect()
    }

    /// The newest table of one of [`Self::regions`].
    pub(crate) fn table(&self, region: RegionId) -> ShardTable {
        let known = self.layout.lock().tables.get(&region).cloned();
        known.unwrap_or_else(|| ShardTable::new(1))
    }

    /// Whether a shard comes from a split.
    fn is_child(&self, region: RegionId, shard: ShardId) -> bool {
        shard.0 >= self.table(region).founded()
    }

    fn is_named_child(&self, group: &str) -> bool {
        let shard = region_of(group).zip(shard_of(group));
        shard.is_some_and(|(region, shard)| self.is_child(region, shard))
    }

    /// The shard with this name, if its region was founded with it. Only these shards have ledgers.
    pub(crate) fn founding_shard(&self, group: &str) -> Option<&GroupStatus> {
        let found = self.cluster.groups.iter().find(|it| it.group == group);
        found.filter(|_| !self.is_named_child(group))
    }

    /// The shard that begins with a slot. `None` if it does not answer. Waits for one that a split has just made.
    pub(crate) async fn shard_at(
        &self,
        region: RegionId,
        slot: u16,
    ) -> Result<Option<Shard>, Problem> {
        let (mut backoff, mut is_fresh) = (Backoff::new(), false);
        while !self.layout.lock().silent.contains(&(region, slot)) {
            let (table, latest) = (self.table(region), self.latest());
            let id = table.shard_of(Slot::wrapping(slot));
            if table.slots(id).first == slot {
                let status = reported(&latest, region, id);
                if let Some(status) = status.or_else(|| reported(&self.cluster, region, id)) {
                    // A region makes one split at a time, so only the last one can be ahead of its parent.
                    let last = table.splits().last().filter(|split| split.parent == id);
                    return Ok(Some(Shard {
                        region,
                        id,
                        slots: last.map_or_else(|| table.slots(id), Split::whole),
                        status: status.clone(),
                        table,
                    }));
                }
                if !self.is_child(region, id) {
                    break;
                }
            }
            if is_fresh && !backoff.pause().await {
                console::note(&format!(
                    "the shard of region {} that begins with slot {slot} does not answer",
                    region.get()
                ));
                self.layout.lock().silent.insert((region, slot));
                break;
            }
            self.refresh().await?;
            is_fresh = true;
        }
        Ok(None)
    }

    fn latest(&self) -> Arc<ClusterStatus> {
        Arc::clone(&self.layout.lock().status)
    }

    /// The record groups, in their order. In a partial backup, only those of which a voter answers.
    pub(crate) fn record_groups(&self) -> Vec<GroupStatus> {
        let (is_whole, latest) = (self.missing().is_none(), self.latest());
        // It is empty until the first refresh.
        let latest = if latest.placement.is_empty() {
            &self.cluster
        } else {
            &*latest
        };
        let answers = |id| {
            latest
                .nodes
                .iter()
                .any(|node| node.id == id && node.reachable)
        };
        let groups = latest.placement.iter().filter_map(|placed| {
            let mut known = latest.groups.iter().chain(&self.cluster.groups);
            known.find(|group| group.group == placed.group)
        });
        let groups = groups.filter(|group| {
            let mut voters = group
                .replicas
                .iter()
                .filter(|replica| replica.role == "voter");
            group.group.starts_with("records-")
                && (is_whole || voters.any(|voter| answers(voter.node)))
        });
        groups.cloned().collect()
    }

    /// Names the regions with shards that do not answer, if there are any. A walk may find more of them.
    pub(crate) fn missing(&self) -> Option<String> {
        let layout = self.layout.lock();
        let is_missing = |listed: &&RegionStatus| {
            let mut silent = layout.silent.iter();
            silent.any(|(region, _)| region.get() == listed.region)
        };
        let missing = self.cluster.regions.iter().filter(is_missing);
        let missing: Vec<&str> = missing.map(|region| region.name.as_str()).collect();
        let text = format!("shards of {} do not answer", missing.join(", "));
        (!missing.is_empty()).then_some(text)
    }

    /// Whether sessions can move from one shard to another.
    pub(crate) fn has_moves(&self) -> bool {
        self.cluster.regions.len() > 1
    }

    /// Requests an export from a replica of the shard. Replicas may have moved since the command began: if none of the
    /// known ones serves it, the cluster is asked where they are now.
    pub(crate) async fn export(
        &self,
        group: &GroupStatus,
        call: &Call<'_>,
    ) -> Result<Frames, Problem> {
        let failed = match self.export_from(&self.cluster, group, call).await {
            Err(problem) if problem.exit() == Exit::Unavailable => problem,
            opened => return opened,
        };
        let now = self.refresh().await?;
        match now.groups.iter().find(|it| it.group == group.group) {
            Some(moved) => self.export_from(&now, moved, call).await,
            None => Err(failed),
        }
    }

    /// Requests an export of sessions. Returns the slots that the shard has in it, and the frames of their sessions.
    pub(crate) async fn export_sessions(
        &self,
        shard: &Shard,
        call: &Call<'_>,
    ) -> Result<(SlotRange, Frames), Problem> {
        let (is_child, mut backoff) = (self.is_child(shard.region, shard.id), Backoff::new());
        let mut frames = loop {
            let problem = match self.export(&shard.status, call).await {
                Ok(frames) => break frames,
                Err(problem) => problem,
            };
            if !is_child || problem.exit() != Exit::Unavailable || !backoff.pause().await {
                return Err(problem);
            }
        };
        let slots = frames.slots().await?;
        let slots = slots.unwrap_or_else(|| shard.founding_slots());
        if slots.first != shard.slots.first || slots.width() == 0 {
            let text = format!(
                "{} has exported slots from {} on, and should begin with slot {}",
                shard.name(),
                slots.first,
                shard.slots.first
            );
            return Err(Problem::new(Exit::Failed, text));
        }
        Ok((slots, frames))
    }

    /// Asks the voters first, because a learner may still be copying, and the leader last among them, because it has
    /// the most work.
    async fn export_from(
        &self,
        cluster: &ClusterStatus,
        group: &GroupStatus,
        call: &Call<'_>,
    ) -> Result<Frames, Problem> {
        let mut replicas: Vec<_> = group.replicas.iter().collect();
        replicas.sort_by_key(|it| (it.role != "voter", group.leader == Some(it.node)));
        let mut last = Problem::new(Exit::Unavailable, format!("{} has no replica", group.group));
        for replica in replicas {
            let node = cluster.nodes.iter().find(|node| node.id == replica.node);
            let Some(node) = node else { continue };
            match Frames::open(self.servers, &node.admin, call).await {
                Err(problem) if problem.exit() == Exit::Unavailable => last = problem,
                // A node whose table is behind does not know the name.
                Err(problem)
                    if problem.exit() == Exit::Refused && self.is_named_child(&group.group) =>
                {
                    last = problem.with_exit(Exit::Unavailable);
                }
                opened => return opened,
            }
        }
        Err(last)
    }
}
