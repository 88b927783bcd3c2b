//! The configuration of a node: each key with its meaning, unit, default and bounds.
//!
//! Values come from a TOML file, then from `PSPD_` variables, then from `--set` arguments; the later one wins
//! ([`overlay`]). Unknown keys are refused. Durations and sizes need a unit. Paths are relative to the file's folder.
//! The configuration names the files of secrets, but holds no secret. `deploy/systemd/pspd.toml` is a complete example,
//! and a test reads it.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use model::limits::MAX_DOCUMENT_BYTES;
use serde::Deserialize;

use crate::exit::{Exit, OrProblem as _, Problem};
pub use model::units::{BadUnit, ByteSize, Span};

mod accounts;
mod backup;
mod cluster;
mod overlay;
#[cfg(test)]
mod page;
mod public_url;
mod scale;
mod secrets;
mod sso;
#[cfg(test)]
mod tests;
mod traces;
mod webhooks;

pub use accounts::{AccountsConfig, LinkUrl, MailConfig, StripeConfig};
pub use backup::{BackupConfig, Keep, Schedule};
pub use cluster::{ClusterConfig, Join, Member, OtherRegion, Rebuild, Role};
pub use model::tenant::AddressRange;
pub use overlay::Source;
pub use public_url::{MAX_PUBLIC_URLS, PublicUrlConfig, PublicUrls};
pub use scale::{KubernetesConfig, ProviderKind, ScaleConfig, Thousandths};
pub use secrets::SecretFiles;
pub use sso::SsoConfig;
pub use traces::TracesConfig;
pub use webhooks::WebhooksConfig;

/// Upper bound of `gateway.large_request_timeout`. It keeps `not_after` within the model's bound.
const MAX_REQUEST: Duration = Duration::from_secs(60);

/// The configuration of a node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// Folder for the node's log, state and snapshots. Each node needs a folder of its own.
    pub data: PathBuf,
    /// Number of threads that serve requests, at least 1. Use 1 if the node shares its machine with others. Default:
    /// one for each processor that the node may use.
    pub worker_threads: Option<NonZeroUsize>,
    /// Addresses on which the node listens.
    pub listen: Listen,
    /// Addresses at which others reach the node. Default: the addresses in `listen`.
    #[serde(default)]
    pub advertise: Advertise,
    /// The [public addresses](../operate/public-addresses.md) that clients discover, at most 32. Set the same values on
    /// all nodes. Default: clients use only the addresses that they are given.
    #[serde(default)]
    pub public_url: PublicUrlConfig,
    /// Protection of the admin listener.
    #[serde(default)]
    pub admin: AdminConfig,
    /// The cluster that the node belongs to.
    pub cluster: ClusterConfig,
    /// Files with keys and certificates.
    pub secrets: SecretFiles,
    /// Limits of the HTTP API. Past a limit, clients get 429 or 503 at once. See [`api::limits::LimitsConfig`].
    #[serde(default)]
    pub gateway: api::limits::LimitsConfig,
    /// Memory, log and scrub of the disk storage.
    #[serde(default)]
    pub storage: StorageLimits,
    /// Trust in the node's copy of the tenants' API keys.
    #[serde(default)]
    pub keys: KeysConfig,
    /// Export of usage records.
    #[serde(default)]
    pub usage: UsageConfig,
    /// The [webhooks](../guides/notifications.md) of tenants. Set the same values on all nodes.
    #[serde(default)]
    pub webhooks: WebhooksConfig,
    /// Single sign-on to the [console](../operate/single-sign-on.md). Set the same values on all nodes.
    #[serde(default)]
    pub sso: SsoConfig,
    /// [Sign-up and self-service](../operate/accounts.md). Set the same values on all nodes.
    #[serde(default)]
    pub accounts: AccountsConfig,
    /// The mail server for sign-in codes and notices. Set the same values on all nodes.
    #[serde(default)]
    pub mail: MailConfig,
    /// [Payment by card](../operate/payments.md), which `secrets.stripe_key` turns on. Set the same values on all nodes.
    #[serde(default)]
    pub stripe: StripeConfig,
    /// The autoscaler: see [Scaling](../operate/scale.md). Set the same values on all nodes of a region.
    #[serde(default)]
    pub scale: ScaleConfig,
    /// Scheduled [backups](../operate/back-up.md). Set the same values on all nodes that may run them.
    #[serde(default)]
    pub backup: BackupConfig,
    /// What the node logs.
    #[serde(default)]
    pub log: LogConfig,
    /// [Traces](../operate/traces.md) by OpenTelemetry. Set the same values on all nodes.
    #[serde(default)]
    pub traces: TracesConfig,
    /// Time limits for the steps of a shutdown.
    #[serde(default)]
    pub stop: StopLimits,
}

