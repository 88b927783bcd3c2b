//! Measures backups and a month's close with few and with many tenants, and the loads of a login meanwhile.
//!
//! `TENANTS` has the two counts, as in `5000,50000`. Each tenant has an API key and a login. `PSPD_PROGRAM` is the path of
//! another build.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::stream::{self, StreamExt as _};
use kit::{Cluster, variable};
use model::limits::INVOICE_CLOSE_DELAY;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::bill::ahead_of_the_end;
use crate::support::PSPD;
use crate::support::clients::{Clients, ok, succeeded};
use crate::usage_sink::{listen, request};

/// What is left of the month at the start. The test skips the rest, which each invoice then counts as an outage.
const REST_OF_MONTH: Duration = Duration::from_hours(2);
/// The time from the restart to the close, in which the leaders settle.
const SETTLING: Duration = Duration::from_secs(30);
const STEPS: [&str; 3] = ["first backup", "second backup", "month's close"];

/// The time of a step, and the slowest load during it.
#[derive(Debug)]
struct Measured {
    time: Duration,
    slowest_load: Duration,
}

type Tenants = BTreeSet<String>;

/// A usage sink that notes which of the test's tenants have a ledger record, and which an invoice.
async fn take_events(mut stream: TcpStream, [used, billed]: [watch::Sender<Tenants>; 2]) {
    while let Some((_, body)) = request(&mut stream).await {
        for event in serde_json::from_slice::<Vec<Value>>(&body).unwrap() {
            let tenant = event["subject"].as_str().unwrap();
            let tenants = match event["type"].as_str().unwrap() {
                "dev.psp.usage.record" => &used,
                "dev.psp.invoice.closed" => &billed,
                _ => continue,
            };
            if tenant.starts_with("many-") {
                tenants.send_if_modified(|tenants| tenants.insert(tenant.to_owned()));
            }
        }
        if stream
            .write_all(b"HTTP/1.1 202 Taken\r\ncontent-length: 0\r\n\r\n")
            .await
            .is_err()
        {
            return;
        }
    }
}

async fn add_tenants(cluster: &Cluster, count: usize) {
    let (clients, file) = (Clients::of(cluster), cluster.dev_file());
    let post = async |path: &str, body: Value| {
        let request = clients
            .http
            .post(format!("{}/admin/v1/{path}", file.nodes[0].admin));
        let response = request
            .bearer_auth(&file.operator_key)
            .json(&body)
            .send()
            .await
            .unwrap();
        succeeded((response.status(), response.json().await.unwrap()))
    };
    let add = async |number: usize| {
        let name = format!("many-{number}");
        post("tenants", json!({"name": name, "plan": "payg"})).await;
        let key = post(
            &format!("tenants/{name}/keys"),
            json!({"name": "first", "role": "member"}),
        )
        .await;
        let key = key["key"].as_str().unwrap();
        kit::until("the node knows the key", async || {
            (!clients.is_refused(0, key).await).then_some(())
        })
        .await;
        clients.create(0, key).await;
    };
    stream::iter(0..count)
        .map(&add)
        .buffer_unordered(32)
        .count()
        .await;
}

/// Runs a step while a client loads a login through one node after another.
async fn measure(cluster: &Cluster, step: impl Future<Output = ()>) -> Measured {
    let (clients, key) = (Clients::of(cluster), cluster.api_key());
    let id = clients.create(0, &key).await;
    let (stop, mut loads) = (CancellationToken::new(), JoinSet::new());
    let stopped = stop.clone();
    loads.spawn(async move {
        let (mut ticks, mut slowest) = (interval(Duration::from_millis(20)), Duration::ZERO);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for node in (0..3).cycle().take_while(|_| !stopped.is_cancelled()) {
            ticks.tick().await;
            let asked = Instant::now();
            ok(clients.read(node, &key, &id).await);
            slowest = slowest.max(asked.elapsed());
        }
        slowest
    });
    let began = Instant::now();
    step.await;
    let time = began.elapsed();
    stop.cancel();
    Measured {
        time,
        slowest_load: loads.join_all().await[0],
    }
}

