//! The close codes of connections and streams. These numbers are on the wire, and none ever gets another meaning.

use quinn::VarInt;

/// A normal end: the connection is no longer needed, or the process stops.
pub(crate) const DONE: VarInt = VarInt::from_u32(0);
/// The peer sent an invalid frame, or one of an unexpected type. The close reason says which.
pub(crate) const MALFORMED: VarInt = VarInt::from_u32(1);
/// One node refuses the other. The close reason is an encoded [`super::Refusal`].
pub(crate) const REFUSED: VarInt = VarInt::from_u32(2);
/// The node has made a newer connection.
pub(crate) const REPLACED: VarInt = VarInt::from_u32(3);
/// The dialer has no certificate of this cluster that names one node.
pub(crate) const NO_CERTIFICATE: VarInt = VarInt::from_u32(4);
/// The node has reached its limit of connections.
pub(crate) const FULL: VarInt = VarInt::from_u32(5);
/// The peer's main connection has ended, so its other connections are closed, too.
pub(crate) const LOST: VarInt = VarInt::from_u32(6);
/// On a stream: the writer stopped before the end.
pub(crate) const WRITER_ABORTED: VarInt = VarInt::from_u32(7);
