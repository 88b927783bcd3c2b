//! The hosts that a login's browsers may reach, and the hosts from which a person chooses them. Workers enforce the list.

use bincode::{Decode, Encode};
use primitives::time::UnixMillis;

use crate::site::host_rule;

/// Most entries of a list. A worker takes no more.
pub const MAX_ALLOWED_HOSTS: usize = 256;
/// Most hosts in [`SeenHosts`].
pub const MAX_SEEN_HOSTS: usize = 64;

/// A list, and its place in the order of changes.
#[derive(Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct AllowedHosts {
    /// Grows with each change. A running browser ignores a list whose version is not higher than that of its own.
    pub version: u64,
    /// Hosts, and patterns such as `*.shop.example`. `None` allows every host.
    pub hosts: Option<Vec<String>>,
}

impl AllowedHosts {
    /// Whether a browser may reach a host. For a pattern: whether it may reach all hosts of the pattern.
    #[must_use]
    pub fn allows(&self, host: &str) -> bool {
        let matches = |rule: &String| match rule.strip_prefix('*') {
            Some(suffix) => host.ends_with(suffix),
            None => rule == host.trim_matches(['[', ']']),
        };
        let hosts = self.hosts.as_ref();
        hosts.is_none_or(|hosts| hosts.iter().any(matches))
    }

    pub(super) fn replace(&mut self, hosts: Option<Vec<String>>, now: UnixMillis) {
        if self.hosts != hosts {
            // A counter could go back when a region fails over to an older copy.
            self.version = now.0.max(self.version.saturating_add(1));
            self.hosts = hosts;
        }
    }
}

/// A host that a browser has asked for.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct SeenHost {
    /// A name or an IP address, and never a pattern.
    pub host: String,
    /// When it was last reported.
    pub at: UnixMillis,
}

/// The last hosts of one kind.
#[derive(Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct SeenHosts(Vec<SeenHost>);

impl SeenHosts {
    /// The hosts, the last reported one first.
    pub fn newest_first(&self) -> impl Iterator<Item = &SeenHost> {
        self.0.iter().rev()
    }

    /// A page chooses the text, and a person may allow it with one click. So it must not be a pattern.
    pub(super) fn note(&mut self, text: &str, at: UnixMillis) {
        let Some(host) = host_rule(text).filter(|host| !host.starts_with('*')) else {
            return;
        };
        self.0.retain(|seen| seen.host != host);
        if self.0.len() >= MAX_SEEN_HOSTS {
            self.0.remove(0);
        }
        self.0.push(SeenHost { host, at });
    }
}
