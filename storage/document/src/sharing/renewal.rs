//! Decides which failing hosts a new login is for. One at staging must not end the failure of production.

use std::collections::BTreeMap;

use super::difference::{Difference, Member};
use super::entry::Entry;
use super::hosts::{Host, bare};
use super::table::SiteTable;
use crate::error::DocumentError;
use crate::sections::Sections;
use crate::site::{HostDigests, SiteDigest, digests_by_host};

/// What a save leaves of a host's failure, the least first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Remainder {
    /// The new credentials are not the host's own, but no other known host uses them.
    Presumption,
    /// The new login may be that of another host.
    Doubt,
    /// The host has no new login.
    Failure,
}

impl Host {
    /// Notes a save. Without a remainder, the host has a new login of its own.
    pub(super) fn renew(&mut self, remainder: Option<Remainder>) {
        if !self.is_failing {
            return;
        }
        self.is_presumed = remainder == Some(Remainder::Presumption);
        match remainder {
            None | Some(Remainder::Presumption) => self.is_failing = false,
            Some(Remainder::Doubt) => self.doubt(),
            Some(Remainder::Failure) => {}
        }
    }
}

/// The hosts on both sides of a save. Empty unless a host is failing.
#[derive(Default)]
pub(super) struct Renewal {
    stored: HostDigests,
    offered: HostDigests,
}

impl Renewal {
    pub(super) fn of(
        table: &SiteTable,
        stored: &Sections,
        offered: &Sections,
    ) -> Result<Self, DocumentError> {
        if table.entries.iter().flat_map(failing).next().is_none() {
            return Ok(Self::default());
        }
        Ok(Self {
            stored: digests_by_host(stored)?,
            offered: digests_by_host(offered)?,
        })
    }

    /// The failing hosts of a site or group whose login the save does not clearly renew.
    ///
    /// A host's login is its own credentials and the cookies of its domain. A host without any has it at an API or an
    /// identity provider, so at any host that is not known to have a login of its own.
    pub(super) fn still_failing(
        &self,
        members: &[Member<'_>],
        difference: &Difference,
    ) -> BTreeMap<String, Remainder> {
        // The save removes the site, or repeats its login. Neither is about one host.
        if self.offered.is_empty()
            || difference.offered.content.is_none()
            || !difference.changes_content
        {
            return BTreeMap::new();
        }
        let by_credentials = difference.offered.credentials.is_some() && difference.changes_login();
        let login = |digest: &SiteDigest| {
            if by_credentials {
                digest.credentials
            } else {
                Some(digest.content)
            }
        };
        let entries = || members.iter().map(|member| &*member.entry);
        let (mut present, mut changed) = (Vec::new(), Vec::new());
        for entry in entries() {
            let from_site = self.offered.range((entry.site.clone(), String::new())..);
            for (key, digest) in from_site.take_while(|(key, _)| key.0 == entry.site) {
                let Some(hash) = login(digest) else { continue };
                present.push(key.1.as_str());
                if self.stored.get(key).and_then(login) != Some(hash) {
                    changed.push(key.1.as_str());
                }
            }
        }
        let known = entries().flat_map(named).map(|host| {
            let has_own = present.iter().any(|holder| applies(holder, host));
            (host, has_own)
        });
        let known: Vec<_> = known.collect();
        let mut left: BTreeMap<_, _> = entries()
            .flat_map(failing)
            .map(|host| (host.name.clone(), Remainder::Failure))
            .collect();
        for holder in changed {
            let is_claimed = known.iter().any(|(host, _)| applies(holder, host));
            let users: Vec<_> = known
                .iter()
                .filter(|(host, has_own)| applies(holder, host) || !(is_claimed || *has_own))
                .map(|(host, _)| *host)
                .collect();
            for host in &users {
                let is_alone = users.iter().all(|it| bare(&it.name) == bare(&host.name));
                if !holder.starts_with('.') && applies(holder, host) {
                    left.remove(&host.name);
                } else if let Some(remainder) = left.get_mut(&host.name) {
                    *remainder = if is_alone {
                        Remainder::Presumption
                    } else {
                        Remainder::Doubt.min(*remainder)
                    };
                }
            }
        }
        left
    }
}

/// The hosts of a site, without the record for the site as a whole.
fn named(entry: &Entry) -> impl Iterator<Item = &Host> {
    let hosts = entry.details().hosts.iter();
    hosts.filter(|host| !host.name.is_empty())
}

fn failing(entry: &Entry) -> impl Iterator<Item = &Host> {
    named(entry).filter(|host| host.is_failing)
}

/// Whether a host gets what is stored for `holder`.
fn applies(holder: &str, host: &Host) -> bool {
    bare(holder) == bare(&host.name) || (holder.starts_with('.') && host.name.ends_with(holder))
}
