//! The two marks of a site that a rollback needs: its last good state, and the last version whose token a refresh may
//! have spent. Both outlive the site's removal and any number of saves. A group has the latest marks of its sites.

use std::collections::BTreeSet;

use primitives::id::Version;
use primitives::sharing::MAX_GOOD_VERSIONS;

use super::difference::{Difference, Member};
use super::entry::{Entry, Good, Report};
use super::merge::{Merge, Verdict};
use super::restoration::Restoration;
use super::table::SiteTable;
use crate::error::DocumentError;
use crate::sections::Sections;
use crate::site;

impl SiteTable {
    /// Notes that a site worked in a version, unless a later one is marked. `is_kept`: whether that version's content is
    /// still stored. Returns whether the table has changed.
    pub fn mark_good(&mut self, site: &str, version: Version, is_kept: bool) -> bool {
        let unknown = Entry::absent(site.to_owned(), self.horizon);
        let entry = self.get(site).unwrap_or(&unknown);
        let may_have_been_stored = |entry: &Entry| {
            entry.generation > 0
                && entry
                    .state_at(version)
                    .is_none_or(|state| state.content.is_some())
        };
        let has_changed = if self.is_encrypted() {
            version < self.horizon
        } else if self.any_in_group(entry, may_have_been_stored) {
            self.any_in_group(entry, |entry| entry.generation > 0 && version < entry.since)
        } else {
            return false;
        };
        let good = if has_changed {
            is_kept.then_some(Good::Older(version))
        } else {
            Some(Good::Current)
        };
        // A save that only changes attributes leaves `since`, so the version itself must be later than the mark.
        if good.min(Some(Good::Older(version))) <= self.good_of(entry) {
            return false;
        }
        let group: Vec<String> = self
            .group_of(entry)
            .map(|other| other.site.clone())
            .collect();
        for member in group.iter().map(String::as_str).chain([site]) {
            let details = self.entry(member).details_mut();
            details.good_failed = None;
            details.left_in = None;
        }
        self.entry(site).details_mut().good = good;
        self.trim();
        true
    }

    /// The older versions that must be kept as good ones, newest first. Then those with credentials that a rollback has
    /// left behind.
    #[must_use]
    pub fn good_versions(&self) -> Vec<Version> {
        let older = self
            .entries
            .iter()
            .filter_map(|entry| match self.good_of(entry)? {
                Good::Older(version) => Some(version),
                Good::Current => None,
            });
        let mut versions: Vec<Version> = older.collect();
        versions.sort_unstable_by(|left, right| right.cmp(left));
        versions.dedup();
        for version in self
            .entries
            .iter()
            .filter_map(|entry| entry.details().left_in)
        {
            if !versions.contains(&version) {
                versions.push(version);
            }
        }
        versions.truncate(MAX_GOOD_VERSIONS);
        versions
    }

    /// Each site that has a last good version, with that version. It need not be stored any more.
    pub fn last_good(&self, current: Version) -> impl Iterator<Item = (&str, Version)> {
        self.entries.iter().filter_map(move |entry| {
            Some((entry.site.as_str(), self.good_of(entry)?.version(current)))
        })
    }

    /// The sites of which a write changes what the hashes leave out. Empty unless the document has a good state.
    pub(super) fn altered_good_sites(
        &self,
        stored: &Sections,
        saved: &Sections,
    ) -> Result<BTreeSet<String>, DocumentError> {
        let is_good = |entry: &Entry| entry.details().good == Some(Good::Current);
        if self.entries.iter().any(is_good) && !self.is_encrypted() && !site::is_encrypted(saved) {
            site::sites_with_other_attributes(stored, saved)
        } else {
            Ok(BTreeSet::new())
        }
    }

    /// Moves the marks for a rollback of the version `current`, whose table is `before`.
    pub(super) fn restore_marks(
        &mut self,
        before: &Self,
        restoration: &Restoration,
        current: Version,
    ) {
        for entry in &before.entries {
            let site = entry.site.as_str();
            let Some(source) = restoration.source_of(site) else {
                continue;
            };
            if entry.details().left_in == Some(source) {
                self.entry(site).details_mut().left_in = None;
            }
            let Some(good) = before.good_of(entry).map(|good| good.version(current)) else {
                continue;
            };
            if source == good && good != current && !self.is_spent_at(site, good) {
                self.entry(site).details_mut().good = Some(Good::Current);
            }
            if let Some(time) = entry.details().good_failed
                && before.is_same_state(entry, source, good)
            {
                self.entry(site).details_mut().report = Some(Report { is_ok: false, time });
            }
        }
        let protected = before.good_versions();
        for (site, version) in &restoration.left_behind {
            if protected.contains(version) {
                self.entry(site).details_mut().left_in = Some(*version);
            }
        }
    }

