//! The provider `kubernetes`: sets the scale of the nodes' StatefulSet and of the edges' Deployment, and deletes the
//! volume claim of a node that has gone.
//!
//! A node's pod is the first label of the host in its peer address. Each change names the version that it has read, so
//! it never overwrites another client's. The service account's files are read for each step, because tokens rotate.

use std::time::Duration;

use async_trait::async_trait;
use http::{Method, StatusCode, header};
use model::status::NodeStatus;
use reqwest::{Certificate, Client, redirect};
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::{Value, json};

use super::provider::Provider;
use super::survey::{Survey, count};
use environment::config::KubernetesConfig;
use environment::exit::chain;

/// Limit of one request, with its answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// For how many pods of lost nodes others are ordered. Without a limit, pods that keep failing would be ordered for
/// ever.
const MAX_LOST_PODS: u32 = 2;
/// A pod is not stopped, and its claim not deleted, by a survey that is older than this.
const MAX_SURVEY_AGE: Duration = Duration::from_secs(25);
/// Longest answer that is read.
const MAX_ANSWER_BYTES: usize = 1 << 20;
/// How much of the API server's message is kept.
const MAX_MESSAGE_CHARS: usize = 400;

pub(super) struct Kubernetes(pub(super) KubernetesConfig);

/// The API server, for one step.
struct Api {
    client: Client,
    url: String,
    namespace: String,
    token: SecretString,
}

/// The subresource `scale` of an object, as it was read.
struct Scale {
    path: String,
    replicas: u32,
    version: Value,
}

impl Kubernetes {
    async fn connect(&self) -> Result<Api, String> {
        let read = async |name: &str| {
            let path = self.0.service_account.join(name);
            let text = tokio::fs::read_to_string(&path).await;
            text.map_err(|error| format!("cannot read {}: {error}", path.display()))
        };
        let url = self.0.api.clone().or_else(url_in_pod).ok_or(
            "KUBERNETES_SERVICE_HOST and _PORT are not set: set scale.kubernetes.api outside a pod",
        )?;
        let mut authorities = Vec::new();
        if !url.starts_with("http:") {
            authorities = Certificate::from_pem_bundle(read("ca.crt").await?.as_bytes())
                .map_err(|error| format!("cannot use ca.crt: {}", chain(&error)))?;
        }
        let client = Client::builder()
            .timeout(REQUEST_TIMEOUT)
            .redirect(redirect::Policy::none())
            .no_proxy()
            .tls_certs_only(authorities);
        let namespace = match &self.0.namespace {
            Some(namespace) => namespace.clone(),
            None => read("namespace").await?.trim().to_owned(),
        };
        let token = read("token").await?.trim().into();
        let client = client.build();
        Ok(Api {
            client: client.map_err(|error| format!("cannot make a client: {}", chain(&error)))?,
            url: url.trim_end_matches('/').to_owned(),
            namespace,
            token,
        })
    }

    /// The number of a node's pod in the StatefulSet.
    fn ordinal(&self, node: &NodeStatus) -> Result<u32, String> {
        let (set, id, peer) = (&self.0.stateful_set, node.id, &node.peer);
        let pod = peer.split(['.', ':']).next().unwrap_or_default();
        let number = pod.strip_prefix(set).and_then(|it| it.strip_prefix('-'));
        number.and_then(|it| it.parse().ok()).ok_or_else(|| {
            format!("node {id} is no pod of the StatefulSet {set}: its peer address {peer} does not begin with {set}-NUMBER")
        })
    }

    /// The node in service with the highest ordinal, and that ordinal. Nodes outside the StatefulSet are left out.
    fn last(&self, survey: &Survey) -> Option<(u32, u64)> {
        let nodes = survey.in_service.iter();
        let pods = nodes.filter_map(|node| Some((self.ordinal(node).ok()?, node.id)));
        pods.max()
    }
}

/// The API server's URL from the variables that each pod has.
fn url_in_pod() -> Option<String> {
    let variable = |name| std::env::var_os(name)?.into_string().ok();
    let host = variable("KUBERNETES_SERVICE_HOST")?;
    let port = variable("KUBERNETES_SERVICE_PORT")?;
    if host.contains(':') {
        return Some(format!("https://[{host}]:{port}"));
    }
    Some(format!("https://{host}:{port}"))
}

