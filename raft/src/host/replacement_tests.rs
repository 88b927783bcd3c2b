//! Tests which nodes a joining one can replace.

use std::sync::Arc;
use std::time::Duration;

use model::format::Format;
use model::id::{NodeId, RegionId};
use model::meta::{INVALID_TOKEN, NodeAddress, NodePhase, NodeRole};
use storage::disk::{CrashKeeps, SimDisk};

use super::join::{JoinRequest, encode_request};
use super::join_attempt::JoinAttempt;
use super::parts::Parts;
use super::program::{Program, with_program};
use super::token::{JoinToken, TokenScope};
use crate::testing::{Cluster, region};
use crate::transport::Protocol;

const SEED: NodeId = NodeId(1);
const OLD: NodeId = NodeId(3);

/// A node that wants to join.
struct Applicant {
    seed: Arc<Parts>,
    token: JoinToken,
    disk: SimDisk,
    role: NodeRole,
    region: RegionId,
    /// The node whose certificate it shows, as in a rebuild.
    certificate: Option<NodeId>,
}

impl Applicant {
    async fn new(cluster: &Cluster, role: NodeRole) -> Self {
        let host = cluster.host(SEED);
        let scope = TokenScope {
            role: Some(role),
            region: None,
        };
        let token = host.create_join_token(Duration::from_mins(1), scope, 1);
        Self {
            seed: Arc::clone(&host.parts),
            token: token.await.unwrap(),
            disk: SimDisk::new(66),
            role,
            region: region(),
            certificate: None,
        }
    }

    /// Asks to replace a node. The error is the reason of the refusal.
    async fn replace(&self, old: NodeId) -> Result<(), String> {
        let join_request = JoinRequest {
            cluster: "test".parse().unwrap(),
            region: self.region,
            address: NodeAddress::default(),
            replaces: Some(old),
            role: self.role,
        };
        let attempt = JoinAttempt::load_or_create(&self.disk, &self.token).unwrap();
        let request = encode_request(&join_request, &attempt, self.token.secret);
        let program = Program::this_program(Format::NEWEST);
        let request = with_program(Protocol::V2, request, &program);
        let answer = self
            .seed
            .admissions
            .admit(self.certificate, Protocol::V2, request)
            .await;
        answer
            .map(drop)
            .map_err(|error| String::from_utf8_lossy(&error.detail).into_owned())
    }

    async fn assert_refused(&self, old: NodeId, expected: &str) {
        let reason = self.replace(old).await.expect_err(expected);
        assert!(reason.contains(expected), "{reason}");
        // By these bytes, a joining node knows that it must not ask a seed of an older version.
        assert!(
            reason.starts_with("no node is replaced: ") || reason == INVALID_TOKEN,
            "{reason}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_silent_node_of_the_same_role_and_region_is_replaced() {
    let mut cluster = Cluster::started(66, 3, 1).await;
    cluster.until_bootstrapped().await;
    let mut edge = Applicant::new(&cluster, NodeRole::Edge).await;
    let mut store = Applicant::new(&cluster, NodeRole::Store).await;
    let knows_tokens = |_: &Cluster| store.seed.core.cluster.map().tokens.len() == 2;
    cluster.until("the tokens are applied", knows_tokens).await;
    edge.assert_refused(OLD, "an edge of region 1 cannot").await;
    store.assert_refused(OLD, "still answers").await;
    store.assert_refused(SEED, "still answers").await;
    store.assert_refused(NodeId(9), "no node 9").await;

    cluster.kill(OLD, CrashKeeps::Everything).await;
    edge.assert_refused(OLD, "an edge of region 1 cannot").await;
    store.region = RegionId::FIRST;
    store.assert_refused(OLD, "of region 0 cannot").await;
    edge.token.secret = [0; 32];
    edge.assert_refused(OLD, INVALID_TOKEN).await;
    edge.certificate = Some(OLD);
    edge.assert_refused(OLD, "an edge of region 1 cannot").await;
    assert_eq!(store.seed.core.cluster.phase(OLD), Some(NodePhase::Active));

    // The refusals have not used the token, and a retry is no second replacement.
    store.region = region();
    for _ in 0..2 {
        store.replace(OLD).await.unwrap();
    }
    let is_replaced = |_: &Cluster| store.seed.core.cluster.phase(OLD) != Some(NodePhase::Active);
    cluster.until("the old node leaves", is_replaced).await;
    assert_eq!(store.seed.core.cluster.map().next_node, 5);
    drop((edge, store));
    cluster.stop_all().await;
}
