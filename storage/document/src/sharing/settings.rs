//! Refresh patterns, groups and names of cookies, and their limits. The server stores patterns and names; only the
//! packages use them.

use primitives::sharing::{MAX_GROUP_SITES, MAX_PATTERN_BYTES, MAX_PATTERNS, SharingRefusal};

use super::entry::{Details, Entry};
use super::table::{MAX_ABSENT_SITES, SiteTable};
use super::types::AddedSettings;

/// Largest size of the patterns of all sites, in bytes.
const MAX_SESSION_PATTERN_BYTES: usize = 32 * 1024;
/// Most names in each of a site's two lists of cookies.
const MAX_COOKIE_NAMES: usize = 32;
/// Longest name in those lists, in bytes.
const MAX_COOKIE_NAME_BYTES: usize = 128;
/// Largest size of those lists of all sites, in bytes.
const MAX_SESSION_COOKIE_NAME_BYTES: usize = 32 * 1024;

impl SiteTable {
    /// Changes a site's lists of cookies. Agents learn a name again when it is missing, so no limit refuses one.
    pub(super) fn configure_cookies(&mut self, site: &str, settings: &AddedSettings) {
        if settings.rotating.is_none() && settings.steady.is_none() {
            return;
        }
        let others = self.entries.iter().filter(|entry| entry.site != site);
        let taken: usize = others.map(|entry| name_bytes(entry.details())).sum();
        let details = self.entry(site).details_mut();
        add_names(&mut details.rotating, settings.rotating.as_deref(), &[]);
        details
            .steady
            .retain(|name| !details.rotating.contains(name));
        add_names(
            &mut details.steady,
            settings.steady.as_deref(),
            &details.rotating,
        );
        while name_bytes(details) > MAX_SESSION_COOKIE_NAME_BYTES.saturating_sub(taken) {
            if details.steady.is_empty() {
                details.rotating.remove(0);
            } else {
                details.steady.remove(0);
            }
        }
    }

    pub(super) fn configure(
        &mut self,
        site: &str,
        patterns: Option<&[String]>,
        group: Option<&[String]>,
    ) -> Result<(), SharingRefusal> {
        if patterns.is_some_and(<[String]>::is_empty) {
            self.entry(site).details_mut().patterns.clear();
        }
        for pattern in patterns.unwrap_or_default() {
            self.add_pattern(site, pattern)?;
        }
        match group {
            None => {}
            Some([]) => self.leave_group(site),
            Some(others) => self.join(others.iter().map(String::as_str).chain([site]).collect())?,
        }
        Ok(())
    }

    pub(super) fn add_pattern(&mut self, site: &str, pattern: &str) -> Result<(), SharingRefusal> {
        if !(1..=MAX_PATTERN_BYTES).contains(&pattern.len()) {
            return Err(SharingRefusal::Invalid(format!(
                "a refresh pattern has {} bytes: use 1 to {MAX_PATTERN_BYTES}",
                pattern.len()
            )));
        }
        let patterns = &mut self.entry(site).details_mut().patterns;
        if patterns.iter().any(|known| known == pattern) {
            return Ok(());
        }
        if patterns.len() >= MAX_PATTERNS {
            return Err(SharingRefusal::Invalid(format!(
                "`{site}` may have {MAX_PATTERNS} refresh patterns: clear them with an empty `refresh`, and use wildcards"
            )));
        }
        patterns.push(pattern.to_owned());
        Ok(())
    }

    /// Makes one group of these sites and their groups.
    pub(super) fn join(&mut self, mut sites: Vec<&str>) -> Result<(), SharingRefusal> {
        sites.sort_unstable();
        sites.dedup();
        if sites.len() < 2 {
            return Ok(());
        }
        check_group_size(sites.len())?;
        let joined: Vec<u32> = sites
            .iter()
            .filter_map(|site| self.entry(site).details().group)
            .collect();
        let is_free = |group: &u32| {
            self.entries
                .iter()
                .all(|entry| entry.details().group != Some(*group))
        };
        let group = joined
            .first()
            .copied()
            .or_else(|| (0..u32::MAX).find(is_free));
        let mut size = 0_usize;
        for entry in &mut self.entries {
            if sites.contains(&entry.site.as_str())
                || entry
                    .details()
                    .group
                    .is_some_and(|group| joined.contains(&group))
            {
                entry.details_mut().group = group;
                size = size.saturating_add(1);
            }
        }
        check_group_size(size)
    }

    fn leave_group(&mut self, site: &str) {
        let Some(group) = self.entry(site).details_mut().group.take() else {
            return;
        };
        let mut others = self
            .entries
            .iter_mut()
            .filter(|entry| entry.details().group == Some(group));
        if let (Some(last), None) = (others.next(), others.next()) {
            last.details_mut().group = None;
        }
    }

    /// Refuses settings that do not fit, so that none is acknowledged and then forgotten.
    pub(super) fn check_settings(&self, before: &Self) -> Result<(), SharingRefusal> {
        let patterns = self
            .entries
            .iter()
            .flat_map(|entry| &entry.details().patterns);
        if patterns.map(String::len).sum::<usize>() > MAX_SESSION_PATTERN_BYTES {
            return Err(SharingRefusal::Invalid(format!(
                "the refresh patterns of a session may have {MAX_SESSION_PATTERN_BYTES} bytes: clear some, or name fewer \
                 sites in `sites`"
            )));
        }
        let needs_room = |entry: &&Entry| {
            !entry.is_stored()
                && entry.has_settings()
                && !before.get(&entry.site).is_some_and(Entry::is_stored)
        };
        if self.entries.iter().filter(needs_room).count() > MAX_ABSENT_SITES {
            return Err(SharingRefusal::Invalid(format!(
                "a session keeps settings and reports for {MAX_ABSENT_SITES} sites of which it stores nothing: save the \
                 site first, or use another session"
            )));
        }
        Ok(())
    }
}

/// Adds the names that are not `excluded`, and drops the oldest ones that no longer fit. An empty list clears.
fn add_names(stored: &mut Vec<String>, added: Option<&[String]>, excluded: &[String]) {
    if added.is_some_and(<[String]>::is_empty) {
        stored.clear();
    }
    for name in added.unwrap_or_default() {
        if name.len() <= MAX_COOKIE_NAME_BYTES && !stored.contains(name) && !excluded.contains(name)
        {
            if stored.len() >= MAX_COOKIE_NAMES {
                stored.remove(0);
            }
            stored.push(name.clone());
        }
    }
}

fn name_bytes(details: &Details) -> usize {
    let names = details.rotating.iter().chain(&details.steady);
    names.map(String::len).sum()
}

fn check_group_size(size: usize) -> Result<(), SharingRefusal> {
    if size > MAX_GROUP_SITES {
        return Err(SharingRefusal::Invalid(format!(
            "the group would have {size} sites, and {MAX_GROUP_SITES} are allowed: group only the sites of one login"
        )));
    }
    Ok(())
}
