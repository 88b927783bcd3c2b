//! A gateway in front of a service in memory.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use gateway::{Gateway, GatewayConfig, Secrets};
use interface::Sessions as _;
use reqwest::{Client, Method};
use secrecy::SecretBox;
use serde_json::Value;
use service::testing::{FakeClock, FakeRegion};
use service::{Service, ServiceConfig};
use tokio::process::Command;
use tokio::task::JoinSet;

use super::hooks::{Hooks, SHARDS};

const OPERATOR: &str = "psp_operator";

/// The answer to a client.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) text: String,
}

impl Answer {
    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or(Value::Null)
    }
}

/// See the module.
pub(super) struct Served {
    pub(super) gateway: Gateway,
    clock: Arc<FakeClock>,
    /// The cluster, if it is this gateway's own.
    _region: Option<FakeRegion>,
    http: Client,
    tasks: JoinSet<()>,
}

impl Served {
    /// Starts a cluster of one node.
    pub(super) async fn start() -> Self {
        let region = FakeRegion::new(1, 1, SHARDS, &ServiceConfig::default());
        let service = region.service(1);
        let mut served = Self::in_front_of(&service, Arc::clone(&region.clock)).await;
        served
            .tasks
            .spawn(async move { Box::pin(service.run_background()).await });
        Self {
            _region: Some(region),
            ..served
        }
    }

    /// Starts a gateway for a node of another cluster.
    pub(super) async fn in_front_of(service: &Arc<Service>, clock: Arc<FakeClock>) -> Self {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let config = GatewayConfig {
            http: any,
            admin: any,
            ..GatewayConfig::default()
        };
        let secrets = Secrets {
            api_key: "psp_own".into(),
            operator_key: Some(OPERATOR.into()),
            cluster: SecretBox::new(Box::new([7; 32])),
        };
        let stores = (Arc::clone(service) as _, Arc::clone(service.tenancy()) as _);
        let hooks = Arc::new(Hooks::new(Arc::clone(service), service.own_region()));
        let gateway = Gateway::start(
            config,
            secrets,
            stores.0,
            stores.1,
            Arc::clone(&clock) as _,
            Arc::clone(&hooks) as _,
        )
        .await;
        let gateway = gateway.expect("it starts");
        hooks.listen_on(gateway.addresses().admin);
        Self {
            gateway,
            clock,
            _region: None,
            http: Client::new(),
            tasks: JoinSet::new(),
        }
    }

    /// Moves the clock of the cluster ahead.
    pub(super) fn pass(&self, time: Duration) {
        self.clock.advance(time);
    }

    /// Sends a request whose answer may not end, such as that for an event stream.
    pub(super) async fn open(
        &self,
        key: &str,
        method: Method,
        path: &str,
        headers: &[(&str, String)],
        body: &Value,
    ) -> reqwest::Response {
        let url = format!("http://{}/api/v2/{path}", self.gateway.addresses().http);
        let mut request = self.http.request(method, url).bearer_auth(key);
        for (name, value) in headers {
            request = request.header(*name, value);
        }
        if !body.is_null() {
            request = request.json(body);
        }
        request.send().await.expect("the gateway answers")
    }

    pub(super) async fn ask(
        &self,
        key: &str,
        method: Method,
        path: &str,
        headers: &[(&str, String)],
        body: &Value,
    ) -> Answer {
        let answer = self.open(key, method, path, headers, body).await;
        Answer {
            status: answer.status().as_u16(),
            text: answer.text().await.expect("a whole answer"),
        }
    }

    /// Sends a request of the operator, which must succeed.
    pub(super) async fn operate(&self, method: Method, path: &str, body: &Value) -> Value {
        let url = format!("http://{}/admin/v1/{path}", self.gateway.addresses().admin);
        let request = self.http.request(method, url).bearer_auth(OPERATOR);
        let answer = request.json(body).send().await.expect("it answers");
        let status = answer.status();
        let text = answer.text().await.expect("a whole answer");
        assert!(status.is_success(), "{path}: {status} {text}");
        serde_json::from_str(&text).expect("it is JSON")
    }

    /// Runs `pspd` as the operator of this cluster. Returns what it prints.
    pub(super) async fn pspd(&self, line: &[&str]) -> String {
        let admin = format!("http://{}", self.gateway.addresses().admin);
        let mut command = Command::new(crate::support::PSPD);
        command.args(line).arg("--admin").arg(&admin);
        let done = command.env("PSP_OPERATOR_KEY", OPERATOR).output().await;
        let done = done.expect("`pspd` starts");
        // A restore that leaves something out also says so by its exit code.
        assert!(!done.stdout.is_empty(), "{line:?}: {done:?}");
        String::from_utf8_lossy(&done.stdout).trim_end().to_owned()
    }

    pub(super) async fn end(mut self) {
        self.gateway.drain(Duration::from_secs(1)).await;
        self.tasks.shutdown().await;
    }
}
