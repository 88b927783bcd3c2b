//! Runs one node: joins the crates, and starts and stops their parts in order.
//!
//! | step | start | stop |
//! |---|---|---|
//! | 1 | metrics and secrets | `/readyz` answers 503 |
//! | 2 | identity: read, or obtained with a join token | leaderships go and `stop.notice` passes, unless all nodes stop |
//! | 3 | gateway: probes are answered, clients get 503 | gateway: requests in progress end, new ones are refused |
//! | 4 | groups, from the map on the local disk | the node's own tasks |
//! | 5 | service on top of the groups: clients are served | groups, transport, log |
//! | 6 | the node's own tasks | |
//!
//! Each step of a stop has a time limit (`[stop]`), so a stop always ends. A node that cannot write its log or state
//! ends its process, because it could not make anything durable. In that case the service and the groups end before the
//! gateway, so that no client waits for them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use environment::clock::SystemClock;
use environment::config::Config;
use environment::exit::{Exit, OrProblem as _, Problem, chain};
use environment::markers::{RECOVERED_FILE, mark_removed};
use environment::signals::{Signals, Stop};
use gateway::{Gateway, Spool};
use model::id::RegionId;
use model::time::Clock;
use raft::error::Fatal;
use raft::host::Host;
use raft::log_time::ClusterClock;
use service::{Service, ServiceConfig, TenantStore};
use tokio::time::{Instant, sleep, timeout};

use crate::accounts::{self, Upkeep};
use crate::admin::Hooks;
use crate::backups::ScheduledBackups;
use crate::credentials::{Watcher, master_keys};
use crate::host_admin::HostAdmin;
use crate::metrics::{NODE_EDGE, Registry};
use crate::scale::caches::CacheSizes;
use crate::sso::OidcProvider;
use crate::tasks::{self, Tasks};
use crate::traces::Exporter;
use crate::usage_sink::{AccessSink, UsageSink};
use crate::webhooks::{AddressGuard, WebhookSender};
use crate::{cluster_id, join, rebuild, retained};

mod gateway_links;
mod gateway_settings;
mod groups;
mod recovered;

pub(crate) use gateway_settings::{certificates, gateway_secrets};
use gateway_settings::{gateway_config, gateway_problem, public_urls};

/// How long a node that stops waits for the receiver of its last spans.
const LAST_SPANS_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a node that stops may take to store the last uses of sessions and API keys.
const LAST_USES_TIMEOUT: Duration = Duration::from_secs(2);

/// For how long, and how often, a recovered node tries again to bind its names.
const BINDING_TIMEOUT: Duration = Duration::from_mins(5);
const BINDING_PAUSE: Duration = Duration::from_millis(200);

/// Runs a node until a signal stops it or it cannot continue.
///
/// # Errors
/// The reason why the node did not start or could not continue, with its exit code.
pub(crate) async fn run(config: Config) -> Result<(), Problem> {
    let mut signals = Signals::listen().or_problem(Exit::Failed, || "cannot listen for signals")?;
    let starting = Node::start(&config);
    let node = tokio::select! {
        started = starting => started.inspect_err(|problem| tracing::error!(reason = chain(problem), "the node did not start"))?,
        _ = signals.next() => {
            tracing::info!("received a signal to stop while starting");
            return Ok(());
        }
    };
    node.serve(&mut signals, &config).await
}

fn service_config(config: &Config) -> ServiceConfig {
    ServiceConfig {
        auth_max_age: config.keys.auth_max_age.0,
        region_loss_timeout: config.cluster.failover_after.0,
        clock_rate: crate::lease_clock::rate(&config.cluster.region_name),
        cache_bytes: CacheSizes::of(&config.storage).documents,
        ..ServiceConfig::default()
    }
}

/// The access records that this node has not delivered yet.
fn spool(config: &Config) -> Result<Spool, Problem> {
    let folder = config.data.join("access-log");
    let what = format!("cannot read {}", folder.display());
    Spool::open(folder, environment::process::boot_id()).or_problem(Exit::Config, || what)
}

/// A running node.
struct Node {
    hooks: Arc<Hooks<HostAdmin>>,
    gateway: Gateway,
    service: Arc<Service>,
    host: Arc<Host>,
    tasks: Tasks,
    traces: Option<Exporter>,
}

