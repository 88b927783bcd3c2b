//! HTTP/3, as its clients see it.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use h3::client::SendRequest;
use http::{Method, Request, StatusCode};
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Endpoint};
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use tempfile::TempDir;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::client::{LIMIT, Reply, in_time, request};
use crate::http2::{health, with_tls};
use crate::setup::Setup;

pub(crate) struct Client {
    endpoint: Endpoint,
    connection: quinn::Connection,
    sender: SendRequest<h3_quinn::OpenStreams, Bytes>,
    /// The task that drives the connection, and ends with it.
    driver: JoinSet<h3::error::ConnectionError>,
}

/// A QUIC client for HTTP/3 that trusts these roots.
pub(crate) fn quic_endpoint(provider: CryptoProvider, roots: RootCertStore) -> Endpoint {
    let mut tls = rustls::ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    tls.alpn_protocols = vec![b"h3".to_vec()];
    let tls = QuicClientConfig::try_from(tls).expect("a suite for QUIC");
    let mut endpoint = Endpoint::client((Ipv4Addr::LOCALHOST, 0).into()).expect("a socket");
    endpoint.set_default_client_config(ClientConfig::new(Arc::new(tls)));
    endpoint
}

impl Client {
    pub(crate) async fn connect(to: SocketAddr, certificate: &rcgen::Certificate) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add(certificate.der().clone()).expect("a certificate");
        let endpoint = quic_endpoint(rustls::crypto::aws_lc_rs::default_provider(), roots);
        let connection = endpoint.connect(to, "localhost").expect("well formed");
        let connection = in_time(connection).await.expect("greeted");
        let own = h3_quinn::Connection::new(connection.clone());
        let (mut driven, sender) = h3::client::new(own).await.expect("greets");
        let mut driver = JoinSet::new();
        driver.spawn(async move { std::future::poll_fn(|cx| driven.poll_close(cx)).await });
        Self {
            endpoint,
            connection,
            sender,
            driver,
        }
    }

    pub(crate) async fn send(&mut self, request: Request<()>, body: &[u8]) -> Reply {
        let answer = async {
            let mut stream = self.sender.send_request(request).await.expect("sent");
            for piece in body.chunks(50_000) {
                stream
                    .send_data(Bytes::copy_from_slice(piece))
                    .await
                    .expect("sent");
            }
            stream.finish().await.expect("sent");
            let (parts, ()) = stream
                .recv_response()
                .await
                .expect("an answer")
                .into_parts();
            let mut body = Vec::new();
            while let Some(mut data) = stream.recv_data().await.expect("whole") {
                body.extend_from_slice(&data.copy_to_bytes(data.remaining()));
            }
            Reply {
                status: parts.status,
                headers: parts.headers,
                body: body.into(),
            }
        };
        in_time(answer).await
    }
}

pub(crate) fn ask(method: Method, to: SocketAddr, path: &str) -> Request<()> {
    let request = request(method, to, path).header("content-type", "application/json");
    request.body(()).expect("well formed")
}

/// A gateway, the folder of its certificate, and a client that is connected to it.
async fn connected() -> (TempDir, Setup, Client) {
    let (folder, setup, certificate) = with_tls().await;
    let client = Client::connect(setup.http(), &certificate).await;
    (folder, setup, client)
}

#[tokio::test]
async fn a_client_that_moves_keeps_its_connection_and_its_sessions() {
    let (_folder, setup, mut client) = connected().await;
    let value = "v".repeat(3_000_000);
    let document = format!(r#"{{"name":"{value}"}}"#);
    let post = ask(Method::POST, setup.http(), "/api/v2/sessions");
    let made = client.send(post, document.as_bytes()).await;
    assert_eq!(made.status, StatusCode::CREATED);
    assert_eq!(made.header("alt-svc"), "", "the client uses HTTP/3 already");

    let before = client.connection.stable_id();
    let elsewhere = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("another socket");
    client.endpoint.rebind(elsewhere).expect("moved");
    let id = made.json()["id"].as_str().expect("an id").to_owned();
    let get = ask(Method::GET, setup.http(), &format!("/api/v2/sessions/{id}"));
    let read = client.send(get, b"").await;
    assert_eq!(
        (read.status, &read.json()["name"]),
        (StatusCode::OK, &value.into())
    );
    assert_eq!(client.connection.stable_id(), before);
    assert!(client.connection.close_reason().is_none());
}

#[tokio::test]
async fn a_body_with_a_wrong_length_changes_nothing() {
    let (_folder, setup, mut client) = connected().await;
    for said in ["1", "3"] {
        let mut post = ask(Method::POST, setup.http(), "/api/v2/sessions");
        post.headers_mut()
            .insert("content-length", said.parse().expect("a value"));
        let answer = client.send(post, b"{}").await;
        assert_eq!(answer.status, StatusCode::BAD_REQUEST);
    }
    assert!(setup.fake.writes().is_empty());
}

#[tokio::test]
async fn an_upload_that_was_refused_can_be_sent_to_its_end() {
    let (_folder, setup, mut client) = connected().await;
    let post = ask(Method::POST, setup.http(), "/nothing");
    let mut stream = client.sender.send_request(post).await.expect("sent");
    let answer = timeout(LIMIT, stream.recv_response()).await;
    let answer = answer.expect("in time").expect("an answer");
    assert_eq!(answer.status(), StatusCode::NOT_FOUND);
    while let Some(_text) = stream.recv_data().await.expect("whole") {}
    // If the server had refused the rest of the body, it would have done so before this answer.
    let health = ask(Method::GET, setup.http(), "/health");
    assert_eq!(client.send(health, b"").await.status, StatusCode::OK);
    let rest = stream.send_data(Bytes::from_static(b"{}")).await;
    rest.expect("the rest is still accepted");
    stream.finish().await.expect("sent");
}

#[tokio::test]
async fn only_running_requests_are_answered_when_the_gateway_drains() {
    let (_folder, setup, mut client) = connected().await;
    let gate = Arc::new(Notify::new());
    *setup.fake.gate.lock() = Some(Arc::clone(&gate));
    let to = setup.http();
    let opens = async {
        // The waiting request holds a third reference to the gate, beside the store and this test.
        while Arc::strong_count(&gate) < 3 {
            tokio::task::yield_now().await;
        }
        let draining = setup.gateway.drain(Duration::from_secs(10));
        tokio::join!(draining, async { gate.notify_one() });
    };
    let asked = client.send(ask(Method::POST, to, "/api/v2/sessions"), b"{}");
    let both = async { tokio::join!(asked, opens) };
    let (made, ()) = in_time(Box::pin(both)).await;
    assert_eq!(made.status, StatusCode::CREATED);
    let ended = in_time(client.driver.join_next()).await;
    let ended = ended.expect("there is a driver").expect("no panic");
    assert!(ended.is_h3_no_error(), "{ended}");
}

#[tokio::test]
async fn answers_over_tcp_advertise_http3() {
    let (_folder, setup, certificate) = with_tls().await;
    let (_, headers) = health(&setup, &certificate, b"h2").await.expect("answered");
    let port = setup.http().port();
    assert_eq!(headers["alt-svc"], format!("h3=\":{port}\"; ma=86400"));
}
