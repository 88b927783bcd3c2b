//! A 50 MiB session is stored and read while other clients write small ones.

use std::ops::Range;
use std::time::Duration;

use chaos_tests::history::{Operation, OperationOutcome};
use chaos_tests::run::{Load, create_sessions};
use chaos_tests::target::Target;
use kit::Cluster;
use rand::{RngExt as _, SeedableRng};

use crate::{dev, start_balanced};

/// The largest document has 50 MiB. This leaves space for its other fields.
pub(super) const VALUE_BYTES: usize = 52_000_000;

/// 99th percentile of the latency of all writes that were due in this span, in microseconds of the history.
pub(super) fn p99(operations: &[Operation], due: Range<u64>) -> Duration {
    let failed: Vec<String> = operations
        .iter()
        .filter(|operation| operation.outcome != OperationOutcome::Ok)
        .map(|it| {
            let (status, code) = (it.status, it.code.as_deref().unwrap_or_default());
            let took = Duration::from_micros(it.end - it.due);
            format!("{status:?} {code} after {took:?}")
        })
        .collect();
    assert!(
        failed.is_empty(),
        "{} of {} writes failed: {:?}",
        failed.len(),
        operations.len(),
        &failed[..failed.len().min(20)]
    );
    let mut times: Vec<u64> = operations
        .iter()
        .filter(|operation| due.contains(&operation.due))
        .map(|operation| operation.end - operation.due)
        .collect();
    assert!(times.len() > 200, "too few writes for a percentile");
    times.sort_unstable();
    Duration::from_micros(times[times.len() * 99 / 100])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_large_session_is_returned_unchanged_and_no_election_happens() {
    let (without, with) = with_a_large_body().await;

    let limit = (without * 5).max(Duration::from_millis(30));
    println!("p99 of small writes alone: {without:?}");
    kit::aim_at_most("p99 of small writes beside a write of 50 MiB", with, limit);
}

/// The 99th percentile of small writes, first without and then with a large body. Also checks that the body is returned
/// unchanged, that no small write fails, and that no election happens.
async fn with_a_large_body() -> (Duration, Duration) {
    let mut cluster = start_balanced(dev()).await;
    let sessions = create_sessions(&cluster, 8, None).await;
    let gateways = Target::of(&cluster).gateways();
    let period = Duration::from_millis(20);

    let mut quiet = Load::start(&cluster, &sessions, &gateways, period).await;
    // The first writes open the connections.
    quiet.until_progress(200).await;
    let begun = quiet.history().now();
    quiet.until_progress(2000).await;
    let done = quiet.history().now();
    quiet.finish().await;
    let without = p99(&quiet.history().operations(), begun..done);

    let (value, document) = large_document(VALUE_BYTES);
    let terms = terms(&cluster).await;
    let mut busy = Load::start(&cluster, &sessions, &gateways, period).await;
    busy.until_progress(200).await;
    let begun = busy.history().now();
    let bytes = there_and_back(&cluster, document).await;
    let done = busy.history().now();
    busy.until_progress(200).await;
    busy.finish().await;
    // Parsed only now, because it would delay the writers in this process.
    let stored: serde_json::Value = serde_json::from_slice(&bytes).expect("JSON");
    assert_eq!(
        stored["origins"][0]["localStorage"][0]["value"],
        value.as_str(),
        "the session was changed"
    );
    let with = p99(&busy.history().operations(), begun..done);
    assert_eq!(self::terms(&cluster).await, terms, "an election happened");
    busy.check(&cluster).await;
    cluster.stop().await;
    (without, with)
}

/// The term of every group, as node 0 knows it.
async fn terms(cluster: &Cluster) -> Vec<(String, u64)> {
    let status = Target::of(cluster).status(0).await;
    let status = status.expect("node 0 answers");
    status
        .groups
        .into_iter()
        .map(|group| (group.group, group.term))
        .collect()
}

/// A document with a random value of this many bytes, which hardly compresses. Also returns the value.
pub(super) fn large_document(bytes: usize) -> (String, String) {
    let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(50);
    let value: String = (0..bytes)
        .map(|_| char::from(random.random_range(b'0'..=b'z')))
        .map(|c| if c == '\\' { '_' } else { c })
        .collect();
    let document = format!(
        r#"{{"name":"large","origins":[{{"origin":"https://example.com","localStorage":[{{"key":"k","value":"{value}"}}]}}]}}"#
    );
    (value, document)
}

/// Stores a document through one node, and reads it through another. This runs on a thread of its own, because handling
/// 50 MiB would delay the writers in this process, which are measured.
async fn there_and_back(cluster: &Cluster, document: String) -> bytes::Bytes {
    let gateways = Target::of(cluster).gateways();
    let api_key = cluster.api_key();
    let (sender, bytes) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        let exchange = post_and_get(&gateways, &api_key, document);
        drop(sender.send(runtime.block_on(exchange)));
    });
    bytes.await.expect("the exchange succeeds")
}

async fn post_and_get(gateways: &[String], api_key: &str, document: String) -> bytes::Bytes {
    let http = reqwest::Client::new();
    let response = http
        .post(format!("{}/api/v2/sessions", gateways[0]))
        .bearer_auth(api_key)
        .timeout(Duration::from_secs(60))
        .header("content-type", "application/json")
        .header("prefer", "return=minimal")
        .body(document)
        .send()
        .await
        .expect("an answer");
    assert_eq!(response.status(), 201);
    let location = response.headers()["location"]
        .to_str()
        .expect("text")
        .to_owned();
    let url = format!(
        "{}{}",
        gateways[1],
        location.trim_start_matches(&gateways[0])
    );
    let answer = http
        .get(url)
        .bearer_auth(api_key)
        .timeout(Duration::from_secs(60));
    answer
        .send()
        .await
        .expect("an answer")
        .bytes()
        .await
        .expect("a body")
}