impl Api {
    /// Sends a request, and returns the JSON of a success. To delete what is not there is one.
    async fn send(
        &self,
        method: Method,
        path: &str,
        patch: Option<Value>,
    ) -> Result<Value, String> {
        let failed = |why: &str| format!("Kubernetes: {method} {path}: {why}");
        let broken = |error: reqwest::Error| failed(&chain(&error.without_url()));
        let mut request = (self.client)
            .request(method.clone(), format!("{}{path}", self.url))
            .header(header::ACCEPT, "application/json")
            .bearer_auth(self.token.expose_secret());
        if let Some(patch) = patch {
            request = request
                .header(header::CONTENT_TYPE, "application/merge-patch+json")
                .body(patch.to_string());
        }
        let mut answer = request.send().await.map_err(broken)?;
        let mut body = Vec::new();
        while let Some(chunk) = answer.chunk().await.map_err(broken)? {
            if body.len() + chunk.len() > MAX_ANSWER_BYTES {
                return Err(failed("the answer is longer than 1MiB"));
            }
            body.extend_from_slice(&chunk);
        }
        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        let status = answer.status();
        if status.is_success() || (status == StatusCode::NOT_FOUND && method == Method::DELETE) {
            return Ok(json);
        }
        let message = json["message"].as_str().unwrap_or("no message");
        let message: String = message.chars().take(MAX_MESSAGE_CHARS).collect();
        Err(failed(&format!("{status}: {message}")))
    }

    async fn scale(&self, kind: &str, name: &str) -> Result<Scale, String> {
        let namespace = &self.namespace;
        let path = format!("/apis/apps/v1/namespaces/{namespace}/{kind}/{name}/scale");
        let json = self.send(Method::GET, &path, None).await?;
        // Zero replicas are left out.
        let replicas = json["spec"]["replicas"].as_u64().unwrap_or(0);
        let version = json["metadata"]["resourceVersion"].clone();
        match u32::try_from(replicas) {
            Ok(replicas) if version.is_string() => Ok(Scale {
                path,
                replicas,
                version,
            }),
            _ => Err(format!("Kubernetes: GET {path}: the answer is no Scale")),
        }
    }

    async fn set(&self, scale: &Scale, replicas: u32) -> Result<(), String> {
        if replicas == scale.replicas {
            return Ok(());
        }
        let patch =
            json!({"metadata": {"resourceVersion": scale.version}, "spec": {"replicas": replicas}});
        let patched = self.send(Method::PATCH, &scale.path, Some(patch)).await;
        patched.map(drop)
    }
}

/// Fails if this node has been paused since the survey: another one may have completed the step, and begun new pods.
fn check_age(survey: &Survey) -> Result<(), String> {
    match survey.taken {
        Some(taken) if taken.elapsed() > MAX_SURVEY_AGE => {
            Err("the region may have changed since the decision".to_owned())
        }
        _ => Ok(()),
    }
}

#[async_trait]
impl Provider for Kubernetes {
    async fn grow(&self, survey: &Survey, wanted: u32) -> Result<(), String> {
        let api = self.connect().await?;
        let scale = api.scale("statefulsets", &self.0.stateful_set).await?;
        // The pod of a lost node takes an ordinal and serves nothing. A node outside the StatefulSet does the opposite.
        let lost = survey.lost.iter().filter_map(|it| self.ordinal(it).ok());
        let lost = count(lost.filter(|ordinal| *ordinal < scale.replicas).count());
        let nodes = survey.in_service.iter();
        let outside = count(nodes.filter(|it| self.ordinal(it).is_err()).count());
        let replicas = wanted
            .saturating_add(lost.min(MAX_LOST_PODS))
            .saturating_sub(outside);
        api.set(&scale, replicas.max(scale.replicas)).await
    }

    fn next_to_go(&self, survey: &Survey) -> Result<u64, String> {
        let set = &self.0.stateful_set;
        let (_, node) = self.last(survey).ok_or_else(|| {
            format!("no node is a pod of the StatefulSet {set}: no peer address begins with {set}-NUMBER")
        })?;
        Ok(node)
    }

    async fn release(&self, survey: &Survey, node: &NodeStatus) -> Result<(), String> {
        let (set, ordinal) = (&self.0.stateful_set, self.ordinal(node)?);
        if let Some((_, other)) = self.last(survey).filter(|(last, _)| *last >= ordinal) {
            return Err(format!(
                "stopping the pod {set}-{ordinal} would also stop node {other}, which is not drained"
            ));
        }
        let api = self.connect().await?;
        let scale = api.scale("statefulsets", set).await?;
        check_age(survey)?;
        api.set(&scale, ordinal.min(scale.replicas)).await?;
        check_age(survey)?;
        // Kubernetes keeps the claim until its pod has ended.
        let (namespace, claim) = (&api.namespace, &self.0.volume_claim);
        let path = format!(
            "/api/v1/namespaces/{namespace}/persistentvolumeclaims/{claim}-{set}-{ordinal}"
        );
        api.send(Method::DELETE, &path, None).await.map(drop)
    }

    async fn set_edges(&self, survey: &Survey, wanted: u32) -> Result<(), String> {
        let name = self.0.edge_deployment.as_deref();
        let name = name.ok_or("scale.kubernetes.edge_deployment is not set")?;
        let api = self.connect().await?;
        let scale = api.scale("deployments", name).await?;
        // Edges that this node does not reach are not counted, and a step up must not stop them.
        let is_up = wanted > survey.edges.count;
        api.set(
            &scale,
            if is_up {
                wanted.max(scale.replicas)
            } else {
                wanted
            },
        )
        .await
    }
}
