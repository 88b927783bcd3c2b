//! During `stop.notice`, a node tells load balancers to leave it out, and refuses no request.

use kit::{Signal, until};
use model::status::ClusterStatus;
use reqwest::{Method, StatusCode};

use crate::support::start_with;

#[tokio::test]
async fn a_node_serves_during_its_notice_until_a_second_signal() {
    let mut cluster = start_with(&["stop.notice=10m"]).await;
    cluster.signal(0, Signal::TERM);
    until("the node leads nothing and is not ready", async || {
        let printed = cluster.pspd("cluster status -o json").stdout;
        let status: ClusterStatus = serde_json::from_slice(&printed).ok()?;
        let (code, _) = cluster.readiness(0).await?;
        (status.nodes[0].leads == 0 && code == StatusCode::SERVICE_UNAVAILABLE).then_some(())
    })
    .await;
    for _ in 0..20 {
        let id = cluster.create(0, r#"{"name":"late"}"#).await;
        assert_eq!(cluster.read(0, &id).await["name"], "late");
    }
    let answer = cluster.request(Method::GET, 0, "").send().await.unwrap();
    assert_eq!(answer.status(), StatusCode::OK);
    assert_eq!(answer.headers()["connection"], "close");
    cluster.signal(0, Signal::TERM);
    let has_ended = async || cluster.readiness(0).await.is_none().then_some(());
    until("the node ends", has_ended).await;
    // When all nodes stop, there is no notice.
    cluster.stop().await;
}