impl Node {
    async fn start(config: &Config) -> Result<Self, Problem> {
        let began = Instant::now();
        let wall: Arc<dyn Clock> = Arc::new(SystemClock);
        let registry = Registry::install(&*wall)?;
        // Requests get the cluster's time, because this node's own clock may be wrong.
        let clock = ClusterClock::new(&*wall);
        let hooks = Arc::new(Hooks::new(registry.clone()));

        let secrets = gateway_secrets(config)?;
        crate::backups::check(config)?;
        let traces = Exporter::from_config(config)?;
        let needs_master_key = join::needs_master_key(config);
        metrics::gauge!(NODE_EDGE).set(f64::from(!needs_master_key));
        let keys = needs_master_key.then(|| master_keys::key_ring(config));
        let keys = keys.transpose()?.unwrap_or_default();
        let ring = keys.clone();
        let region = RegionId::new(config.cluster.region).expect("the configuration is validated");
        let time = Arc::<ClusterClock>::clone(&clock);
        let service = Service::new(service_config(config), region, keys, time);
        let recovered = Some(config.data.join(RECOVERED_FILE)).filter(|marker| marker.exists());
        if recovered.is_some() {
            service.hold_names();
        }

        let sessions = Arc::<Service>::clone(&service);
        let tenancy = Arc::<TenantStore>::clone(service.tenancy());
        let mut gateway = Gateway::start(
            gateway_config(config),
            secrets,
            sessions,
            tenancy,
            Arc::<ClusterClock>::clone(&clock),
            Arc::<Hooks<HostAdmin>>::clone(&hooks),
        )
        .await
        .map_err(gateway_problem)?;
        gateway.keep_access_logs(spool(config)?, Arc::<TenantStore>::clone(service.tenancy()));
        gateway.set_response_cache_bytes(CacheSizes::of(&config.storage).responses);
        gateway.set_public_urls(public_urls(config));
        let time = Arc::<ClusterClock>::clone(&clock);
        let watcher = Watcher::new(config, gateway.credentials(), time)?;
        let (guard, upkeep) = connect_providers(&gateway, config, &service, &clock)?;
        service.set_allowances(gateway.allowances());
        let addresses = gateway.addresses();
        tracing::info!(http = %addresses.http, admin = %addresses.admin, "gateway listens");

        let (host, identity) = groups::start_or_rebuild(config, wall, &service).await?;
        let host = Arc::new(host);
        serve_retained(config, &host).await?;
        host.sync_clock(&clock);
        gateway_links::connect(&gateway, &host);
        let backups = ScheduledBackups::new(config, host.node(), Arc::clone(&service), clock);
        let backups = Arc::new(backups?);

        let mut tasks = Tasks::default();
        let scaling = crate::scale::run(config.clone(), Arc::clone(&host), registry.clone());
        tasks.start("scale", scaling);
        tasks.start("upkeep", tasks::upkeep(registry));
        tasks.start("log-repeats", crate::log_repeats::report());
        let agreement = watcher.agreement();
        tasks.start("credentials", watcher.run(Arc::clone(&host), identity)?);
        let own = Arc::clone(&host);
        tasks.start("cluster-id", cluster_id::watch(config.clone(), own));
        if needs_master_key {
            let from = config.secrets.clone();
            tasks.start("master-keys", master_keys::reload(from, ring.clone()));
        }
        let traces = traces.map(|exporter| exporter.start(host.node()));
        if let Some(exporter) = &traces {
            tasks.start("traces", exporter.clone().run());
        }
        start_deliveries(&mut tasks, config, &service, &host, guard, upkeep)?;
        recovered::start_binding(&mut tasks, config, &service, &host);
        // Until then the node says that it starts, and no other one can join.
        if let Some(marker) = recovered {
            bind_all_names(&service, &marker).await?;
        }
        hooks.attach(HostAdmin::new(
            Arc::clone(&host),
            Arc::clone(&service),
            Arc::clone(&backups),
            needs_master_key.then_some(ring),
            agreement,
        ));
        tasks.start("backups", backups.run());
        tracing::info!(node = %host.node(), took = ?began.elapsed(), "node started");
        Ok(Self {
            hooks,
            gateway,
            service,
            host,
            tasks,
            traces,
        })
    }

    async fn serve(mut self, signals: &mut Signals, config: &Config) -> Result<(), Problem> {
        let mut fatal = self.host.fatal();
        let ended: Result<Stop, Problem> = tokio::select! {
            stop = signals.next() => Ok(stop),
            task = self.tasks.ended() => Err(Problem::new(Exit::Fatal, format!("the task {task} ended unexpectedly"))),
            fatal_reason = fatal.wait_for(Option::is_some) => {
                let reason = fatal_reason.ok().and_then(|reason| reason.clone());
                if matches!(reason, Some(Fatal::Removed)) && let Err(error) = mark_removed(&config.data) {
                    tracing::warn!(%error, "cannot mark the data folder as that of a removed node");
                }
                Err(groups::fatal_problem(reason, config))
            }
        };
        match ended {
            Ok(stop) => {
                tracing::info!(?stop, "node stops");
                self.hooks.stop();
                if stop == Stop::ThisNode {
                    self.hand_over(signals, config).await;
                }
                self.stop(config).await;
                Ok(())
            }
            Err(problem) => {
                tracing::error!(reason = chain(&problem), "the node cannot continue");
                if problem.exit() == Exit::Rebuild && rebuild::is_auto(config) {
                    rebuild::mark(config, self.host.node(), &chain(&problem))?;
                }
                // A node that cannot write cannot transfer its leaderships. The other nodes elect new leaders when it
                // does not answer.
                self.hooks.stop();
                // Ends the requests in progress now, so that clients retry on another node: this one can no longer
                // answer them.
                self.service.close();
                close_groups(&self.host, config).await;
                self.stop(config).await;
                Err(problem)
            }
        }
    }