/// Measures the [`STEPS`] in a new cluster.
async fn with_tenants(count: usize) -> [Measured; 3] {
    let senders = [(); 2].map(|()| watch::Sender::new(Tenants::new()));
    let [mut used, mut billed] = senders.each_ref().map(watch::Sender::subscribe);
    let (setting, _sink) = listen(move |stream| take_events(stream, senders.clone())).await;
    let (began, ahead) = (Instant::now(), ahead_of_the_end(REST_OF_MONTH));
    let program = variable("PSPD_PROGRAM").unwrap_or_else(|| PSPD.to_owned());
    let cluster = Cluster::new(program).with_default_shards();
    let cluster = cluster.with_clock_ahead(ahead.as_secs().cast_signed());
    let mut cluster = cluster.with_setting(&setting).start().await;
    let created = measure(&cluster, add_tenants(&cluster, count)).await;
    println!("{count} tenants, creation: {created:.2?}");
    // Backups give way to a busy node, and the nodes still send the usage of the new tenants.
    let sent = measure(&cluster, async {
        let has_all = used.wait_for(|used| used.len() == count);
        let waited = timeout(Duration::from_mins(5), has_all).await;
        drop(waited.expect("the sink gets all records").unwrap());
    })
    .await;
    println!("{count} tenants, rest of their usage: {sent:.2?}");
    let listed = cluster.run("tenant ls");
    let own = listed.lines().filter(|line| line.starts_with("many-"));
    assert_eq!(own.count(), count);
    let create = format!(
        "backup create --to {}",
        cluster.folder().join("measured").display()
    );
    let first = measure(&cluster, async { drop(cluster.run(&create)) }).await;
    let second = measure(&cluster, async { drop(cluster.run(&create)) }).await;
    println!("{count} tenants, backups: {first:.2?}, {second:.2?}");

    cluster.stop().await;
    let closes = Instant::now() + SETTLING;
    let ahead =
        (ahead + REST_OF_MONTH + INVOICE_CLOSE_DELAY).saturating_sub(closes.duration_since(began));
    let cluster = cluster
        .with_clock_ahead(ahead.as_secs().cast_signed())
        .start()
        .await;
    assert!(
        timeout_at(closes, billed.changed()).await.is_err(),
        "an invoice is early"
    );
    let mut first_invoice = None;
    let mut close = measure(&cluster, async {
        while billed.borrow_and_update().len() < count {
            timeout(Duration::from_mins(5), billed.changed())
                .await
                .expect("the next invoice comes")
                .unwrap();
            first_invoice.get_or_insert_with(Instant::now);
        }
    })
    .await;
    // The wait for the next round of the job would flatter the ratio.
    close.time = first_invoice.expect("there are tenants").elapsed();
    println!("{count} tenants, close: {close:.2?}");
    [first, second, close]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "creates 55,000 tenants: make measure runs it"]
async fn backups_and_a_close_grow_linearly_with_the_tenants_and_delay_no_load() {
    let counts = variable("TENANTS").unwrap_or_else(|| "5000,50000".to_owned());
    let counts: [&str; 2] = counts.split_once(',').expect("two counts").into();
    let [few, many] = counts.map(|count| count.parse::<u32>().unwrap());
    let before = Box::pin(with_tenants(few.try_into().unwrap())).await;
    let after = Box::pin(with_tenants(many.try_into().unwrap())).await;
    for ((step, before), after) in STEPS.into_iter().zip(before).zip(after) {
        let ratio = after.time.div_duration_f64(before.time);
        let linear = f64::from(many) / f64::from(few);
        kit::aim_at_most(
            format!("{step} with {many} tenants, relative to {few}"),
            ratio,
            1.2 * linear,
        );
        let slowest = before.slowest_load.max(after.slowest_load);
        kit::aim_at_most(
            format!("slowest load in the {step}"),
            slowest,
            Duration::from_secs(1),
        );
    }
}
