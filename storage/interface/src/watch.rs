//! A watch of a session, and the changes that it delivers.

use std::pin::Pin;

use futures::Stream;
use model::id::Version;

use crate::StoredSession;

/// A change that a watch delivers.
#[derive(Clone, Debug)]
pub enum WatchEvent {
    /// The session was created or changed.
    Updated {
        /// The content.
        stored: Box<StoredSession>,
        /// Whether versions before this one may be missing, because they are no longer stored or the client was too
        /// slow.
        resync: bool,
    },
    /// The session was deleted.
    Deleted {
        /// The version that the deletion made.
        version: Version,
    },
    /// The session has expired. It can still be renewed.
    Expired {
        /// The version that expired.
        version: Version,
    },
}

/// Changes of one session, in the order of their versions.
pub type WatchStream = Pin<Box<dyn Stream<Item = WatchEvent> + Send>>;

/// A watch of one session.
pub struct Watch {
    /// The watch begins after this version. A client that loses the connection before the first change can continue
    /// from it.
    pub after: Version,
    /// The changes.
    pub changes: WatchStream,
}
