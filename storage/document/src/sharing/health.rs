//! The status and health of each site. Both follow from the table, the lock and the time; neither is stored.

use std::ops::RangeInclusive;

use primitives::id::Version;
use primitives::sharing::SharingRefusal;
use primitives::time::UnixMillis;

use super::entry::{Entry, Good, Login, SOON};
use super::table::SiteTable;
use super::types::{Circumstances, Health, HealthReason, RefreshState, SiteStatus};
use crate::error::DocumentError;
use crate::sections::Sections;
use crate::site::digests;

impl Health {
    /// A table in which a site has this health has one of its [`SiteTable::ends`] in this range. `None` if the ends do not
    /// tell.
    #[must_use]
    pub fn ends(self, now: UnixMillis) -> Option<RangeInclusive<UnixMillis>> {
        match self {
            Self::NeedsLogin => Some(UnixMillis(0)..=now),
            Self::EndsSoon => Some(now..=now.plus(SOON)),
            Self::Ok | Self::Unknown => None,
        }
    }
}

impl SiteTable {
    /// All sites of the table and the site `also`, sorted. Removed sites are among them, because a client needs their
    /// generation. `as_of` chooses the version whose saved generations are shown.
    ///
    /// # Errors
    /// [`SharingRefusal::BaseTooOld`] if `as_of` is forgotten or above the current version.
    pub fn statuses(
        &self,
        at: Circumstances,
        as_of: Option<Version>,
        also: Option<&str>,
    ) -> Result<Vec<SiteStatus>, SharingRefusal> {
        if as_of.is_some_and(|version| version > at.version) {
            return Err(SharingRefusal::BaseTooOld);
        }
        let unknown = also.filter(|site| self.get(site).is_none());
        let unknown = unknown.map(|site| Entry::absent(site.to_owned(), self.horizon));
        let mut statuses = Vec::new();
        for entry in self.entries.iter().chain(&unknown) {
            let state = match as_of {
                Some(version) if entry.saved_generation > 0 => {
                    entry.state_at(version).ok_or(SharingRefusal::BaseTooOld)?
                }
                _ => entry.state(),
            };
            let (health, reason) = self.health_of(entry, &at);
            statuses.push(SiteStatus {
                site: entry.site.clone(),
                is_stored: entry.is_stored(),
                generation: entry.generation,
                saved_generation: state.saved_generation,
                refresh_state: self.refresh_state(entry, &at),
                is_last_good: self.good_of(entry) == Some(Good::Current),
                health,
                reason,
                ends: self.end_of(entry),
                reported: entry.details().report.map(|report| report.time),
                refresh: entry.details().patterns.clone(),
                rotating: entry.details().rotating.clone(),
                steady: entry.details().steady.clone(),
                hosts: entry.details().hosts.clone(),
                group: self
                    .group_of(entry)
                    .map(|other| other.site.clone())
                    .collect(),
            });
        }
        statuses.sort_by(|left, right| left.site.cmp(&right.site));
        Ok(statuses)
    }

    /// The health of each of [`Self::sites`].
    #[must_use]
    pub fn health(&self, at: Circumstances) -> Vec<(String, Health)> {
        self.listed()
            .map(|entry| (entry.site.clone(), self.health_of(entry, &at).0))
            .collect()
    }

    /// [`Self::health`] with those sites of the document that a partial table lacks.
    ///
    /// # Errors
    /// When the document cannot be read.
    pub fn health_of_all(
        &self,
        sections: &Sections,
        at: Circumstances,
    ) -> Result<Vec<(String, Health)>, DocumentError> {
        let (mut sites, mut others) = (self.health(at), digests(sections)?);
        others.retain(|other| {
            sites
                .binary_search_by(|(site, _)| site.cmp(&other.site))
                .is_err()
        });
        for digest in others {
            let login = Login::of(&digest);
            let entry = Entry {
                login,
                ..Entry::absent(digest.site, self.horizon)
            };
            let (health, _) = self.health_of(&entry, &at);
            sites.push((entry.site, health));
        }
        sites.sort_unstable();
        Ok(sites)
    }

