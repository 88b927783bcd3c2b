//! The proxy through which a login's hosted browsers reach its sites. Since format 17.
//!
//! It is in the site table, so it is sealed, copied, backed up and erased with its session. No rollback changes it.

use std::fmt;

use bincode::{Decode, Encode};

use super::table::SiteTable;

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

impl SiteTable {
    /// The login's proxy.
    #[must_use]
    pub fn proxy(&self) -> Option<&Proxy> {
        self.proxy.as_deref()
    }

    /// Replaces or removes it.
    pub fn set_proxy(&mut self, proxy: Option<Proxy>) {
        self.proxy = proxy.map(Box::new);
    }
}
