//! Lets a released program write the folders that later releases must open.
//!
//! | folder | content |
//! |---|---|
//! | `one` | a node that was used in November and December 2026, and stopped: something of everything that is stored |
//! | `whole-log` | the whole log of that node, which was killed before an erasure purged the log |
//! | `backup` | backups of that node, one of each month |
//! | `three` | three nodes that were killed at once, a moment after the last write |
//! | `regions` | three regions, with a conflict that one of them wrote while it was cut off |
//!
//! Each cluster has its [`Record`] beside its folder.

use std::path::Path;
use std::time::Duration;

use kit::until;
use model::calendar::Day;
use model::status::StateHashes;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::archive::{copy_sparse, pack};
use super::cloud::{GONE, disable_a_webhook, open_an_account, take_a_turn, use_a_browser};
use super::contents::{in_pieces, login};
use super::fill::{Filled, Known, december, erase, name_all_of_pinned, november, rotate_keys};
use super::nodes::{Ask, Clock, DevFolder, Nodes, later};
use super::record::{Asked, Record, SHARED, ask, ask_everything, hashes};
use super::sharing::{FAILING, add_webhooks, lock, log_in, report, save_with_limited_keys, share};
use super::{BACKUP, LAST, ONE, REGIONS, THREE, WHOLE_LOG};
use crate::support::{EU, US, mails, region_status};
use crate::usage_sink::{listen, request};

/// Longer than the time between two reports of a gateway's counts.
const QUIET: Duration = Duration::from_secs(7);
/// How long all of it may take on the nodes' clocks.
const TIME: Duration = Duration::from_mins(10);
/// Longer than a region writes heartbeats after its last call.
const HEARTBEATS: Duration = Duration::from_mins(11);

/// Some hours into a day, in milliseconds since 1970.
fn morning(day: &str) -> u64 {
    let day: Day = day.parse().expect("a day");
    later(day.start().0, Duration::from_hours(9))
}

/// Sends all requests until the answers stay the same, because some usage is booked a moment later.
async fn until_steady(filled: &Filled<'_>) -> Vec<Asked> {
    let mut last = ask_everything(filled.nodes, &filled.known.keys).await;
    until("the answers stay the same", async || {
        let now = ask_everything(filled.nodes, &filled.known.keys).await;
        let before = std::mem::replace(&mut last, now);
        (before == last).then_some(())
    })
    .await;
    last
}

/// Waits until nothing is written any more, not even the counts of gateways. Returns the hashes of all states.
async fn until_quiet(nodes: &Nodes) -> Vec<StateHashes> {
    let mut last = hashes(nodes).await;
    for _ in 0..9 {
        tokio::time::sleep(QUIET).await;
        let now = hashes(nodes).await;
        if now == last {
            return now;
        }
        last = now;
    }
    panic!("something is written all the time")
}

impl Filled<'_> {
    /// What is known of the cluster when its folder is opened.
    fn record(&self, tenant: &str, clock: u64, answers: Vec<Asked>) -> Record {
        Record {
            clock: later(clock, TIME),
            keys: self.known.keys.clone(),
            tenant: tenant.to_owned(),
            sessions: self.known.sessions.clone(),
            lock: None,
            hashes: Vec::new(),
            answers,
        }
    }
}

/// A usage sink that refuses a record for good, and fails at an invoice, which so stays in its outbox. It also
/// receives webhooks.
async fn answer_as_sink(has_invoice: CancellationToken, mut stream: TcpStream) {
    while let Some((head, body)) = request(&mut stream).await {
        let batch = String::from_utf8_lossy(&body);
        let status = if batch.contains("\"acme/invoice/") {
            has_invoice.cancel();
            503
        } else if batch.contains("\"payg/1\"") {
            422
        } else if head.contains(FAILING) {
            500
        } else if head.contains(GONE) {
            410
        } else {
            200
        };
        let answer = format!("HTTP/1.1 {status} Answer\r\ncontent-length: 0\r\n\r\n");
        drop(stream.write_all(answer.as_bytes()).await);
    }
}

/// Restores a tenant with its ledger from another cluster.
async fn restore_a_tenant(one: &mut Filled<'_>, program: &Path, clock: Clock) {
    let former = clock.cluster(program).with_nodes(1);
    let former = former.with_master_key_of(one.nodes.0.folder());
    let former = Nodes(former.start().await);
    let mut there = Filled::new(&former);
    there.make_tenant("restored", json!({"plan": "payg"})).await;
    there.store("restored", "restored", json!({})).await;
    let backup = former.0.folder().join(BACKUP).display().to_string();
    former.0.run(&format!("backup create --to {backup}"));
    one.nodes.0.run(&format!("backup restore --from {backup}"));
    one.known
        .keys
        .extend(there.known.keys.remove_entry("restored"));
    one.store("restored", "after its restore", json!({})).await;
}

