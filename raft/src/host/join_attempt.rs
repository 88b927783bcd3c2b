//! What a joining node generates before it asks for its certificate: a request id and a key.
//!
//! Both are on the node's disk before the first request is sent. If the cluster admits the node and the answer is lost,
//! the next attempt gets the same node id, also with another token. So no node that never starts stays in the cluster.

use std::fmt;

use bincode::{Decode, Encode};
use model::codec::{self, Blob};
use model::id::{NodeId, RegionId, RequestId};
use model::meta::{MetaState, NodeAddress, NodeRole};
use storage::disk::Disk;
use zeroize::Zeroizing;

use super::change_error::ClusterChangeError;
use super::token::JoinToken;
use crate::node_files;
use crate::transport::ca::{Identity, NodeKey};

const FILE: &str = "join-attempt";

/// The request of a joining node.
#[derive(Encode, Decode)]
pub(super) struct AdmissionRequest {
    pub(super) request: RequestId,
    /// The secret of the join token. Zeros for a rebuild, which the old certificate authorizes.
    pub(super) secret: [u8; 32],
    pub(super) region: RegionId,
    pub(super) address: NodeAddress,
    pub(super) replaces: Option<NodeId>,
    pub(super) role: NodeRole,
    pub(super) signing_request: Blob,
}

/// The join of one new node, however many requests it takes.
pub struct JoinAttempt {
    pub(super) request: RequestId,
    /// The certificate signing request for the key. The cluster recognizes the attempt by these bytes.
    pub(super) signing_request: Blob,
    key: Zeroizing<Vec<u8>>,
}

impl fmt::Debug for JoinAttempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinAttempt(***)")
    }
}

/// The content of the file.
#[derive(Encode, Decode)]
struct Stored {
    /// A hash of the token with which the attempt began. pspd 0.3.0 uses the file with this token only.
    token: [u8; 32],
    request: RequestId,
    signing: Blob,
    key: Vec<u8>,
}

impl JoinAttempt {
    /// The attempt that began on this disk, with whatever token, or else a new one, which is durable on return.
    /// Replaces a damaged file. Blocks.
    ///
    /// # Errors
    /// [`ClusterChangeError::Folder`] when the folder cannot be written: then the certificate could not be saved there
    /// either.
    pub fn load_or_create(disk: &dyn Disk, token: &JoinToken) -> Result<Self, ClusterChangeError> {
        let known = node_files::read(disk, FILE).ok().flatten();
        let known = known.and_then(|bytes| codec::decode::<Stored>(&bytes).ok());
        if let Some(stored) = known {
            let attempt = Self {
                request: stored.request,
                signing_request: stored.signing,
                key: Zeroizing::new(stored.key),
            };
            if attempt.key().is_ok() {
                return Ok(attempt);
            }
        }
        let attempt = Self::new(RequestId(rand::random()))?;
        let stored = codec::encode(&Stored {
            token: blake3::derive_key("psp-edge 2026 join attempt", &token.secret),
            request: attempt.request,
            signing: attempt.signing_request.clone(),
            key: attempt.key.to_vec(),
        });
        node_files::write(disk, FILE, &stored).map_err(ClusterChangeError::Folder)?;
        Ok(attempt)
    }

    /// Whether a join has begun on this disk and not ended.
    #[must_use]
    pub fn is_open(disk: &dyn Disk) -> bool {
        disk.open(FILE).is_ok()
    }

    /// Removes the file. To be called when the certificate is on the disk. Blocks.
    pub fn end(disk: &dyn Disk) {
        if let Err(error) = disk.remove(FILE)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "the file {FILE} in the identity folder could not be removed: it is not needed any more");
        }
    }

    /// The attempt to rebuild the node that has this certificate. Each call makes another key, because the certificate
    /// already proves which node it is.
    pub(super) fn for_rebuild(old: &Identity) -> Result<Self, ClusterChangeError> {
        let hash = blake3::derive_key("psp-edge 2026 rebuild of a node", old.certificate_der());
        let (id, _) = hash.split_at(16);
        Self::new(RequestId(
            id.try_into().expect("a hash has more than 16 bytes"),
        ))
    }

    fn new(request: RequestId) -> Result<Self, ClusterChangeError> {
        let key = NodeKey::generate().map_err(ClusterChangeError::Keys)?;
        Ok(Self {
            request,
            signing_request: Blob(
                key.signing_request()
                    .map_err(ClusterChangeError::Keys)?
                    .into(),
            ),
            key: key.to_der(),
        })
    }

    pub(super) fn key(&self) -> Result<NodeKey, ClusterChangeError> {
        NodeKey::from_der(&self.key).map_err(ClusterChangeError::Keys)
    }
}

