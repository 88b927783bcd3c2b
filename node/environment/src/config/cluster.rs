//! `[cluster]`: the cluster that a node belongs to, and how the node enters it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
use model::id::RegionId;
use model::limits::DEFAULT_SHARDS;
use model::meta::{LOSS_TIMEOUT, NodeRole};
use model::placement::MAX_SHARDS;
use model::rebalance::splits::SplitLimits;
use model::units::{ByteSize, Span};
use serde::{Deserialize, Deserializer, Serialize};

/// Shortest silence after which a node is replaced or an edge is removed. A restart must fit into it.
const MIN_SILENCE: Duration = Duration::from_secs(5);

/// The cluster that the node belongs to, and how it enters it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterConfig {
    /// Name of the cluster in its certificates: 1 to 40 of `a-z`, `0-9` and inner hyphens.
    pub name: String,
    /// Number of the node's region, 0 to 1,023. It never changes. For an edge: the region that it is nearest to.
    /// Default: `0`.
    #[serde(default)]
    pub region: u16,
    /// Name of the region, for people. Used only when the cluster is created. Default: `local`.
    #[serde(default = "default_region_name")]
    pub region_name: String,
    /// Number of shards with which the region begins, 1 to 256. Used only when the cluster is created: splits add shards
    /// later, and this key need not follow. Default: `3`.
    #[serde(default = "default_shards")]
    pub shards: u16,
    /// Whether shards are split without an operator: when one is too large or too busy, or the autoscaler needs more.
    /// Set the same value on all nodes. Default: `true`.
    #[serde(default = "default_auto_split")]
    pub auto_split: bool,
    /// Size above which a shard is split, at least `1MiB`: its documents and their older versions, before compression.
    /// Set the same value on all nodes. Default: `8GiB`.
    #[serde(default = "default_split_size")]
    pub split_size: ByteSize,
    /// Failure domain of the node, such as its rack. A replica that moves prefers a zone in which its group has no
    /// other replica. Default: the zone of the node's entry in `cluster.members`.
    #[serde(default, deserialize_with = "zone_name")]
    pub zone: String,
    /// Role of the node. `store` holds replicas of sessions and serves clients. `edge` serves clients only: it stores
    /// no session, needs no master key, and joins with a token. Default: `store`.
    #[serde(default)]
    pub role: Role,
    /// The first nodes of the cluster, in all regions: the same list on each of them. Used only when the cluster is
    /// created. A node that joins later has no such list.
    #[serde(default)]
    pub members: Vec<Member>,
    /// Id of a cluster whose data is given up: 32 hexadecimal digits. The first nodes then create a new one in its
    /// place. Used only if all of them belong to that cluster and have empty data folders. A node that refuses to
    /// create another cluster names the id in its error.
    #[serde(default)]
    pub force_new_cluster: Option<String>,
    /// The other regions of a new cluster. Used only when the cluster is created.
    #[serde(default)]
    pub regions: Vec<OtherRegion>,
    /// Addresses of other nodes in a network that translates addresses. Each key is the `host:port` that a node
    /// announces, its value the one at which this node reaches it, as in `"10.0.0.7:7500" = "198.51.100.7:7500"`.
    #[serde(default)]
    pub translate: BTreeMap<String, String>,
    /// How a new node joins the cluster. Used only while the node has no certificate.
    #[serde(default)]
    pub join: Option<Join>,
    /// What happens when the node's log is damaged or the cluster refuses its disk. With `auto`, the node gets a new
    /// id, sets its old data aside and copies everything from the other nodes. This needs a majority of the cluster and
    /// a node with `ca.key`. With `manual`, the node ends with exit code 71. Default: `manual`.
    #[serde(default)]
    pub rebuild: Rebuild,
    /// How long another region may show no sign of life before this node has it declared lost, so that other regions
    /// take over the sessions of tenants with automatic failover. Set the same value on all nodes: the first node that
    /// has waited long enough decides for all. The default is the minimum, because a region may serve these sessions
    /// until then. Default: `11250ms`.
    #[serde(default = "default_failover_after")]
    pub failover_after: Span,
    /// How long a node may be silent before its replicas are copied to other nodes, at least `5s`. Choose more than a
    /// restart of its machine takes. Set the same value on all nodes. Default: `10m`.
    #[serde(default = "default_replace_after")]
    pub replace_after: Span,
    /// How long an edge may be silent before it is removed from the cluster, at least `5s`. Set it where edges come and
    /// go, and the same on all nodes. Default: edges stay until an operator removes them.
    #[serde(default)]
    pub remove_edges_after: Option<Span>,
    /// Bytes that the node receives in a second for all its new replicas together, at least `1MiB`. A lower rate leaves
    /// more of the disk and the network to clients, and makes moves take longer. Default: `64MiB`.
    #[serde(default = "default_copy_rate")]
    pub copy_rate: ByteSize,
}

/// Another region of a new cluster.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OtherRegion {
    /// Number of the region, 0 to 1,023.
    pub id: u16,
    /// Name of the region, for people.
    pub name: String,
    /// Number of shards with which the region begins, 1 to 256: the `cluster.shards` of its nodes. Default: `3`.
    #[serde(default = "default_shards")]
    pub shards: u16,
}

