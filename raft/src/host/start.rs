//! Starts a host, in the order that the module above describes.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use model::time::Clock;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use transport::{InboundHandler, Transport};

use super::inner::Inner;
use super::open::open;
use super::{
    AttachedService, Engines, Host, HostConfig, HostHandle, address, balance, bootstrap, compact,
    departure, groups, health, heartbeat, host_handle, maintenance, placement, planner, probe,
    purge_erased, repair, retained, router, scrub, upgrade,
};
use crate::blocking::blocking;
use crate::copy_pace::CopyPace;
use crate::error::StartError;
use crate::log_time::NodeClocks;
use crate::reads::ReadIndexClient;
use crate::sleep::SleepWatch;
use crate::watch;

/// Builds the service on the groups of a host that starts.
pub type Attach<'a> = Box<dyn FnOnce(HostHandle) -> AttachedService + Send + 'a>;

/// Starts the transport of a host.
pub type Connect<'a> = Box<
    dyn FnOnce(Arc<dyn InboundHandler>) -> Result<Transport, transport::StartError> + Send + 'a,
>;

impl Host {
    /// Starts a host on real disks and QUIC.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(
        config: HostConfig,
        clock: Arc<dyn Clock>,
        attach: Attach<'_>,
    ) -> BoxFuture<'_, Result<Self, StartError>> {
        Box::pin(async move {
            let transport = config.transport.clone();
            let (engines, config) =
                blocking(move || Engines::on_disk(&config).map(|it| (it, config)))
                    .await
                    .map_err(|error| StartError::Config(error.to_string()))??;
            let connect = Box::new(|inbound| Transport::start(transport, inbound));
            Self::start_on(config, engines, clock, connect, attach).await
        })
    }

    /// Starts a host on given engines and a given transport, for tests and simulations.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start_on<'a>(
        config: HostConfig,
        engines: Engines,
        clock: Arc<dyn Clock>,
        connect: Connect<'a>,
        attach: Attach<'a>,
    ) -> BoxFuture<'a, Result<Self, StartError>> {
        Box::pin(Self::open(config, engines, clock, connect, attach))
    }

    async fn open(
        config: HostConfig,
        mut engines: Engines,
        clock: Arc<dyn Clock>,
        connect: Connect<'_>,
        attach: Attach<'_>,
    ) -> Result<Self, StartError> {
        let (opened, engines, config) =
            blocking(move || open(&mut engines, &config).map(|opened| (opened, engines, config)))
                .await
                .map_err(|error| StartError::Config(error.to_string()))??;
        let me = config.transport.identity.node();
        let inner = Arc::new(Inner {
            me,
            region: config.region,
            region_name: config.region_name,
            shards: config.shards,
            seed: config.seed,
            other_regions: config.other_regions,
            cluster_of_missing_data: opened.cluster_of_missing_data,
            translate: config.translate,
            addresses: address::Addresses::new(config.address),
            copy_pace: Arc::new(CopyPace::new(config.tuning.copy_rate)),
            tuning: config.tuning,
            credentials: super::credentials::Credentials::new(config.authority),
            log: Mutex::new(Some(opened.log)),
            space: Arc::default(),
            state: engines.state,
            startup_stores: opened.startup_stores,
            folder: engines.groups,
            clocks: Arc::new(NodeClocks::new(me, clock)),
            cluster_clock: OnceLock::new(),
            sleep: SleepWatch::new(),
            node_files: Arc::new(opened.node_files),
            format: Arc::new(opened.format),
            is_new: opened.is_new,
            transport: OnceLock::new(),
            reads: OnceLock::new(),
            service: OnceLock::new(),
            opening: tokio::sync::Mutex::new(()),
            groups: RwLock::new(BTreeMap::new()),
            map: watch::Sender::new(Arc::new(opened.map)),
            peers: Mutex::default(),
            draining: AtomicBool::new(false),
            health: health::Health::default(),
            repairs: repair::Repairs::default(),
            retained_data: retained::RetainedData::default(),
            departures: opened.departures,
            published: Mutex::default(),
            has_caught_up: AtomicBool::new(false),
            scrub: scrub::Scrubber::default(),
            compact: compact::Compactor::default(),
            erasure_purger: purge_erased::ErasurePurger::default(),
            fatal: watch::Sender::new(None),
            hashing: Arc::new(Semaphore::new(1)),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        });
        let transport = router::connect(&inner, connect).await?;
        let reads = ReadIndexClient::new(transport.clone(), inner.tasks.clone());
        // No other code sets these cells, so each keeps the value given here.
        inner.reads.get_or_init(|| reads);
        inner.transport.get_or_init(|| transport);
        address::apply_map(&inner).await;
        let attached = attach(host_handle::of(&inner));
        inner.service.get_or_init(|| attached);
        let host = Self { inner };
        #[cfg(any(test, feature = "testing"))]
        if !host.inner.tuning.startup_delay.is_zero() {
            tokio::time::sleep(host.inner.tuning.startup_delay).await;
        }
        for group in groups::wanted(&host.inner) {
            if let Err(error) = groups::open(&host.inner, group).await {
                host.stop().await;
                return Err(error);
            }
        }
        host.inner.startup_stores.clear();
        host.start_loops();
        Ok(host)
    }

    fn start_loops(&self) {
        let inner = &self.inner;
        inner.tasks.spawn(heartbeat::run(Arc::clone(inner)));
        inner.tasks.spawn(probe::run(Arc::clone(inner)));
        inner.tasks.spawn(address::search(Arc::clone(inner)));
        inner.tasks.spawn(address::announce(Arc::clone(inner)));
        inner.tasks.spawn(maintenance::sweep(Arc::clone(inner)));
        inner.tasks.spawn(maintenance::limit_log(Arc::clone(inner)));
        inner.tasks.spawn(health::watch_disk(Arc::clone(inner)));
        inner
            .tasks
            .spawn(health::watch_processor(Arc::clone(inner)));
        inner.tasks.spawn(scrub::run(Arc::clone(inner)));
        inner
            .tasks
            .spawn(scrub::check_suspect_snapshots(Arc::clone(inner)));
        inner.tasks.spawn(compact::run(Arc::clone(inner)));
        inner.tasks.spawn(purge_erased::run(Arc::clone(inner)));
        let maps = inner.map.subscribe();
        inner
            .tasks
            .spawn(maintenance::save_map(Arc::clone(inner), maps));
        inner
            .tasks
            .spawn(maintenance::follow_map(Arc::clone(inner)));
        inner.tasks.spawn(balance::run(Arc::clone(inner)));
        inner.tasks.spawn(placement::run(Arc::clone(inner)));
        inner.tasks.spawn(planner::run(Arc::clone(inner)));
        inner.tasks.spawn(departure::run(Arc::clone(inner)));
        inner.tasks.spawn(upgrade::run(Arc::clone(inner)));
        if !inner.seed.is_empty() {
            inner.tasks.spawn(bootstrap::run(Arc::clone(inner)));
        }
    }
}
