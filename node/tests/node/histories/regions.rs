//! A tenant's clients at the gateways of three regions in memory, for tests in virtual time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::id::RegionId;
use reqwest::Method;
use serde_json::{Value, json};
use service::testing::{AP, EU, FakeRegions, US};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, timeout};

use super::served::{Answer, Served};

/// The regions and their names.
pub(super) const REGIONS: [(RegionId, &str); 3] = [(EU, "eu"), (US, "us"), (AP, "ap")];
/// Virtual time jumps to the next timer whenever a socket is waited for. A timer of this period bounds the jumps.
const TICK: Duration = Duration::from_millis(5);
/// The longest wait for an event.
const EVENT_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest wait for the loss of a region.
const LOSS_TIMEOUT: Duration = Duration::from_mins(1);

/// A request of the tenant's owner.
#[derive(Clone, Debug)]
pub(super) struct Request {
    /// A method, and a path under `/api/v2/sessions`: `PUT /@shop`.
    pub(super) line: String,
    headers: Vec<(&'static str, String)>,
    body: Value,
}

impl Request {
    pub(super) fn new(line: &str) -> Self {
        Self {
            line: line.to_owned(),
            headers: Vec::new(),
            body: Value::Null,
        }
    }

    /// A save of a login under a name. The document's own `name` is the marker.
    pub(super) fn save(name: &str, marker: &str) -> Self {
        let cookie = json!({"name": "sid", "value": marker, "domain": "shop.test", "path": "/"});
        Self::new(&format!("PUT /@{name}")).body(json!({"name": marker, "cookies": [cookie]}))
    }

    pub(super) fn body(self, body: Value) -> Self {
        Self { body, ..self }
    }

    pub(super) fn header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.to_owned()));
        self
    }

    pub(super) fn key(self, key: &str) -> Self {
        self.header("idempotency-key", key)
    }
}

impl Answer {
    /// The session that the answer is about. Empty for a refusal.
    pub(super) fn id(&self) -> String {
        self.json()["id"].as_str().unwrap_or("").to_owned()
    }
}

/// See the module.
pub(super) struct Regions {
    pub(super) cluster: FakeRegions,
    gateways: BTreeMap<RegionId, Served>,
    owner: String,
    _ticker: JoinSet<()>,
}

impl Regions {
    pub(super) async fn start() -> Self {
        let mut ticker = JoinSet::new();
        ticker.spawn(async {
            let mut ticks = interval(TICK);
            loop {
                ticks.tick().await;
            }
        });
        let cluster = FakeRegions::new([1.0; 3]);
        let mut gateways = BTreeMap::new();
        for (region, _) in REGIONS {
            let (service, clock) = (cluster.service(region), Arc::clone(&cluster.clock));
            gateways.insert(region, Served::in_front_of(&service, clock).await);
        }
        let tenant = json!({"name": "acme", "plan": "payg"});
        gateways[&EU]
            .operate(Method::POST, "tenants", &tenant)
            .await;
        let key = json!({"name": "k", "role": "owner"});
        let made = gateways[&EU]
            .operate(Method::POST, "tenants/acme/keys", &key)
            .await;
        Self {
            cluster,
            gateways,
            owner: made["key"].as_str().expect("a key").to_owned(),
            _ticker: ticker,
        }
    }

    /// Changes the tenant's settings, as the operator.
    pub(super) async fn set(&self, settings: Value) {
        let gateway = &self.gateways[&EU];
        gateway
            .operate(Method::PATCH, "tenants/acme", &settings)
            .await;
    }

    /// Pins the tenant to two regions, and waits until its records are there.
    pub(super) async fn pin(&self, regions: &[&str]) {
        self.set(json!({"regions": regions})).await;
        kit::until("the records have moved", async || {
            let shown = self.gateways[&EU].operate(Method::GET, "tenants/acme", &Value::Null);
            let said = shown.await["regionLoss"].to_string();
            said.contains("new API keys").then_some(())
        })
        .await;
    }

    /// Lets this time pass, which must end the month, with a cap that refuses every use of a session.
    pub(super) async fn reach_cap(&self, time: Duration) {
        self.set(json!({"spendingCapMicroDollars": 1, "spendingCapRefusesUse": true}))
            .await;
        self.cluster.clock.advance(time);
    }

    pub(super) async fn remove_cap(&self) {
        self.set(json!({"spendingCapMicroDollars": null})).await;
    }

    /// Kills a region, and waits until it is declared lost.
    pub(super) async fn lose(&self, region: RegionId) {
        self.cluster.kill(region);
        let (end, mut ticks) = (
            Instant::now() + LOSS_TIMEOUT,
            interval(Duration::from_secs(1)),
        );
        while self.cluster.region_state(region) != "lost" {
            assert!(ticks.tick().await < end, "the region is not declared lost");
        }
        // The other nodes learn of the loss.
        ticks.tick().await;
    }

    pub(super) async fn send(&self, from: RegionId, request: &Request) -> Answer {
        let (method, path) = request.line.split_once(' ').expect("a method and a path");
        let (method, path) = (method.parse().expect("a method"), format!("sessions{path}"));
        let gateway = &self.gateways[&from];
        gateway
            .ask(&self.owner, method, &path, &request.headers, &request.body)
            .await
    }

    pub(super) async fn ask(&self, from: RegionId, line: &str) -> Answer {
        self.send(from, &Request::new(line)).await
    }

    /// Watches a name until the stream has a whole event with the text `wanted`. Returns the last event id.
    pub(super) async fn watch(
        &self,
        from: RegionId,
        name: &str,
        last_id: Option<&str>,
        wanted: &str,
    ) -> Result<String, String> {
        let headers = Vec::from_iter(last_id.map(|id| ("last-event-id", id.to_owned())));
        let (path, none) = (format!("sessions/@{name}/events"), Value::Null);
        let gateway = &self.gateways[&from];
        let mut stream = gateway
            .open(&self.owner, Method::GET, &path, &headers, &none)
            .await;
        let mut text = String::new();
        while !(text.contains(wanted) && text.ends_with("\n\n")) {
            let Ok(Ok(Some(piece))) = timeout(EVENT_TIMEOUT, stream.chunk()).await else {
                return Err(format!("a watch after {last_id:?} lacks {wanted}: {text}"));
            };
            text.push_str(&String::from_utf8_lossy(&piece));
        }
        let id = text
            .lines()
            .rev()
            .find_map(|line| line.strip_prefix("id: "));
        Ok(id.expect("an event has an id").to_owned())
    }

    /// The live sessions by their ids: the marker of each, and its name.
    pub(super) async fn list(&self, from: RegionId) -> BTreeMap<String, (String, Option<String>)> {
        let listed = self.ask(from, "GET ?limit=1000").await;
        assert_eq!(listed.status, 200, "{listed:?}");
        let listed = listed.json();
        let rows = listed["sessions"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|row| {
                let text = |field: &str| row[field].as_str().map(str::to_owned);
                let (id, marker) = (text("id").expect("an id"), text("name").expect("a name"));
                (id, (marker, text("pspName")))
            });
        rows.collect()
    }
}
