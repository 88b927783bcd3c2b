//! The HTTP gateway of PSP Edge. It serves the Persistent Sessions Protocol over HTTP/1.1, 2 and 3, from any
//! implementation of [`interface::Sessions`].
//!
//! A request passes these steps:
//!
//! 1. Its connection is accepted within the limits of [`config`].
//! 2. It gets an id. Its path is normalized ([`path`]) and looked up in the table of [`routes`], once.
//! 3. The rate of its address and the size of its head are checked, and it takes a request place ([`limits`]).
//! 4. A request without a route, or for a route that needs no key, is answered at once.
//! 5. Its API key is authenticated ([`auth`]), and the rate limits of key and tenant apply (`admit`).
//! 6. The handler reads and decodes the body ([`body`]), and calls the store with a deadline.
//! 7. The answer gets its entity tag, consistency token and content coding. All errors have one shape ([`error`]).
//!
//! Guarantees:
//!
//! - Every wait and every buffer is limited.
//! - No log contains an API key or a document.
//! - A 2xx answer to a write means that the store has acknowledged it. After 500 and 504 the outcome is unknown. After
//!   every other error, nothing was changed.
//!
//! The gateway knows neither the consensus nor the disk. It reads the wall time only from the clock that it is given.

mod abuse_limits;
mod access_log;
pub mod accounts;
pub mod address;
mod admin;
mod admin_listener;
mod admit;
mod answers;
mod app;
pub mod auth;
pub mod body;
mod browsers;
mod call;
mod caller;
mod client_address;
pub mod config;
mod configured_keys;
mod console;
mod cors;
mod credentials;
mod csv;
mod discard;
mod discovery;
pub mod error;
pub mod etag;
mod export;
mod export_request;
mod guard;
mod head_timer;
mod headers;
mod http3;
mod identity_provider;
mod key_text;
pub mod limits;
mod listener;
mod log_limit;
mod media;
mod metrics;
pub mod negotiate;
mod operator;
mod operator_keys;
mod operators;
pub mod path;
pub mod query;
mod refused_events;
mod request_head;
mod request_span;
mod respond;
mod response_cache;
pub mod routes;
mod sealed;
mod secret_ring;
mod server;
mod streams;
mod tenancy;
mod throttle;
mod tls;
pub mod token;
pub mod watch;
pub mod webhooks;
mod workers;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use http::HeaderValue;
use interface::Sessions;
use model::tenant::service::{HeldCalls, Tenancy};
use model::time::Clock;
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use crate::access_log::{RequestOrigin, Spool};
pub use crate::admin::{AdminHooks, AdminReply, AdminRequest, ByteStream};
pub use crate::config::{GatewayConfig, LimitsConfig, Secrets, TlsConfig};
pub use crate::credentials::{ClusterSecrets, Credentials};
pub use crate::discovery::PublicUrl;
pub use crate::export::{InvalidWebhookSecret, WebhookSigner, event_of};
pub use crate::identity_provider::{IdentityProvider, SsoAttempt, SsoError};
pub use crate::tls::TlsError;
pub use crate::workers::{NodeLinks, NodeStream};

use crate::access_log::{AccessLogs, Shipper};
use crate::admin::Admin;
use crate::app::App;
use crate::http3::{Http3, Http3Error};
use crate::listener::Listener;
use crate::metrics::Metrics;
use crate::server::Server;
use crate::tls::Certificates;

/// Why the gateway did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The gateway cannot listen on an address.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The certificate cannot be used.
    #[error("the certificate cannot be used")]
    Tls(#[from] TlsError),
    /// The TLS library has no cipher suite that QUIC can use.
    #[error("TLS has no cipher suite for QUIC")]
    Quic,
}

/// Checks that the certificate for clients and its key can be loaded.
///
/// # Errors
/// See [`TlsError`].
pub fn check_certificate(config: TlsConfig) -> Result<(), TlsError> {
    Certificates::load(config).map(drop)
}

/// The addresses of a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// The address for PSP clients.
    pub http: SocketAddr,
    /// The address of the admin listener.
    pub admin: SocketAddr,
}

/// A running gateway. Dropping it stops accepting connections and cuts off the open ones. [`Gateway::drain`] lets them
/// finish first.
pub struct Gateway {
    addresses: Addresses,
    app: Arc<App>,
    admin: Admin,
    listeners: tokio::task::JoinSet<()>,
    reports: tokio::task::JoinSet<()>,
}

