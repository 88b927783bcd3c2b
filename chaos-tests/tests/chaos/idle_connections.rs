//! 10,000 idle connections, half of them with an unfinished request: they need little memory, and a new request is
//! still served.

use std::time::Duration;

use chaos_tests::run::{create_sessions, revision_now, start};
use kit::resources::{MIB, memory, raise_open_files};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::dev;

const COUNT: usize = 10_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn ten_thousand_idle_connections_do_not_block_new_ones() {
    let may = raise_open_files();
    assert!(
        may > COUNT as u64 + 1000,
        "this machine allows {may} open files: `ulimit -n` must be above"
    );
    let mut cluster = start(dev()).await;
    let sessions = create_sessions(&cluster, 1, None).await;
    let node = cluster.nodes().remove(0);
    let address = node.http.trim_start_matches("http://").to_owned();
    let before = memory(node.pid, "VmRSS");
    let mut idle = Vec::with_capacity(COUNT);
    for at in 0..COUNT {
        let stream = timeout(Duration::from_secs(5), TcpStream::connect(&address)).await;
        let mut stream = stream.expect("in time").expect("connects");
        if at % 2 == 0 {
            let half = stream.write_all(b"GET / HTTP/1.1\r\nx-half").await;
            half.expect("written");
        }
        idle.push(stream);
    }
    // A client that has to open a new connection.
    let http = reqwest::Client::new();
    let answer = http
        .get(format!("{}/api/v2/sessions/{}", node.http, sessions[0]))
        .bearer_auth(cluster.api_key())
        .timeout(Duration::from_secs(2))
        .send()
        .await
        .expect("an answer among idle connections");
    assert_eq!(answer.status(), 200);
    let after = memory(node.pid, "VmRSS");
    let grown = after.saturating_sub(before);
    println!(
        "{COUNT} idle connections: {} MiB, {} bytes each",
        grown / MIB,
        grown / COUNT as u64
    );
    kit::aim_at_most("MiB for 10,000 idle connections", grown / MIB, 256);
    drop(idle);
    revision_now(&cluster, &sessions[0]).await;
    cluster.stop().await;
}
