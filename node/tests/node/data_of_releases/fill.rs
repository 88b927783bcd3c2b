//! Uses a cluster as tenants and its operator do, until the cluster has something of everything that can be stored.

use std::collections::BTreeMap;
use std::time::Duration;

use kit::until;
use model::date::format_date;
use model::time::UnixMillis;
use reqwest::Method;
use serde_json::{Value, json};

use super::contents::forms;
use super::nodes::{Answer, Ask, Nodes, later};
use super::record::{OPERATOR, OTHER_KEY};

const SESSIONS: &str = "/api/v2/sessions";
const NOTHING: Value = Value::Null;

/// Keys by the names of their tenants, and sessions by what is special about them.
#[derive(Clone, Default)]
pub(super) struct Known {
    pub(super) keys: BTreeMap<String, String>,
    pub(super) sessions: BTreeMap<String, String>,
}

/// A cluster that is being filled.
pub(super) struct Filled<'a> {
    pub(super) nodes: &'a Nodes,
    pub(super) known: Known,
}

impl<'a> Filled<'a> {
    /// With the tenants that `pspd dev` has made.
    pub(super) fn new(nodes: &'a Nodes) -> Self {
        let operator = (OPERATOR.to_owned(), nodes.0.dev_file().operator_key);
        let known = Known {
            keys: nodes.keys().into_iter().chain([operator]).collect(),
            ..Known::default()
        };
        Self { nodes, known }
    }

    pub(super) async fn ask(&self, by: &str, method: Method, path: &str, body: Value) -> Answer {
        let ask = Ask::new(&self.known.keys[by], method, path, body);
        self.nodes.ask(ask).await
    }

    /// Sends a request that must succeed. Returns the body of the answer.
    pub(super) async fn act(&self, by: &str, method: Method, path: &str, body: Value) -> Value {
        self.ask(by, method, path, body).await.success()
    }

    pub(super) async fn operate(&self, method: Method, path: &str, body: Value) -> Value {
        let path = format!("/admin/v1/{path}");
        self.act(OPERATOR, method, &path, body).await
    }

    /// Stores a session under a name.
    pub(super) async fn store(&mut self, by: &str, name: &str, body: Value) {
        self.store_at(by, name, SESSIONS, body).await;
    }

    async fn store_at(&mut self, by: &str, name: &str, path: &str, body: Value) {
        let made = self.act(by, Method::POST, path, body).await;
        let id = made["id"].as_str().expect("an id").to_owned();
        self.known.sessions.insert(name.to_owned(), id);
    }

    pub(super) async fn store_forms(&mut self, by: &str) {
        for (name, path, body) in forms() {
            self.store_at(by, name, path, body).await;
        }
    }

    /// Sends a request about a session, such as `(POST, "/clean")`.
    pub(super) async fn on(
        &self,
        by: &str,
        name: &str,
        method: Method,
        what: &str,
        body: Value,
    ) -> Value {
        let path = format!("{SESSIONS}/{}{what}", self.known.sessions[name]);
        self.act(by, method, &path, body).await
    }

    pub(super) async fn rename(&self, by: &str, name: &str, to: &str) {
        let body = json!({"name": to});
        self.on(by, name, Method::PATCH, "", body).await;
    }

    /// Makes a tenant, and a key for its owner.
    pub(super) async fn make_tenant(&mut self, name: &str, mut about: Value) {
        about["name"] = name.into();
        self.operate(Method::POST, "tenants", about).await;
        self.make_owner_key(name).await;
    }

    pub(super) async fn make_owner_key(&mut self, name: &str) {
        let path = format!("tenants/{name}/keys");
        let key = json!({"name": "own", "role": "owner"});
        let made = self.operate(Method::POST, &path, key).await;
        let key = made["key"].as_str().expect("a key").to_owned();
        self.known.keys.insert(name.to_owned(), key);
    }
}

