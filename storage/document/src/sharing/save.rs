//! A write of the document: pairs its sites with the table, has `merge` decide for each, and splices the result.
//! The rules never refuse a plain write.

use primitives::sharing::SharingRefusal;

use super::difference::Member;
use super::entry::{Entry, Good, Login};
use super::gains::Gains;
use super::merge::{Merge, Outcome};
use super::renewal::Renewal;
use super::table::{Coverage, MAX_SITES, SiteTable};
use super::types::{Circumstances, SaveBySite, SaveError, SiteSave};
use crate::change::PreparedDocument;
use crate::error::DocumentError;
use crate::field::Field;
use crate::save::LOGIN;
use crate::sections::Sections;
use crate::site::{self, SiteDigest, Siteless};
use crate::sites::lost_hosts;

/// Most sites that one message names.
const MAX_NAMED_SITES: usize = 5;
const SITELESS_STAY: &str = "entries without a site, such as the origin `file://`, stay as they are stored: to change \
                             them, load the session again and save it without `sites`";

impl SiteTable {
    /// Decides what a write stores, and notes it as the version after `at.version`. `by_site` is `None` for a plain
    /// write. The caller has checked that the writer holds `at.lock`.
    ///
    /// # Errors
    /// See [`SaveError`]. After an error the table must not be stored.
    pub fn save(
        &mut self,
        stored: &Sections,
        mut saved: PreparedDocument,
        by_site: Option<&SaveBySite>,
        is_clean: bool,
        at: Circumstances,
    ) -> Result<SiteSave, SaveError> {
        let mut merge = Merge {
            by_site,
            is_clean,
            is_full: by_site.is_some() && self.is_full(),
            stored: if self.entries.iter().any(Entry::is_rotating) {
                site::digests(stored)?
            } else {
                Vec::new()
            },
            altered: self.altered_good_sites(stored, &saved.sections)?,
            renewal: Renewal::of(self, stored, &saved.sections)?,
            ..Merge::new(self, at)
        };
        let mut warnings = Vec::new();
        self.note_lost_answers(&at);
        self.is_shared |= at.lock.is_some();
        if let Some(by_site) = by_site {
            saved = self.save_by_site(stored, saved, by_site, &mut merge, &mut warnings)?;
        } else if !has_same_login(stored, &saved.sections) {
            let mut digests = site::digests(&saved.sections)?;
            let coverage = self.select(&saved.sections, &mut digests);
            if coverage == Coverage::Partial && self.coverage != coverage {
                warnings.push(format!(
                    "the session has more than {MAX_SITES} sites: it cannot be saved by site"
                ));
            }
            if coverage != Coverage::All || self.coverage != Coverage::All {
                self.note_unseen_change(coverage, &mut merge);
            }
            merge.gains = Gains::of(self, stored, &saved.sections, &digests, at.now)?;
            self.settle(&digests, &mut merge)?;
            if !is_clean && !merge.stored.is_empty() {
                warnings.extend(self.interruption_warning(&SaveBySite::default(), &at));
            }
            let stay = &merge.outcome.stay;
            if !stay.is_empty() {
                let takes = |site: &str| !has(stay, site);
                saved = site::splice_with(stored, saved, &takes, &mut Siteless::new(true))?;
            }
        }
        let Outcome {
            kept,
            changed,
            spent,
            mut drops_answers,
            changes_table,
            ..
        } = merge.outcome;
        self.resolve_alerts(&at);
        drops_answers |= self.trim();
        if !spent.is_empty() {
            warnings.push(format!(
                "a refresh has spent the body's credentials of {}, so the stored login stays: load the session again, \
                 or remove the site first",
                list(&spent)
            ));
        }
        Ok(SiteSave {
            document: saved,
            kept,
            changed,
            warnings,
            drops_answers,
            changes_table,
        })
    }

