//! A node's host: it opens the node's Raft groups, connects them to other nodes, and runs the tasks that maintain them.
//!
//! It consists of parts. Each owns its state and holds the parts that it calls, and no two call each other. Only
//! [`Host`], its start and `router.rs` know all of them.
//!
//! | file | what |
//! |---|---|
//! | **The whole** | |
//! | `config.rs` | the configuration of a host |
//! | `running.rs`, `operations.rs`, `membership.rs`, `valid_tokens.rs` | [`Host`]: reports and the stop; data and credentials; admitting, draining and removing nodes; join tokens |
//! | `start.rs`, `open.rs`, `startup_stores.rs` | the start; what it reads from the disk before it contacts a peer |
//! | `parts.rs`, `core_parts.rs` | which part holds which; the parts that most others use |
//! | `router.rs`, `host_handle.rs` | dispatch of incoming calls and streams; the interface for the service |
//! | **The core** | |
//! | `local_node.rs`, `lifecycle.rs` | this node's id, settings, clocks and files; its tasks, and why it must end |
//! | `cluster_view.rs`, `peers.rs`, `round_trips.rs` | the cluster map; what is known of each peer; round-trip times |
//! | `disks.rs`, `replicas.rs` | the log and the state; the open replicas |
//! | `links.rs`, `service_slot.rs` | the transport; the service |
//! | **Peers** | |
//! | `hello.rs`, `program.rs`, `copy_detection.rs` | which peers are accepted; their programs; detection of copied nodes |
//! | `probe.rs`, `silence.rs` | probes between nodes: restart counters, clocks, read indices; which nodes are lost |
//! | `address/`, `relay.rs` | the addresses of the nodes; calls that are relayed, because this node does not reach their target |
//! | `meta_change.rs`, `change_error.rs`, `permission.rs` | proposing a change of the meta group; why it fails; what an edge may change |
//! | **Replicas** | |
//! | `groups.rs`, `opener.rs` | starting and closing replicas; opening them from the disk |
//! | `map_follower.rs` | following the cluster map, and opening the groups that it lists |
//! | `heartbeat.rs` | heartbeats of all groups; which replicas run openraft's timers |
//! | `maintenance.rs`, `log_purge.rs` | maintenance every second: sweeps, flushes, the log's size; snapshots and purges |
//! | `repair/`, `quarantine.rs` | damaged replicas, which are rebuilt from other nodes; deleting their damaged states |
//! | `retained.rs`, `retained_log.rs` | replicas and logs of the ids that this node had before a rebuild |
//! | `departure/`, `departures.rs`, `release.rs` | deleting a replica that has moved away; the record of that; its leader's permission |
//! | `scrub.rs`, `compact.rs` | reading all stored data to find damage; rewriting the state when an operator asks |
//! | `purge_erased.rs` | removing erased keys from the disk |
//! | **Placement** | |
//! | `planner.rs`, `load.rs`, `split_starts.rs` | where each group should be; what groups cost; when a shard is split |
//! | `placement.rs`, `copies.rs`, `group_view.rs` | moving replicas to the nodes that should have them, one step at a time |
//! | `splitter.rs`, `children.rs` | driving a split; opening the new shard, and compacting both halves |
//! | `balance.rs` | which node leads which group; draining |
//! | `health.rs`, `relief.rs` | whether disk and processor are fast enough to lead |
//! | **The cluster** | |
//! | `bootstrap.rs`, `founding.rs`, `first_plans.rs` | creating a cluster; whether its first nodes agree on it; the plans that it begins with |
//! | `join.rs`, `join_attempt.rs`, `token.rs` | joining; what a joining node saves; join tokens |
//! | `admit.rs`, `replacement.rs` | admitting a node; which node it may replace |
//! | `removal.rs`, `recovery/` | removing nodes; continuing with one node after a majority is lost for good |
//! | `credentials.rs`, `upgrade.rs` | the authority's key, and the nodes' reports of their credentials; raising the cluster's format |
//! | `status.rs`, `catch_up.rs` | the cluster's status; whether a restarted node has caught up |
//! | `hashes.rs`, `inspect.rs` | hashes of the replicas; what a simulation sees |
//!
//! **Start**, in this order: the log and the node's own files, which raises the disk's restart counter; the transport;
//! the service; the groups; the background tasks. The groups open from the local copy of the cluster map, so a start
//! does not wait for the meta group. **Stop** goes in reverse order.

mod address;
mod admit;
mod balance;
mod bootstrap;
mod catch_up;
mod change_error;
mod children;
mod cluster_view;
mod compact;
mod config;
mod copies;
mod copy_detection;
mod core_parts;
mod credentials;
mod departure;
mod departures;
mod disks;
mod first_plans;
mod founding;
mod group_view;
mod groups;
mod hashes;
mod health;
mod heartbeat;
mod hello;
mod host_handle;
#[cfg(any(test, feature = "testing"))]
mod inspect;
mod join;
mod join_attempt;
mod lifecycle;
mod links;
mod load;
mod local_node;
mod log_purge;
mod maintenance;
mod map_follower;
mod membership;
mod meta_change;
mod open;
mod opener;
mod operations;
mod parts;
mod peers;
mod permission;
mod placement;
mod planner;
mod probe;
mod program;
mod purge_erased;
mod quarantine;
pub mod recovery;
mod relay;
mod release;
mod relief;
mod removal;
mod repair;
mod replacement;
#[cfg(test)]
mod replacement_tests;
mod replicas;
mod retained;
mod retained_log;
mod round_trips;
mod router;
mod running;
mod scrub;
mod service_slot;
mod silence;
mod split_starts;
mod splitter;
mod start;
mod startup_stores;
mod status;
mod token;
mod upgrade;
mod valid_tokens;

pub use change_error::ClusterChangeError;
pub use compact::CompactReport;
pub use config::{
    AttachedService, Engines, FirstNodes, HostConfig, HostHandle, LogWriter, ScrubPace, Tuning,
};
#[cfg(any(test, feature = "testing"))]
pub use inspect::{InspectedReplica, ReplicaFacts, StateHash, save_joined_map};
pub use join::{JoinRequest, Joined, join, known_peers, rejoin};
pub use join_attempt::JoinAttempt;
pub use permission::known_role;
pub use replacement::REPLACEMENT_REFUSED;
pub use running::Host;
pub use scrub::ScrubReport;
pub use start::{Attach, Connect};
pub use token::{BadToken, JoinToken, TokenScope};
pub use valid_tokens::ValidToken;