/// The id by which the meta group recognizes a repeated admission. It is a hash of what the joining node saves: its
/// request id and its signing request. For a rebuild, it is a hash of the request id, which follows from the old
/// certificate, and of the old node id. Only the holder of the private key can use the certificate that a retry gets.
pub(super) fn admission_id(
    request: &AdmissionRequest,
    rebuilt: Option<NodeId>,
    map: &MetaState,
) -> RequestId {
    let admitted = |id: RequestId| {
        let mut known = map.admissions.iter();
        known.find(|(known, _)| *known == id).map(|(_, node)| *node)
    };
    let is_removed = |node: NodeId| map.removed.contains(&node);
    let signing = blake3::hash(&request.signing_request.0);
    if let Some(node) = rebuilt {
        return admission(request, &[b"rebuilt", &node.0.to_be_bytes()]);
    }
    // A node of version 0.3.0 or older may have admitted this one, under an id that includes the token.
    let secret = blake3::hash(&request.secret);
    let by_token = admission(request, &[secret.as_bytes(), signing.as_bytes()]);
    if admitted(by_token).is_some_and(|node| !is_removed(node)) {
        return by_token;
    }
    let mut id = admission(request, &[signing.as_bytes()]);
    // An operator may have removed the admitted node before it started. Then this is a new admission, which needs a
    // valid token.
    while admitted(id).is_some_and(is_removed) {
        id = admission(request, &[&id.0, signing.as_bytes()]);
    }
    id
}

