//! Mutual TLS 1.3 between nodes, made from an [`Identity`].
//!
//! Guarantees: both ends prove a certificate of the cluster's authority. The dialer accepts only the node that it
//! dialed, and the acceptor knows which node dialed. Sessions are not resumed, and no data is sent before the handshake
//! ends, so each connection is fully verified. The ALPN names the version of the protocol, and nodes without a common
//! version do not connect.
//!
//! The same endpoint also accepts processes without a certificate that want to join, under an ALPN of their own. So TLS
//! accepts dialers without a certificate, and [`Dialer::of`] refuses those that do not want to join.

use std::sync::{Arc, LazyLock};

use primitives::id::NodeId;
use quinn::crypto::rustls::{HandshakeData, QuicClientConfig, QuicServerConfig};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig,
    SignatureScheme,
};

use super::api::Protocol;
use super::ca::{self, ClusterName, Fingerprint, Identity};

/// Between nodes, with the greeting of pspd 0.1.0.
const NODE_1: &[u8] = b"psp-edge-node/1";
/// Between nodes, with a greeting that consists of parts.
const NODE_2: &[u8] = b"psp-edge-node/2";
/// From a process without a certificate, or a node that lost its disk, to any node, with the request of pspd 0.1.0.
const JOIN_1: &[u8] = b"psp-edge-join/1";
/// The same, with a request that consists of parts.
const JOIN_2: &[u8] = b"psp-edge-join/2";

static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    use aws_lc_rs::{cipher_suite, kx_group};
    let mut provider = aws_lc_rs::default_provider();
    // The cheapest strong cipher comes first, because session data is encrypted once more anyway.
    provider.cipher_suites = vec![
        cipher_suite::TLS13_AES_128_GCM_SHA256,
        cipher_suite::TLS13_AES_256_GCM_SHA384,
    ];
    provider.kx_groups = vec![kx_group::X25519MLKEM768, kx_group::X25519];
    Arc::new(provider)
});

/// An identity that TLS cannot use.
#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub struct TlsError {
    what: &'static str,
    #[source]
    source: Option<Box<dyn std::error::Error + Send + Sync>>,
}

impl TlsError {
    pub(crate) const fn another_node() -> Self {
        Self {
            what: "the certificate belongs to another node or cluster",
            source: None,
        }
    }
}

fn failed<E: std::error::Error + Send + Sync + 'static>(
    what: &'static str,
) -> impl FnOnce(E) -> TlsError {
    move |source| TlsError {
        what,
        source: Some(Box::new(source)),
    }
}

/// The TLS configurations for dialing and for accepting, made from one identity.
#[derive(Clone)]
pub(crate) struct Tls {
    pub(crate) client: Arc<QuicClientConfig>,
    pub(crate) server: Arc<QuicServerConfig>,
}

impl Tls {
    pub(crate) fn new(identity: &Identity) -> Result<Self, TlsError> {
        let roots = roots(identity)?;
        let roots = Arc::new(roots);
        // The chain includes the authority's certificate, for joining processes that know only its fingerprint.
        let chain = vec![identity.certificate().clone(), identity.authority().clone()];
        let client = client(&roots, chain.clone(), key(identity))?;
        let server = server(&roots, chain, key(identity))?;
        Ok(Self {
            client: Arc::new(client),
            server: Arc::new(server),
        })
    }
}

/// Checks that other nodes accept this node's certificate now: the authority in the identity has signed it, and it has
/// not expired.
///
/// # Errors
/// Why they would refuse it.
pub fn check(identity: &Identity) -> Result<(), TlsError> {
    let roots = roots(identity)?;
    WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&PROVIDER))
        .build()
        .map_err(failed("the verifier of client certificates cannot be made"))?
        .verify_client_cert(identity.certificate(), &[], UnixTime::now())
        .map(drop)
        .map_err(failed("other nodes would refuse the certificate: node.crt must be valid now, and ca.crt must have the authority that has signed it"))
}

fn roots(identity: &Identity) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for authority in identity.trusted() {
        roots
            .add(authority.clone())
            .map_err(failed("the authority's certificate cannot be trusted"))?;
    }
    Ok(roots)
}

fn key(identity: &Identity) -> PrivateKeyDer<'static> {
    PrivateKeyDer::from(PrivatePkcs8KeyDer::from(identity.key().to_vec()))
}

type Chain = Vec<CertificateDer<'static>>;

