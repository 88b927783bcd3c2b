//! A region is cut off or lost: its successor serves its sessions, and no two regions serve a session at the same time.
//! When the region returns, writes that only it had are conflicts until a client chooses.
//!
//! `raft/service/src/regions/failover/tests` shows in virtual time what the tests that are ignored here show.

use std::time::Duration;

use kit::{Cluster, until};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::failover_operator::{
    back_up_a_part, elections, meta_leader, until_conflict_is_shown, until_region_has,
    until_standing,
};
use crate::support::clients::{Clients, ok};
use crate::support::{AP, EU, FAR, US, dev, region_status, start_regions};

/// Sessions that are written while a region is lost.
const SESSIONS: usize = 20;

async fn name(clients: &Clients, node: usize, id: &str) -> Option<String> {
    let (status, body) = clients.read(node, clients.key("payg"), id).await;
    (status == StatusCode::OK).then(|| body["name"].as_str().unwrap_or_default().to_owned())
}

/// `Some` if a local read in `us` shows a session with this name.
async fn has_copy(clients: &Clients, id: &str, name: &str) -> Option<()> {
    let path = format!("sessions/{id}?consistency=local");
    let (_, near) = clients.get(US, clients.key("payg"), &path).await;
    (near["name"] == name).then_some(())
}

/// Creates sessions whose tenant has copies: `mode` is `geo` or `geo-sync`, `failover` is `automatic` or `manual`.
async fn prepare(cluster: &Cluster, mode: &str, failover: &str) -> (Clients, Vec<String>) {
    cluster.run(&format!(
        "tenant set payg --copies {mode} --when-silent degrade --failover {failover}"
    ));
    let clients = Clients::of(cluster);
    let mut ids = Vec::new();
    for _ in 0..SESSIONS {
        ids.push(clients.create(EU, clients.key("payg")).await);
    }
    for id in &ids {
        assert_eq!(clients.write(EU, id, 1).await.0, StatusCode::OK);
    }
    (clients, ids)
}