/// Role of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Stores sessions and serves clients.
    #[default]
    Store,
    /// Serves clients only.
    Edge,
}

impl From<Role> for NodeRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Store => Self::Store,
            Role::Edge => Self::Edge,
        }
    }
}

/// What happens when the node's log is damaged or the cluster refuses its disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Rebuild {
    /// The node rebuilds itself under a new id.
    Auto,
    /// The node ends with exit code 71 and waits for an operator.
    #[default]
    Manual,
}

/// One of the first nodes of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// Id of the node, from 1. It is in the node's certificate.
    pub id: u64,
    /// Number of the node's region. Default: `cluster.region` of the node that reads the list.
    #[serde(default)]
    pub region: Option<u16>,
    /// Address of the peer listener, as `host:port`.
    pub peer: String,
    /// URL of the client listener.
    pub http: String,
    /// URL of the admin listener.
    pub admin: String,
    /// Failure domain of the node. Default: none.
    #[serde(default, deserialize_with = "zone_name")]
    pub zone: String,
}

/// How a new node joins a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Join {
    /// File with the token that `pspd node join-token` printed, with mode `0600`.
    pub token: PathBuf,
    /// Peer listeners of nodes in the cluster, as `host:port`, at least one. The node tries every address of each
    /// in this order, for up to a minute; one of them must have `ca.key`.
    pub seeds: Vec<String>,
    /// Id of a node whose disk is lost and whose place this node takes. That id is removed from the cluster for good.
    /// The node must be silent, and have this node's role and region. Default: the node replaces no other.
    pub replaces: Option<u64>,
}

fn default_region_name() -> String {
    "local".to_owned()
}

const fn default_failover_after() -> Span {
    Span(LOSS_TIMEOUT)
}

const fn default_replace_after() -> Span {
    Span(Duration::from_mins(10))
}

const fn default_copy_rate() -> ByteSize {
    ByteSize(64 << 20)
}

const fn default_auto_split() -> bool {
    true
}

fn default_split_size() -> ByteSize {
    ByteSize(SplitLimits::default().stored_bytes)
}

const fn default_shards() -> u16 {
    DEFAULT_SHARDS
}

impl ClusterConfig {
    /// The first nodes of a region, from `members`.
    pub fn members_of(&self, region: u16) -> impl Iterator<Item = &Member> {
        let of = move |member: &&Member| member.region.unwrap_or(self.region) == region;
        self.members.iter().filter(of)
    }

    /// The rules for this section: whether each holds, and the error text if it does not.
    pub(super) fn rules(&self) -> [(bool, &'static str); 12] {
        let ids: BTreeSet<u64> = self.members.iter().map(|member| member.id).collect();
        [
            (
                RegionId::new(self.region).is_some(),
                "cluster.region is above its maximum of 1023",
            ),
            (
                (1..=MAX_SHARDS).contains(&self.shards),
                "cluster.shards must be from 1 to 256",
            ),
            (
                self.split_size.0 >= 1 << 20,
                "cluster.split_size is below its minimum of 1MiB",
            ),
            (
                ids.len() == self.members.len(),
                "cluster.members has an id twice: give each node its own",
            ),
            (
                !ids.contains(&0),
                "cluster.members has the id 0: ids begin at 1",
            ),
            (
                self.failover_after.0 >= LOSS_TIMEOUT,
                "cluster.failover_after is below its minimum of 11250ms: the lease of a silent region could still hold",
            ),
            (
                self.replace_after.0 >= MIN_SILENCE,
                "cluster.replace_after is below its minimum of 5s",
            ),
            (
                (self.remove_edges_after).is_none_or(|after| after.0 >= MIN_SILENCE),
                "cluster.remove_edges_after is below its minimum of 5s",
            ),
            (
                self.copy_rate.0 >= 1 << 20,
                "cluster.copy_rate is below its minimum of 1MiB",
            ),
            (
                self.role == Role::Store || ids.is_empty(),
                "cluster.members must be empty on an edge: it joins with a token, see [cluster.join]",
            ),
            (
                self.regions_fit(),
                "cluster.regions must list each other region once, with 1 to 256 shards and with nodes in cluster.members",
            ),
            (
                self.join.as_ref().is_none_or(|join| !join.seeds.is_empty()),
                "cluster.join.seeds is empty: name a node of the cluster",
            ),
        ]
    }

    fn regions_fit(&self) -> bool {
        let ids: BTreeSet<u16> = self.regions.iter().map(|region| region.id).collect();
        let fits = |region: &OtherRegion| {
            RegionId::new(region.id).is_some()
                && region.id != self.region
                && (1..=MAX_SHARDS).contains(&region.shards)
                && self.members_of(region.id).next().is_some()
        };
        let known = |member: &Member| {
            let region = member.region.unwrap_or(self.region);
            region == self.region || ids.contains(&region)
        };
        ids.len() == self.regions.len()
            && self.regions.iter().all(fits)
            && self.members.iter().all(known)
    }
}

/// Reads the name of a zone. It may look like a number, because a `--set` argument has no quotes.
fn zone_name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Name {
        Text(String),
        Number(i64),
    }
    Ok(match Name::deserialize(deserializer)? {
        Name::Text(text) => text,
        Name::Number(number) => number.to_string(),
    })
}
