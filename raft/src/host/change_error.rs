//! The error of a join, and of every other change of the cluster.

use crate::transport::join::JoinError;

/// Why a node did not join, or a change of the cluster was not made.
#[derive(Debug, thiserror::Error)]
pub enum ClusterChangeError {
    /// The cluster refuses it.
    #[error("refused: {0}")]
    Refused(String),
    /// The meta group could not be reached in time. It may have taken the change.
    #[error("the meta group did not answer in time: the change may or may not be made")]
    NoAnswer,
    /// The cluster still writes a format without this change.
    #[error(
        "the cluster still writes an older format: upgrade all nodes, then run `pspd cluster upgrade`; nothing was changed"
    )]
    Upgrading,
    /// This node does not hold the authority's key.
    #[error("this node does not hold the authority's key, `ca.key`: ask a node that does")]
    NoAuthority,
    /// The exchange failed.
    #[error("the join exchange failed")]
    Exchange(#[source] JoinError),
    /// Keys or certificates cannot be made or used.
    #[error("keys or certificates cannot be used")]
    Keys(#[source] transport::ca::CaError),
    /// The answer does not decode.
    #[error("the answer does not decode")]
    BadAnswer,
    /// The folder cannot be written.
    #[error("the node's folder cannot be written")]
    Folder(#[source] std::io::Error),
}
