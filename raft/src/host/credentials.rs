//! The authority's key on this node, and the exchange of the nodes' reports of their credentials. The host does not
//! read these reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use model::id::NodeId;
use parking_lot::Mutex;

use super::config::HostConfig;
use super::core_parts::Core;
use super::links::Links;
use super::local_node::LocalNode;
use crate::kinds;
use crate::transport::ca::Authority;
use crate::transport::{Call, CallError, RemoteError};

/// How long a node has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// See the module.
pub(super) struct Credentials {
    node: Arc<LocalNode>,
    links: Arc<Links>,
    authority: Mutex<Option<Arc<Authority>>>,
    report: Mutex<Bytes>,
}

impl Credentials {
    pub(super) fn new(core: &Core, config: &HostConfig) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(&core.node),
            links: Arc::clone(&core.links),
            authority: Mutex::new(config.authority.clone()),
            report: Mutex::default(),
        })
    }

    /// `None` on nodes that do not have its key, and so cannot admit others.
    pub(super) fn authority(&self) -> Option<Arc<Authority>> {
        self.authority.lock().clone()
    }

    pub(super) fn report(&self) -> Bytes {
        self.report.lock().clone()
    }

    /// Replaces the authority with which this node admits others.
    pub(super) fn set_authority(&self, authority: Option<Arc<Authority>>) {
        *self.authority.lock() = authority;
    }

    /// Sets this node's report.
    pub(super) fn publish(&self, report: Bytes) {
        *self.report.lock() = report;
    }

    /// The reports of those `nodes` that answer.
    pub(super) async fn reports_of(&self, nodes: Vec<NodeId>) -> BTreeMap<NodeId, Bytes> {
        let ask = move |node: NodeId| async move {
            let answer = if node == self.node.me {
                Ok(self.report())
            } else {
                let call = Call::control(kinds::CREDENTIALS, Bytes::new(), ANSWER_TIMEOUT);
                self.links.transport().peer(node).call(call).await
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
        answers.await.into_iter().flatten().collect()
    }
}
