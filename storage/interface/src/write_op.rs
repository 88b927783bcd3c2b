//! The kinds of writes. Their order is part of the encoding between nodes.

use bincode::{Decode, Encode};
use model::codec::Blob;

use crate::history::Rollback;
use crate::sharing::ShareOp;

/// The kind of a write. The body has the client's bytes without their content coding, not yet parsed.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum WriteOp {
    /// Creates a session from a body of API version 2.
    Create(Blob),
    /// Creates a session from a body of API version 1.
    CreateV1(Blob),
    /// Replaces those fields of the session that the body has.
    Put(Blob),
    /// Applies a JSON merge patch (RFC 7396) to the whole document.
    Patch(Blob),
    /// Removes expired cookies.
    Clean,
    /// Deletes the session.
    Delete,
    /// Reads or changes the session's lock or sites. Since format 15.
    Share(Box<ShareOp>),
    /// Restores an earlier login, as a new version. Since format 15.
    Rollback(Box<Rollback>),
}
