//! The section `[scale]` of the configuration: the autoscaler's targets, bounds and provider.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

pub use api::scale::ProviderKind;
use model::scale::{Policy, WHOLE};
use serde::{Deserialize, Deserializer, de};
use url::{Host, Url};

use super::Span;

/// The autoscaler. Set the same values on all nodes of a region, because any of them may decide.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ScaleConfig {
    /// What starts and stops nodes: `kubernetes`, `exec`, or `none`, which only reports the wanted number. Default:
    /// `none`.
    pub provider: ProviderKind,
    /// Least number of nodes that store sessions, at least 1. The region also keeps a node for each voter of a group.
    /// Default: `3`.
    pub min_nodes: u32,
    /// Largest number of nodes that store sessions. Without it, the region grows to 6, or to one for each shard with which
    /// it began if that is more; with `cluster.auto_split = false`, to one for each shard that it has.
    pub max_nodes: Option<u32>,
    /// Target for the average node's share of `scale.cores`, from 0.05 to 0.9. Default: `0.6`.
    pub cpu: Thousandths,
    /// Target for the average node's share of its memory limit, from 0.05 to 0.9. Default: `0.8`.
    pub memory: Thousandths,
    /// Target for the used share of the average node's disk, from 0.05 to 0.9. Default: `0.7`.
    pub disk: Thousandths,
    /// Processors that this node may use, as in `2` or `0.5`, at least 0.001. Default: the quota of its cgroup, else
    /// the machine's processors.
    pub cores: Option<Thousandths>,
    /// Time over which load is averaged, from `1s` to `1h`. Default: `1m`.
    pub window: Span,
    /// Least time between two steps, from `1s` to `24h`. Default: `3m`.
    pub pause: Span,
    /// How long a step may make no progress before it is given up, at least `1s`: new nodes do not join, or a node's
    /// replicas do not move. Default: `15m`.
    pub timeout: Span,
    /// Least number of edges, if edges are scaled. Default: `1`.
    pub min_edges: u32,
    /// Largest number of edges. With 0, edges are not scaled. Default: `0`.
    pub max_edges: u32,
    /// Target for the requests a second of one edge, at least 1. Default: `2000`.
    pub edge_requests: u32,
    /// Program of the provider `exec`, with its arguments. It runs without a shell, and has 2 minutes.
    pub command: Vec<String>,
    /// Settings of the provider `kubernetes`.
    pub kubernetes: KubernetesConfig,
}

/// Settings of the provider `kubernetes`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct KubernetesConfig {
    /// Name of the StatefulSet of the region's nodes. The provider needs it.
    pub stateful_set: String,
    /// Name of the Deployment of the region's edges. Without it, the provider leaves edges alone.
    pub edge_deployment: Option<String>,
    /// Name of the StatefulSet's `volumeClaimTemplate` for the data folder. Default: `data`.
    pub volume_claim: String,
    /// Namespace of these objects. Default: the service account's.
    pub namespace: Option<String>,
    /// URL of the API server: `https`, or `http` on a loopback address. Default: from the variables
    /// `KUBERNETES_SERVICE_HOST` and `KUBERNETES_SERVICE_PORT`.
    pub api: Option<String>,
    /// Folder with the service account's files `token`, `ca.crt` and `namespace`. They are read again for each step.
    pub service_account: PathBuf,
}

/// A number with three decimal places, such as `0.6`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Thousandths(pub u32);

impl fmt::Debug for Thousandths {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", f64::from(self.0) / f64::from(WHOLE))
    }
}

impl<'de> Deserialize<'de> for Thousandths {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the range is checked"
    )]
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let number = f64::deserialize(from)?;
        if !(0.001..=1_000_000.0).contains(&number) {
            let text = format!("`{number}` is not a number from 0.001 to 1000000");
            return Err(de::Error::custom(text));
        }
        Ok(Self((number * f64::from(WHOLE)).round() as u32))
    }
}

impl Default for ScaleConfig {
    fn default() -> Self {
        Self {
            provider: ProviderKind::None,
            min_nodes: 3,
            max_nodes: None,
            cpu: Thousandths(600),
            memory: Thousandths(800),
            disk: Thousandths(700),
            cores: None,
            window: Span(Duration::from_mins(1)),
            pause: Span(Duration::from_mins(3)),
            timeout: Span(Duration::from_mins(15)),
            min_edges: 1,
            max_edges: 0,
            edge_requests: 2000,
            command: Vec::new(),
            kubernetes: KubernetesConfig::default(),
        }
    }
}

impl Default for KubernetesConfig {
    fn default() -> Self {
        Self {
            stateful_set: String::new(),
            edge_deployment: None,
            volume_claim: "data".to_owned(),
            namespace: None,
            api: None,
            service_account: "/var/run/secrets/kubernetes.io/serviceaccount".into(),
        }
    }
}

