//! Starts the groups of a node from its configuration, and explains why they did not start or cannot continue.

use std::sync::Arc;

use model::id::{NodeId, RegionId};
use model::meta::{NodeAddress, RegionRecord};
use model::rebalance::splits::SplitLimits;
use model::time::Clock;
use raft::error::{Fatal, StartError};
use raft::host::{AttachedService, FirstNodes, Host, HostConfig, ScrubPace, Tuning};
use raft::transport;
use raft::transport::ca::Identity;
use service::Service;

use crate::scale::caches::CacheSizes;
use crate::{cluster_id, join, rebuild};
use environment::config::{Config, Member, OtherRegion};
use environment::exit::{Exit, Problem, chain};

/// Starts the groups. If the disk is damaged or refused, and the configuration allows it, the node is rebuilt first.
/// Returns the identity in use too.
pub(super) async fn start_or_rebuild(
    config: &Config,
    clock: Arc<dyn Clock>,
    service: &Arc<Service>,
) -> Result<(Host, Identity), Problem> {
    let identity = match rebuild::pending(config)? {
        Some(old) => rebuild::rebuild(config, &old).await?,
        None => join::identity(config).await?,
    };
    let old = identity.clone();
    let problem = match start_host(config, identity, Arc::clone(&clock), service).await {
        Err(problem) if problem.exit() == Exit::Rebuild && rebuild::is_auto(config) => problem,
        other => return other,
    };
    tracing::error!(
        reason = chain(&problem),
        "this node's disk cannot be trusted"
    );
    rebuild::mark(config, old.node(), &chain(&problem))?;
    let new = rebuild::rebuild(config, &old).await?;
    start_host(config, new, clock, service).await
}

async fn start_host(
    config: &Config,
    identity: Identity,
    clock: Arc<dyn Clock>,
    service: &Arc<Service>,
) -> Result<(Host, Identity), Problem> {
    let seed = |member: &Member| {
        let address = NodeAddress {
            peer: member.peer.clone(),
            http: member.http.clone(),
            admin: member.admin.clone(),
            zone: member.zone.clone(),
        };
        (NodeId(member.id), address)
    };
    let first_nodes = |region: u16| config.cluster.members_of(region).map(seed).collect();
    let other_region = |region: &OtherRegion| FirstNodes {
        region: RegionId::new(region.id).expect("the configuration is validated"),
        record: RegionRecord::new(region.name.clone(), region.shards),
        nodes: first_nodes(region.id),
    };
    let host = HostConfig {
        folder: config.data.clone(),
        region: RegionId::new(config.cluster.region).expect("the configuration is validated"),
        region_name: config.cluster.region_name.clone(),
        shards: config.cluster.shards,
        seed: first_nodes(config.cluster.region),
        known_cluster: cluster_id::known(config),
        other_regions: config.cluster.regions.iter().map(other_region).collect(),
        translate: config.cluster.translate.clone(),
        address: join::own_address(config, identity.node()),
        transport: transport::Config::new(config.listen.peer, identity.clone()),
        authority: crate::credentials::authority(config)?,
        tuning: tuning(config),
    };
    let attach = |handle: raft::host::HostHandle| {
        service.attach(handle.topology, handle.peers);
        AttachedService {
            inbound: Arc::<Service>::clone(service),
            events: Arc::<Service>::clone(service),
        }
    };
    let started = Host::start(host, clock, Box::new(attach)).await;
    Ok((started.map_err(host_problem)?, identity))
}

fn tuning(config: &Config) -> Tuning {
    let (storage, cluster) = (&config.storage, &config.cluster);
    let mut tuning = Tuning::default();
    let caches = CacheSizes::of(storage);
    caches.log();
    tuning.state.memory_bytes = caches.storage;
    tuning.log_bytes = storage.shard_log.0;
    tuning.scrub = ScrubPace {
        every: storage.scrub_every.0,
        bytes_per_second: storage.scrub_rate.0,
    };
    tuning.replace_after = cluster.replace_after.0;
    tuning.remove_edges_after = cluster.remove_edges_after.map(|after| after.0);
    tuning.copy_rate = cluster.copy_rate.0;
    tuning.split_limits = cluster.auto_split.then(|| SplitLimits {
        stored_bytes: cluster.split_size.0,
        ..SplitLimits::default()
    });
    tuning
}

fn host_problem(error: StartError) -> Problem {
    let exit = match &error {
        StartError::Damaged(_) | StartError::Refused { .. } => {
            let text = "this node may have lost acknowledged data, so it must not vote or acknowledge writes";
            return Problem::new(Exit::Rebuild, text)
                .because(error)
                .hint(rebuild::REBUILD_HINT);
        }
        StartError::OtherDraft { .. } => {
            let text = "a format changes until it is released, and this program cannot read the node's folder";
            let hint = "run the build that wrote the data, which is intact; or found a new cluster, as `pspd dev --data` does with a new name";
            return Problem::new(Exit::Config, text).because(error).hint(hint);
        }
        StartError::NewerFormat { .. } => {
            let hint = "install that version of pspd or a later one; the data is intact";
            return Problem::new(
                Exit::Config,
                "this program is too old for the data in the node's folder",
            )
            .because(error)
            .hint(hint);
        }
        StartError::OtherNode { .. } | StartError::Transport(_) | StartError::Config(_) => {
            Exit::Config
        }
        StartError::NodeFiles(_)
        | StartError::Log(_)
        | StartError::State { .. }
        | StartError::Group { .. } => Exit::Fatal,
    };
    Problem::new(exit, "cannot start the groups").because(error)
}

pub(super) fn fatal_problem(reason: Option<Fatal>, config: &Config) -> Problem {
    match reason {
        Some(Fatal::DataMissing { cluster }) => {
            let data = config.data.display();
            let text =
                format!("the data folder {data} is empty, but this node belongs to a cluster");
            let hint = format!(
                "mount the data volume and start the node again; to give up all data of that cluster and create a new one, \
                 set cluster.force_new_cluster = \"{cluster}\" on all first nodes"
            );
            Problem::new(Exit::Config, text)
                .because(Fatal::DataMissing { cluster })
                .hint(hint)
        }
        Some(fatal @ Fatal::FirstNodesDiffer { .. }) => {
            let text = "the configurations of the first nodes describe different clusters";
            let hint = "nothing was created: correct the configurations, and start the nodes again";
            Problem::new(Exit::Config, text).because(fatal).hint(hint)
        }
        Some(Fatal::Removed) => {
            Problem::new(Exit::Config, "this node was removed from the cluster")
        }
        Some(fatal @ Fatal::OldProgram { .. }) => {
            Problem::new(Exit::Config, "the cluster refuses this program").because(fatal)
        }
        Some(fatal @ Fatal::SharedIdentity { .. }) => {
            let hint = "a copy of a node needs a certificate and a data folder of its own: start it with \
                an empty data folder and [cluster.join]";
            Problem::new(Exit::Config, "another node uses this node's identity")
                .because(fatal)
                .hint(hint)
        }
        Some(fatal @ Fatal::Rebuild { .. }) => {
            Problem::new(Exit::Rebuild, "the cluster refuses this disk")
                .because(fatal)
                .hint(rebuild::REBUILD_HINT)
        }
        Some(fatal) => Problem::new(Exit::Fatal, "the node cannot continue").because(fatal),
        None => Problem::new(Exit::Fatal, "the groups ended unexpectedly"),
    }
}
