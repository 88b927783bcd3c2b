//! The authority's key on this node, and the exchange of the nodes' reports of their credentials. The host does not read
//! these reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use model::id::NodeId;
use model::meta::NodeRole;
use parking_lot::Mutex;

use super::{Host, silence};
use crate::kinds;
use crate::transport::ca::Authority;
use crate::transport::{Call, CallError, RemoteError};

/// How long a node has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// See the module.
pub(crate) struct Credentials {
    authority: Mutex<Option<Arc<Authority>>>,
    report: Mutex<Bytes>,
}

impl Credentials {
    pub(super) fn new(authority: Option<Arc<Authority>>) -> Self {
        Self {
            authority: Mutex::new(authority),
            report: Mutex::default(),
        }
    }

    /// `None` on nodes that do not have its key, and so cannot admit others.
    pub(super) fn authority(&self) -> Option<Arc<Authority>> {
        self.authority.lock().clone()
    }

    pub(super) fn report(&self) -> Bytes {
        self.report.lock().clone()
    }
}

impl Host {
    /// Replaces the authority with which this node admits others.
    pub fn set_authority(&self, authority: Option<Arc<Authority>>) {
        *self.inner.credentials.authority.lock() = authority;
    }

    /// The edges that have been silent for as long as makes another node lost.
    #[must_use]
    pub fn lost_edges(&self) -> Vec<NodeId> {
        let limit = self.inner.tuning.replace_after;
        silence::silent_for(&self.inner, NodeRole::Edge, limit)
            .into_iter()
            .collect()
    }

    /// Sets what others get from [`Self::credentials_of`].
    pub fn publish_credentials(&self, report: Bytes) {
        *self.inner.credentials.report.lock() = report;
    }

    /// The reports of those `nodes` that answer. A report is empty if its node runs a program before 0.10.0.
    pub fn credentials_of(&self, nodes: Vec<NodeId>) -> BoxFuture<'_, BTreeMap<NodeId, Bytes>> {
        let inner = &*self.inner;
        let ask = move |node: NodeId| async move {
            let answer = if node == inner.me {
                Ok(inner.credentials.report())
            } else {
                let call = Call::control(kinds::CREDENTIALS, Bytes::new(), ANSWER_TIMEOUT);
                inner.transport().peer(node).call(call).await
            };
            match answer {
                // A node that starts has published nothing yet.
                Ok(report) => (!report.is_empty()).then_some((node, report)),
                Err(CallError::Remote(error)) if error.code == RemoteError::NO_KIND => {
                    Some((node, Bytes::new()))
                }
                Err(_silent) => None,
            }
        };
        let answers = join_all(nodes.into_iter().map(ask));
        Box::pin(async move { answers.await.into_iter().flatten().collect() })
    }
}