/// A plan with everything that a plan can have; the price in micro-dollars of each session after the third.
fn studio(price: u32) -> Value {
    let tiers = json!([{"upTo": 3, "microDollars": 20_000}, {"upTo": null, "microDollars": price}]);
    json!({
        "limits": {"callsPerSecond": 500, "burst": 2000, "callsPerDay": 100_000, "storedBytes": 1_000_000_000},
        "fee": {"microDollars": 5_000_000, "per": "team"},
        "sessions": {"model": "graduated", "tiers": tiers},
        "availabilityPpm": 999_000,
        "browsers": {"concurrent": 3, "microDollarsPerMinute": 1500},
        "copies": {"mode": "geo", "failover": "manual"},
        "retention": {"revisions": 4, "revisionDays": 300, "days": 3000},
    })
}

async fn add_members(one: &Filled<'_>) {
    let path = "/api/v2/members";
    for (name, role) in [
        ("ada@acme.example", "owner"),
        ("bob", "member"),
        ("eve", "member"),
    ] {
        let member = json!({"name": name, "role": role});
        one.act("acme", Method::PUT, path, member).await;
    }
    let path = format!("{path}?name=eve");
    one.act("acme", Method::DELETE, &path, NOTHING).await;
}

/// A key for some sessions, one that is revoked, and one that is rotated.
async fn make_keys(one: &mut Filled<'_>) {
    let path = "/api/v2/keys";
    let keys = [
        (
            "shop",
            json!({"name": "of the shop", "role": "reader", "tag": "shop", "member": "bob", "callsPerSecond": 9}),
        ),
        ("revoked", json!({"name": "revoked"})),
        (
            "replaced",
            json!({"name": "replaced", "expiresInSeconds": 300_000_000}),
        ),
    ];
    for (name, key) in keys {
        let made = one.act("acme", Method::POST, path, key).await;
        let text = |member: &str| made[member].as_str().expect("a text").to_owned();
        let path = format!("{path}/{}", text("id"));
        if name == "revoked" {
            one.act("acme", Method::DELETE, &path, NOTHING).await;
        } else if name == "replaced" {
            let path = format!("{path}/rotate");
            let grace = json!({"graceSeconds": 300_000_000});
            one.act("acme", Method::POST, &path, grace).await;
        }
        one.known
            .keys
            .insert(format!("acme{OTHER_KEY}{name}"), text("key"));
    }
}

/// What exists when November ends and its invoice is closed.
pub(super) async fn november(one: &mut Filled<'_>) {
    until("the new cluster writes its newest format", async || {
        let path = "/admin/v1/plans/studio";
        let answer = one.ask(OPERATOR, Method::PUT, path, studio(10_000)).await;
        (answer.status != 503).then(|| answer.success())
    })
    .await;
    let about = json!({"plan": "studio", "title": "Acme, Zürich"});
    one.make_tenant("acme", about).await;
    let money = json!({"teams": 2, "spendingCapMicroDollars": 90_000_000, "alertsMicroDollars": [1000, 20_000_000]});
    one.operate(Method::PATCH, "tenants/acme", money).await;
    let correction = json!({"id": "0f".repeat(16), "microDollars": -1500, "text": "Goodwill, №1"});
    let path = "tenants/acme/corrections";
    one.operate(Method::POST, path, correction).await;
    add_members(one).await;
    one.store_forms("acme").await;
    for tenant in ["default", "free", "professional", "enterprise", "payg"] {
        one.store(tenant, tenant, json!({"name": tenant})).await;
    }
    one.store("acme", "gone", json!({})).await;
    one.on("acme", "gone", Method::DELETE, "", NOTHING).await;
    one.store("acme", "back", json!({"name": "back"})).await;
    one.rename("acme", "version 1", "changed in November").await;
    pay_for_keys(one).await;
    limit_older_sessions(one).await;
    until("the sink has refused an event for good", async || {
        let path = "tenants/payg/refused-events";
        let found = one.operate(Method::GET, path, NOTHING).await;
        found["refused"].get(0).map(drop)
    })
    .await;
}