/// Addresses on which the node listens, as `IP:port`. `http` and `admin` must differ.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listen {
    /// For clients: HTTP/1.1 and HTTP/2 on TCP. With a certificate (`secrets.tls_certificate`) also HTTP/3, on the UDP
    /// port with the same number.
    pub http: SocketAddr,
    /// For probes, metrics and administration (`/livez`, `/readyz`, `/metrics`, `/admin/v1/*`), on TCP. It has TLS
    /// only with `secrets.admin_tls_certificate`, and most reads need no credential: use an address on a private network.
    pub admin: SocketAddr,
    /// For other nodes: QUIC with mutual TLS, on UDP.
    pub peer: SocketAddr,
}

/// Addresses at which others reach the node. A key that is not set has the value of the node's entry in
/// `cluster.members`, else the address in `listen`. Set what is missing there if the node listens on all addresses
/// (`0.0.0.0`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Advertise {
    /// URL of the client listener, as in `https://psp.example.com`. Its port is announced to clients for HTTP/3.
    pub http: Option<String>,
    /// URL of the admin listener, as in `http://10.0.0.1:7400`.
    pub admin: Option<String>,
    /// Address of the peer listener, as `host:port`. The host may be a DNS name, which other nodes resolve again while
    /// the node does not answer.
    pub peer: Option<String>,
}

/// Protection of the admin listener.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AdminConfig {
    /// Whether every change needs the operator's key. Turn it on: without it, each client that can scrape the metrics can
    /// also add and remove nodes, and the node warns of that at its start. Default: `false`.
    pub require_key: bool,
}

/// Memory, log and scrub of the disk storage.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StorageLimits {
    /// Memory for all shards' caches and write buffers, at least `16MiB`. Default: `128MiB`, plus a
    /// sixteenth of the cgroup's or machine's memory beyond 1 GiB. Set it if nodes share a machine.
    pub memory: Option<ByteSize>,
    /// Memory for decrypted documents and the responses to loads. Default: `96MiB`, plus seven sixteenths of
    /// the memory beyond 1 GiB unless `memory` is set.
    pub document_memory: Option<ByteSize>,
    /// Size of a shard's log above which the node takes a snapshot and purges the log before it, at least `1MiB`. A
    /// node that was away for longer than the log reaches back gets a whole snapshot. Default: `256MiB`.
    pub shard_log: ByteSize,
    /// Interval between the starts of two scrubs. A scrub reads all stored data to find damage. Default: `24h`.
    pub scrub_every: Span,
    /// Bytes that a scrub reads in a second, at least `64KiB`. A scrub that an operator starts (`pspd node scrub`)
    /// reads 16 times as fast. Default: `8MiB`.
    pub scrub_rate: ByteSize,
}

impl Default for StorageLimits {
    fn default() -> Self {
        Self {
            memory: None,
            document_memory: None,
            shard_log: ByteSize(256 << 20),
            scrub_every: Span(Duration::from_hours(24)),
            scrub_rate: ByteSize(8 << 20),
        }
    }
}

/// Trust in the node's copy of the tenants' API keys.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct KeysConfig {
    /// How long an isolated node or region accepts tenants' API keys, even those revoked elsewhere. After that, it
    /// responds with 503 `auth_stale`. `pspd region serve` lifts the limit for a region.
    /// Default: `15m`.
    pub auth_max_age: Span,
}