impl Gateway {
    /// Starts to listen and to serve. Metrics go to the recorder of the process, which must be installed before.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(
        config: GatewayConfig,
        secrets: Secrets,
        sessions: Arc<dyn Sessions>,
        tenancy: Arc<dyn Tenancy>,
        clock: Arc<dyn Clock>,
        hooks: Arc<dyn AdminHooks>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let metrics = Metrics::new(routes::labels());
            let app = App::new(config.limits, &secrets, sessions, tenancy, clock, metrics);
            let app = Arc::new(app);
            drop(secrets);
            // Weak, because the node's hooks may hold parts of the gateway.
            let node = Arc::downgrade(&hooks);
            let check = move || node.upgrade().is_some_and(|node| node.unready().is_empty());
            app.discovery
                .readiness_check
                .get_or_init(|| Box::new(check));
            let server = Server::new(Arc::clone(&app));
            let certificates = config.tls.map(Certificates::load).transpose()?;
            let tls = certificates
                .clone()
                .map(Certificates::acceptor)
                .transpose()?;
            let listen = |address| move |source| StartError::Listen { address, source };
            let listener = Listener::bind(config.http, tls, server.clone())
                .await
                .map_err(listen(config.http))?;
            let address = listener.address().map_err(listen(config.http))?;
            let http3 = match &certificates {
                Some(certificates) => {
                    let port = config.public_port.unwrap_or_else(|| address.port());
                    Some(http3(address, port, certificates, &server)?)
                }
                None => None,
            };
            let admin_certificates = config.admin_tls.map(Certificates::load).transpose()?;
            let admin_tls = admin_certificates.clone();
            let admin_tls = admin_tls.map(Certificates::admin_acceptor).transpose()?;
            let socket = TcpListener::bind(config.admin)
                .await
                .map_err(listen(config.admin))?;
            let addresses = Addresses {
                http: address,
                admin: socket.local_addr().map_err(listen(config.admin))?,
            };
            let admin = Admin {
                app: Arc::clone(&app),
                hooks,
                changes_need_key: config.changes_need_key,
                stop: CancellationToken::new(),
                tasks: TaskTracker::new(),
            };
            let mut listeners = tokio::task::JoinSet::new();
            listeners.spawn(listener.run());
            if let Some(http3) = http3 {
                listeners.spawn(http3.run());
            }
            listeners.spawn(admin_listener::run(admin.clone(), socket, admin_tls));
            let mut reports = tokio::task::JoinSet::new();
            reports.spawn(report_calls(Arc::clone(&app)));
            reports.spawn(report_denials(Arc::clone(&app)));
            listeners.spawn(sweep_responses(Arc::clone(&app)));
            listeners.spawn(browsers::checks::run_schedules(Arc::clone(&app)));
            listeners.spawn(end_streams(Arc::clone(&app), true));
            // A task of its own: lookups in a silent region must not delay those on this node.
            listeners.spawn(end_streams(Arc::clone(&app), false));
            for certificates in certificates.into_iter().chain(admin_certificates) {
                listeners.spawn(listener::reload(certificates, server.clone()));
            }
            Ok(Self {
                addresses,
                app,
                admin,
                listeners,
                reports,
            })
        })
    }

    /// The addresses on which the gateway listens, with the ports that the system chose for port 0.
    #[must_use]
    pub const fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// Sets the check of new webhook endpoints' addresses, once. Before, their registration answers 503.
    pub fn set_address_check(&self, check: Arc<dyn webhooks::AddressCheck>) {
        self.app.address_check.get_or_init(|| check);
    }

    /// Sets the memory for the responses to loads.
    pub fn set_response_cache_bytes(&self, bytes: usize) {
        self.app.responses.set_limit(bytes);
    }

    /// Sets the addresses that clients may discover, once.
    pub fn set_public_urls(&self, urls: Vec<PublicUrl>) {
        self.app.discovery.urls.get_or_init(|| urls);
    }

    /// The handle that replaces the secrets of the start.
    #[must_use]
    pub fn credentials(&self) -> Credentials {
        Credentials(Arc::clone(&self.app))
    }

    /// Turns self-service on, once.
    pub fn set_accounts(&self, accounts: Arc<accounts::Accounts>) {
        self.app.accounts.get_or_init(|| accounts);
    }

    /// Sets the store for the leases of hosted browsers, once.
    pub fn set_browser_store(&self, store: Arc<dyn interface::BrowserStore>) {
        self.app.browser_store.get_or_init(|| store);
    }

    /// Turns access logs on, once. It must precede the first request with a tenant's key.
    pub fn keep_access_logs(&mut self, spool: Spool, store: Arc<dyn interface::AccessLogStore>) {
        let spool = Arc::new(spool);
        self.app
            .access_logs
            .get_or_init(|| AccessLogs { spool, store });
        if let Some(shipper) = shipper(&self.app) {
            self.reports.spawn(shipper.run(self.app.draining.clone()));
        }
    }

    /// Lets the gateway reach the workers of other nodes, once. Returns the function that serves their gateways' streams.
    pub fn link_nodes(&self, links: Box<dyn NodeLinks>) -> Box<dyn Fn(NodeStream) + Send + Sync> {
        self.app.workers.relay.links.get_or_init(|| links);
        let tunnels = Arc::clone(&self.app.workers.tunnels);
        Box::new(move |stream| Arc::clone(&tunnels).serve_node(stream))
    }

    /// Turns single sign-on on, once.
    pub fn set_identity_provider(&self, provider: Arc<dyn IdentityProvider>) {
        self.app.identity_provider.get_or_init(|| provider);
    }

    /// The calls that this gateway may still serve for tenants with a daily limit. Other nodes can take them over.
    #[must_use]
    pub fn allowances(&self) -> Arc<dyn HeldCalls> {
        self.app.call_limits.held_calls()
    }

    /// Makes `/readyz` say `draining`, so that load balancers stop sending requests. Everything else continues. Call
    /// this before [`Gateway::drain`].
    pub fn announce_drain(&self) {
        self.app.drain_announced.store(true, Ordering::SeqCst);
    }

    /// Shuts down: `/readyz` says `draining`, no connection is accepted, watches end, and running requests get at most
    /// `grace` to finish. Requests that are still running then are cut off, and their clients do not learn the outcome.
    pub fn drain(mut self, grace: Duration) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.announce_drain();
            self.app.draining.cancel();
            self.app.tasks.close();
            if timeout(grace, self.app.tasks.wait()).await.is_err() {
                tracing::warn!(
                    connections = self.app.tasks.len(),
                    "connections cut off at the end of the grace period"
                );
                self.app.cut_off.cancel();
                self.app.tasks.wait().await;
            }
            let (app, reports) = (Arc::clone(&self.app), &mut self.reports);
            let last = async {
                // Two reports must not run at the same time.
                while reports.join_next().await.is_some() {}
                let calls = app.call_counts.report(&*app.tenancy, app.clock.now());
                let accesses = async {
                    if let Some(shipper) = shipper(&app) {
                        shipper.finish().await;
                    }
                };
                tokio::join!(calls, app.denials.report(&*app.tenancy), accesses);
            };
            if timeout(FINAL_REPORT_TIMEOUT, last).await.is_err() {
                tracing::warn!("the last call counts were not reported");
            }
            self.admin.stop.cancel();
            self.admin.tasks.close();
            if timeout(Duration::from_secs(1), self.admin.tasks.wait())
                .await
                .is_err()
            {
                tracing::warn!("admin connections cut off");
            }
            self.listeners.shutdown().await;
        })
    }
}

