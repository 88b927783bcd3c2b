//! Notes a rollback in the site table, or refuses it.
//!
//! Guarantees: a rollback is stored whole or not at all. Each site that it changes gets a new generation, so no running
//! agent saves over it with a base. A site that it leaves as it is keeps its answers and its health.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use primitives::id::Version;
use primitives::sharing::SharingRefusal;
use primitives::tagged_fields;

use super::difference::{Difference, Member};
use super::merge::{Merge, Verdict};
use super::renewal::Renewal;
use super::restoration::Restoration;
use super::save::list;
use super::table::{Coverage, SiteTable};
use super::types::{Circumstances, Health, SaveError, SiteSave};
use crate::sections::Sections;
use crate::site::{self, SiteDigest};

/// A site that a rollback has changed.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct RestoredSite {
    /// The site. It is absent now if that version lacks it.
    pub site: String,
    /// The version whose state it has now.
    pub from: Version,
}

/// What a rollback has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RollbackReport {
    /// The version to which it went. `None` if it took sites from several.
    pub to: Option<Version>,
    /// The sites that it has changed, sorted. None of a login that its client encrypts.
    pub restored: Vec<RestoredSite>,
    /// The sites that stay because no good version of them is stored, sorted.
    pub without_good: Vec<String>,
    /// Whether the session already had this state.
    pub is_unchanged: bool,
    /// Whether the lists may lack sites. This happens only in notes, and for a repeated request.
    pub is_partial: bool,
}

tagged_fields!(RollbackReport {} optional { 1: to, 2: restored, 3: without_good, 4: is_unchanged, 5: is_partial });

impl SiteTable {
    /// Notes a complete restoration as the version after `at.version`. The caller has checked that the client holds
    /// `at.lock`.
    ///
    /// # Errors
    /// See [`SaveError`]. After an error the table must not be stored.
    pub fn roll_back(
        &mut self,
        stored: &Sections,
        restoration: Restoration,
        at: Circumstances,
    ) -> Result<(SiteSave, RollbackReport), SaveError> {
        let present = site::digests(stored)?;
        self.check_sites_are_known(&restoration, &present)?;
        if restoration.to.is_none() && restoration.sources.is_empty() {
            return Err(no_good_version(&restoration).into());
        }
        self.note_lost_answers(&at);
        let (before, sections) = (self.clone(), &restoration.document.sections);
        let mut merge = Merge {
            restoration: Some(&restoration),
            stored: present,
            altered: self.altered_good_sites(stored, sections)?,
            renewal: Renewal::of(self, stored, sections)?,
            ..Merge::new(self, at)
        };
        let all = site::digests(sections)?;
        let mut digests = all.clone();
        let coverage = self.select(sections, &mut digests);
        if sections != stored && (coverage != Coverage::All || self.coverage != Coverage::All) {
            self.note_unseen_change(coverage, &mut merge);
        }
        self.settle(&digests, &mut merge)?;
        let Merge {
            mut outcome,
            stored: replaced,
            ..
        } = merge;
        let pairs = pair(&replaced, &all);
        outcome
            .spent
            .extend(self.unseen_refreshes(&restoration, &pairs));
        outcome.spent.sort_unstable();
        outcome.spent.dedup();
        if !outcome.spent.is_empty() && !restoration.force {
            return Err(SharingRefusal::SpentToken {
                sites: outcome.spent,
            }
            .into());
        }
        self.restore_marks(&before, &restoration, at.version);
        self.resolve_alerts(&at);
        let drops_answers = self.trim() || outcome.drops_answers;
        let mut report = report(&restoration, &pairs);
        report.is_unchanged = sections == stored && outcome.spent.is_empty();
        let save = SiteSave {
            warnings: self.rollback_warnings(&restoration, &report, &pairs, &outcome.spent, at),
            document: restoration.document,
            kept: Vec::new(),
            changed: outcome.changed,
            drops_answers,
            changes_table: *self != before,
        };
        Ok((save, report))
    }

