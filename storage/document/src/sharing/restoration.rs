//! Builds the document of a rollback from older versions, one at a time, so that only one of them is in memory.
//! `rollback.rs` decides whether it may be stored.

use std::collections::{BTreeMap, BTreeSet};

use primitives::id::Version;
use primitives::sharing::SharingRefusal;

use super::save::list;
use super::table::{MAX_SITES, SiteTable};
use super::types::SaveError;
use crate::change::PreparedDocument;
use crate::sections::Sections;
use crate::site::{self, SiteDigest, Siteless};

/// The document of a rollback, while it is being built.
pub struct Restoration {
    /// The requested version. `None`: the last good ones.
    pub(super) to: Option<Version>,
    pub(super) names_sites: bool,
    pub(super) force: bool,
    /// The table may lack the refreshes of versions before this one. See [`Self::note_choice`].
    pub(super) chosen: Version,
    /// The versions that are still to be added, each with its sites.
    pending: BTreeMap<Version, Vec<String>>,
    /// The version of each site that is chosen by its name, its group or its mark, once that version is added.
    pub(super) sources: BTreeMap<String, Version>,
    /// The version from which the whole document is taken.
    pub(super) whole: Option<Version>,
    pub(super) without_good: BTreeSet<String>,
    /// The unmarked sites that stay, each with an added version in which it had other credentials. The restored login
    /// may need these.
    pub(super) left_behind: BTreeMap<String, Version>,
    pub(super) document: PreparedDocument,
}

impl SiteTable {
    /// Begins a rollback of `stored`, which has the version `current`, to a version or else to the last good ones.
    #[must_use]
    pub fn begin_rollback(
        &self,
        stored: &Sections,
        current: Version,
        to: Option<Version>,
        sites: Option<&[String]>,
        force: bool,
    ) -> Restoration {
        let good: BTreeMap<&str, Version> = self.last_good(current).collect();
        let mut chosen = BTreeSet::new();
        if let Some(sites) = sites {
            let groups = sites
                .iter()
                .filter_map(|site| self.get(site))
                .flat_map(|entry| self.group_of(entry));
            chosen.extend(
                groups
                    .map(|entry| &entry.site)
                    .chain(sites)
                    .map(String::as_str),
            );
        } else if to.is_none() {
            chosen.extend(self.sites());
            chosen.extend(good.keys().copied());
        }
        let mut pending: BTreeMap<Version, Vec<String>> =
            to.map(|to| (to, Vec::new())).into_iter().collect();
        let mut without_good = BTreeSet::new();
        for site in chosen {
            if let Some(version) = to.or_else(|| good.get(site).copied()) {
                pending.entry(version).or_default().push(site.to_owned());
            } else {
                without_good.insert(site.to_owned());
            }
        }
        Restoration {
            to,
            names_sites: sites.is_some(),
            force,
            chosen: Version::ZERO,
            pending,
            sources: BTreeMap::new(),
            whole: None,
            without_good,
            left_behind: BTreeMap::new(),
            document: stored.clone().into(),
        }
    }
}

impl Restoration {
    /// Notes that the table came with the choice of a lost version, before `chosen`. It lacks the other branch's refreshes.
    pub const fn note_choice(&mut self, chosen: Version) {
        self.chosen = chosen;
    }

    /// The versions that [`Self::add`] needs, in that order: newest first.
    #[must_use]
    pub fn versions(&self) -> Vec<Version> {
        self.pending.keys().rev().copied().collect()
    }

    /// Takes the sites of one of [`Self::versions`]. `old` is its document, if it is stored and the client may see it.
    ///
    /// # Errors
    /// When the requested version is missing, or cannot give what the request names.
    pub fn add(
        &mut self,
        table: &SiteTable,
        version: Version,
        old: Option<&Sections>,
    ) -> Result<(), SaveError> {
        let mut sites = self.pending.remove(&version).unwrap_or_default();
        let Some(old) = old.filter(|_| self.whole.is_none()) else {
            if self.to.is_some() {
                let why = format!(
                    "version {version} is not kept: choose one that the session's history lists"
                );
                return Err(SharingRefusal::VersionNotKept(why).into());
            }
            self.without_good.extend(sites);
            return Ok(());
        };
        let is_encrypted = table.is_encrypted() || site::is_encrypted(old);
        if is_encrypted && self.names_sites {
            let why = "a login that its client encrypts is restored as a whole: leave out `sites`";
            return Err(SharingRefusal::Invalid(why.to_owned()).into());
        }
        if !self.names_sites && (self.to.is_some() || (is_encrypted && self.sources.is_empty())) {
            self.take_whole(old)?;
            self.whole = Some(version);
        } else {
            self.take_sites(table, version, old, &mut sites)?;
        }
        self.sources
            .extend(sites.into_iter().map(|site| (site, version)));
        Ok(())
    }