impl ScaleConfig {
    /// The bounds and targets by which the autoscaler decides.
    pub fn policy(&self) -> Policy {
        Policy {
            min_nodes: self.min_nodes,
            max_nodes: self.max_nodes.unwrap_or(u32::MAX),
            cpu: self.cpu.0,
            memory: self.memory.0,
            disk: self.disk.0,
            window: self.window.0,
            pause: self.pause.0,
            min_edges: self.min_edges,
            max_edges: self.max_edges,
            edge_requests: self.edge_requests,
        }
    }

    /// Each rule of this section: whether it holds, and what to say if it does not.
    pub(super) fn rules(&self) -> [(bool, &'static str); 9] {
        let second = Duration::from_secs(1);
        let kubernetes = &self.kubernetes;
        let mut names = [&kubernetes.stateful_set, &kubernetes.volume_claim]
            .into_iter()
            .chain(&kubernetes.edge_deployment)
            .chain(&kubernetes.namespace);
        [
            (
                self.min_nodes >= 1 && self.max_nodes.is_none_or(|max| max >= self.min_nodes),
                "scale.min_nodes must be at least 1, and at most scale.max_nodes",
            ),
            (
                [self.cpu, self.memory, self.disk]
                    .iter()
                    .all(|target| (50..=900).contains(&target.0)),
                "scale.cpu, scale.memory and scale.disk must be from 0.05 to 0.9",
            ),
            (
                (second..=Duration::from_hours(1)).contains(&self.window.0),
                "scale.window must be from 1s to 1h",
            ),
            (
                (second..=Duration::from_hours(24)).contains(&self.pause.0)
                    && self.timeout.0 >= second,
                "scale.pause must be from 1s to 24h, and scale.timeout at least 1s",
            ),
            (
                self.max_edges == 0 || (1..=self.max_edges).contains(&self.min_edges),
                "scale.min_edges must be from 1 to scale.max_edges: without an edge, no load of edges is measured",
            ),
            (
                self.edge_requests >= 1,
                "scale.edge_requests is 0: set at least 1",
            ),
            (
                self.provider != ProviderKind::Exec || !self.command.is_empty(),
                "scale.provider is exec: set scale.command, as in [\"/etc/pspd/scale\"]",
            ),
            (
                self.provider != ProviderKind::Kubernetes || names.all(|name| is_name(name)),
                "scale.provider is kubernetes: set scale.kubernetes.stateful_set; it and the other names may have a-z, 0-9, hyphens and inner dots",
            ),
            (
                kubernetes.api.as_deref().is_none_or(keeps_token_secret),
                "scale.kubernetes.api must be a URL with https, or with http and a loopback address, without a user or password",
            ),
        ]
    }
}

/// Whether Kubernetes could have an object of this name. Such a name is safe in a URL's path.
fn is_name(name: &str) -> bool {
    let is_allowed = |it: char| matches!(it, 'a'..='z' | '0'..='9' | '-');
    name.split('.')
        .all(|label| !label.is_empty() && label.chars().all(is_allowed))
}

fn keeps_token_secret(api: &str) -> bool {
    Url::parse(api).is_ok_and(|url| {
        let is_loopback = match url.host() {
            Some(Host::Ipv4(address)) => address.is_loopback(),
            Some(Host::Ipv6(address)) => address.is_loopback(),
            Some(Host::Domain(_)) | None => false,
        };
        (url.scheme() == "https" || (url.scheme() == "http" && is_loopback))
            && url.username().is_empty()
            && url.password().is_none()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(text: &str) -> Option<String> {
        match toml::from_str::<ScaleConfig>(text) {
            Ok(config) => {
                let broken = config.rules().into_iter().find(|(holds, _)| !holds);
                broken.map(|(_, rule)| rule.to_owned())
            }
            Err(error) => Some(error.to_string()),
        }
    }

    #[test]
    fn shares_and_cores_are_decimal_or_whole_numbers() {
        let config: ScaleConfig = toml::from_str("cpu = 0.57\ncores = 2").unwrap();
        assert_eq!(config.policy().cpu, 570);
        assert_eq!(config.cores, Some(Thousandths(2000)));
        assert_eq!(problem(""), None);
    }

    #[test]
    fn a_value_out_of_range_is_refused_with_its_key() {
        for (text, named) in [
            ("cpu = 60", "scale.cpu"),
            ("cores = 0", "cores"),
            ("disk = nan", "disk"),
            ("max_nodes = 2", "scale.max_nodes"),
            ("window = '0s'", "scale.window"),
            ("pause = '0s'", "scale.pause"),
            ("min_edges = 3\nmax_edges = 2", "scale.min_edges"),
            ("min_edges = 0\nmax_edges = 2", "scale.min_edges"),
            ("edge_requests = 0", "scale.edge_requests"),
            ("provider = 'exec'", "scale.command"),
            ("provider = 'kubernetes'", "stateful_set"),
            (
                "provider = 'kubernetes'\nkubernetes.stateful_set = '../psp'",
                "stateful_set",
            ),
            ("kubernetes.api = 'http://api.invalid'", "kubernetes.api"),
        ] {
            let problem = problem(text).unwrap_or_default();
            assert!(problem.contains(named), "{text}: {problem}");
        }
    }
}