    fn save_by_site(
        &mut self,
        stored: &Sections,
        saved: PreparedDocument,
        by_site: &SaveBySite,
        merge: &mut Merge<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<PreparedDocument, SaveError> {
        self.coverage.require_all()?;
        let mut digests = site::digests(&saved.sections)?;
        digests.retain(|digest| by_site.covers(&digest.site));
        self.select(&saved.sections, &mut digests).require_all()?;
        if by_site.base.is_some_and(|base| base > merge.at.version) {
            return Err(SharingRefusal::BaseTooOld.into());
        }
        let before = self.clone();
        self.is_shared = true;
        self.configure_for(by_site, &digests)?;
        self.check_groups(by_site)?;
        // An empty list of cookies is a logout. A body without any field of a login says nothing about the sites.
        let has_login = LOGIN
            .iter()
            .any(|field| saved.sections.text(*field).is_some());
        if has_login {
            merge.gains = Gains::of(self, stored, &saved.sections, &digests, merge.at.now)?;
            self.settle(&digests, merge)?;
            before.warn_of_missing_sites(by_site, &digests, warnings);
            warnings.extend(self.interruption_warning(by_site, &merge.at));
        } else {
            warnings.push(
                "the body has no `cookies`, `origins` or `indexedDB`, so no site was saved"
                    .to_owned(),
            );
        }
        if self
            .entries
            .iter()
            .filter(|entry| entry.is_stored())
            .count()
            > MAX_SITES
        {
            Coverage::Partial.require_all()?;
        }
        self.check_settings(&before)?;
        merge.outcome.changes_table = *self != before;
        let stay = &merge.outcome.stay;
        let takes = |site: &str| has_login && by_site.covers(site) && !has(stay, site);
        // Entries without a site have no history, so they are taken only if no merge is needed.
        let is_whole = has_login && by_site.sites.is_none();
        let is_current = by_site.base.is_none_or(|base| base == merge.at.version);
        let mut siteless = Siteless::new(is_whole && is_current);
        let saved = site::splice_with(stored, saved, &takes, &mut siteless)?;
        if siteless.ignores_change || (is_whole && siteless.ignores_removal) {
            warnings.push(SITELESS_STAY.to_owned());
        }
        // The leader warns of a save of the whole login by itself.
        let is_partial = by_site.sites.is_some() || by_site.base.is_some();
        if is_partial && !by_site.is_rotation && !merge.outcome.changed.is_empty() {
            warnings.extend(self.lost_hosts_warning(stored, &saved.sections, &merge.at)?);
        }
        Ok(saved)
    }

    /// Names the hosts of which a save has removed everything, although their site stays.
    fn lost_hosts_warning(
        &self,
        stored: &Sections,
        saved: &Sections,
        at: &Circumstances,
    ) -> Result<Option<String>, DocumentError> {
        let mut hosts = lost_hosts(stored, saved, at.now)?;
        hosts.retain(|host| {
            site::site_of(host).is_some_and(|site| self.get(&site).is_some_and(Entry::is_stored))
        });
        Ok((!hosts.is_empty()).then(|| {
            format!(
                "a site is saved as a whole, so the cookies and storage of hosts that the body lacks are removed: {}; \
                 to keep them, load the session before the login, or use another name",
                list(&hosts)
            )
        }))
    }

    /// Adds the group and the pattern that come with a save.
    fn configure_for(
        &mut self,
        by_site: &SaveBySite,
        digests: &[SiteDigest],
    ) -> Result<(), SharingRefusal> {
        self.join(by_site.group.iter().map(String::as_str).collect())?;
        let Some(pattern) = &by_site.refresh else {
            return Ok(());
        };
        let named = by_site.sites.iter().flatten();
        named
            .chain(digests.iter().map(|digest| &digest.site))
            .try_for_each(|site| self.add_pattern(site, pattern))
    }

    fn check_groups(&self, by_site: &SaveBySite) -> Result<(), SharingRefusal> {
        for entry in by_site
            .sites
            .iter()
            .flatten()
            .filter_map(|site| self.get(site))
        {
            let group = self.group_of(entry).map(|other| &other.site);
            let missing: Vec<_> = group.filter(|site| !by_site.covers(site)).collect();
            if !missing.is_empty() {
                return Err(SharingRefusal::Invalid(format!(
                    "`{}` belongs to a group, which is saved as a whole: add {} to `sites`",
                    entry.site,
                    list(&missing)
                )));
            }
        }
        Ok(())
    }

    /// Decides for each site that the save covers. `digests` is sorted like the entries.
    pub(super) fn settle(
        &mut self,
        digests: &[SiteDigest],
        merge: &mut Merge<'_>,
    ) -> Result<(), SharingRefusal> {
        let mut known = self.entries.iter();
        if !digests
            .iter()
            .all(|digest| known.any(|entry| entry.site == digest.site))
        {
            for digest in digests {
                self.entry(&digest.site);
            }
        }
        let (mut unpaired, mut grouped) = (digests, Vec::new());
        for entry in &mut self.entries {
            let offered = match unpaired {
                [digest, rest @ ..] if digest.site == entry.site => {
                    unpaired = rest;
                    Login::of(digest)
                }
                _ => Login::default(),
            };
            if merge.by_site.is_some_and(|save| !save.covers(&entry.site)) {
                continue;
            }
            if entry.details().group.is_some() {
                grouped.push(Member { entry, offered });
            } else {
                merge.settle(&mut [Member { entry, offered }], digests)?;
            }
        }
        if !grouped.is_empty() {
            let group = |member: &Member<'_>| member.entry.details().group;
            grouped.sort_by_key(group);
            for members in grouped.chunk_by_mut(|left, right| group(left) == group(right)) {
                merge.settle(members, digests)?;
            }
            merge.outcome.kept.sort_unstable();
            merge.outcome.changed.sort_unstable();
        }
        Ok(())
    }

    /// Notes a write that may change sites which the table cannot see. Any change of an encrypted login ends the reports.
    pub(super) fn note_unseen_change(&mut self, coverage: Coverage, merge: &mut Merge<'_>) {
        if self.is_encrypted() && !merge.is_clean {
            for details in self
                .entries
                .iter_mut()
                .filter_map(|entry| entry.details.as_mut())
            {
                details.report = None;
                details.end_failures("");
                details.good = details.good.min(Some(Good::Older(merge.at.version)));
            }
        }
        self.coverage = coverage;
        self.horizon = merge.version;
        merge.outcome.changes_table = true;
    }

    fn warn_of_missing_sites(
        &self,
        by_site: &SaveBySite,
        digests: &[SiteDigest],
        warnings: &mut Vec<String>,
    ) {
        let Some(sites) = &by_site.sites else { return };
        // The identity provider in a group often stores nothing.
        let is_known = |site: &str| {
            digests.iter().any(|digest| digest.site == site)
                || has(&by_site.group, site)
                || self
                    .get(site)
                    .is_some_and(|entry| entry.is_stored() || entry.details().group.is_some())
        };
        let unknown: Vec<_> = sites.iter().filter(|site| !is_known(site)).collect();
        if !unknown.is_empty() {
            warnings.push(format!(
                "neither the body nor the session has anything of {}: check `sites`",
                list(&unknown)
            ));
        }
        if digests.is_empty() && unknown.len() < sites.len() {
            warnings.push(format!(
                "the body has nothing of {}, which counts as a logout",
                list(sites)
            ));
        }
    }

    /// A save without a base may be meant as a new login. Tells the client if it was none.
    fn interruption_warning(&self, by_site: &SaveBySite, at: &Circumstances) -> Option<String> {
        let is_left = |entry: &&Entry| entry.is_interrupted(at) && by_site.covers(&entry.site);
        let sites: Vec<_> = self
            .entries
            .iter()
            .filter(is_left)
            .map(|entry| &entry.site)
            .collect();
        (by_site.base.is_none() && !sites.is_empty()).then(|| {
            format!(
                "the body has no new login of {}, so the refresh stays interrupted: log in again, or remove the site first",
                list(&sites)
            )
        })
    }
}

/// Whether all fields that the sites follow from have the same bytes.
fn has_same_login(stored: &Sections, saved: &Sections) -> bool {
    let mut fields = LOGIN.into_iter().chain([Field::Encryption]);
    fields.all(|field| stored.text(field) == saved.text(field))
}

fn has(sites: &[String], site: &str) -> bool {
    sites.iter().any(|name| name == site)
}

/// The first sites, each in backticks.
pub(super) fn list(sites: &[impl AsRef<str>]) -> String {
    let named: Vec<&str> = sites
        .iter()
        .take(MAX_NAMED_SITES)
        .map(AsRef::as_ref)
        .collect();
    match sites.len().saturating_sub(MAX_NAMED_SITES) {
        0 => format!("`{}`", named.join("`, `")),
        more => format!("`{}` and {more} more", named.join("`, `")),
    }
}
