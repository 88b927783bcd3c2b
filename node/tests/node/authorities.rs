//! The usage sink, the command line and object stores trust the certificate authorities of the system.

use std::sync::Arc;

use kit::until;
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::support::clients::Clients;
use crate::support::dev;
use crate::usage_sink::listen;

/// The first line of each request that a server has received.
type Requests = Arc<Mutex<Vec<String>>>;

/// The certificate of a new authority in PEM, and a server's side of TLS with a certificate of that authority.
fn authority() -> (String, TlsAcceptor) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "local");
    let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let chain = vec![params.signed_by(&key, &issuer).unwrap().der().clone()];
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, PrivatePkcs8KeyDer::from(key.serialize_der()).into());
    (issuer.pem(), TlsAcceptor::from(Arc::new(config.unwrap())))
}

/// Notes a request, and refuses it.
async fn answer(acceptor: TlsAcceptor, stream: TcpStream, requests: Requests) {
    let Ok(stream) = acceptor.accept(stream).await else {
        return;
    };
    let (mut stream, mut line) = (BufReader::new(stream), String::new());
    drop(stream.read_line(&mut line).await);
    requests.lock().push(line);
    let refusal = b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
    drop(stream.write_all(refusal).await);
    drop(stream.shutdown().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_trust_the_authorities_of_the_system_and_work_without_any() {
    let (pem, acceptor) = authority();
    let folder = tempfile::tempdir().unwrap();
    let (trusted, empty) = (folder.path().join("ca.crt"), folder.path().join("empty"));
    std::fs::write(&trusted, pem).unwrap();
    std::fs::write(&empty, "").unwrap();
    let requests = Requests::default();
    let noted = Arc::clone(&requests);
    let serve = move |stream| answer(acceptor.clone(), stream, Arc::clone(&noted));
    let (setting, _server) = listen(serve).await;
    let setting = setting.replace("http:", "https:");
    let url = setting.trim_start_matches("usage.sink=");
    let url = url.trim_end_matches("/in");
    let cluster = dev()
        .with_nodes(1)
        .with_setting(&setting)
        .with_variable("SSL_CERT_FILE", trusted.to_str().unwrap())
        .with_variable("SSL_CERT_DIR", "")
        .with_variable("NO_PROXY", "127.0.0.1")
        .with_variable("AWS_ENDPOINT", url)
        .with_variable("AWS_ACCESS_KEY_ID", "key")
        .with_variable("AWS_SECRET_ACCESS_KEY", "secret");
    let cluster = cluster.start().await;
    let has_got = |start: &str| requests.lock().iter().any(|line| line.starts_with(start));
    let without_authorities = |line: &str| {
        let mut command = cluster.command(line);
        command.env("SSL_CERT_FILE", &empty).output().unwrap()
    };

    let list = format!("session ls --endpoint {url}");
    assert!(without_authorities("session ls").status.success());
    let untrusted = without_authorities(&list);
    assert_eq!(untrusted.status.code(), Some(4));
    let said = String::from_utf8_lossy(&untrusted.stderr);
    crate::support::assert_contains(&said, &["nothing was sent", "SSL_CERT_FILE"]);
    assert!(!has_got("GET /api/"));
    cluster.fails(&list);
    assert!(has_got("GET /api/"));
    cluster.fails("backup ls --from s3://bucket/psp");
    assert!(has_got("GET /bucket"));
    let mut with_bundle = cluster.command("backup ls --from s3://other/psp");
    with_bundle
        .env("SSL_CERT_FILE", &empty)
        .env("AWS_CA_BUNDLE", &trusted)
        .output()
        .unwrap();
    assert!(has_got("GET /other"));
    let clients = Clients::of(&cluster);
    clients.create(0, clients.key("payg")).await;
    let is_sent = async || has_got("POST /in ").then_some(());
    until("the sink gets an event", is_sent).await;
}
