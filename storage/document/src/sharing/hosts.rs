//! What agents have seen at each host of a site: the page that shows the login, and when it last worked and failed.
//!
//! Staging and production are often one site with two logins, so a report about one host never ends the failure of
//! another. The server stores pages and causes; only clients interpret them. All types here need format 16.

use primitives::tagged_fields;
use primitives::time::UnixMillis;

use super::entry::Details;
use super::table::SiteTable;

/// Most hosts of all sites of a session.
const MAX_HOSTS: usize = 32;

/// How a client tells whether a login works.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Check {
    /// A page that the login opens.
    pub url: String,
    /// A selector that this page has only while it is logged in. It may be empty.
    pub until: String,
    /// The names of the headers with which a gate in front of the site has let a client in. Since format 17.
    pub headers: Vec<String>,
}

tagged_fields!(Check {} optional { 1: url, 2: until, 3: headers });

/// What a report says beside its status. Each text may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Evidence {
    /// The host of `url`. Without one, the report is about the whole site.
    pub host: String,
    /// The page that the agent has visited.
    pub url: String,
    /// A word for what it has seen there.
    pub cause: String,
    /// The name that the agent gave.
    pub agent: String,
    /// The name of its API key.
    pub key: String,
    /// Whether the agent has concluded the status from the site's behavior, without a check.
    pub is_inferred: bool,
    /// For a report that is not `ok`: whether the login may still work.
    pub is_doubt: bool,
}

tagged_fields!(Evidence {} optional { 1: host, 2: url, 3: cause, 4: agent, 5: key, 6: is_inferred, 7: is_doubt });

/// A report and its time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sighting {
    /// When the leader has taken it.
    pub time: UnixMillis,
    /// What it said.
    pub evidence: Evidence,
}

tagged_fields!(Sighting { 1: time, 2: evidence } optional {});

/// What is known of the login at one host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Host {
    /// Empty for reports about the whole site.
    pub name: String,
    /// The login's own check.
    pub check: Option<Check>,
    /// The last report of `ok`.
    pub worked: Option<Sighting>,
    /// The report that has begun the last failure.
    pub failed: Option<Sighting>,
    /// Whether that failure still counts.
    pub is_failing: bool,
    /// Whether credentials that hosts can share have ended that failure, and no report has confirmed them. They may be
    /// the first login at a host that is not known yet.
    pub is_presumed: bool,
}

tagged_fields!(Host {} optional { 1: name, 2: check, 3: worked, 4: failed, 5: is_failing, 6: is_presumed });

/// Clients keep one record for a host with and without `www`.
pub(super) fn bare(name: &str) -> &str {
    name.trim_start_matches('.').trim_start_matches("www.")
}

impl Host {
    fn failure(&self) -> Option<&Evidence> {
        let failed = self.failed.as_ref().filter(|_| self.is_failing);
        failed.map(|sighting| &sighting.evidence)
    }

    /// Whether reports about this host and about another one concern the same login.
    fn overlaps(&self, other: &str) -> bool {
        bare(&self.name) == bare(other) || self.name.is_empty() || other.is_empty()
    }

    /// The first clear report names the cause. Later agents only see its consequences.
    fn note_failure(&mut self, sighting: Sighting) {
        match &mut self.failed {
            Some(first) if self.is_failing && !first.evidence.is_doubt => {
                first.evidence.is_inferred &= sighting.evidence.is_inferred;
            }
            failed => *failed = Some(sighting),
        }
        (self.is_failing, self.is_presumed) = (true, false);
    }

    /// Makes the last failure count as a doubt.
    pub(super) const fn doubt(&mut self) {
        (self.is_failing, self.is_presumed) = (true, false);
        if let Some(failed) = &mut self.failed {
            failed.evidence.is_doubt = true;
        }
    }

    /// Hosts with the least worth are forgotten first.
    fn worth(&self) -> (bool, bool, Option<UnixMillis>) {
        let has_selector = self.check.iter().any(|check| !check.until.is_empty());
        let sightings = self.worked.iter().chain(&self.failed);
        let latest = sightings.map(|sighting| sighting.time).max();
        (self.is_failing, has_selector, latest)
    }
}

impl Details {
    /// Whether some host has a failure. Without a report of `needs_login`, that is a doubt.
    pub(super) fn has_failure(&self) -> bool {
        self.hosts.iter().any(|host| host.is_failing)
    }

    pub(super) fn has_broken_host(&self) -> bool {
        let mut failures = self.hosts.iter().filter_map(Host::failure);
        failures.any(|failure| !failure.is_doubt)
    }

    /// Whether more than an inference says that a host needs a login: a check, a person or a saved logout.
    pub(super) fn is_known_broken(&self, name: &str) -> bool {
        let hosts = self.hosts.iter().filter(|host| host.overlaps(name));
        let mut failures = hosts.filter_map(Host::failure);
        self.report.is_some_and(|report| !report.is_ok)
            && (self.is_logged_out
                || !self.has_broken_host()
                || failures.any(|failure| !failure.is_inferred && !failure.is_doubt))
    }

    /// Ends the failures at a host, or at all for an empty name.
    pub(super) fn end_failures(&mut self, name: &str) {
        for host in self.hosts.iter_mut().filter(|host| host.overlaps(name)) {
            (host.is_failing, host.is_presumed) = (false, false);
        }
    }
}

impl SiteTable {
    /// Notes a report at its host.
    pub(super) fn note_sighting(&mut self, site: &str, is_ok: bool, sighting: Sighting) {
        let host = self.host(site, &sighting.evidence.host);
        if is_ok {
            host.worked = Some(sighting);
        } else {
            host.note_failure(sighting);
        }
    }

    /// The record of a host. A missing one is added, if need be in the place of another.
    pub(super) fn host(&mut self, site: &str, name: &str) -> &mut Host {
        let has_name = |host: &Host| host.name == name;
        if !self.entry(site).details().hosts.iter().any(has_name) {
            self.make_room_for_host();
            self.doubt_presumptions(site, name);
            self.entry(site).details_mut().hosts.push(Host {
                name: name.to_owned(),
                ..Host::default()
            });
        }
        let mut hosts = self.entry(site).details_mut().hosts.iter_mut();
        hosts
            .find(|host| has_name(host))
            .expect("the host was found or added")
    }

    /// The login that has renewed other hosts of a site or its group may have been that of a new host.
    fn doubt_presumptions(&mut self, site: &str, new_host: &str) {
        let group = self.entry(site).details().group;
        for entry in &mut self.entries {
            if entry.site == site || (group.is_some() && entry.details().group == group) {
                let hosts = entry.details_mut().hosts.iter_mut();
                hosts
                    .filter(|host| host.is_presumed && !host.overlaps(new_host))
                    .for_each(Host::doubt);
            }
        }
    }

    fn make_room_for_host(&mut self) {
        let mut all = Vec::new();
        for entry in &self.entries {
            let hosts = entry.details().hosts.iter().enumerate();
            all.extend(hosts.map(|(index, host)| (host.worth(), entry.site.clone(), index)));
        }
        if all.len() >= MAX_HOSTS
            && let Some((_, site, index)) = all.into_iter().min()
        {
            self.entry(&site).details_mut().hosts.remove(index);
        }
    }
}