/// Listens on the UDP port of the TCP listener's address. Answers over TCP then advertise HTTP/3 in `Alt-Svc`, with the
/// port that clients see.
fn http3(
    address: SocketAddr,
    port: u16,
    certificates: &Arc<Certificates>,
    server: &Server,
) -> Result<Http3, StartError> {
    let http3 =
        Http3::bind(address, certificates, server.clone()).map_err(|error| match error {
            Http3Error::Listen(source) => StartError::Listen { address, source },
            Http3Error::Tls(error) => StartError::Tls(error),
            Http3Error::Crypto => StartError::Quic,
        })?;
    let alt_svc = format!("h3=\":{port}\"; ma=86400");
    let alt_svc = HeaderValue::from_str(&alt_svc).expect("it is ASCII");
    server.app.alt_svc.get_or_init(|| alt_svc);
    Ok(http3)
}

fn shipper(app: &App) -> Option<Shipper> {
    let logs = app.access_logs.get()?;
    Some(Shipper {
        spool: Arc::clone(&logs.spool),
        store: Arc::clone(&logs.store),
        tenancy: Arc::clone(&app.tenancy),
    })
}

/// How often refused calls are written to the audit logs.
const DENIAL_REPORT_INTERVAL: Duration = Duration::from_mins(1);
/// How long the last report may take during a shutdown.
const FINAL_REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Reports the counted calls regularly until the gateway drains. [`Gateway::drain`] sends the last report.
async fn report_calls(app: Arc<App>) {
    while wait_interval(&app, admit::call_counts::REPORT_INTERVAL).await {
        let now = app.clock.now();
        app.call_counts.report(&*app.tenancy, now).await;
    }
}

/// Reports refused calls in the same way. It is a task of its own, so that an audit log that does not answer does not
/// delay the counts.
async fn report_denials(app: Arc<App>) {
    while wait_interval(&app, DENIAL_REPORT_INTERVAL).await {
        app.denials.report(&*app.tenancy).await;
    }
}

async fn sweep_responses(app: Arc<App>) {
    while wait_interval(&app, response_cache::SWEEP_INTERVAL).await {
        app.responses.sweep().await;
    }
}

/// Regularly ends the streams whose keys are no longer valid. For `local`, see [`streams::Streams::recheck`].
async fn end_streams(app: Arc<App>, local: bool) {
    while wait_interval(&app, streams::RECHECK_INTERVAL).await {
        app.streams
            .recheck(&*app.tenancy, &app.auth.configured, local)
            .await;
    }
}

/// Waits for the interval. Returns `false` once the gateway drains.
async fn wait_interval(app: &App, every: Duration) -> bool {
    tokio::select! {
        () = tokio::time::sleep(every) => true,
        () = app.draining.cancelled() => false,
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.app.draining.cancel();
        self.app.cut_off.cancel();
        self.admin.stop.cancel();
    }
}
