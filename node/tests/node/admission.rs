//! A join token for two nodes admits two, through whichever seed answers.

use std::net::UdpSocket;

use environment::exit::Exit;
use kit::until;

use crate::support::process::{Process, configure_edge};
use crate::support::start;

#[tokio::test]
async fn a_token_for_two_nodes_admits_two_and_not_three() {
    let mut cluster = start().await;
    let token = cluster.run("node join-token --uses 2 --minutes 2000");
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let seeds = [
        silent.local_addr().unwrap().to_string(),
        format!("127.0.0.1:{}", cluster.port + 200),
    ];
    let join = |position, seeds: &[String]| {
        let folder = configure_edge(&cluster, position, &token, seeds);
        let process = Process::serve(&cluster, &folder, "--role edge");
        (process, folder.join("identity/node.crt"))
    };

    let admitted = [3, 4].map(|position| join(position, &seeds));
    until("two nodes have joined", async || {
        let mut certificates = admitted.iter().map(|(_, certificate)| certificate);
        certificates.all(|path| path.exists()).then_some(())
    })
    .await;

    let (mut third, certificate) = join(5, &seeds[1..]);
    let (code, log) = third.ended().await;
    assert_eq!(code, Some(Exit::Config as i32), "{log}");
    assert!(log.contains("the join token is not valid"), "{log}");
    assert!(!certificate.exists());
    cluster.stop().await;
}
