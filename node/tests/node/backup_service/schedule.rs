//! The nodes of a cluster run its backups.

use std::time::Duration;

use kit::{Cluster, until, until_within};
use serde_json::Value;

use crate::support::{assert_contains, dev};

/// A page of the admin listener that needs the operator's key.
pub(super) async fn ask(cluster: &Cluster, node: u16, path: &str) -> Value {
    let request = cluster.http.get(format!(
        "http://127.0.0.1:{}/admin/v1/{path}",
        cluster.port + 100 + node
    ));
    match request
        .bearer_auth(cluster.dev_file().operator_key)
        .send()
        .await
    {
        Ok(answer) => answer.json().await.unwrap_or_default(),
        Err(_starting) => Value::Null,
    }
}

/// The shared state after a run that began after this second.
pub(super) async fn until_verified(cluster: &Cluster, node: u16, after: i64) -> Value {
    let runs = || async { ask(cluster, node, "backups").await["runs"].take() };
    let is_verified = || async { runs().await["verify"]["lastSuccess"].as_i64() > Some(after) };
    until_within("a backup is verified", Duration::from_mins(3), is_verified).await;
    runs().await
}

#[tokio::test]
async fn one_node_runs_a_backup_and_none_writes_to_a_folder_that_is_not_the_place() {
    let folder = tempfile::tempdir().unwrap();
    let (place, aside) = (folder.path().join("psp"), folder.path().join("aside"));
    let mut cluster = dev()
        .with_setting(&format!("backup.to={}", place.display()))
        .with_setting("backup.schedule=168h")
        .start()
        .await;
    let first = until_verified(&cluster, 0, 0).await;
    assert_eq!(first["sets"].as_array().unwrap().len(), 1, "{first}");
    assert_eq!(
        cluster.admin_page(0, "admin/v1/backups").await.unwrap().0,
        401
    );
    cluster.stop().await;
    std::fs::rename(&place, &aside).unwrap();
    cluster.start_again().await;
    let until_metric = async |series, value| {
        until(series, async || {
            (cluster.metric(1, series).await == value).then_some(())
        })
        .await;
    };
    until_metric("psp_backup_node_ready", Some(0.0)).await;
    assert_contains(
        &ask(&cluster, 1, "backups").await["problem"].to_string(),
        &["is not the cluster's place"],
    );
    assert!(!place.exists());
    std::fs::rename(&aside, &place).unwrap();
    until_metric("psp_backup_node_ready", Some(1.0)).await;
    until_metric(
        "psp_backup_last_success_seconds{step=\"verify\"}",
        first["began"].as_f64(),
    )
    .await;
}

#[tokio::test]
#[ignore = "waits for minutes: make backups"]
async fn another_node_goes_on_when_the_one_that_ran_is_killed() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = dev()
        .with_setting(&format!("backup.to={}", folder.path().display()))
        .with_setting("backup.schedule=1m")
        .start()
        .await;
    let first = until_verified(&cluster, 0, 0).await;
    cluster.create(0, "{}").await;
    let id = u16::try_from(first["node"].as_u64().unwrap()).unwrap();
    cluster.dev_node("kill", usize::from(id - 1));
    let next = until_verified(&cluster, id % 3, jiff::Timestamp::now().as_second()).await;
    assert_ne!(next["node"], id);
    assert_eq!(
        next["sets"].as_array().unwrap().last().unwrap()["sessions"],
        1
    );
}