    /// The sites whose restored token a refresh may have spent on the branch that the choice of a lost version has ended.
    fn unseen_refreshes(&self, restoration: &Restoration, pairs: &Pairs<'_>) -> Vec<String> {
        let is_unseen = |(site, pair): &(&&String, &[Option<&SiteDigest>; 2])| {
            let [present, Some(restored)] = pair else {
                return false;
            };
            let source = restoration.source_of(site);
            let differs = match restored.refresh_tokens {
                Some(_) => restored.refresh_tokens != present.and_then(|it| it.refresh_tokens),
                None => {
                    self.is_shared && restored.credentials != present.and_then(|it| it.credentials)
                }
            };
            differs && source.is_some_and(|source| source < restoration.chosen)
        };
        let unseen = pairs.iter().filter(is_unseen);
        unseen.map(|(site, _)| (*site).clone()).collect()
    }

    /// Refuses a mistyped site, which would pass for one without a good version.
    fn check_sites_are_known(
        &self,
        restoration: &Restoration,
        present: &[SiteDigest],
    ) -> Result<(), SharingRefusal> {
        let is_unknown = |site: &&String| {
            self.get(site).is_none()
                && !restoration.left_behind.contains_key(*site)
                && !present.iter().any(|digest| digest.site == **site)
        };
        let unknown: Vec<_> = restoration.without_good.iter().filter(is_unknown).collect();
        if restoration.names_sites && !self.is_encrypted() && !unknown.is_empty() {
            let why = format!(
                "the session has nothing of {}: check `sites`",
                list(&unknown)
            );
            return Err(SharingRefusal::Invalid(why));
        }
        Ok(())
    }

    fn rollback_warnings(
        &self,
        restoration: &Restoration,
        report: &RollbackReport,
        pairs: &Pairs<'_>,
        spent: &[String],
        at: Circumstances,
    ) -> Vec<String> {
        let mut warnings = Vec::new();
        let mut warn = |sites: &[String], text: &str| {
            if !sites.is_empty() {
                warnings.push(format!("{}: {text}", list(sites)));
            }
        };
        warn(
            spent,
            "a refresh may have spent the restored token, and a site can end the login when it sees one again",
        );
        let (mut rotated, mut removed) = (Vec::new(), Vec::new());
        for (site, [before, after]) in pairs {
            let tokens =
                [before, after].map(|digest| digest.and_then(|digest| digest.refresh_tokens));
            if after.is_none() && !self.is_encrypted() {
                removed.push((*site).clone());
            } else if matches!(tokens, [Some(one), Some(other)] if one != other)
                && !spent.contains(site)
            {
                rotated.push((*site).clone());
            }
        }
        warn(
            &rotated,
            "the refresh token has changed since that version; if the site rotates it, the restored one is spent",
        );
        warn(
            &removed,
            if restoration.whole.is_some() {
                "not in that version, and so removed; use `sites` to restore only some sites"
            } else {
                "not in that version, and so removed"
            },
        );
        let failing = self
            .health(at)
            .into_iter()
            .filter(|(_, health)| *health == Health::NeedsLogin);
        let (covered, others): (Vec<String>, Vec<String>) = failing
            .map(|(site, _)| site)
            .partition(|site| restoration.source_of(site).is_some());
        warn(
            &covered,
            "the health is `needs_login` after the rollback, so log in again",
        );
        // Most sites without a good version are trackers, which no agent reports.
        let is_missed = |site: &&String| {
            restoration.names_sites
                || others.contains(site)
                || self
                    .get(site)
                    .is_some_and(|entry| self.good_of(entry).is_some())
        };
        let missed: Vec<String> = report
            .without_good
            .iter()
            .filter(is_missed)
            .filter(|site| !restoration.left_behind.contains_key(*site))
            .cloned()
            .collect();
        warn(
            &missed,
            "not restored, because no good version is available; roll back to a version or a time",
        );
        warnings.extend(left_behind_warnings(restoration));
        if report.is_unchanged {
            warnings.push(
                "the session already had this state, so the rollback has changed nothing"
                    .to_owned(),
            );
        }
        warnings
    }
}

