//! The cluster that is backed up. Reads the exports of its shards.

use api::admin::{BackupInput, BackupSession};
use bytes::Bytes;
use client::{Call, Http, cluster_status};
use environment::console;
use environment::exit::{Exit, OrProblem as _, Problem};
use http::Method;
use model::backup::Frame;
use model::id::{RegionId, SessionId, SessionKey};
use model::placement;
use model::status::{ClusterStatus, GroupStatus, RegionStatus};
use reqwest::Response;

/// How often an export is read at most, if it breaks off each time.
const MAX_READS: usize = 3;
/// The text of the problem of an export that ends too early.
const BROKE_OFF: &str = "a node's answer broke off";

/// A cluster, with its status when the command began.
pub(crate) struct SourceCluster<'a> {
    pub(crate) servers: &'a Http,
    pub(crate) cluster: ClusterStatus,
    /// Whether the keys of what it has erased stay in the place. `owner.rs` decides that.
    pub(crate) keeps_keys: bool,
}

impl<'a> SourceCluster<'a> {
    pub(crate) async fn open(servers: &'a Http) -> Result<Self, Problem> {
        let cluster = cluster_status(servers).await?;
        Ok(Self {
            servers,
            cluster,
            keeps_keys: false,
        })
    }

    /// The shards that answer.
    pub(crate) fn shards(&self) -> impl Iterator<Item = &GroupStatus> {
        self.cluster.groups.iter().filter(|group| group.is_shard())
    }

    /// The record groups. In a partial backup, only those of which a voter answers.
    pub(crate) fn record_groups(&self) -> impl Iterator<Item = &GroupStatus> {
        let is_whole = self.missing().is_none();
        self.cluster.groups.iter().filter(move |group| {
            group.group.starts_with("records-")
                && self
                    .cluster
                    .placement
                    .iter()
                    .any(|placed| placed.group == group.group)
                && (is_whole
                    || group.replicas.iter().any(|replica| {
                        replica.role == "voter"
                            && self
                                .cluster
                                .nodes
                                .iter()
                                .any(|node| node.id == replica.node && node.reachable)
                    }))
        })
    }

    /// Names the regions with shards that do not answer, if there are any.
    pub(crate) fn missing(&self) -> Option<String> {
        let is_missing = |region: &&RegionStatus| {
            let start = format!("r{}-", region.region);
            let known = self.shards().filter(|it| it.group.starts_with(&start));
            region.standing != "founding" && known.count() < usize::from(region.shards)
        };
        let missing = self.cluster.regions.iter().filter(is_missing);
        let missing: Vec<&str> = missing.map(|region| region.name.as_str()).collect();
        let text = format!("shards of {} do not answer", missing.join(", "));
        Some(text).filter(|_| !missing.is_empty())
    }

    /// Whether sessions can move from one shard to another.
    pub(crate) fn has_moves(&self) -> bool {
        self.cluster.regions.len() > 1
    }

    /// The shard that has a session while it lives in this region. `None` if that shard does not answer.
    pub(crate) fn shard_of(&self, session: SessionId, region: RegionId) -> Option<&GroupStatus> {
        let mut regions = self.cluster.regions.iter();
        let shards = regions.find(|it| it.region == region.get())?.shards;
        let group = placement::group_in_region(session, region, shards).to_string();
        self.shards().find(|it| it.group == group)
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
        let now = cluster_status(self.servers).await?;
        match now.groups.iter().find(|it| it.group == group.group) {
            Some(moved) => self.export_from(&now, moved, call).await,
            None => Err(failed),
        }
    }

    /// Requests an export of these sessions alone.
    pub(crate) async fn export_only(
        &self,
        group: &GroupStatus,
        sessions: &[SessionKey],
    ) -> Result<Frames, Problem> {
        let path = format!("/admin/v1/backup/{}", group.group);
        let name = |key: &SessionKey| BackupSession {
            tenant: key.tenant.0,
            session: key.session.to_string(),
        };
        let wanted = BackupInput {
            sessions: Some(sessions.iter().map(name).collect()),
            ledgers: None,
        };
        let call = Call::new(Method::POST, &path).json(&wanted);
        self.export(group, &call).await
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
                opened => return opened,
            }
        }
        Err(last)
    }
}

/// Repeats a read whose answer broke off, as it does when the replica moves away or its node stops.
pub(crate) async fn with_retries<T, Read>(read: impl Fn() -> Read) -> Result<T, Problem>
where
    Read: Future<Output = Result<T, Problem>>,
{
    for _ in 1..MAX_READS {
        match read().await {
            Err(problem)
                if problem.exit() == Exit::Unavailable && problem.to_string() == BROKE_OFF =>
            {
                console::note(&format!("{BROKE_OFF}: reading again"));
            }
            ended => return ended,
        }
    }
    read().await
}

/// The frames of an export, as they arrive.
pub(crate) struct Frames {
    response: Response,
    /// Received bytes that are not read yet.
    rest: Bytes,
}

impl Frames {
    pub(crate) async fn open(
        servers: &Http,
        server: &str,
        call: &Call<'_>,
    ) -> Result<Self, Problem> {
        let response = servers.stream(server, call).await?;
        let rest = Bytes::new();
        Ok(Self { response, rest })
    }

    /// Requests a path with `GET`.
    pub(crate) async fn get(servers: &Http, server: &str, path: &str) -> Result<Self, Problem> {
        Self::open(servers, server, &Call::new(Method::GET, path)).await
    }

    /// The next frame. [`Frame::End`] is the last one. An answer that ends without it is incomplete.
    pub(crate) async fn next(&mut self) -> Result<Frame, Problem> {
        loop {
            let frame = Frame::read(&mut self.rest);
            let frame = frame.or_problem(Exit::Failed, || "a node's answer is damaged")?;
            if let Some(frame) = frame {
                return Ok(frame);
            }
            let broke_off = || Problem::new(Exit::Unavailable, BROKE_OFF);
            let piece = self.response.chunk().await;
            let piece = piece.map_err(|error| broke_off().because(error.without_url()))?;
            let piece = piece.ok_or_else(broke_off)?;
            if self.rest.is_empty() {
                self.rest = piece;
            } else {
                self.rest = [&self.rest[..], &piece].concat().into();
            }
        }
    }
}
