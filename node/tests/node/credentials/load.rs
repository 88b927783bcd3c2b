//! A client that writes and reads all the time, and passes its consistency token from node to node.

use std::time::Duration;

use kit::Cluster;
use reqwest::{Method, RequestBuilder, Response, StatusCode};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::support::clients::Clients;

/// A request has failed if no node has served it within this time.
const LIMIT: Duration = Duration::from_secs(5);
const PACE: Duration = Duration::from_millis(20);

pub(super) struct Load {
    stop: CancellationToken,
    client: JoinSet<usize>,
}

impl Load {
    pub(super) async fn start(cluster: &Cluster) -> Self {
        let (clients, key, stop) = (
            Clients::of(cluster),
            cluster.api_key(),
            CancellationToken::new(),
        );
        let (ids, stopped, mut client) = (
            clients.create_many(&key, 13).await,
            stop.clone(),
            JoinSet::new(),
        );
        client.spawn(async move {
            let (mut count, mut ticks) = (0, interval(PACE));
            while !stopped.is_cancelled() {
                ticks.tick().await;
                count += 1;
                let (path, name) = (
                    format!("sessions/{}", ids[count % ids.len()]),
                    format!("write-{count}"),
                );
                let written = served(count, |node| {
                    clients
                        .request(node, &key, Method::PATCH, &path)
                        .header("idempotency-key", &name)
                        .json(&json!({"name": name}))
                })
                .await;
                let (token, path) = (
                    written.headers()["psp-consistency"].clone(),
                    format!("{path}?consistency=local"),
                );
                let read = served(count + 1, |node| {
                    clients
                        .request(node, &key, Method::GET, &path)
                        .header("psp-consistency", &token)
                })
                .await;
                assert_eq!(read.json::<Value>().await.unwrap()["name"], name);
            }
            count
        });
        Self { stop, client }
    }

    pub(super) async fn assert_no_failed_request(self) {
        self.stop.cancel();
        assert!(self.client.join_all().await[0] > 50);
    }
}

/// Tries the next node after a broken connection or 503.
async fn served(mut node: usize, request: impl Fn(usize) -> RequestBuilder) -> Response {
    let (end, mut ticks) = (Instant::now() + LIMIT, interval(PACE));
    loop {
        ticks.tick().await;
        let answer = timeout_at(end, request(node).send())
            .await
            .expect("a node serves the request in time");
        if let Ok(answer) = answer
            && answer.status() != StatusCode::SERVICE_UNAVAILABLE
        {
            assert_eq!(answer.status(), StatusCode::OK);
            return answer;
        }
        node += 1;
    }
}