/// One warning for each version with credentials that stay behind, unless the request has left their sites out.
fn left_behind_warnings(restoration: &Restoration) -> Vec<String> {
    let mut by_version: BTreeMap<Version, Vec<&str>> = BTreeMap::new();
    for (site, version) in &restoration.left_behind {
        if restoration.without_good.contains(site) {
            by_version.entry(*version).or_default().push(site.as_str());
        }
    }
    let warning = |(version, sites): (Version, Vec<&str>)| {
        format!(
            "{}: not restored, because never reported as `ok`; to get the earlier credentials, roll back to {version} \
             with `sites`",
            list(&sites)
        )
    };
    by_version.into_iter().map(warning).collect()
}

/// Each site's digest before and after a rollback.
type Pairs<'a> = BTreeMap<&'a String, [Option<&'a SiteDigest>; 2]>;

fn pair<'a>(before: &'a [SiteDigest], after: &'a [SiteDigest]) -> Pairs<'a> {
    let mut pairs: Pairs<'a> = before
        .iter()
        .map(|digest| (&digest.site, [Some(digest), None]))
        .collect();
    for digest in after {
        let [_, restored] = pairs.entry(&digest.site).or_default();
        *restored = Some(digest);
    }
    pairs
}

fn report(restoration: &Restoration, pairs: &Pairs<'_>) -> RollbackReport {
    let changed = pairs.iter().filter(|(_, [before, after])| before != after);
    let restored: Vec<RestoredSite> = changed
        .filter_map(|(site, _)| {
            Some(RestoredSite {
                from: restoration.source_of(site)?,
                site: (*site).clone(),
            })
        })
        .collect();
    let versions: BTreeSet<Version> = restored.iter().map(|restored| restored.from).collect();
    let only = versions.first().copied().filter(|_| versions.len() == 1);
    RollbackReport {
        to: restoration.to.or(restoration.whole).or(only),
        restored,
        without_good: restoration.without_good.iter().cloned().collect(),
        ..RollbackReport::default()
    }
}

fn no_good_version(restoration: &Restoration) -> SharingRefusal {
    let sites: Vec<_> = restoration.without_good.iter().collect();
    let subject = if restoration.names_sites && !sites.is_empty() {
        list(&sites)
    } else {
        "the session".to_owned()
    };
    SharingRefusal::NoGoodVersion(format!(
        "no version of {subject} that an agent has reported as `ok` is kept: roll back to a version or a time"
    ))
}

impl Merge<'_> {
    /// Decides for a site or a group in a rollback. It takes even a spent token, and notes that in the outcome.
    pub(super) fn decide_rollback(
        &mut self,
        restoration: &Restoration,
        members: &[Member<'_>],
        difference: &Difference,
    ) -> Verdict {
        let entries = || members.iter().map(|member| &*member.entry);
        // The stored state of an interrupted site is from before its refresh, too.
        let is_chosen = entries().any(|entry| restoration.sources.contains_key(&entry.site));
        let is_restored = difference.changes_content || (is_chosen && self.is_interrupted(members));
        if !is_restored {
            return Verdict::Continue;
        }
        let is_before_refresh = entries()
            .find_map(|entry| restoration.source_of(&entry.site))
            .is_some_and(|source| {
                source <= self.forgotten_refresh || entries().any(|entry| entry.is_spent_at(source))
            });
        if members.iter().any(|member| member.entry.is_rotating())
            || (is_before_refresh && difference.offered.content.is_some())
            || self.is_spent(members, difference)
        {
            self.outcome
                .spent
                .extend(entries().map(|entry| entry.site.clone()));
        }
        Verdict::Replace
    }
}
