//! Starts a host, in the order that `mod.rs` describes.

use std::sync::Arc;

use futures::future::BoxFuture;
use model::time::Clock;
use transport::{InboundHandler, Transport};

use super::config::{AttachedService, Engines, HostConfig, HostHandle};
use super::open::open;
use super::parts::Parts;
use super::router;
use super::running::Host;
use crate::blocking::blocking;
use crate::error::StartError;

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
        let parts = Arc::new(Parts::new(&config, engines, opened, clock));
        let transport = router::connect(&parts, connect).await?;
        let core = &parts.core;
        core.links
            .set_transport(transport, core.lifecycle.tasks.clone());
        parts.addresses.apply_map().await;
        core.service.attach(attach(parts.service_access.handle()));
        let host = Self { parts };
        #[cfg(any(test, feature = "testing"))]
        if !host.parts.core.node.tuning.startup_delay.is_zero() {
            tokio::time::sleep(host.parts.core.node.tuning.startup_delay).await;
        }
        for group in host.parts.groups.wanted() {
            if let Err(error) = host.parts.opener.open(group).await {
                host.stop().await;
                return Err(error);
            }
        }
        host.parts.startup_stores.clear();
        host.start_loops();
        Ok(host)
    }

    fn start_loops(&self) {
        let parts = &self.parts;
        self.spawn(Arc::clone(&parts.heartbeats).run());
        self.spawn(Arc::clone(&parts.prober).run());
        self.spawn(Arc::clone(&parts.addresses).search());
        self.spawn(Arc::clone(&parts.addresses).announce());
        self.spawn(Arc::clone(&parts.maintenance).sweep());
        self.spawn(Arc::clone(&parts.maintenance).limit_log());
        self.spawn(Arc::clone(&parts.health).watch_disk());
        self.spawn(Arc::clone(&parts.health).watch_processor());
        self.spawn(Arc::clone(&parts.scrubber).run());
        self.spawn(Arc::clone(&parts.scrubber).check_suspect_snapshots());
        self.spawn(Arc::clone(&parts.compactor).run());
        self.spawn(Arc::clone(&parts.purger).run());
        self.spawn(Arc::clone(&parts.map_follower).save_map(parts.core.cluster.subscribe()));
        self.spawn(Arc::clone(&parts.map_follower).follow_map());
        self.spawn(Arc::clone(&parts.balancer).run());
        self.spawn(Arc::clone(&parts.placement).run());
        self.spawn(Arc::clone(&parts.planner).run());
        self.spawn(Arc::clone(&parts.splitter).run());
        self.spawn(Arc::clone(&parts.children).open());
        self.spawn(Arc::clone(&parts.children).compact());
        self.spawn(Arc::clone(&parts.deleter).run());
        self.spawn(Arc::clone(&parts.upgrades).run());
        if !parts.core.cluster.seed.is_empty() {
            self.spawn(Arc::clone(&parts.bootstrap).run());
        }
    }

    /// Runs a part's loop. The task holds all parts, so that a host that is dropped without a stop still answers calls.
    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let parts = Arc::clone(&self.parts);
        self.parts.core.lifecycle.tasks.spawn(async move {
            work.await;
            drop(parts);
        });
    }
}
