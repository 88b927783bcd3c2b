//! Agents that use names, locks and a tenant's records through all gateways, and check each answer.
//!
//! Each session holds a number that only grows, and has one writer at a time. Its history is linearizable if no load
//! returns less than was acknowledged or loaded before it began, or more than was sent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::client::{Call, Client};
use super::fleet::{Fleet, until_done};

/// The agents use the gateways at so many positions: three regions of three nodes.
const GATEWAYS: usize = 9;
/// The time from one round of an agent to its next one, at least.
const ROUND: Duration = Duration::from_secs(1);

/// What is known of a name.
#[derive(Default)]
struct Known {
    id: Option<String>,
    seen: usize,
    sent: usize,
}

/// What the agents share.
pub(super) struct Names {
    client: Arc<Client>,
    known: Mutex<BTreeMap<String, Known>>,
    /// The numbers that were saved under the lock.
    counted: Mutex<BTreeSet<usize>>,
    /// The ids of the API keys that were made.
    keys: Mutex<Vec<String>>,
}

#[derive(Clone, Copy, Debug)]
enum Agent {
    /// Saves and loads names, mostly in the region of this number.
    Saver(usize),
    /// Adds one to a shared counter under its lock.
    Locker(usize),
    /// Makes keys and tenants, and reads invoices and the audit log.
    Office,
}

impl Names {
    fn observe(&self, name: &str, answer: &Value, number: usize) {
        let (mut all, id) = (self.known.lock(), answer["id"].as_str().expect("an id"));
        let known = all.get_mut(name).unwrap();
        assert_eq!(
            known.id.get_or_insert_with(|| id.to_owned()),
            id,
            "{name} is two sessions"
        );
        assert!(
            number <= known.sent,
            "{name} has {number}, which was never sent"
        );
        known.seen = known.seen.max(number);
    }

    fn saving(&self, name: &str, number: usize) -> Call<'_> {
        let mut all = self.known.lock();
        let known = all.entry(name.to_owned()).or_default();
        known.sent = known.sent.max(number);
        self.client
            .call(&format!("PUT sessions/@{name}"))
            .body(json!({"name": number.to_string()}))
    }

    pub(super) async fn save(&self, near: usize, name: &str, number: usize) {
        let saved = self.saving(name, number).ok(near).await;
        self.observe(name, &saved, number);
    }

    pub(super) async fn load(&self, near: usize, name: &str) -> usize {
        let least = self.known.lock()[name].seen;
        let loaded = self
            .client
            .call(&format!("GET sessions/@{name}"))
            .ok(near)
            .await;
        let number = loaded["name"].as_str().unwrap().parse().unwrap();
        assert!(number >= least, "{name} went back from {least} to {number}");
        self.observe(name, &loaded, number);
        number
    }

    async fn save_and_load(&self, region: usize, round: usize) {
        let near = 3 * region + round % 3;
        self.save(near, &format!("own-{region}"), round).await;
        self.load(near, &format!("own-{}", (round / 3) % 3)).await;
        // Two regions race for a new name, and the third has never seen it.
        let (name, far) = (format!("new-{region}-{round}"), (near + 3) % GATEWAYS);
        tokio::join!(self.save(near, &name, 1), self.save(far, &name, 1));
        self.load((far + 3) % GATEWAYS, &name).await;
    }

    async fn count(&self, near: usize) {
        let take = self.client.call("POST sessions/@counter/lock");
        let lock = take
            .body(json!({"ttlSeconds": 30, "waitSeconds": 5}))
            .ok(near)
            .await;
        let token = lock["token"].as_str().expect("a token");
        let next = self.load(near, "counter").await + 1;
        let save = self.saving("counter", next).header("psp-lock", token);
        let saved = save.until_answered(near).await;
        // The client has noted a lost lock as a failure.
        if !saved.text.contains("lock_lost") {
            self.observe("counter", &saved.ok(), next);
            assert!(self.counted.lock().insert(next), "two holders saved {next}");
            let release = self.client.call("DELETE sessions/@counter/lock");
            release.header("psp-lock", token).until_answered(near).await;
        }
    }

    async fn administer(&self, round: usize) {
        let (client, near) = (&self.client, round * 4 % GATEWAYS);
        let made = client
            .call("POST keys")
            .body(json!({"name": "agent"}))
            .ok(near)
            .await;
        let [id, key] = ["id", "key"].map(|member| made[member].as_str().unwrap());
        self.keys.lock().push(id.to_owned());
        client
            .call("GET sessions/@own-0")
            .key(key)
            .until_answered((near + 3) % GATEWAYS)
            .await;
        client.call(&format!("DELETE keys/{id}")).ok(near).await;
        client
            .call(&format!("GET invoices/{}", this_month()))
            .ok(near)
            .await;
        client.call("GET audit").ok(near).await;
        // This plan limits the calls of a day.
        let save = client
            .call("PUT sessions/@daily")
            .body(json!({"name": round.to_string()}));
        save.key(&client.dev_file.keys["professional"])
            .ok(near)
            .await;
        let tenant = json!({"name": format!("tenant-{round}"), "plan": "payg"});
        client
            .call("POST /admin/v1/tenants")
            .body(tenant)
            .once(near)
            .await;
    }
}