    /// The version from which a site is taken. `None` if it stays.
    pub(super) fn source_of(&self, site: &str) -> Option<Version> {
        self.whole.or_else(|| self.sources.get(site).copied())
    }

    fn take_whole(&mut self, old: &Sections) -> Result<(), SaveError> {
        let restored = self.document.with_content_of(old)?;
        if restored.summary.tags != self.document.summary.tags {
            let why = "that version has other `tags`, and its client encrypts them: load it, and save it with the tags that \
                       the session should have";
            return Err(SharingRefusal::Invalid(why.to_owned()).into());
        }
        self.document = restored;
        Ok(())
    }

    /// Notes the unmarked sites whose credentials of a good version are changed or gone. Digests are sorted.
    fn note_left_behind(
        &mut self,
        table: &SiteTable,
        version: Version,
        good: &[SiteDigest],
        present: &[SiteDigest],
    ) {
        for digest in good.iter().filter(|digest| digest.credentials.is_some()) {
            let found = present.binary_search_by(|other| other.site.cmp(&digest.site));
            let credentials = found.ok().and_then(|index| present.get(index)?.credentials);
            let mark = table
                .get(&digest.site)
                .and_then(|entry| table.good_of(entry));
            if mark.is_none()
                && credentials != digest.credentials
                && self.left_behind.len() < MAX_SITES
            {
                self.left_behind
                    .entry(digest.site.clone())
                    .or_insert(version);
                if !self.names_sites {
                    self.without_good.insert(digest.site.clone());
                }
            }
        }
    }

    /// Removes those from `sites` whose good version has nothing of them.
    fn take_sites(
        &mut self,
        table: &SiteTable,
        version: Version,
        old: &Sections,
        sites: &mut Vec<String>,
    ) -> Result<(), SaveError> {
        let (mut theirs, mut ours) = (site::digests(old)?, site::digests(&self.document.sections)?);
        self.note_left_behind(table, version, &theirs, &ours);
        self.left_behind.retain(|site, _| !sites.contains(site));
        theirs.retain(|digest| sites.contains(&digest.site));
        let is_in_old = |site: &str| theirs.iter().any(|digest| digest.site == site);
        if self.to.is_none() {
            let lacks = |site: &mut String| {
                table
                    .get(site)
                    .is_none_or(|entry| !table.any_in_group(entry, |entry| is_in_old(&entry.site)))
            };
            self.without_good.extend(sites.extract_if(.., lacks));
        }
        ours.retain(|digest| sites.contains(&digest.site));
        let is_known = |site: &str| {
            is_in_old(site)
                || table.get(site).is_some()
                || ours.iter().any(|digest| digest.site == site)
        };
        let unknown: Vec<_> = sites.iter().filter(|site| !is_known(site)).collect();
        if !unknown.is_empty() {
            let why = format!(
                "neither that version nor the session has anything of {}: check `sites`",
                list(&unknown)
            );
            return Err(SharingRefusal::Invalid(why).into());
        }
        // The document takes the place of a save, so that all but the chosen sites stays as it is.
        let stays = |site: &str| !sites.iter().any(|chosen| chosen == site);
        let splice = |from: &Sections, into: &PreparedDocument| {
            site::splice_with(from, into.clone(), &stays, &mut Siteless::new(true))
        };
        let restored = splice(old, &self.document)?;
        // Digests leave out the flags of cookies, most expiry times and the schemas of databases. A splice reorders the
        // sites, so only a second one shows whether these differ.
        if theirs != ours
            || splice(&self.document.sections, &restored)?.sections != restored.sections
        {
            self.document = restored;
        }
        Ok(())
    }
}