/// Export of usage records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct UsageConfig {
    /// URL (`http` or `https`) to which the node sends the usage records of every tenant, in batches of CloudEvents
    /// 1.0. Set the same URL on every node. Each record is sent at least once, and a repeated record has the same id.
    /// Default: records are not sent.
    pub sink: Option<String>,
}

impl Default for KeysConfig {
    fn default() -> Self {
        Self {
            auth_max_age: Span(Duration::from_mins(15)),
        }
    }
}

/// What the node logs.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogConfig {
    /// Level, and levels of single modules, as in `info,raft=debug`. Levels are `error`, `warn`, `info`, `debug`,
    /// `trace` and `off`. Default: `info,openraft=warn,openraft::core::heartbeat=error`.
    pub filter: String,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            filter: "info,openraft=warn,openraft::core::heartbeat=error".to_owned(),
        }
    }
}

/// Time limits for the steps of a shutdown. After its limit, the next step begins in any case. A supervisor must allow
/// at least the sum of the limits.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StopLimits {
    /// For load balancers to notice the shutdown. After SIGTERM, `/readyz` answers 503 and the node hands over its
    /// leaderships, but it serves all requests until this time is over or a second signal arrives. Default: `0ms`.
    pub notice: Span,
    /// For handing leaderships to other nodes. Default: `3s`.
    pub drain: Span,
    /// For finishing requests in progress. Default: `5s`.
    pub grace: Span,
    /// For closing groups and files. Default: `10s`.
    pub close: Span,
}

impl Default for StopLimits {
    fn default() -> Self {
        let seconds = |count| Span(Duration::from_secs(count));
        Self {
            notice: seconds(0),
            drain: seconds(3),
            grace: seconds(5),
            close: seconds(10),
        }
    }
}

impl Config {
    /// Reads the configuration from all sources, resolves relative paths and checks the values.
    ///
    /// # Errors
    /// A source cannot be read, a key is unknown or missing, or a value is out of range.
    pub fn load(source: &Source) -> Result<Self, Problem> {
        let table = source.table()?;
        let mut config: Self = toml::Value::Table(table)
            .try_into()
            .or_problem(Exit::Config, || {
                format!("configuration {}", source.file.display())
            })?;
        let folder = source.file.parent().unwrap_or_else(|| Path::new("."));
        config.resolve(folder);
        config.validate()?;
        Ok(config)
    }

    fn resolve(&mut self, folder: &Path) {
        let secrets = &mut self.secrets;
        let paths = [
            &mut self.data,
            &mut secrets.identity,
            &mut secrets.master_key,
        ]
        .into_iter()
        .chain([&mut secrets.cluster_secret, &mut secrets.api_key])
        .chain([&mut self.scale.kubernetes.service_account])
        .chain(&mut secrets.operator_key)
        .chain(&mut secrets.worker_key)
        .chain(&mut secrets.usage_sink_token)
        .chain(&mut secrets.usage_sink_secret)
        .chain(&mut secrets.traces_headers)
        .chain(&mut secrets.sso_client_secret)
        .chain(&mut secrets.mail_password)
        .chain(&mut secrets.stripe_key)
        .chain(&mut secrets.stripe_webhook_secret)
        .chain(&mut self.mail.folder)
        .chain(&mut secrets.tls_certificate)
        .chain(&mut secrets.tls_key)
        .chain(&mut secrets.admin_tls_certificate)
        .chain(&mut secrets.admin_tls_key)
        .chain(self.cluster.join.as_mut().map(|join| &mut join.token));
        for path in paths.filter(|path| !path.as_os_str().is_empty()) {
            *path = folder.join(&*path);
        }
    }

