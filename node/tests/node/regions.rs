//! Three regions far from each other, on one machine: a session is created near its first user and found from
//! everywhere, limits and bills cover all regions, and a region that is lost takes only its own sessions with it.

use std::time::Duration;

use kit::{Cluster, until};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::support::clients::{Clients, ok};
use crate::support::{AP, EU, FAR, US, assert_members, start_regions};

/// The shortest time of a few reads. It shows the network delay, and not the load of the machine.
async fn shortest(clients: &Clients, node: usize, id: &str) -> Duration {
    let (key, path) = (clients.key("payg"), format!("sessions/{id}"));
    let mut shortest = Duration::MAX;
    // Only a few reads, so that the session does not move to this region.
    for _ in 0..5 {
        let began = Instant::now();
        ok(clients.get(node, key, &path).await);
        shortest = shortest.min(began.elapsed());
    }
    shortest
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_is_born_near_and_found_from_far_for_one_round_trip() {
    let cluster = start_regions(FAR).await;
    let clients = Clients::of(&cluster);
    let key = clients.key("payg");
    let ids = [
        clients.create(EU, key).await,
        clients.create(US, key).await,
        clients.create(AP, key).await,
    ];
    for (at, trips) in [(EU, [0, 80, 220]), (US, [80, 0, 150]), (AP, [220, 150, 0])] {
        for (id, trip) in ids.iter().zip(trips) {
            let (took, trip) = (
                shortest(&clients, at, id).await,
                Duration::from_millis(trip),
            );
            println!("from {at}: {took:?}, a round trip is {trip:?}");
            assert!(took >= trip, "{took:?} is less than a round trip");
            kit::aim_at_most(
                format!("shortest read over a round trip of {trip:?}"),
                took,
                trip + Duration::from_millis(20),
            );
        }
        let (_, listed) = clients.get(at, key, "sessions").await;
        assert_eq!(listed["total"], 3, "{listed}");
        let (_, edges) = clients.get(at, key, "edges").await;
        let near = edges["edges"].as_array().expect("a list");
        let names = near.iter().map(|edge| edge["region"].as_str().unwrap());
        let nearest = [["eu", "us", "ap"], ["us", "eu", "ap"], ["ap", "us", "eu"]];
        assert_eq!(names.collect::<Vec<_>>(), nearest[at], "{edges}");
    }
    one_over_all_regions(&clients).await;
    cluster.run("region serve eu");
    without_the_first_region(&cluster, &clients, &ids).await;
}

/// A limit of sessions, an idempotency key and a bill each cover all regions.
async fn one_over_all_regions(clients: &Clients) {
    let (free, payg) = (clients.key("free"), clients.key("payg"));
    let mut ends = Vec::new();
    for number in 0..12 {
        let made = clients.post(number, free, "sessions", json!({}));
        ends.push(made.await.0.as_u16());
    }
    assert_eq!(ends, [[201; 10].as_slice(), &[402; 2]].concat());
    let mut made = Vec::new();
    for node in [EU, US, AP] {
        let request = clients.request(node, payg, Method::POST, "sessions");
        let request = request.json(&json!({}));
        let answer = request.header("idempotency-key", "one").send().await;
        let answer = answer.expect("answers").json().await;
        let answer: Value = answer.expect("is JSON");
        made.push(answer["id"].clone());
    }
    assert!(made.iter().all(|id| *id == made[0]), "{made:?}");
    for node in [EU, US, AP] {
        let invoice = clients.invoice(node, payg).await;
        assert_eq!(invoice["activeSessions"], 4, "{invoice}");
    }
}

/// The first region has ledgers, a voter of the meta group, and its own sessions.
async fn without_the_first_region(cluster: &Cluster, clients: &Clients, ids: &[String; 3]) {
    let key = clients.key("payg");
    cluster.dev_node("kill", EU);
    for (node, id) in [
        (US, &ids[US]),
        (AP, &ids[US]),
        (AP, &ids[AP]),
        (US, &ids[AP]),
    ] {
        let path = format!("sessions/{id}");
        let written = clients.patch(node, key, &path, json!({"name": "on"}));
        assert_eq!(written.await.0, StatusCode::OK);
    }
    let created = clients.post(US, key, "sessions", json!({})).await;
    assert_eq!(created.0, StatusCode::CREATED, "{}", created.1);
    let lost = clients.read(US, key, &ids[EU]).await;
    assert_eq!(
        lost.0,
        StatusCode::SERVICE_UNAVAILABLE,
        "it may be there: {}",
        lost.1
    );
    cluster.dev_node("start", EU);
    clients.until_read(AP, key, &ids[EU]).await;
}

/// Writes a session through a gateway, one request after another. Returns how long each took.
async fn writes(clients: &Clients, node: usize, id: &str, count: u64) -> Vec<Duration> {
    let mut took = Vec::new();
    for number in 0..count {
        let began = Instant::now();
        let (status, said) = clients.write(node, id, number).await;
        assert_eq!(
            (status, said["session"]["name"].as_str()),
            (StatusCode::OK, Some(&*number.to_string()))
        );
        took.push(began.elapsed());
    }
    took
}

async fn relocate(clients: &Clients, node: usize, id: &str, region: &str) -> Value {
    let (key, path) = (clients.key("payg"), format!("sessions/{id}/move"));
    let body = json!({"region": region});
    ok(clients.post(node, key, &path, body).await)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_moves_to_its_user_while_it_is_written_and_outlives_its_birth_region() {
    let cluster = start_regions(FAR).await;
    let clients = Clients::of(&cluster);
    let key = clients.key("payg");
    let moved = clients.create(EU, key).await;
    let unseen = clients.create(EU, key).await;
    let far = writes(&clients, AP, &moved, 5).await;
    assert!(
        far.iter().all(|took| *took >= Duration::from_millis(220)),
        "{far:?}"
    );
    let (during, said) = tokio::join!(
        writes(&clients, AP, &moved, 40),
        relocate(&clients, US, &moved, "ap")
    );
    assert_eq!(said["region"], "ap");
    let longest = during.iter().max().expect("forty");
    // A write from another region waits for at most three round trips during the move, and is then redirected.
    assert!(
        *longest < Duration::from_millis(4 * 220 + 100),
        "{during:?}"
    );
    let mut after = Vec::new();
    // A busy machine may spoil one measurement, but not three.
    for _ in 0..3 {
        let mut took = writes(&clients, AP, &moved, 21).await;
        took.sort_unstable();
        after.push(took[10]);
    }
    println!("before {far:?}, longest {longest:?}, after {after:?}");
    let after = after.into_iter().min().expect("three");
    assert!(after < far[0], "the session has not moved: {after:?}");
    kit::aim_at_most(
        "median write after a move",
        after,
        Duration::from_millis(10),
    );
    for node in [EU, US, AP] {
        let (_, read) = clients.read(node, key, &moved).await;
        assert_eq!(read["name"], "20", "{read}");
        let (_, listed) = clients.get(node, key, "sessions").await;
        assert_members(&listed, &json!({"total": 2, "count": 2}));
    }
    // The node in us has no cached home of this session.
    relocate(&clients, AP, &unseen, "ap").await;
    cluster.dev_node("kill", EU);
    for node in [US, AP] {
        let began = Instant::now();
        let (status, said) = clients.read(node, key, &unseen).await;
        let took = began.elapsed();
        assert_eq!(status, StatusCode::OK, "{said}");
        println!("its birth region is dead; found from {node} in {took:?}");
        assert!(took < Duration::from_secs(1), "{took:?}");
    }
    writes(&clients, US, &moved, 2).await;
    cluster.dev_node("start", EU);
    let invoice = clients.invoice(AP, key).await;
    assert_eq!(
        invoice["activeSessions"], 2,
        "wherever they were: {invoice}"
    );
    let path = format!("sessions/{moved}");
    let gone = clients.delete(US, key, &path).await;
    assert_eq!(gone.0, StatusCode::OK);
    for node in [EU, US, AP] {
        assert_eq!(clients.get(node, key, &path).await.0, StatusCode::NOT_FOUND);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_follows_its_user_and_settles_between_two() {
    let cluster = start_regions(FAR).await;
    let clients = Clients::of(&cluster);
    let id = clients.create(EU, clients.key("payg")).await;
    let took = writes(&clients, AP, &id, 40).await;
    // A write from another region takes at least one round trip.
    let near = Duration::from_millis(200);
    let far = took.iter().filter(|took| **took >= near).count();
    println!("{far} writes of {} were far: {took:?}", took.len());
    assert!((12..=20).contains(&far), "{took:?}");
    assert!(took[far..].iter().all(|took| *took < near), "{took:?}");
    for _ in 0..15 {
        let here = writes(&clients, AP, &id, 1).await;
        let there = writes(&clients, EU, &id, 1).await;
        assert!(here[0] < near && there[0] >= near, "{here:?} {there:?}");
    }
    // Loads count too, although their gateway has the response.
    let loaded = format!("sessions/{}", clients.create(EU, clients.key("payg")).await);
    let mut shortest = near;
    for _ in 0..40 {
        let begun = Instant::now();
        assert_eq!(
            clients.get(AP, clients.key("payg"), &loaded).await.0,
            StatusCode::OK
        );
        shortest = shortest.min(begun.elapsed());
    }
    assert!(shortest < near, "the session has not followed its reader");
    // A region that cannot be reached gets no session, and delays no write.
    cluster.dev_node("kill", EU);
    let path = format!("sessions/{id}/move");
    let body = json!({"region": "eu"});
    let (refused, took) = tokio::join!(
        clients.post(AP, clients.key("payg"), &path, body),
        writes(&clients, AP, &id, 300)
    );
    assert_eq!(refused.0, StatusCode::SERVICE_UNAVAILABLE, "{}", refused.1);
    let longest = took.iter().max().expect("three hundred");
    assert!(*longest < Duration::from_millis(500), "{longest:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn usage_and_analytics_show_each_region_and_the_total() {
    let cluster = start_regions("eu-us=5,us-ap=5,eu-ap=5").await;
    let clients = Clients::of(&cluster);
    let key = clients.key("payg");
    for node in [EU, US, US] {
        clients.create(node, key).await;
    }
    let each = |regions: &Value, pointer: &str| -> Value {
        let regions = regions.as_array().expect("a list").iter();
        regions
            .map(|region| json!([region["name"], region.pointer(pointer)]))
            .collect()
    };
    let expected = json!([["eu", 1], ["us", 2], ["ap", 0]]);
    let (_, analytics) = clients.get(AP, key, "analytics").await;
    assert_eq!(
        (
            &analytics["sessions"],
            each(&analytics["regions"], "/sessions")
        ),
        (&json!(3), expected.clone())
    );
    // The operator's requests are no calls of the tenant.
    let today = until("the calls are reported", async || {
        let usage = cluster.try_json("usage show payg -o json");
        let days = usage["days"].as_array()?;
        let calls = days
            .iter()
            .filter_map(|day| day["meters"]["calls"].as_u64());
        days.last().cloned().filter(|_| calls.sum::<u64>() >= 3)
    })
    .await;
    assert_eq!(
        (&today["region"], &today["meters"]["liveSessions"]),
        (&json!(0), &json!(3))
    );
    assert_eq!(each(&today["regions"], "/meters/liveSessions"), expected);
    let calls = today["regions"].as_array().expect("a list").iter();
    let calls: Option<u64> = calls.map(|region| region["meters"]["calls"].as_u64()).sum();
    assert!(calls >= today["meters"]["calls"].as_u64(), "{today}");
}