    /// Transfers the leaderships, and serves as before until load balancers have had `stop.notice` to leave this node
    /// out.
    async fn hand_over(&self, signals: &mut Signals, config: &Config) {
        let began = Instant::now();
        let notice = config.stop.notice.0;
        if !notice.is_zero() {
            self.gateway.announce_drain();
        }
        let left = self.host.drain(config.stop.drain.0).await;
        tracing::info!(left, took = ?began.elapsed(), "leaderships handed over");
        let mut fatal = self.host.fatal();
        tokio::select! {
            () = sleep(notice.saturating_sub(began.elapsed())) => {}
            _ = signals.next() => tracing::info!("a second signal ends the notice"),
            _ = fatal.wait_for(Option::is_some) => tracing::info!("the groups have ended, which ends the notice"),
        }
    }

    async fn stop(self, config: &Config) {
        let began = Instant::now();
        self.gateway.drain(config.stop.grace.0).await;
        self.service.store_activity(LAST_USES_TIMEOUT).await;
        self.service.close();
        self.tasks.end().await;
        close_groups(&self.host, config).await;
        if let Some(exporter) = self.traces {
            drop(timeout(LAST_SPANS_TIMEOUT, exporter.finish()).await);
        }
        tracing::info!(took = ?began.elapsed(), "node stopped");
    }
}

/// Gives the gateway its clients for other systems, and returns the parts that also work in the background.
fn connect_providers(
    gateway: &Gateway,
    config: &Config,
    service: &Service,
    clock: &Arc<ClusterClock>,
) -> Result<(AddressGuard, Option<Upkeep>), Problem> {
    let guard = AddressGuard::new(config.webhooks.clone());
    gateway.set_address_check(Arc::new(guard.clone()));
    gateway.set_browser_store(Arc::<TenantStore>::clone(service.tenancy()));
    if let Some(provider) = OidcProvider::from_config(config)? {
        gateway.set_identity_provider(Arc::new(provider));
    }
    let upkeep = accounts::from_config(
        config,
        service.tenancy(),
        Arc::<ClusterClock>::clone(clock),
        interface::Sessions::own_region(service),
    )?;
    if let Some(upkeep) = &upkeep {
        gateway.set_accounts(Arc::clone(&upkeep.accounts));
    }
    Ok((guard, upkeep))
}

/// Starts the service's background work, and the tasks that send its events to other systems.
fn start_deliveries(
    tasks: &mut Tasks,
    config: &Config,
    service: &Arc<Service>,
    host: &Arc<Host>,
    guard: AddressGuard,
    upkeep: Option<Upkeep>,
) -> Result<(), Problem> {
    let delivering = Arc::clone(service);
    tasks.start("deliver", async move {
        Box::pin(delivering.run_background()).await;
    });
    let public_url = config
        .public_url
        .all()
        .next()
        .map(|(_, url)| url.to_owned());
    let accounts = upkeep.as_ref().map(|upkeep| Arc::clone(&upkeep.accounts));
    if let Some(upkeep) = upkeep {
        tasks.start("accounts", upkeep.run(Arc::clone(host)));
    }
    let webhooks = WebhookSender::new(service, guard, public_url, accounts)?;
    tasks.start("webhooks", webhooks.run());
    if let Some(sink) = UsageSink::from_config(config, service)? {
        tasks.start("sink", sink.run());
    }
    if let Some(sink) = AccessSink::from_config(config, service.tenancy(), host)? {
        tasks.start("access-sink", sink.run());
    }
    let (urls, store) = (config.public_url.clone(), Arc::clone(service.tenancy()));
    tasks.start(
        "conditions",
        crate::conditions::watch(urls, Arc::clone(host), store),
    );
    Ok(())
}

/// Gives the host what the node has kept from before a rebuild.
async fn serve_retained(config: &Config, host: &Host) -> Result<(), Problem> {
    let retained = retained::find(config)?;
    for (old, replicas) in retained.replicas {
        host.retain(old, replicas).await;
    }
    for (old, log) in retained.logs {
        host.retain_log(old, log);
    }
    Ok(())
}

/// Completes a recovery, and removes its marker.
async fn bind_all_names(service: &Service, marker: &Path) -> Result<(), Problem> {
    let end = Instant::now() + BINDING_TIMEOUT;
    while let Err(error) = service.bind_all_names().await {
        if Instant::now() > end {
            let problem =
                Problem::new(Exit::Fatal, "cannot bind the names after a recovery").because(error);
            return Err(problem.hint("if `pspd recover --accept-loss` broke off, run it again"));
        }
        tracing::info!(%error, "the names are not bound again yet");
        sleep(BINDING_PAUSE).await;
    }
    std::fs::remove_file(marker)
        .and_then(|()| std::fs::File::open(marker.with_file_name("."))?.sync_all())
        .or_problem(Exit::Fatal, || "cannot write to the data folder")
}

async fn close_groups(host: &Host, config: &Config) {
    let closed = timeout(config.stop.close.0, host.stop()).await;
    if closed.is_err() {
        tracing::warn!(limit = %config.stop.close, "the groups did not close within the limit");
    }
}