pub(super) fn this_month() -> String {
    jiff::Timestamp::now().strftime("%Y-%m").to_string()
}

/// The running agents.
pub(super) struct Load {
    pub(super) names: Arc<Names>,
    agents: JoinSet<()>,
    rounds: Vec<Arc<AtomicUsize>>,
    stop: CancellationToken,
}

impl Load {
    /// Saves the first names. No agent runs yet.
    pub(super) async fn prepare(fleet: &Fleet) -> Self {
        let names = Arc::new(Names {
            client: Arc::clone(&fleet.client),
            known: Mutex::default(),
            counted: Mutex::default(),
            keys: Mutex::default(),
        });
        for region in 0..3 {
            names.save(3 * region, &format!("own-{region}"), 0).await;
        }
        names.save(0, "counter", 0).await;
        Self {
            names,
            agents: JoinSet::new(),
            rounds: Vec::new(),
            stop: CancellationToken::new(),
        }
    }

    /// Starts the agents that need no locks.
    pub(super) fn start(&mut self) {
        for agent in (0..3).map(Agent::Saver).chain([Agent::Office]) {
            self.spawn(agent);
        }
    }

    pub(super) fn start_locks(&mut self) {
        for region in 0..3 {
            self.spawn(Agent::Locker(region));
        }
    }

    fn spawn(&mut self, agent: Agent) {
        let (names, stop) = (Arc::clone(&self.names), self.stop.clone());
        let rounds = Arc::new(AtomicUsize::new(0));
        self.rounds.push(Arc::clone(&rounds));
        self.agents.spawn(async move {
            let mut ticks = interval(ROUND);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            while !stop.is_cancelled() {
                ticks.tick().await;
                let round = rounds.fetch_add(1, Ordering::Relaxed);
                match agent {
                    Agent::Saver(region) => names.save_and_load(region, round).await,
                    Agent::Locker(region) => names.count(3 * region + round % 3).await,
                    Agent::Office => names.administer(round).await,
                }
            }
        });
    }

    /// Waits until each agent has begun and ended a round after this time.
    pub(super) async fn until_served_after(&mut self, time: Instant) {
        let mut before = None;
        until_done("each agent is served", async || {
            let ended = self.agents.try_join_next();
            assert!(ended.is_none(), "an agent has failed: {ended:?}");
            if Instant::now() < time {
                return Err("too early".to_owned());
            }
            let now: Vec<_> = self
                .rounds
                .iter()
                .map(|it| it.load(Ordering::Relaxed))
                .collect();
            let mut pairs = before.get_or_insert_with(|| now.clone()).iter().zip(&now);
            pairs
                .all(|(before, now)| *now >= before + 2)
                .then_some(())
                .ok_or_else(|| format!("rounds {now:?}"))
        })
        .await;
    }

    pub(super) async fn until_served(&mut self) {
        self.until_served_after(Instant::now()).await;
    }

    /// Ends the load. Each name must be one session, which is billed once, and each key in the audit log once.
    pub(super) async fn finish(mut self, fleet: &Fleet) {
        self.until_served().await;
        self.stop.cancel();
        self.agents.join_all().await;
        let (names, client, month) = (self.names, &fleet.client, this_month());
        let ids: BTreeMap<String, String> = (names.known.lock().iter())
            .map(|(name, known)| (known.id.clone().unwrap(), name.clone()))
            .collect();
        let gateways = client.gateways();
        for (turn, some) in Vec::from_iter(&ids).chunks(8).enumerate() {
            let near = gateways[turn % gateways.len()];
            let loads = some.iter().map(async |(id, name)| {
                names.load(near, name).await;
                client.call(&format!("GET sessions/{id}")).ok(near).await;
            });
            futures::future::join_all(loads).await;
        }
        assert_eq!(client.call("GET sessions").ok(0).await["total"], ids.len());
        let mut booked = until_done("all sessions are booked", async || {
            let records = fleet.verified("usage").await;
            let booked = records.iter().filter(|it| it["month"] == month);
            let booked: Vec<_> = booked
                .map(|it| it["session"].as_str().unwrap().to_owned())
                .collect();
            let seen = format!("{} of {}", booked.len(), ids.len());
            (booked.len() >= ids.len()).then_some(booked).ok_or(seen)
        })
        .await;
        booked.sort();
        assert!(booked.iter().eq(ids.keys()), "{booked:?}, not {ids:?}");
        let invoice = client.call(&format!("GET invoices/{month}")).ok(0).await;
        assert_eq!(invoice["activeSessions"], ids.len(), "{invoice}");
        let audit = fleet.verified("audit").await;
        for key in names.keys.lock().iter() {
            let made = audit.iter().filter(|it| it["what"] == "key.make");
            assert_eq!(
                made.filter(|it| it["on"].to_string().contains(key)).count(),
                1,
                "{key}"
            );
        }
        println!(
            "{} names, {} saves under the lock",
            ids.len(),
            names.counted.lock().len()
        );
        client.assert_no_failure();
    }
}