/// A tenant whose keys are seats. One of them ends, so that the directory keeps only its times by December.
async fn pay_for_keys(one: &mut Filled<'_>) {
    let mut plan = studio(10_000);
    plan["fee"] = json!({"microDollars": 3_000_000, "per": "developer", "keysPerSeat": 2});
    one.operate(Method::PUT, "plans/seats", plan).await;
    one.make_tenant("seats", json!({"plan": "seats"})).await;
    for key in [
        json!({"name": "stays"}),
        json!({"name": "ends", "expiresInSeconds": 86_400}),
    ] {
        one.act("seats", Method::POST, "/api/v2/keys", key).await;
    }
}

/// A tenant that gets a limit of live sessions after it has some in several shards.
async fn limit_older_sessions(one: &mut Filled<'_>) {
    one.make_tenant("limited", json!({"plan": "payg"})).await;
    for number in 0..4 {
        one.store("limited", &format!("older {number}"), json!({}))
            .await;
    }
    let limits = json!({"limits": {"callsPerSecond": 500, "burst": 2000, "liveSessions": 6}});
    one.operate(Method::PATCH, "tenants/limited", limits).await;
    one.store("limited", "within the limit", json!({})).await;
}

/// Everything but what is erased; `now` is about the time on the nodes' clocks.
pub(super) async fn december(one: &mut Filled<'_>, now: u64) {
    // Another price from this month on.
    one.operate(Method::PUT, "plans/studio", studio(5000)).await;
    make_keys(one).await;
    change_the_cluster(one).await;
    for number in 2..6 {
        let name = format!("change {number}");
        one.rename("acme", "version 1", &name).await;
    }
    one.on("acme", "full", Method::POST, "/clean", NOTHING)
        .await;
    let brief = json!({"expiresInSeconds": 3600});
    one.on("acme", "full", Method::POST, "/keys", brief).await;
    one.store("acme", "deleted", json!({"name": "deleted"}))
        .await;
    one.on("acme", "deleted", Method::DELETE, "", NOTHING).await;
    let soon = format_date(UnixMillis(later(now, Duration::from_secs(20))));
    for (name, expires) in [
        ("expired", soon.as_str()),
        ("expires", "2027-01-01T00:00:00.000Z"),
        // It can be renewed for a day after this write.
        ("overdue", "2026-11-01T00:00:00.000Z"),
    ] {
        let body = json!({"name": name, "timestamps": {"expires": expires}});
        one.store("acme", name, body).await;
    }
    save_once_and_by_name(one).await;
    exceed_retained_bytes(one).await;
    suspend_a_tenant(one).await;
    one.store("acme", "undeleted", json!({"name": "undeleted"}))
        .await;
    one.on("acme", "undeleted", Method::DELETE, "", NOTHING)
        .await;
    one.on("acme", "undeleted", Method::POST, "/undelete", NOTHING)
        .await;
    let path = format!("{SESSIONS}/{}", one.known.sessions["expired"]);
    until("a session has expired", async || {
        let answer = one.ask("acme", Method::GET, &path, NOTHING).await;
        (answer.status == 410).then_some(())
    })
    .await;
}

async fn suspend_a_tenant(one: &mut Filled<'_>) {
    one.make_tenant("closed", json!({"plan": "payg"})).await;
    one.store("closed", "closed", json!({})).await;
    one.known.keys.remove("closed");
    let suspended = json!({"suspended": true});
    one.operate(Method::PATCH, "tenants/closed", suspended)
        .await;
}