/// Creates a dozen sessions with idempotency keys, some in each region. Any gateway returns the same ones again.
async fn keyed(clients: &Clients, node: usize, word: &str) -> Vec<Value> {
    let mut made = Vec::new();
    for number in 0..12 {
        let request = clients.request(node, clients.key("payg"), Method::POST, "sessions");
        let request = request.header("idempotency-key", format!("{word}-{number}"));
        let answer = request.json(&json!({"name": word})).send().await;
        let answer = answer.expect("an answer");
        let status = answer.status();
        let body: Value = answer.json().await.expect("JSON");
        assert_eq!(status, StatusCode::CREATED, "{body}");
        assert!(body.to_string().contains(&format!("\"name\":\"{word}\"")));
        made.push(body["id"].clone());
    }
    made
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes on real processes: make chaos"]
async fn a_region_that_is_gone_loses_nothing_that_its_successor_had() {
    let cluster = start_regions(FAR).await;
    let (clients, ids) = prepare(&cluster, "geo-sync", "automatic").await;
    let before = keyed(&clients, EU, "before").await;
    let mut last = vec![1; ids.len()];
    let end = Instant::now() + Duration::from_secs(3);
    for (number, place) in (2..).zip((0..ids.len()).cycle()) {
        if Instant::now() >= end {
            break;
        }
        let (status, said) = clients.write(EU, &ids[place], number).await;
        assert_eq!(status, StatusCode::OK, "{said}");
        last[place] = number;
    }
    cluster.dev_node("kill", EU);
    let cut = Instant::now();
    for (id, last) in ids.iter().zip(&last) {
        let near = format!("sessions/{id}?consistency=local");
        let (_, copy) = clients.get(US, clients.key("payg"), &near).await;
        assert_eq!(copy["name"], last.to_string(), "{copy}");
    }
    let written = ids.iter().map(async |id| {
        clients.until_written(US, id, 1_000_000).await;
    });
    futures::future::join_all(written).await;
    let took = cut.elapsed();
    println!("writable in the successor after {took:?}");
    assert!(took < Duration::from_secs(15), "{took:?}");
    for id in &ids {
        assert_eq!(name(&clients, AP, id).await.as_deref(), Some("1000000"));
    }
    assert_eq!(keyed(&clients, US, "before").await, before);
    let meanwhile = keyed(&clients, US, "meanwhile").await;
    assert_eq!(keyed(&clients, AP, "meanwhile").await, meanwhile);
    cluster.dev_node("start", EU);
    until_standing(&cluster, "well").await;
    for (word, made) in [("before", before), ("meanwhile", meanwhile)] {
        assert_eq!(keyed(&clients, EU, word).await, made);
        assert_eq!(keyed(&clients, US, word).await, made);
    }
    for id in &ids {
        assert_eq!(name(&clients, EU, id).await.as_deref(), Some("1000000"));
        let path = format!("sessions/{id}/conflicts");
        let (_, conflicts) = clients.get(EU, clients.key("payg"), &path).await;
        assert_eq!(conflicts["count"], 0, "{conflicts}");
    }
    let invoice = clients.invoice(AP, clients.key("payg")).await;
    let billed = ids.len() + 24;
    assert_eq!(invoice["activeSessions"], billed, "each once: {invoice}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cut_off_region_stops_before_its_successor_starts_and_its_last_writes_are_conflicts() {
    // The region's clock is slow, so its lease ends late. The successor's clock is fast, so it takes over early.
    let cluster = dev().with_variable("PSP_TEST_CLOCKS", "eu=0.9,us=1.1,ap=1.1");
    let cluster = cluster.with_nodes(1).with_regions(FAR).start().await;
    let (clients, ids) = prepare(&cluster, "geo", "automatic").await;
    until("the successor has them", async || {
        for id in &ids {
            has_copy(&clients, id, "1").await?;
        }
        Some(())
    })
    .await;
    cluster.run("dev link cut eu-us");
    cluster.run("dev link cut eu-ap");
    let cut = Instant::now();
    // Both regions are written to. The last write in the old home must come before the first one in the successor.
    let old_home = async {
        let (mut last, mut refused) = (Instant::now(), Value::Null);
        let mut ticks = interval(Duration::from_millis(20));
        for number in 2.. {
            let began = Instant::now();
            let (status, said) = clients.write(EU, &ids[0], number).await;
            match status {
                StatusCode::OK => last = Instant::now(),
                _ if said["code"] == "region_lease" => refused = said,
                // A write in progress when the lease ended may be applied. Its answer comes only at its deadline.
                _ => {}
            }
            if status != StatusCode::OK && began.duration_since(cut) > Duration::from_secs(12) {
                break;
            }
            ticks.tick().await;
        }
        (last, refused)
    };
    let successor = async {
        loop {
            if clients.write(US, &ids[0], 1_000_000).await.0 == StatusCode::OK {
                return Instant::now();
            }
            assert!(cut.elapsed() < Duration::from_secs(30));
        }
    };
    let ((last, refused), first) = tokio::join!(old_home, successor);
    let old = last - cut;
    println!("the old home's last write {old:?} after the cut, then {refused}");
    assert_eq!(refused["code"], "region_lease", "{refused}");
    assert!(last < first, "{:?} {:?}", last - cut, first - cut);
    let near = format!("sessions/{}?consistency=local", ids[0]);
    let (status, _) = clients.get(EU, clients.key("payg"), &near).await;
    assert_eq!(status, StatusCode::OK, "local reads go on");
    cluster.run("dev link heal eu-us");
    cluster.run("dev link heal eu-ap");
    until_standing(&cluster, "well").await;
    until_conflict_is_shown(&cluster).await;
    choose(&clients, &ids).await;
    command(&cluster).await;
}

/// Evacuates a region, brings it back, and lets another one fail over, as an operator does.
async fn command(cluster: &Cluster) {
    for (act, wanted) in [("evacuate", "evacuated"), ("return", "well")] {
        cluster.run(&format!("region {act} eu"));
        until_standing(cluster, wanted).await;
    }
    let acts = cluster.run("audit ls");
    assert!(acts.contains("region.change"), "{acts}");
    let fails_over = || cluster.pspd("region failover us").status.success();
    assert!(!fails_over(), "its node answers");
    // Without `eu`, a backup would wait for the operator's audit log.
    cluster.dev_node("kill", US);
    back_up_a_part(cluster, "us");
    let is_declared = async || fails_over().then_some(());
    until("its node does not answer", is_declared).await;
}

/// A version that only the old home had is listed with its content, and replaces the session's if a client chooses it.
async fn choose(clients: &Clients, ids: &[String]) {
    let key = clients.key("payg");
    assert_eq!(name(clients, EU, &ids[0]).await.as_deref(), Some("1000000"));
    let path = format!("sessions/{}/conflicts", ids[0]);
    let conflicts = until("the conflict is listed", async || {
        let (_, conflicts) = clients.get(AP, key, &path).await;
        (conflicts["count"] == 1).then_some(conflicts)
    })
    .await;
    let version = conflicts["conflicts"][0]["version"]
        .as_str()
        .expect("a version");
    let (_, all) = clients.get(US, key, "conflicts").await;
    let own = json!([{"id": ids[0], "conflicts": 1}]);
    assert_eq!(all, json!({"count": 1, "sessions": own}));
    let there = format!("sessions/{}/revisions/{version}", ids[0]);
    let theirs = ok(clients.get(US, key, &there).await);
    let theirs = theirs["name"].clone();
    let number: u64 = theirs.as_str().expect("a name").parse().expect("a number");
    assert!(number > 1 && number < 1_000_000, "{theirs}");
    let keep = json!({"keep": "conflict"});
    let conflict = format!("{path}/{version}");
    let chosen = clients.post(EU, key, &conflict, keep).await;
    assert_eq!(chosen.0, StatusCode::OK, "{}", chosen.1);
    for node in [EU, US, AP] {
        let (_, now) = clients.read(node, key, &ids[0]).await;
        assert_eq!(now["name"], theirs, "{now}");
        let (_, conflicts) = clients.get(node, key, &path).await;
        assert_eq!(conflicts["count"], 0, "{conflicts}");
    }
    for id in &ids[1..] {
        assert_eq!(name(clients, EU, id).await.as_deref(), Some("1"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes on real processes: make chaos"]
async fn without_a_meta_group_each_region_serves_what_no_other_may_take_over() {
    let cluster = start_regions(FAR).await;
    let (clients, _) = prepare(&cluster, "geo", "automatic").await;
    let mut pairs = Vec::new();
    for node in [EU, US, AP] {
        let plain = clients.create(node, clients.key("enterprise")).await;
        pairs.push((node, plain, clients.create(node, clients.key("payg")).await));
    }
    let cut = Instant::now();
    for pair in ["eu-us", "eu-ap", "us-ap"] {
        cluster.run(&format!("dev link cut {pair}"));
    }
    let key = clients.key("enterprise");
    let mut refused = [false; 3];
    let mut ticks = interval(Duration::from_millis(20));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while cut.elapsed() < Duration::from_secs(14) || refused != [true; 3] {
        assert!(cut.elapsed() < Duration::from_secs(60), "{refused:?}");
        for (node, plain, leased) in &pairs {
            let path = format!("sessions/{plain}");
            let written = clients.patch(*node, key, &path, json!({"name": "x"}));
            assert_eq!(
                written.await.0,
                StatusCode::OK,
                "no other region may write it"
            );
            let began = cut.elapsed();
            let (status, said) = clients.write(*node, leased, 1).await;
            if status != StatusCode::OK {
                refused[*node] |= said["code"] == "region_lease";
                // A write in progress when the lease ended may be applied. Its answer comes only at its deadline.
                let is_known = [json!("region_lease"), json!("outcome_unknown")];
                assert!(is_known.contains(&said["code"]), "{said}");
            }
            let late = began > Duration::from_millis(9100);
            assert!(!late || status != StatusCode::OK, "{began:?}");
            let near = format!("sessions/{leased}?consistency=local");
            ok(clients.get(*node, clients.key("payg"), &near).await);
            // The rate of writes to one session is limited.
            ticks.tick().await;
        }
    }
    // No majority can decide it.
    cluster.fails("region evacuate ap");
    for pair in ["eu-us", "eu-ap", "us-ap"] {
        cluster.run(&format!("dev link heal {pair}"));
    }
    for (node, _, leased) in &pairs {
        clients.until_written(*node, leased, 2).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes on real processes: make chaos"]
async fn a_region_waits_for_the_one_that_took_over_from_it() {
    let cluster = start_regions(FAR).await;
    // No third region may have copies.
    cluster.run("tenant set payg --regions eu,us");
    let (clients, ids) = prepare(&cluster, "geo-sync", "automatic").await;
    cluster.dev_node("kill", EU);
    clients.until_written(US, &ids[0], 2).await;
    cluster.dev_node("kill", US);
    cluster.dev_node("start", EU);
    until_region_has(&cluster, US, "standing", json!("lost")).await;
    let lost = Instant::now();
    while lost.elapsed() < Duration::from_secs(8) {
        let (status, said) = clients.write(EU, &ids[0], 3).await;
        assert!(status.is_server_error(), "it lacks the last write: {said}");
    }
    cluster.dev_node("start", US);
    until_standing(&cluster, "well").await;
    // The session lives in the other region, which may be back a moment later.
    let last = until("it is served", async || name(&clients, EU, &ids[0]).await).await;
    assert_eq!(last, "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes on real processes: make chaos"]
async fn an_operator_has_a_region_emptied_and_filled_and_says_when_it_is_lost() {
    let cluster = start_regions(FAR).await;
    let (clients, ids) = prepare(&cluster, "geo", "manual").await;
    assert_eq!(
        region_status(&cluster, EU)["sessions"],
        json!({"eu": SESSIONS})
    );
    cluster.run("region evacuate eu");
    until_region_has(&cluster, EU, "sessions", json!({})).await;
    let mut all = ids.clone();
    all.push(clients.create(EU, clients.key("payg")).await);
    let living = &region_status(&cluster, EU)["sessions"];
    assert_eq!(living, &json!({}), "born elsewhere");
    until_standing(&cluster, "evacuated").await;
    cluster.run("region return eu");
    until("sessions are born there again", async || {
        all.push(clients.create(EU, clients.key("payg")).await);
        (region_status(&cluster, EU)["sessions"] != json!({})).then_some(())
    })
    .await;
    for id in &all {
        assert_eq!(clients.write(EU, id, 2).await.0, StatusCode::OK);
    }
    let last = all.last().expect("one lives there");
    let is_copied = async || has_copy(&clients, last, "2").await;
    until("the successor has it", is_copied).await;
    // The region still answers.
    cluster.fails("region failover eu");
    cluster.dev_node("kill", EU);
    back_up_a_part(&cluster, "eu");
    let cut = Instant::now();
    while cut.elapsed() < Duration::from_secs(14) {
        let (status, said) = clients.write(US, last, 3).await;
        assert!(status.is_server_error(), "no region takes over: {said}");
    }
    cluster.run("region failover eu");
    clients.until_written(US, last, 4).await;
    cluster.dev_node("start", EU);
    until_standing(&cluster, "well").await;
    for id in &all {
        let wanted = if id == last { "4" } else { "2" };
        assert_eq!(name(&clients, EU, id).await.as_deref(), Some(wanted));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_regions_that_do_not_reach_each_other_continue_through_the_third() {
    let cluster = start_regions(FAR).await;
    let (clients, _) = prepare(&cluster, "geo", "automatic").await;
    let key = clients.key("payg");
    let sides = [
        (EU, US, clients.create(EU, key).await),
        (US, EU, clients.create(US, key).await),
    ];
    cluster.run("dev link cut eu-us");
    let (cut, mut before, mut number) = (Instant::now(), 0, 0);
    let mut settled = None;
    let mut ticks = interval(Duration::from_millis(200));
    while settled.is_none_or(|at: Instant| at.elapsed() < Duration::from_secs(16)) {
        if settled.is_none() && meta_leader(&cluster) == Some(AP as u64 + 1) {
            settled = Some(Instant::now());
        }
        let settles = settled.is_none_or(|at| at.elapsed() < Duration::from_secs(1));
        if settles {
            assert!(
                cut.elapsed() < Duration::from_secs(30),
                "the region that reaches both must lead"
            );
            before = elections(&cluster);
        }
        number += 1;
        for (node, other, id) in &sides {
            ok(clients.write(*node, id, number).await);
            if !settles {
                let asked = Instant::now();
                let read = name(&clients, *other, id).await;
                assert_eq!(read, Some(number.to_string()));
                let took = asked.elapsed();
                assert!(took < Duration::from_secs(2), "the read is slow: {took:?}");
            }
        }
        ticks.tick().await;
    }
    assert!(before > 0, "the logs name the leader");
    assert_eq!(elections(&cluster), before, "all reach the third region");
    assert!(!cluster.logs().contains("a region is lost"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes on real processes: make chaos"]
async fn the_other_regions_can_lose_a_node_beside_a_lost_one() {
    let cluster = dev().with_nodes(3).with_regions(FAR).start().await;
    let (clients, ids) = prepare(&cluster, "geo-sync", "automatic").await;
    cluster.dev_nodes("kill", 0..4);
    clients.until_written(5, &ids[0], 2).await;
    // Longer than a lease, which only the meta group renews.
    let end = Instant::now() + Duration::from_secs(15);
    while Instant::now() < end {
        clients.until_written(5, &ids[0], 3).await;
    }
}
