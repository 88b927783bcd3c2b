//! The proxy through which a login's hosted browsers reach its sites.

use std::fmt;

use bincode::{Decode, Encode};

/// A proxy and its credentials. `Debug` shows neither.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct Proxy {
    /// Scheme, host and port.
    pub server: String,
    /// Empty if the proxy needs none.
    pub username: String,
    /// Only a worker gets it.
    pub password: String,
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy").finish_non_exhaustive()
    }
}