    /// The sites that lists show, sorted: those that are stored or reported, or refresh outside a group.
    pub fn sites(&self) -> impl Iterator<Item = &str> {
        self.listed().map(|entry| entry.site.as_str())
    }

    /// Each health that some site can have before the table changes, once.
    pub fn possible_health(&self) -> impl Iterator<Item = Health> {
        let bit = |health: Health| 1_u8 << health as u8;
        let mut possible = 0;
        for entry in self.listed() {
            possible |= match (entry.details().report, self.end_of(entry)) {
                (Some(report), _) if !report.is_ok => bit(Health::NeedsLogin),
                (_, Some(_)) => bit(Health::Ok) | bit(Health::EndsSoon) | bit(Health::NeedsLogin),
                (Some(_), None) => bit(Health::Ok),
                (None, None) => bit(Health::Unknown),
            };
            if entry.details().has_failure() {
                possible |= bit(Health::Unknown);
            }
        }
        if self.entries.iter().any(Entry::is_rotating) {
            possible |= bit(Health::NeedsLogin);
        }
        Health::ALL
            .into_iter()
            .filter(move |health| possible & bit(*health) != 0)
    }

    /// The times from which sites may need a login, unless the table changes. Zero stands for any time.
    pub fn ends(&self) -> impl Iterator<Item = UnixMillis> {
        let ends = self
            .listed()
            .filter_map(|entry| match entry.details().report {
                Some(report) if !report.is_ok => Some(UnixMillis(0)),
                _ => self.end_of(entry),
            });
        ends.chain(
            self.entries
                .iter()
                .any(Entry::is_rotating)
                .then_some(UnixMillis(0)),
        )
    }

    /// When the time alone may next change a site's health. The end of a lock can change it, too.
    #[must_use]
    pub fn next_health_change(&self, now: UnixMillis) -> Option<UnixMillis> {
        let ends = self.listed().filter_map(|entry| self.end_of(entry));
        ends.flat_map(|end| [end.minus(SOON), end])
            .filter(|time| *time > now)
            .min()
    }

    pub(super) fn listed(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| {
            entry.is_stored()
                || entry.details().report.is_some()
                || (entry.is_rotating() && entry.details().group.is_none())
        })
    }

    fn refresh_state(&self, entry: &Entry, at: &Circumstances) -> RefreshState {
        // A site without room for an answer cannot refresh either. Agents that fail to save must know to log in.
        let is_stuck = |entry: &Entry| entry.is_interrupted(at) || entry.is_full(|| self.is_full());
        if self.any_in_group(entry, is_stuck) {
            RefreshState::Interrupted
        } else if entry.details().note.is_some() {
            RefreshState::Refreshing
        } else {
            RefreshState::Idle
        }
    }

    /// The end of the credentials, unless the login is known to outlive them.
    pub(super) fn end_of(&self, entry: &Entry) -> Option<UnixMillis> {
        let end = entry.login.ends?;
        let Some(details) = &entry.details else {
            return Some(end);
        };
        let renews = |entry: &Entry| entry.details().renews || !entry.details().patterns.is_empty();
        let is_outlived = details
            .report
            .is_some_and(|report| report.is_ok && report.time >= end)
            || (entry.is_short_lived && self.any_in_group(entry, renews));
        (!is_outlived).then_some(end)
    }

    pub(super) fn health_of(&self, entry: &Entry, at: &Circumstances) -> (Health, HealthReason) {
        let is_interrupted = self.refresh_state(entry, at) == RefreshState::Interrupted;
        match (entry.details().report, self.end_of(entry)) {
            (Some(report), _) if !report.is_ok => (Health::NeedsLogin, HealthReason::Reported),
            _ if is_interrupted => (Health::NeedsLogin, HealthReason::Interrupted),
            (_, Some(end)) if end <= at.now => (Health::NeedsLogin, HealthReason::End),
            (_, Some(end)) if end <= at.now.plus(SOON) => (Health::EndsSoon, HealthReason::End),
            _ if entry.details().has_failure() => (Health::Unknown, HealthReason::Reported),
            (Some(_), _) => (Health::Ok, HealthReason::Reported),
            (None, Some(_)) => (Health::Ok, HealthReason::End),
            (None, None) => (Health::Unknown, HealthReason::None),
        }
    }
}