/// A hash of a request id and `proofs`, in this order.
fn admission(request: &AdmissionRequest, proofs: &[&[u8]]) -> RequestId {
    let mut id = blake3::Hasher::new_derive_key("psp-edge 2026 admission of a node");
    id.update(&request.request.0);
    for proof in proofs {
        id.update(proof);
    }
    let hash = id.finalize();
    let (id, _) = hash.as_bytes().split_at(16);
    RequestId(id.try_into().expect("a hash has more than 16 bytes"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use storage::disk::{CrashKeeps, SimDisk};

    use super::*;
    use crate::host::join::{JoinRequest, encode_request};
    use crate::host::program::{Program, with_program};
    use crate::host::token::TokenScope;
    use crate::testing::{Cluster, region};
    use crate::transport::Protocol;

    fn request(disk: &SimDisk, token: &JoinToken) -> Bytes {
        let join_request = JoinRequest {
            cluster: "test".parse().unwrap(),
            region: region(),
            address: NodeAddress::default(),
            replaces: None,
            role: NodeRole::Store,
        };
        let attempt = JoinAttempt::load_or_create(disk, token).unwrap();
        let request = encode_request(&join_request, &attempt, token.secret);
        let program = Program::this_program(model::format::Format::NEWEST);
        with_program(Protocol::V2, request, &program)
    }

    #[test]
    fn an_admission_is_known_again_by_its_request_and_key_and_not_by_a_token() {
        let request = |secret: u8, key: u8| AdmissionRequest {
            request: RequestId([1; 16]),
            secret: [secret; 32],
            region: RegionId::new(1).unwrap(),
            address: NodeAddress::default(),
            replaces: Some(NodeId(3)),
            role: NodeRole::Store,
            signing_request: Blob(Bytes::from(vec![key; 8])),
        };
        let mut map = MetaState::default();
        let id = |secret, key, from: Option<u64>, map: &MetaState| {
            admission_id(&request(secret, key), from.map(NodeId), map)
        };
        let first = id(1, 1, None, &map);
        assert_eq!(id(2, 1, None, &map), first);
        // A node that is rebuilt makes a new key for each attempt.
        assert_eq!(id(0, 1, Some(3), &map), id(0, 2, Some(3), &map));
        let others = [
            id(1, 2, None, &map),
            id(0, 1, Some(3), &map),
            id(0, 1, Some(4), &map),
            RequestId([1; 16]),
        ];
        assert!(!others.contains(&first));
        // Once the node is removed, the same attempt gets another node id.
        map.admissions.push((first, NodeId(4)));
        assert_eq!(id(1, 1, None, &map), first);
        map.removed.insert(NodeId(4));
        let second = id(1, 1, None, &map);
        assert_ne!(second, first);
        map.admissions.push((second, NodeId(5)));
        assert_eq!(id(2, 1, None, &map), second);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_that_missed_the_answer_to_its_join_gets_in_with_any_token() {
        let mut cluster = Cluster::started(82, 3, 1).await;
        let is_created =
            |cluster: &Cluster| cluster.host(NodeId(1)).map().borrow().is_bootstrapped();
        cluster.until("the cluster is created", is_created).await;
        let parts = Arc::clone(&cluster.host(NodeId(1)).parts);
        let validity = Duration::from_mins(1);
        let token = parts
            .admissions
            .create_join_token(validity, TokenScope::default(), 1)
            .await
            .unwrap();
        let mut disk = SimDisk::new(82);
        for start in 0..3 {
            let request = request(&disk, &token);
            let answer = parts.admissions.admit(None, Protocol::V2, request).await;
            assert!(answer.is_ok(), "start {start}: {answer:?}");
            // The answer is lost: the process has ended.
            disk = disk.crash(CrashKeeps::Nothing);
        }
        let another = parts
            .admissions
            .create_join_token(validity, TokenScope::default(), 1)
            .await
            .unwrap();
        let answer = parts
            .admissions
            .admit(None, Protocol::V2, request(&disk, &another))
            .await;
        assert!(answer.is_ok(), "{answer:?}");
        assert_eq!(
            parts.core.cluster.map().nodes.len(),
            4,
            "one node was admitted"
        );
        let host = cluster.host(NodeId(1));
        host.remove(NodeId(4), true).await.unwrap();
        let is_removed = |_: &Cluster| parts.core.cluster.is_removed(NodeId(4));
        cluster.until("the node is removed", is_removed).await;
        let answer = parts
            .admissions
            .admit(None, Protocol::V2, request(&disk, &another))
            .await;
        assert!(answer.is_ok(), "{answer:?}");
        let is_new = |_: &Cluster| parts.core.cluster.map().nodes.contains_key(&NodeId(5));
        cluster.until("a new node is admitted", is_new).await;
        drop(parts);
        cluster.stop_all().await;
    }

    #[test]
    fn an_attempt_is_used_again_with_another_token_and_a_damaged_file_does_not_stop_a_join() {
        let disk = SimDisk::new(83);
        let authority = transport::ca::Fingerprint::from_bytes([9; 32]);
        let [one, two] = [1, 2].map(|secret| JoinToken::new([secret; 32], authority));
        let first = JoinAttempt::load_or_create(&disk, &one).unwrap().request;
        assert_eq!(
            JoinAttempt::load_or_create(&disk, &one).unwrap().request,
            first
        );
        let other = JoinAttempt::load_or_create(&disk, &two).unwrap().request;
        assert_eq!(other, first);
        disk.flip_bits(FILE, 40, 1).unwrap();
        let new = JoinAttempt::load_or_create(&disk, &two).unwrap().request;
        assert_ne!(new, other);
        node_files::write(&disk, FILE, b"of another version").unwrap();
        assert_ne!(
            JoinAttempt::load_or_create(&disk, &two).unwrap().request,
            new
        );
        assert!(JoinAttempt::is_open(&disk));
        JoinAttempt::end(&disk);
        assert!(!JoinAttempt::is_open(&disk));
        JoinAttempt::end(&disk);
    }
}
