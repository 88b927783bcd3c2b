//! What a login keeps for its hosted browsers. Since format 17.
//!
//! It is in the site table, so it is sealed, copied, backed up and erased with its session. No save or rollback changes it.
//!
//! | file | content |
//! |---|---|
//! | `proxy.rs` | the proxy through which the browsers reach the sites |
//! | `allowed_hosts.rs` | the hosts that they may reach, and those that a person may want to allow |
//! | `calls.rs` | the last calls of page tools and `fetch` |

mod allowed_hosts;
mod calls;
mod proxy;
#[cfg(test)]
mod tests;

use std::fmt;

use bincode::{Decode, Encode};
use primitives::tagged_fields;
use primitives::time::UnixMillis;

pub use allowed_hosts::{AllowedHosts, MAX_ALLOWED_HOSTS, MAX_SEEN_HOSTS, SeenHost, SeenHosts};
pub use calls::{CallLog, CallOutcome, PageCall};
pub use proxy::Proxy;

use super::table::SiteTable;

/// The settings and records of a login's hosted browsers. `Debug` shows none of them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Browsing {
    /// The way out.
    pub proxy: Option<Proxy>,
    /// The hosts that they may reach.
    pub allowed_hosts: AllowedHosts,
    /// The hosts that sign-ins have contacted.
    pub contacted: SeenHosts,
    /// The hosts that were refused.
    pub refused: SeenHosts,
    /// The last calls.
    pub calls: CallLog,
}

tagged_fields!(Browsing {} optional { 1: proxy, 2: allowed_hosts, 3: contacted, 4: refused, 5: calls });

/// A change of [`Browsing`]. `Debug` shows none of its content.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub enum BrowsingChange {
    /// Replaces or removes the proxy.
    Proxy(Option<Proxy>),
    /// Replaces or removes the list. Each entry is a result of [`host_rule`](crate::site::host_rule).
    AllowedHosts(Option<Vec<String>>),
    /// Notes hosts that a browser has asked for. Invalid ones are ignored.
    SeenHosts {
        /// Those of a sign-in.
        contacted: Vec<String>,
        /// Those that the list did not allow.
        refused: Vec<String>,
    },
    /// Adds a call to the log, unless the log has it.
    Call(PageCall),
}

impl fmt::Debug for Browsing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Browsing").finish_non_exhaustive()
    }
}

impl fmt::Debug for BrowsingChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrowsingChange").finish_non_exhaustive()
    }
}

impl Browsing {
    /// A copy without the records.
    #[must_use]
    pub fn settings(&self) -> Self {
        Self {
            proxy: self.proxy.clone(),
            allowed_hosts: self.allowed_hosts.clone(),
            ..Self::default()
        }
    }

    fn change(&mut self, change: &BrowsingChange, now: UnixMillis) {
        match change {
            BrowsingChange::Proxy(proxy) => self.proxy.clone_from(proxy),
            BrowsingChange::AllowedHosts(hosts) => self.allowed_hosts.replace(hosts.clone(), now),
            BrowsingChange::SeenHosts { contacted, refused } => {
                for host in contacted {
                    self.contacted.note(host, now);
                }
                for host in refused {
                    self.note_refusal(host, now);
                }
            }
            BrowsingChange::Call(call) => {
                self.calls.add(call);
                // The sandbox refuses such a call by itself, so the worker's proxy does not see its host.
                if call.outcome == CallOutcome::Refused {
                    self.note_refusal(&call.host, now);
                }
            }
        }
    }

    fn note_refusal(&mut self, host: &str, now: UnixMillis) {
        if !self.allowed_hosts.allows(host) {
            self.refused.note(host, now);
        }
    }
}

impl SiteTable {
    /// What the login keeps for its hosted browsers, if anything.
    #[must_use]
    pub fn browsing(&self) -> Option<&Browsing> {
        self.browsing.as_deref()
    }

    /// Applies a change. Returns whether the table differs now.
    pub fn change_browsing(&mut self, change: &BrowsingChange, now: UnixMillis) -> bool {
        let mut browsing = self.browsing.clone().unwrap_or_default();
        browsing.change(change, now);
        let changed = (*browsing != Browsing::default()).then_some(browsing);
        let differs = changed != self.browsing;
        self.browsing = changed;
        differs
    }
}