/// Uses a node in November, and on the day `now` in December. A backup of November is restored in between.
async fn two_months(program: &Path, folder: &DevFolder, backup: &Path, now: u64) -> Known {
    let backup = backup.display();
    let has_invoice = CancellationToken::new();
    let of_sink = has_invoice.clone();
    let (sink, _server) = listen(move |stream| answer_as_sink(of_sink.clone(), stream)).await;
    let with_sink = |clock| {
        let cluster = folder.cluster(program, clock).with_setting(&sink);
        mails::keep(cluster)
            .with_argument("--browsers")
            .with_setting(r#"webhooks.allow=["127.0.0.1"]"#)
            .start()
    };
    let clock = Clock::showing(morning("2026-11-10"));
    let before = Nodes(with_sink(clock).await);
    let mut filled = Filled::new(&before);
    restore_a_tenant(&mut filled, program, clock).await;
    november(&mut filled).await;
    log_in(&mut filled, "acme").await;
    until_steady(&filled).await;
    before.0.run(&format!("backup create --to {backup}"));
    // Its tombstone is removed after a week, so that the restore in December brings the session back.
    filled
        .on("acme", "back", Method::DELETE, "", Value::Null)
        .await;

    let known = filled.known;
    before.stop().await;
    let nodes = Nodes(with_sink(Clock::showing(now)).await);
    let mut filled = Filled {
        nodes: &nodes,
        known,
    };
    nodes.0.run(&format!("backup restore --from {backup}"));
    let receiver = sink.trim_start_matches("usage.sink=");
    add_webhooks(&filled, receiver).await;
    disable_a_webhook(&filled, receiver).await;
    share(&filled, "acme").await;
    take_a_turn(&filled, "acme").await;
    use_a_browser(&filled);
    open_an_account(&mut filled).await;
    save_with_limited_keys(&mut filled).await;
    december(&mut filled, now).await;
    let offered = timeout(Duration::from_mins(3), has_invoice.cancelled()).await;
    offered.expect("the sink is offered November's invoice");
    until_steady(&filled).await;
    let known = filled.known;
    nodes.stop().await;
    known
}

/// A node, its log and its backups.
async fn one(program: &Path, work: &Path) {
    let folder = DevFolder::new(work.join(ONE), 1, &[]);
    let (backup, now) = (work.join(BACKUP), morning("2026-12-20"));
    let back_up = format!("backup create --to {}", backup.display());
    let known = two_months(program, &folder, &backup, now).await;
    // After all that was written in December.
    let now = later(now, TIME);
    let clock = Clock::showing(now);
    whole_log(program, work, clock, known.clone()).await;

    let nodes = folder.start(program, clock).await;
    let mut filled = Filled {
        nodes: &nodes,
        known,
    };
    let keys = work.join(ONE).join("secrets/master-key");
    nodes.0.run(&format!("key new-master {}", keys.display()));
    nodes.0.run("key rotate-master");
    // A split purges the logs, as an erasure does.
    nodes.0.run("cluster shards 8 --wait");
    erase(&mut filled).await;
    nodes.0.run(&back_up);
    let mut answers = until_steady(&filled).await;
    // Only a node that is stopped stores all activity.
    let activity = format!("{SHARED}/activity");
    answers.push(ask(&nodes, &filled.known.keys, "acme", &activity).await);
    let idle = later(now, TIME + HEARTBEATS);
    let mut record = filled.record("acme", idle, answers);
    nodes.stop().await;
    let nodes = folder.start(program, Clock::showing(idle)).await;
    record.hashes = until_quiet(&nodes).await;
    nodes.stop().await;
    record.write(&work.join(format!("{ONE}.json")));
}

/// Keeps the whole log: a copy of `one` destroys a key, and is killed before it purges its log.
async fn whole_log(program: &Path, work: &Path, clock: Clock, known: Known) {
    let copy = tempfile::tempdir().expect("a folder");
    copy_sparse(&work.join(ONE), copy.path());
    let folder = DevFolder::found(copy.path().join(ONE));
    let nodes = folder.start(program, clock).await;
    let filled = Filled {
        nodes: &nodes,
        known,
    };
    // The node begins to purge its log within a second after this.
    rotate_keys(&filled).await;
    let mut record = filled.record("acme", 0, Vec::new());
    record.hashes = hashes(&nodes).await;
    nodes.kill().await;
    let log = "node-0/data/log";
    let kept = work.join(WHOLE_LOG).join("node-0/data");
    std::fs::create_dir_all(&kept).expect("a new folder");
    copy_sparse(&folder.path.join(log), &kept);
    record.write(&work.join(format!("{WHOLE_LOG}.json")));
}

/// Three nodes that are killed at once.
async fn three(program: &Path, work: &Path) {
    let folder = DevFolder::new(work.join(THREE), 3, &[]);
    let now = morning("2026-12-20");
    let nodes = folder.start(program, Clock::showing(now)).await;
    let mut filled = Filled::new(&nodes);
    filled.store_forms("payg").await;
    log_in(&mut filled, "payg").await;
    share(&filled, "payg").await;
    take_a_turn(&filled, "payg").await;
    filled.store("payg", "locked", json!({})).await;
    let token = lock(&filled, "payg", "locked").await;
    filled.store("payg", "in pieces", in_pieces()).await;
    filled.rename("payg", "full", "changed").await;
    filled.store(LAST, "erased", json!({})).await;
    // The last writes are not among the recorded requests.
    let key = filled
        .known
        .keys
        .remove(LAST)
        .expect("a tenant of each plan");
    let mut answers = until_steady(&filled).await;
    filled.known.keys.insert(LAST.to_owned(), key);
    for number in 0..20 {
        let body = json!({"name": format!("last {number}")});
        let made = filled.ask(LAST, Method::POST, "/api/v2/sessions", body);
        answers.push(Asked::written(LAST, made.await));
    }
    // The nodes begin to purge their logs within a second after this.
    filled
        .on(LAST, "erased", Method::POST, "/erase", Value::Null)
        .await;
    let mut record = filled.record("payg", now, answers);
    // The folder is opened while the lock lives.
    record.clock = later(now, TIME / 2);
    record.lock = Some(token);
    record.hashes = hashes(&nodes).await;
    nodes.kill().await;
    record.write(&work.join(format!("{THREE}.json")));
}

async fn until_copied(nodes: &Nodes) {
    until("the other regions have all copies", async || {
        let following = &region_status(&nodes.0, EU)["following"];
        let has_all = |region: &str| following[region]["backlog"] == 0;
        (has_all("us") && has_all("ap")).then_some(())
    })
    .await;
}

/// Writes a session in a region that is cut off, and in its successor.
async fn disagree(geo: &Filled<'_>) {
    let (key, nodes) = (&geo.known.keys["payg"], geo.nodes);
    let path = format!("/api/v2/sessions/{}", geo.known.sessions["contested"]);
    for link in ["eu-us", "eu-ap"] {
        nodes.0.run(&format!("dev link cut {link}"));
    }
    let name = "of the region that was cut off";
    geo.rename("payg", "contested", name).await;
    until("the successor has taken over", async || {
        let body = json!({"name": "of its successor"});
        let written = nodes.ask(Ask::new(key, Method::PATCH, &path, body).at(US));
        (written.await.status == 200).then_some(())
    })
    .await;
    for link in ["eu-us", "eu-ap"] {
        nodes.0.run(&format!("dev link heal {link}"));
    }
    until("the region serves again, and has a conflict", async || {
        let path = format!("{path}/conflicts");
        let found = nodes.ask(Ask::get(key, &path)).await;
        let is_well = region_status(&nodes.0, EU)["standing"] == "well";
        (is_well && found.body["count"] == 1).then_some(())
    })
    .await;
}

/// Three regions that have copies of each other's sessions.
async fn regions(program: &Path, work: &Path) {
    let folder = DevFolder::new(work.join(REGIONS), 1, &["eu", "us", "ap"]);
    let now = morning("2026-12-20");
    let cluster = folder.cluster(program, Clock::showing(now));
    let cluster = cluster.with_argument("--rtt=eu-us=20,us-ap=20,eu-ap=20");
    let nodes = Nodes(cluster.start().await);
    let mut geo = Filled::new(&nodes);
    let copies = json!({"mode": "geo", "whenSilent": "degrade", "failover": "automatic"});
    let copies = json!({"copies": copies});
    geo.operate(Method::PATCH, "tenants/payg", copies).await;
    let pinned = json!({"plan": "payg", "regions": ["us", "eu"]});
    geo.make_tenant("bank", pinned).await;
    geo.store("bank", "pinned", json!({"name": "pinned"})).await;
    name_all_of_pinned(&geo, "bank").await;
    for name in ["full", "empty", "contested", "moved"] {
        geo.store("payg", name, json!({"name": name})).await;
    }
    let path = "/api/v2/sessions/@github";
    geo.act("payg", Method::PUT, path, login(1)).await;
    geo.on("payg", "moved", Method::PUT, "", login(1)).await;
    report(&geo, "payg", "moved", "shop.example", "ok").await;
    until_copied(&nodes).await;
    let to = json!({"region": "ap"});
    geo.on("payg", "moved", Method::POST, "/move", to).await;
    until_copied(&nodes).await;
    disagree(&geo).await;
    let answers = until_steady(&geo).await;
    let mut record = geo.record("payg", now, answers);
    record.hashes = hashes(&nodes).await;
    nodes.stop().await;
    record.write(&work.join(format!("{REGIONS}.json")));
}

/// Lets a program write all folders, and packs them into the folder of a release.
pub(super) async fn write(program: &Path, release: &Path) {
    let work = tempfile::tempdir().expect("a folder");
    one(program, work.path()).await;
    three(program, work.path()).await;
    regions(program, work.path()).await;
    let clusters = [ONE, WHOLE_LOG, THREE, REGIONS];
    let records = clusters.map(|name| format!("{name}.json"));
    let records = records.iter().map(String::as_str);
    let folders = clusters.into_iter().chain([BACKUP]);
    let names: Vec<&str> = folders.chain(records).collect();
    pack(work.path(), &names, release);
}
