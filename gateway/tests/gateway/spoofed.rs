//! QUIC handshakes from spoofed addresses: the gateway does not flood these addresses, and other clients are served.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures::future::join_all;
use http::{Method, StatusCode};
use rustls::RootCertStore;
use rustls::crypto::aws_lc_rs;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::client::LIMIT;
use crate::http2::with_tls;
use crate::http3::{Client, ask, quic_endpoint};

/// The number of handshakes that the test begins.
const HANDSHAKES: usize = 10_000;
/// How many are under way at a time.
const AT_ONCE: usize = 200;
/// For the first ones, the test counts all bytes that arrive until there is silence, because the gateway repeats its
/// handshake messages a few times.
const WATCHED: usize = 400;
const SILENCE: Duration = Duration::from_secs(3);

/// Creates the first datagrams of so many handshakes. None of them continues.
async fn beginnings(count: usize) -> Vec<Vec<u8>> {
    let provider = rustls::crypto::CryptoProvider {
        // A key share that fits into one datagram.
        kx_groups: vec![aws_lc_rs::kx_group::X25519],
        ..aws_lc_rs::default_provider()
    };
    let endpoint = quic_endpoint(provider, RootCertStore::empty());
    let sink = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))
        .await
        .expect("a socket");
    let to = sink.local_addr().expect("an address");
    let (mut all, mut seen) = (Vec::with_capacity(count), BTreeSet::new());
    let mut datagram = vec![0; 2000];
    while all.len() < count {
        let connecting = endpoint.connect(to, "localhost").expect("well formed");
        loop {
            let received = timeout(LIMIT, sink.recv(&mut datagram)).await;
            let length = received.expect("in time").expect("received");
            // An Initial packet (RFC 9000, section 17.2.2), and the connection id that the client has chosen for the
            // server.
            let is_first = datagram[0] & 0xF0 == 0xC0 && length >= 1200;
            let id = datagram[6..6 + usize::from(datagram[5])].to_vec();
            if is_first && seen.insert(id) {
                all.push(datagram[..length].to_vec());
                break;
            }
        }
        drop(connecting);
    }
    all
}

/// A local address for each number: all of 127.0.0.0/8 belongs to this machine.
fn address(number: usize) -> SocketAddr {
    let [.., a, b] = u32::try_from(number).expect("few").to_be_bytes();
    (Ipv4Addr::new(127, 77, a, b), 0).into()
}

/// The number of bytes that arrive until there is silence.
async fn arriving(socket: &UdpSocket) -> usize {
    let mut sum = 0;
    while let Ok(Ok(())) = timeout(SILENCE, socket.readable()).await {
        sum += arrived(socket);
    }
    sum
}

/// The number of bytes that have arrived and were not read yet.
fn arrived(socket: &UdpSocket) -> usize {
    let (mut sum, mut datagram) = (0, [0; 2000]);
    while let Ok(length) = socket.try_recv(&mut datagram) {
        sum += length;
    }
    sum
}

#[tokio::test]
async fn ten_thousand_handshakes_from_spoofed_addresses_cause_no_flood() {
    let (_folder, setup, certificate) = with_tls().await;
    let beginnings = beginnings(HANDSHAKES).await;
    let (mut sent, mut back) = (0, 0);
    let mut watched = Vec::new();
    for (round, together) in beginnings.chunks(AT_ONCE).enumerate() {
        let mut sockets = Vec::new();
        for (place, datagram) in together.iter().enumerate() {
            let own = address(round * AT_ONCE + place);
            let socket = UdpSocket::bind(own).await.expect("an address");
            sent += socket.send_to(datagram, setup.http()).await.expect("sent");
            sockets.push(socket);
        }
        for socket in &sockets {
            // Each address gets an answer: a handshake, or a request to prove the address.
            let readable = timeout(Duration::from_secs(2), socket.readable()).await;
            assert!(readable.is_ok(), "nothing came back");
            back += arrived(socket);
        }
        if watched.len() < WATCHED {
            watched.append(&mut sockets);
        }
    }
    // Other clients are served meanwhile, even if they have to prove their address first.
    let mut client = Client::connect(setup.http(), &certificate).await;
    let made = ask(Method::POST, setup.http(), "/api/v2/sessions");
    let made = client.send(made, b"{}").await;
    assert_eq!(made.status, StatusCode::CREATED);
    back += join_all(watched.iter().map(arriving))
        .await
        .iter()
        .sum::<usize>();
    println!("{sent} bytes sent, {back} came back");
    assert!(back <= 3 * sent, "{back} bytes came back for {sent}");
    assert!(back > 0);
}
