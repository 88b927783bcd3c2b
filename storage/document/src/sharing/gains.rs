//! Tells a new login from one that has only lost credentials. A loss never improves a site's health.
//!
//! A site that logs a browser out often leaves a cookie behind, such as one with the user's name and a late expiry.

use std::collections::BTreeSet;

use primitives::time::UnixMillis;

use super::difference::Member;
use super::entry::{Entry, Login};
use super::table::SiteTable;
use crate::error::DocumentError;
use crate::sections::Sections;
use crate::site::{self, SiteDigest};

/// The sites at which a save has a new credential, or a new expiry for the same ones. A site whose health cannot improve
/// may be among them without either.
pub(super) struct Gains(BTreeSet<String>);

impl Gains {
    /// Compares the documents. Returns `None` if no loss can improve a site's health.
    pub(super) fn of(
        table: &SiteTable,
        stored: &Sections,
        offered: &Sections,
        digests: &[SiteDigest],
        now: UnixMillis,
    ) -> Result<Option<Self>, DocumentError> {
        let is_removed = |entry: &Entry| {
            let found = digests.binary_search_by(|digest| digest.site.cmp(&entry.site));
            entry.login.credentials.is_some() && found.is_err()
        };
        let may_improve = |digest: &&SiteDigest| {
            table.get(&digest.site).is_some_and(|entry| {
                let changes_credentials = entry.login.credentials != digest.credentials
                    || table.any_in_group(entry, is_removed);
                let has_better_end = entry.end_after_loss(&Login::of(digest), now) != digest.ends;
                let may_end_alarm =
                    changes_credentials && table.any_in_group(entry, Entry::has_alarm);
                entry.login.credentials.is_some() && (may_end_alarm || has_better_end)
            })
        };
        let (improving, others): (Vec<_>, Vec<_>) = digests.iter().partition(may_improve);
        if improving.is_empty() {
            return Ok(None);
        }
        let mut sites = BTreeSet::new();
        for old in site::digests(stored)? {
            let Ok(index) = digests.binary_search_by(|new| new.site.cmp(&old.site)) else {
                continue;
            };
            let has_gained = |new: &SiteDigest| {
                let is_prolonged = new.credentials == old.credentials && new.ends != old.ends;
                is_prolonged || new.credential_bits & !old.credential_bits != 0
            };
            if digests.get(index).is_some_and(has_gained) {
                sites.insert(old.site);
            }
        }
        // The digests decide most sites, without a walk over both documents.
        let is_decided = |digest: &SiteDigest| {
            let is_alone = |entry: &Entry| entry.details().group.is_none();
            let cannot_gain =
                digest.credentials.is_none() && table.get(&digest.site).is_some_and(is_alone);
            cannot_gain || sites.contains(&digest.site)
        };
        if improving.into_iter().all(is_decided) {
            sites.extend(others.into_iter().map(|digest| digest.site.clone()));
        } else {
            sites.extend(site::sites_with_new_credentials(stored, offered)?);
        }
        Ok(Some(Self(sites)))
    }

    /// Whether any member of a site or group is among them.
    pub(super) fn include_any(&self, members: &[Member<'_>]) -> bool {
        members
            .iter()
            .any(|member| self.0.contains(&member.entry.site))
    }
}

impl Entry {
    fn has_alarm(&self) -> bool {
        let details = self.details();
        details.has_failure() || details.report.is_some_and(|report| !report.is_ok)
    }

    /// The end of a login that has got no credential. A past one stays, and an unknown one stays unknown until an
    /// agent has seen the remaining credentials work.
    pub(super) fn end_after_loss(&self, offered: &Login, now: UnixMillis) -> Option<UnixMillis> {
        let is_confirmed = self.login.credentials == offered.credentials
            && self.details().report.is_some_and(|report| report.is_ok);
        match self.login.ends {
            None if self.login.credentials.is_some() && !is_confirmed => None,
            Some(end) if end <= now && offered.ends.is_none() => Some(end),
            None | Some(_) => offered.ends,
        }
    }
}