    /// Whether a site and its group are known to have the same content in two versions.
    fn is_same_state(&self, entry: &Entry, one: Version, other: Version) -> bool {
        let may_differ = |member: &Entry| {
            let states = member.state_at(one).zip(member.state_at(other));
            states.is_none_or(|(left, right)| left.content != right.content)
        };
        one == other || !(self.is_encrypted() || self.any_in_group(entry, may_differ))
    }

    fn is_spent_at(&self, site: &str, version: Version) -> bool {
        self.get(site)
            .is_some_and(|entry| self.any_in_group(entry, |entry| entry.is_spent_at(version)))
    }

    pub(super) fn good_of(&self, entry: &Entry) -> Option<Good> {
        let of_group = self
            .group_of(entry)
            .filter_map(|other| other.details().good);
        of_group.max().max(entry.details().good)
    }
}

fn any(members: &[Member<'_>], test: impl Fn(&Entry) -> bool) -> bool {
    members.iter().any(|member| test(member.entry))
}

/// Whether the stored login descends from the good one, and no agent has seen it fail.
fn continues_good(entry: &Entry) -> bool {
    let details = entry.details();
    // An `ok` alone proves nothing: it outlives a change of the credentials, also to those of a guest.
    let has_good_credentials = details.good >= Some(Good::Older(entry.credentials_since));
    has_good_credentials && details.report.is_none_or(|report| report.is_ok)
}

impl Merge<'_> {
    /// Moves the marks for a save that is taken. The entries still have the state before it.
    pub(super) fn move_marks(
        &mut self,
        members: &mut [Member<'_>],
        difference: &Difference,
        verdict: Verdict,
    ) {
        let is_exclusive = self.may_rotate_unnoted(difference);
        let rotates =
            self.is_rotation() && difference.stored.content.is_some() && difference.changes_login();
        if !is_exclusive && !rotates && !any(members, |entry| entry.details.is_some()) {
            return;
        }
        let catches_up = self.any_generation(members, |generation, entry| {
            generation > entry.saved_generation
        });
        let is_interrupted = self.is_interrupted(members);
        let was_noted = !self.is_clean
            && difference.changes_login()
            && any(members, |entry| entry.details().note.is_some());
        let abandons = verdict == Verdict::Replace
            && (is_interrupted || any(members, |entry| entry.unsaved() > 0));
        let spends = catches_up || was_noted || abandons || is_exclusive || rotates;
        // Without an answer, only a refresh token tells the result of a refresh from the cookies of a logged-out page.
        let has_result = catches_up
            || (was_noted
                && !is_interrupted
                && !self.is_new_login()
                && difference.offered.refresh_tokens.is_some());
        let loses_token = difference.stored.refresh_tokens.is_some()
            && difference.offered.refresh_tokens.is_none();
        let follows = has_result
            && self.restoration.is_none()
            && !difference.removes
            && !loses_token
            && any(members, continues_good);
        let changes =
            difference.changes_content || any(members, |entry| self.altered.contains(&entry.site));
        for Member { entry, .. } in members {
            let before = entry.details().good;
            let good = match before {
                Some(_) if follows => Some(Good::Current),
                Some(Good::Current) if changes => Some(Good::Older(self.at.version)),
                Some(_) | None => before,
            };
            if spends {
                entry.details_mut().spent_until = Some(self.at.version);
            }
            if follows {
                entry.details_mut().good_failed = None;
            }
            if good != before {
                entry.details_mut().good = good;
            }
            self.outcome.changes_table |= spends || good != before;
        }
    }

    /// Whether this is the save of `exclusive` work that has exchanged credentials. Such work may note no refresh.
    fn may_rotate_unnoted(&self, difference: &Difference) -> bool {
        self.at.lock.is_some()
            && self.by_site.is_some_and(|save| {
                save.sites.is_some() && save.base.is_none() && !save.is_new_login
            })
            && difference.stored.credentials.is_some()
            && difference.offered.credentials.is_some()
            && difference.changes_login()
    }
}