    fn validate(&self) -> Result<(), Problem> {
        let Listen { http, admin, .. } = self.listen;
        let cluster_rules = self.cluster.rules();
        let (file, program) = (&self.secrets.master_key, &self.secrets.master_key_command);
        let has_one_source = file.as_os_str().is_empty() != program.is_empty();
        let is_keyless_edge = self.cluster.role == Role::Edge && !self.secrets.has_master_key();
        let rules = [
            (
                http != admin || http.port() == 0,
                "listen.http and listen.admin are the same address: set different ones",
            ),
            (
                has_one_source || is_keyless_edge,
                "set one of secrets.master_key and secrets.master_key_command, not both; only an edge can leave out both",
            ),
            (
                self.public_url.fits_header(),
                "public_url has more than 32 URLs or 2,048 bytes: list load balancers instead of nodes",
            ),
            (
                self.sso.issuer.is_some() == self.sso.client_id.is_some(),
                "only one of sso.issuer and sso.client_id is set: set both or neither",
            ),
            (
                self.gateway.requests > 0 && self.gateway.connections > 0,
                "gateway.requests or gateway.connections is 0, which would refuse every request: set at least 1",
            ),
            (
                self.gateway.large_request_timeout <= MAX_REQUEST,
                "gateway.large_request_timeout is above its maximum of 60s",
            ),
            (
                self.gateway.body_bytes > MAX_DOCUMENT_BYTES,
                "gateway.body_bytes must be above 50MiB, the size of the largest session",
            ),
            (
                (self.usage.sink.as_deref())
                    .is_none_or(|url| url.starts_with("http://") || url.starts_with("https://")),
                "usage.sink must begin with http:// or https://",
            ),
            (
                self.backup.to.is_some() || self.backup == BackupConfig::default(),
                "backup.to is not set, so no backup would run: name a folder or a bucket",
            ),
            (
                self.backup
                    .to
                    .as_ref()
                    .is_none_or(|to| to.starts_with('/') || to.contains(':')),
                "backup.to must be an absolute path, or a bucket as in s3://bucket/psp",
            ),
            (
                self.backup.to.is_none()
                    || self.secrets.operator_key.is_some()
                    || self.cluster.role == Role::Edge,
                "backup.to needs secrets.operator_key",
            ),
            (
                !self.admin.require_key
                    || self.secrets.operator_key.is_some()
                    || self.cluster.role == Role::Edge,
                "admin.require_key needs secrets.operator_key",
            ),
            (
                self.storage.memory.is_none_or(|size| size.0 >= 16 << 20),
                "storage.memory is below its minimum of 16MiB",
            ),
            (
                self.storage.shard_log.0 >= 1 << 20,
                "storage.shard_log is below its minimum of 1MiB",
            ),
            (
                self.storage.scrub_rate.0 >= 64 << 10 && !self.storage.scrub_every.0.is_zero(),
                "storage.scrub_rate is below its minimum of 64KiB, or storage.scrub_every is zero",
            ),
        ];
        let other_rules = [
            &self.secrets.rules()[..],
            &self.scale.rules(),
            &self.account_rules(),
        ]
        .concat();
        let mut rules = rules.iter().chain(&cluster_rules).chain(&other_rules);
        match rules.find(|(holds, _)| !holds) {
            Some((_, broken)) => Err(Problem::new(
                Exit::Config,
                format!("configuration: {broken}"),
            )),
            None => Ok(()),
        }
    }

    /// The gateway's URL for others.
    #[must_use]
    pub fn http_url(&self) -> String {
        let scheme = if self.secrets.tls_certificate.is_some() {
            "https"
        } else {
            "http"
        };
        let default = || format!("{scheme}://{}", self.listen.http);
        self.advertise.http.clone().unwrap_or_else(default)
    }

    /// The admin listener's URL for others.
    #[must_use]
    pub fn admin_url(&self) -> String {
        let default = || format!("http://{}", self.listen.admin);
        self.with_admin_scheme(self.advertise.admin.clone().unwrap_or_else(default))
    }

    /// A URL of this node's admin listener, with `https` if that has TLS.
    #[must_use]
    pub fn with_admin_scheme(&self, url: String) -> String {
        match url.strip_prefix("http://") {
            Some(rest) if self.secrets.admin_tls_certificate.is_some() => format!("https://{rest}"),
            _ => url,
        }
    }

    /// Where other nodes reach this one.
    #[must_use]
    pub fn peer_address(&self) -> String {
        self.advertise
            .peer
            .clone()
            .unwrap_or_else(|| self.listen.peer.to_string())
    }
}