fn client(
    roots: &Arc<RootCertStore>,
    chain: Chain,
    key: PrivateKeyDer<'static>,
) -> Result<QuicClientConfig, TlsError> {
    let verifier =
        WebPkiServerVerifier::builder_with_provider(Arc::clone(roots), Arc::clone(&PROVIDER))
            .build()
            .map_err(failed("the verifier of server certificates cannot be made"))?;
    let mut config = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(failed("TLS 1.3 is not available"))?
        .with_webpki_verifier(verifier)
        .with_client_auth_cert(chain, key)
        .map_err(failed("the node's key cannot be used"))?;
    config.alpn_protocols = vec![NODE_2.to_vec(), NODE_1.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_early_data = false;
    QuicClientConfig::try_from(config)
        .map_err(failed("the TLS configuration cannot be used for QUIC"))
}

fn server(
    roots: &Arc<RootCertStore>,
    chain: Chain,
    key: PrivateKeyDer<'static>,
) -> Result<QuicServerConfig, TlsError> {
    let verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), Arc::clone(&PROVIDER))
            .allow_unauthenticated()
            .build()
            .map_err(failed("the verifier of client certificates cannot be made"))?;
    let mut config = ServerConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(failed("TLS 1.3 is not available"))?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain, key)
        .map_err(failed("the node's key cannot be used"))?;
    // In order of preference: the first one that the dialer knows, too, is used.
    config.alpn_protocols = [NODE_2, NODE_1, JOIN_2, JOIN_1].map(<[u8]>::to_vec).into();
    config.max_early_data_size = 0;
    config.send_tls13_tickets = 0;
    QuicServerConfig::try_from(config)
        .map_err(failed("the TLS configuration cannot be used for QUIC"))
}

/// The dialer of a connection, known after the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialer {
    /// A node of the cluster, by its certificate.
    Node(NodeId),
    /// A process that wants to join, and the node whose certificate it showed, if it showed one.
    Joiner(Option<NodeId>),
    /// A dialer that is not served: it has no certificate of this cluster, or speaks an unknown protocol.
    Unauthenticated,
}

impl Dialer {
    pub(crate) fn of(connection: &quinn::Connection, cluster: &ClusterName) -> Self {
        match alpn(connection).as_deref() {
            Some(JOIN_1 | JOIN_2) => Self::Joiner(peer_node(connection, cluster)),
            Some(NODE_1 | NODE_2) => {
                peer_node(connection, cluster).map_or(Self::Unauthenticated, Self::Node)
            }
            Some(_) | None => Self::Unauthenticated,
        }
    }
}

/// The name of the protocol that both ends agreed on.
fn alpn(connection: &quinn::Connection) -> Option<Vec<u8>> {
    let data = connection.handshake_data()?.downcast::<HandshakeData>();
    data.ok()?.protocol
}

/// The form of greeting or join request that both ends agreed on.
pub(crate) fn protocol(connection: &quinn::Connection) -> Protocol {
    match alpn(connection).as_deref() {
        Some(NODE_2 | JOIN_2) => Protocol::V2,
        _ => Protocol::V1,
    }
}

/// The node that is named in the certificate of the other end.
fn peer_node(connection: &quinn::Connection, cluster: &ClusterName) -> Option<NodeId> {
    let chain = connection.peer_identity()?.downcast::<Chain>().ok()?;
    ca::node_in(chain.first()?, cluster)
}

/// The TLS configuration of a process that wants to join. It knows only the authority's fingerprint. It has no
/// certificate, or that of a node whose disk is lost.
pub(crate) fn joiner(
    authority: Fingerprint,
    identity: Option<&Identity>,
) -> Result<QuicClientConfig, TlsError> {
    let config = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(failed("TLS 1.3 is not available"))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Pinned { authority }));
    let mut config = match identity {
        None => config.with_no_client_auth(),
        Some(identity) => config
            .with_client_auth_cert(vec![identity.certificate().clone()], key(identity))
            .map_err(failed("the node's key cannot be used"))?,
    };
    config.alpn_protocols = vec![JOIN_2.to_vec(), JOIN_1.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_early_data = false;
    QuicClientConfig::try_from(config)
        .map_err(failed("the TLS configuration cannot be used for QUIC"))
}

/// Accepts any node of the cluster whose authority has this fingerprint.
#[derive(Debug)]
struct Pinned {
    authority: Fingerprint,
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let unknown = || rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);
        let authority = intermediates
            .iter()
            .find(|certificate| Fingerprint::of(certificate) == self.authority)
            .ok_or_else(unknown)?;
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone().into_owned())?;
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&PROVIDER))
                .build()
                .map_err(|_builder| unknown())?;
        // Any node may answer, so the expected name is the one in its own certificate.
        let name = ca::dns_name(end_entity)
            .and_then(|name| ServerName::try_from(name).ok())
            .ok_or(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName,
            ))?;
        verifier.verify_server_cert(end_entity, &[], &name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General(
            "TLS 1.2 is not supported".to_owned(),
        ))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(
            message,
            cert,
            dss,
            &PROVIDER.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        PROVIDER
            .signature_verification_algorithms
            .supported_schemes()
    }
}
