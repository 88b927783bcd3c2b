//! A node's own key and certificate.
//!
//! An [`Identity`] is always consistent: key, certificate and authority belong together, and the certificate names one
//! node of the cluster. Keys are wiped from memory and never shown.

use std::fmt;
use std::path::Path;

use primitives::id::NodeId;
use primitives::time::UnixMillis;
use rcgen::{CertificateParams, KeyPair, PublicKeyData as _};
use rustls_pki_types::CertificateDer;
use zeroize::Zeroizing;

use super::files::{self, CA_CERTIFICATE};
use super::{CaError, ClusterName, Fingerprint};

const NODE_CERTIFICATE: &str = "node.crt";
const NODE_KEY: &str = "node.key";

/// A node's private key, before it has a certificate.
pub struct NodeKey(KeyPair);

impl fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeKey(***)")
    }
}

impl NodeKey {
    /// A new key.
    ///
    /// # Errors
    ///
    /// [`CaError::Make`] if the operating system gives no random numbers.
    pub fn generate() -> Result<Self, CaError> {
        KeyPair::generate_for(&rcgen::PKCS_ED25519)
            .map(Self)
            .map_err(CaError::Make)
    }

    /// Reads a key from the bytes of [`Self::to_der`].
    ///
    /// # Errors
    ///
    /// [`CaError::Make`] if the bytes are not a key.
    pub fn from_der(der: &[u8]) -> Result<Self, CaError> {
        KeyPair::try_from(der).map(Self).map_err(CaError::Make)
    }

    /// The private key, PKCS #8.
    pub fn to_der(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(self.0.serialized_der().to_vec())
    }

    /// A signing request (DER), from which an authority makes a certificate for this key.
    ///
    /// # Errors
    ///
    /// [`CaError::Make`] if the request cannot be signed.
    pub fn signing_request(&self) -> Result<Vec<u8>, CaError> {
        let request = CertificateParams::default()
            .serialize_request(&self.0)
            .map_err(CaError::Make)?;
        Ok(request.der().to_vec())
    }

    /// Combines the key with its certificate and those of the trusted authorities (DER, one after another).
    ///
    /// # Errors
    ///
    /// [`CaError::Invalid`] if the certificate is not for this key, or names no node of `cluster`.
    pub fn into_identity(
        self,
        cluster: ClusterName,
        certificate: Vec<u8>,
        authority: Vec<u8>,
    ) -> Result<Identity, CaError> {
        Identity::new(cluster, certificate.into(), split(authority)?, &self.0)
    }
}

/// A node's identity: its key, its certificate and the authority's certificate.
#[derive(Clone)]
pub struct Identity {
    cluster: ClusterName,
    node: NodeId,
    certificate: CertificateDer<'static>,
    /// The one of `trusted` that has signed `certificate`.
    authority: CertificateDer<'static>,
    trusted: Vec<CertificateDer<'static>>,
    key: Zeroizing<Vec<u8>>,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity")
            .field("cluster", &self.cluster)
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

impl Identity {
    fn new(
        cluster: ClusterName,
        certificate: CertificateDer<'static>,
        trusted: Vec<CertificateDer<'static>>,
        key: &KeyPair,
    ) -> Result<Self, CaError> {
        let parsed = parse(&certificate)?;
        let public: &[u8] = &parsed.public_key().subject_public_key.data;
        if public != key.der_bytes() {
            return Err(CaError::Invalid(
                "the node's key and certificate do not belong together",
            ));
        }
        let node = node_in(&certificate, &cluster).ok_or(CaError::Invalid(
            "the certificate is not that of a node of this cluster",
        ))?;
        // If none has signed it, TLS says so.
        let mut authority = trusted
            .first()
            .ok_or(CaError::Invalid("no authority is trusted"))?;
        for candidate in &trusted {
            if parsed
                .verify_signature(Some(parse(candidate)?.public_key()))
                .is_ok()
            {
                authority = candidate;
            }
        }
        let authority = authority.clone();
        let key = Zeroizing::new(key.serialized_der().to_vec());
        Ok(Self {
            cluster,
            node,
            certificate,
            authority,
            trusted,
            key,
        })
    }

