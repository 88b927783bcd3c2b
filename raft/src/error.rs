//! Why a host does not start, and why it cannot go on.

use std::io;

use model::format::Format;
use model::id::{GroupId, NodeId};

/// Why a host did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data in the folder has another draft of a format than this program. Drafts are not migrated.
    #[error("the data was written by pspd {program} in {written}; this program reads {own}")]
    OtherDraft {
        /// The version of the program that wrote it.
        program: String,
        /// The format and draft of the data, in words.
        written: String,
        /// Those of this program, in words.
        own: String,
    },
    /// A newer program wrote the data in the folder, in a format that this program does not read. The data is
    /// undamaged.
    #[error(
        "the data was written by pspd {program} (format {format}); this is pspd {own} (formats {oldest} to {newest})"
    )]
    NewerFormat {
        /// The version of the program that wrote it.
        program: String,
        /// The format of the data.
        format: Format,
        /// This program's version.
        own: &'static str,
        /// The oldest format that this program reads.
        oldest: Format,
        /// The newest format that this program reads.
        newest: Format,
    },
    /// The folder belongs to another node.
    #[error("the folder belongs to node {found}, not to node {expected}")]
    OtherNode {
        /// The node that the folder belongs to.
        found: NodeId,
        /// The node that was to start.
        expected: NodeId,
    },
    /// A folder or a small file of the node's data cannot be read or written.
    #[error("the node's data folder cannot be read or written")]
    NodeFiles(#[source] io::Error),
    /// The log or one of the node's small files is damaged, so votes and acknowledged entries may be lost. The node
    /// must be rebuilt under a new id, and neither votes nor acknowledges until then.
    #[error(
        "the node's log or one of its small files is damaged, so votes or acknowledged entries may be lost"
    )]
    Damaged(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// Another node refused this disk, because it lacks votes or entries that the node had acknowledged. The node must
    /// be rebuilt under a new id.
    #[error("another node has refused this disk: {reason}")]
    Refused {
        /// The reason that the other node gave.
        reason: String,
    },
    /// The log cannot be opened.
    #[error("the log cannot be opened")]
    Log(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// A group's state cannot be opened.
    #[error("the state of {group} cannot be opened")]
    State {
        /// The group.
        group: GroupId,
        /// The cause.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// openraft does not start the group.
    #[error("{group} does not start: {reason}")]
    Group {
        /// The group.
        group: GroupId,
        /// The cause.
        reason: String,
    },
    /// The transport does not start.
    #[error("the transport does not start")]
    Transport(#[from] transport::StartError),
    /// A value of the configuration is wrong.
    #[error("the configuration is wrong: {0}")]
    Config(String),
}

/// Why a node must end its process.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fatal {
    /// Another node refuses this node for good: it must be rebuilt with an empty disk under a new id.
    #[error("this node must be rebuilt under a new id: {reason}")]
    Rebuild {
        /// The reason that the other node gave.
        reason: String,
    },
    /// Another process has this node's certificate, and still answers the node that reported this. The process that
    /// gets this error is the copy. Its disk is not damaged.
    #[error("two nodes use this identity: {reason}")]
    SharedIdentity {
        /// The reason that the other node gave.
        reason: String,
    },
    /// This node belongs to a cluster, but none of the nodes that are configured to create the cluster has any data of
    /// it. Creating another one would hide the missing data.
    #[error("none of the first nodes has the data of cluster {cluster}")]
    DataMissing {
        /// The cluster's id, in hexadecimal digits.
        cluster: String,
    },
    /// The first nodes of a new cluster are configured to create different ones. Nothing was created.
    #[error("{reason}")]
    FirstNodesDiffer {
        /// What differs, and what to correct.
        reason: String,
    },
    /// The cluster writes a format that this program does not read.
    #[error("this program is too old for its cluster: {reason}")]
    OldProgram {
        /// The reason that the other node gave.
        reason: String,
    },
    /// This node was removed from the cluster, for good.
    #[error("this node was removed from the cluster")]
    Removed,
    /// A group stopped: its log or state cannot be written or read.
    #[error("{group} stopped: {reason}")]
    Group {
        /// The group.
        group: GroupId,
        /// openraft's error.
        reason: String,
    },
    /// The log cannot be written.
    #[error("the log cannot be written: {reason}")]
    Log {
        /// The operating system's error.
        reason: String,
    },
    /// The node's restart counter or another small file cannot be written.
    #[error("the node's restart counter or another small file cannot be written: {reason}")]
    NodeFiles {
        /// The operating system's error.
        reason: String,
    },
}
