//! Puts the parts of the service together.
//!
//! Each is made from [`Core`] and the parts before it, so no two can call each other.

use std::sync::Arc;

use crate::backup::Backups;
use crate::billing::heartbeats::Heartbeats;
use crate::billing::sink::SinkQueue;
use crate::billing::sink::notices::Notices;
use crate::core_parts::Core;
use crate::encryption::key_rotation::KeyRotation;
use crate::events::alerter::Alerter;
use crate::events::relay::EventRelay;
use crate::node::local_node::LocalNode;
use crate::regions::backfill::Backfill;
use crate::regions::failover::Failover;
use crate::regions::failover::conflicts::Conflicts;
use crate::regions::feed::Feed;
use crate::regions::moves::Moves;
use crate::regions::phases::Phases;
use crate::regions::residency::ResidencyEnforcer;
use crate::sessions::activity::Activity;
use crate::sessions::admission::Admission;
use crate::sessions::erase::Erasures;
use crate::sessions::list::Lists;
use crate::sessions::list::site_indexer::SiteIndexer;
use crate::sessions::names::Names;
use crate::sessions::reads::Reads;
use crate::sessions::shard_writer::ShardWriter;
use crate::sessions::watch::Watches;
use crate::sessions::writes::Writes;
use crate::tenancy::changes::Tenants;
use crate::tenancy::identify::Authenticator;
use crate::tenancy::keys::ApiKeys;
use crate::tenancy::names::SealedNames;
use crate::tenancy::record_moves::RecordMoves;
use crate::tenancy::usage::Usage;
use crate::webhooks::endpoints::Endpoints;
use crate::webhooks::queue::WebhookQueue;

/// All parts of a node's service.
pub(crate) struct Parts {
    pub(crate) core: Core,
    pub(crate) shard_writer: Arc<ShardWriter>,
    pub(crate) writes: Arc<Writes>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) lists: Arc<Lists>,
    pub(crate) activity: Activity,
    pub(crate) site_indexer: SiteIndexer,
    pub(crate) alerter: Alerter,
    pub(crate) phases: Phases,
    pub(crate) record_moves: RecordMoves,
    pub(crate) event_relay: EventRelay,
    pub(crate) watches: Arc<Watches>,
    pub(crate) names: Arc<Names>,
    pub(crate) erasures: Arc<Erasures>,
    pub(crate) moves: Arc<Moves>,
    pub(crate) feed: Arc<Feed>,

    pub(crate) failover: Arc<Failover>,
    pub(crate) conflicts: Arc<Conflicts>,
    pub(crate) residency: Arc<ResidencyEnforcer>,
    pub(crate) key_rotation: Arc<KeyRotation>,
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) sealed_names: Arc<SealedNames>,
    pub(crate) tenants: Arc<Tenants>,
    pub(crate) api_keys: Arc<ApiKeys>,
    pub(crate) usage: Arc<Usage>,
    pub(crate) sink: Arc<SinkQueue>,
    pub(crate) endpoints: Arc<Endpoints>,
    pub(crate) webhook_queue: Arc<WebhookQueue>,
    pub(crate) notices: Notices,
    pub(crate) heartbeats: Heartbeats,
    pub(crate) backups: Arc<Backups>,
    /// Limits the requests of other nodes.
    pub(crate) peer_admission: Admission,
    /// Limits the waits of other nodes for locks and health, which must not displace their other requests.
    pub(crate) peer_waits: Admission,
}

impl Parts {
    pub(crate) fn new(node: LocalNode) -> Self {
        let peer_waits = Admission::new(node.config.max_peer_requests, usize::MAX);
        let peer_admission =
            Admission::new(node.config.max_peer_requests, node.config.max_peer_bytes);
        let core = Core::new(node);
        let shard_writer = Arc::new(ShardWriter::new(&core));
        let writes = Arc::new(Writes::new(&core, &shard_writer));
        let reads = Arc::new(Reads::new(&core));
        let lists = Arc::new(Lists::new(&core));
        let watches = Arc::new(Watches::new(&core, &reads));
        let names = Arc::new(Names::new(&core, &writes, &reads));
        let erasures = Arc::new(Erasures::new(&core, &names));
        let moves = Arc::new(Moves::new(&core));
        let feed = Arc::new(Feed::new(&core));
        let backfill = Arc::new(Backfill::new(&core));
        let failover = Arc::new(Failover::new(&core));
        let conflicts = Arc::new(Conflicts::new(&core));
        let residency = Arc::new(ResidencyEnforcer::new(&core, &moves, &backfill));
        let key_rotation = Arc::new(KeyRotation::new(&core));
        let authenticator = Arc::new(Authenticator::new(&core));
        let sealed_names = Arc::new(SealedNames::new(&core));
        let tenants = Arc::new(Tenants::new(&core, &authenticator, &sealed_names));
        let api_keys = Arc::new(ApiKeys::new(&core, &authenticator, &sealed_names, &tenants));
        let usage = Arc::new(Usage::new(&core, &authenticator));
        let endpoints = Arc::new(Endpoints::new(&core, &tenants));
        let backups = Arc::new(Backups::new(&core, &names, &api_keys, &endpoints));
        let sink = Arc::new(SinkQueue::new(&core));
        Self {
            notices: Notices::new(&core, &sink, &endpoints),
            webhook_queue: Arc::new(WebhookQueue::new(&core, &endpoints)),
            endpoints,
            heartbeats: Heartbeats::new(&core),
            activity: Activity::new(&core, &sealed_names),
            site_indexer: SiteIndexer::new(&core),
            alerter: Alerter::new(&core),
            phases: Phases::new(&core),
            record_moves: RecordMoves::new(&core),
            event_relay: EventRelay::new(&core, &sealed_names),
            sink,
            core,
            shard_writer,
            writes,
            reads,
            lists,
            watches,
            names,
            erasures,
            moves,
            feed,
            failover,
            conflicts,
            residency,
            key_rotation,
            authenticator,
            sealed_names,
            tenants,
            api_keys,
            usage,
            backups,
            peer_admission,
            peer_waits,
        }
    }
}