    /// Reads `node.crt`, `node.key` and `ca.crt`.
    ///
    /// # Errors
    ///
    /// [`CaError::File`] if a file cannot be read, [`CaError::Invalid`] if the files do not belong together.
    pub fn load(folder: &Path, cluster: ClusterName) -> Result<Self, CaError> {
        let certificate = files::read_certificate(folder, NODE_CERTIFICATE)?;
        Self::new(
            cluster,
            certificate,
            files::read_authorities(folder)?,
            &files::read_key(folder, NODE_KEY)?,
        )
    }

    /// Writes `node.key` (mode 0600), `node.crt` and `ca.crt`, each in one step.
    ///
    /// # Errors
    ///
    /// [`CaError::File`] if the folder cannot be written.
    pub fn save(&self, folder: &Path) -> Result<(), CaError> {
        files::write_pem(folder, NODE_KEY, "PRIVATE KEY", &[self.key()])?;
        files::write_pem(
            folder,
            NODE_CERTIFICATE,
            "CERTIFICATE",
            &[&self.certificate],
        )?;
        files::write_pem(folder, CA_CERTIFICATE, "CERTIFICATE", &self.trusted)
    }

    /// The node that the certificate names.
    #[must_use]
    pub const fn node(&self) -> NodeId {
        self.node
    }

    /// The cluster that the node belongs to.
    #[must_use]
    pub const fn cluster(&self) -> &ClusterName {
        &self.cluster
    }

    /// The certificate (DER).
    #[must_use]
    pub fn certificate_der(&self) -> &[u8] {
        &self.certificate
    }

    /// The fingerprint of the authority, as in the cluster's join tokens.
    #[must_use]
    pub fn authority_fingerprint(&self) -> Fingerprint {
        Fingerprint::of(&self.authority)
    }

    /// The fingerprints of all authorities whose nodes this one accepts.
    #[must_use]
    pub fn trusted_fingerprints(&self) -> Vec<Fingerprint> {
        self.trusted
            .iter()
            .map(|authority| Fingerprint::of(authority))
            .collect()
    }

    pub(crate) fn trusted(&self) -> &[CertificateDer<'static>] {
        &self.trusted
    }

    pub(crate) const fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    pub(crate) const fn authority(&self) -> &CertificateDer<'static> {
        &self.authority
    }

    /// The private key, PKCS #8.
    pub(crate) fn key(&self) -> &[u8] {
        &self.key
    }
}

/// The node that a certificate names. `None` unless that is the certificate's only name, and a node of this cluster.
/// TLS verifies the certificate itself.
pub(crate) fn node_in(certificate: &[u8], cluster: &ClusterName) -> Option<NodeId> {
    cluster.node_of(&dns_name(certificate)?)
}

/// When a certificate expires. `None` if the bytes are not a certificate.
#[must_use]
pub fn expiry(certificate: &[u8]) -> Option<UnixMillis> {
    let end = parse(certificate).ok()?.validity().not_after.timestamp();
    Some(UnixMillis(u64::try_from(end).ok()?.saturating_mul(1000)))
}

/// The DNS name of a certificate, if that is its only name.
pub(crate) fn dns_name(certificate: &[u8]) -> Option<String> {
    let parsed = parse(certificate).ok()?;
    let names = parsed.subject_alternative_name().ok()??;
    match names.value.general_names.as_slice() {
        [x509_parser::extensions::GeneralName::DNSName(name)] => Some((*name).to_owned()),
        _ => None,
    }
}

pub(super) fn parse(der: &[u8]) -> Result<x509_parser::certificate::X509Certificate<'_>, CaError> {
    let (rest, certificate) = x509_parser::parse_x509_certificate(der)
        .map_err(|_parse| CaError::Invalid("the bytes are not a certificate"))?;
    if rest.is_empty() {
        Ok(certificate)
    } else {
        Err(CaError::Invalid(
            "the certificate is followed by other bytes",
        ))
    }
}

/// Splits certificates that follow each other.
fn split(mut bytes: Vec<u8>) -> Result<Vec<CertificateDer<'static>>, CaError> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let left = x509_parser::parse_x509_certificate(&bytes)
            .map(|(rest, _)| rest.len())
            .map_err(|_parse| CaError::Invalid("the bytes are not a certificate"))?;
        let rest = bytes.split_off(bytes.len() - left);
        all.push(std::mem::replace(&mut bytes, rest).into());
    }
    Ok(all)
}