/// Revokes a join token, and sets the number of replicas.
async fn change_the_cluster(one: &Filled<'_>) {
    let token = one
        .operate(Method::POST, "join-tokens", json!({"minutes": 5}))
        .await;
    let path = format!("join-tokens/{}", token["id"].as_str().expect("an id"));
    one.operate(Method::DELETE, &path, NOTHING).await;
    let replicas = json!({"region": "local", "replicas": 5});
    one.operate(Method::POST, "regions/replicas", replicas)
        .await;
}

/// Saves a session with an idempotency key, and one by a name.
async fn save_once_and_by_name(one: &mut Filled<'_>) {
    let once = Ask::new(
        &one.known.keys["acme"],
        Method::POST,
        SESSIONS,
        json!({"name": "once"}),
    );
    let once = one.nodes.ask(once.with("idempotency-key", "order-7")).await;
    let id = once.success()["id"].as_str().expect("an id").to_owned();
    one.known.sessions.insert("once".to_owned(), id);
    let path = format!("{SESSIONS}/@github");
    let named = one
        .act("acme", Method::PUT, &path, json!({"name": "named"}))
        .await;
    let id = named["id"].as_str().expect("an id").to_owned();
    one.known.sessions.insert("named".to_owned(), id);
}

/// Deletes more sessions than the tenant's limit of stored bytes permits to restore. The oldest of them are removed for
/// good.
async fn exceed_retained_bytes(one: &mut Filled<'_>) {
    let limits =
        json!({"callsPerSecond": 500, "burst": 2000, "liveSessions": 100, "storedBytes": 30_000});
    one.make_tenant("small", json!({"plan": "payg"})).await;
    let path = "tenants/small";
    one.operate(Method::PATCH, path, json!({"limits": limits}))
        .await;
    for number in 0..6 {
        let name = format!("small {number}");
        let body = json!({"name": name, "text": "x".repeat(25_000)});
        one.store("small", &name, body).await;
        one.on("small", &name, Method::DELETE, "", NOTHING).await;
    }
}

/// Gives a pinned tenant everything that has a name, because these names are sealed.
pub(super) async fn name_all_of_pinned(geo: &Filled<'_>, tenant: &str) {
    let title = json!({"title": "Bank, Genève"});
    let path = format!("tenants/{tenant}");
    geo.operate(Method::PATCH, &path, title).await;
    let member = json!({"name": "ada@bank.example", "role": "owner"});
    geo.act(tenant, Method::PUT, "/api/v2/members", member)
        .await;
    let key = json!({"name": "of Ada", "member": "ada@bank.example"});
    geo.act(tenant, Method::POST, "/api/v2/keys", key).await;
}

/// Rotates a tenant's keys, and waits until the older ones are destroyed.
pub(super) async fn rotate_keys(one: &Filled<'_>) {
    let path = "tenants/acme/sealing-key";
    one.operate(Method::POST, path, NOTHING).await;
    until("all is under the new key", async || {
        let found = one.operate(Method::GET, path, NOTHING).await;
        (found["pending"] == 0).then_some(())
    })
    .await;
}

/// Erases a session and a tenant, and waits until nothing of them is left on the nodes' disks.
pub(super) async fn erase(one: &mut Filled<'_>) {
    one.make_tenant("forgotten", json!({"plan": "payg"})).await;
    one.store("forgotten", "forgotten", json!({})).await;
    one.known.keys.remove("forgotten");
    one.operate(Method::POST, "tenants/forgotten/erase", NOTHING)
        .await;
    one.store("acme", "erased", json!({"name": "erased"})).await;
    one.on("acme", "erased", Method::POST, "/erase", NOTHING)
        .await;
    until("nothing is left of them", async || {
        let session = one
            .on("acme", "erased", Method::GET, "/erase", NOTHING)
            .await;
        let tenant = one
            .operate(Method::GET, "tenants/forgotten/erase", NOTHING)
            .await;
        let both = [session, tenant].map(|receipt| receipt["status"] == "complete");
        (both == [true, true]).then_some(())
    })
    .await;
}
