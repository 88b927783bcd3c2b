//! The site table of a session, and its bounds. The table notes what it forgets, so a merge never guesses its base.

use std::fmt;

use primitives::id::Version;
use primitives::sharing::{MAX_ANSWER_BYTES, MAX_SESSION_ANSWER_BYTES, SharingRefusal};

use super::browsing::Browsing;
use super::entry::{Details, Entry, Login};
use super::types::Circumstances;
use crate::error::DocumentError;
use crate::sections::Sections;
use crate::site::{self, SiteDigest};

/// Most sites of a document that the table has. A document with more cannot be saved by site.
pub const MAX_SITES: usize = 256;
/// Most sites in the table that the document lacks: removed ones, and those with only settings or reports.
pub const MAX_ABSENT_SITES: usize = 64;
/// Most earlier states of a site, until the session is shared.
const PLAIN_HISTORY: usize = 16;
/// Most earlier states of a site in a shared session.
const SHARED_HISTORY: usize = 128;
/// Most earlier states of all sites.
const TOTAL_HISTORY: usize = 1024;

/// Which of the document's sites the table has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Coverage {
    All = 0,
    /// [`MAX_SITES`] of them.
    Partial = 1,
    /// None, because the client encrypts the login.
    Encrypted = 2,
}

/// The hashes, generations, reports and settings of a session's sites. The default belongs to an empty document.
#[derive(Clone, PartialEq, Eq)]
pub struct SiteTable {
    /// Sorted by site.
    pub(super) entries: Vec<Entry>,
    pub(super) coverage: Coverage,
    /// Whether a client has saved by site or with a lock, or has changed a site.
    pub(super) is_shared: bool,
    /// Sites without an entry have not changed since this version.
    pub(super) horizon: Version,
    /// The highest generation of a forgotten site. New sites begin above it, so no site repeats a generation.
    pub(super) forgotten_generation: u64,
    /// The last version in which a forgotten site may have a spent token.
    pub(super) forgotten_refresh: Version,
    /// Since format 17.
    pub(super) browsing: Option<Box<Browsing>>,
}

impl Default for SiteTable {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            coverage: Coverage::All,
            is_shared: false,
            horizon: Version::ZERO,
            forgotten_generation: 0,
            forgotten_refresh: Version::ZERO,
            browsing: None,
        }
    }
}

impl fmt::Debug for SiteTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SiteTable({} sites)", self.entries.len())
    }
}

impl SiteTable {
    /// The table of a session that has none yet. Each site has generation 1.
    ///
    /// # Errors
    /// When the document cannot be read.
    pub fn of(sections: &Sections, version: Version) -> Result<Self, DocumentError> {
        let mut table = Self::default();
        let mut digests = site::digests(sections)?;
        table.coverage = table.select(sections, &mut digests);
        for digest in digests {
            let login = Login::of(&digest);
            table.entries.push(Entry {
                login,
                generation: 1,
                saved_generation: 1,
                ..Entry::absent(digest.site, version)
            });
        }
        if !table.is_empty() {
            table.horizon = version;
        }
        Ok(table)
    }

    /// Whether the table knows nothing, and need not be stored.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
            && self.coverage == Coverage::All
            && self.horizon == Version::ZERO
            && self.browsing.is_none()
    }

    /// Whether the client encrypts the login.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.coverage == Coverage::Encrypted
    }

    /// Whether the document has more sites than the table.
    #[must_use]
    pub fn is_partial(&self) -> bool {
        self.coverage == Coverage::Partial
    }

    /// Whether the document lacks the newest answer of some site.
    #[must_use]
    pub fn lacks_answer(&self) -> bool {
        self.entries.iter().any(|entry| entry.unsaved() > 0)
    }

    /// Whether the bytes of the unsaved answers leave no room for another one.
    pub(super) fn is_full(&self) -> bool {
        let unsaved = self.entries.iter().map(Entry::unsaved_bytes);
        unsaved.fold(MAX_ANSWER_BYTES, usize::saturating_add) > MAX_SESSION_ANSWER_BYTES
    }

    fn position(&self, site: &str) -> Result<usize, usize> {
        self.entries
            .binary_search_by(|entry| entry.site.as_str().cmp(site))
    }

    pub(super) fn get(&self, site: &str) -> Option<&Entry> {
        self.entries.get(self.position(site).ok()?)
    }

    /// The entry of a site. A missing one is added.
    pub(super) fn entry(&mut self, site: &str) -> &mut Entry {
        let index = self.position(site).unwrap_or_else(|index| {
            self.entries
                .insert(index, Entry::absent(site.to_owned(), self.horizon));
            index
        });
        self.entries
            .get_mut(index)
            .expect("the entry was found or inserted")
    }

    /// All entries of this entry's group, or none.
    pub(super) fn group_of(&self, entry: &Entry) -> impl Iterator<Item = &Entry> {
        let group = entry.details().group;
        let candidates = group.map_or(&[][..], |_| &self.entries);
        candidates
            .iter()
            .filter(move |other| other.details().group == group)
    }

    /// Whether the entry, or another one of its group, passes a test.
    pub(super) fn any_in_group(&self, entry: &Entry, test: impl Fn(&Entry) -> bool) -> bool {
        test(entry) || self.group_of(entry).any(test)
    }

    /// Cuts a document's digests to [`MAX_SITES`]. Sites with details come first, then known ones, then those with
    /// credentials.
    pub(super) fn select(&self, sections: &Sections, digests: &mut Vec<SiteDigest>) -> Coverage {
        if digests.is_empty() && site::is_encrypted(sections) {
            return Coverage::Encrypted;
        }
        if digests.len() <= MAX_SITES {
            return Coverage::All;
        }
        digests.sort_by_cached_key(|digest| {
            let entry = self.get(&digest.site);
            (
                entry.is_none_or(|entry| entry.details.is_none()),
                !entry.is_some_and(Entry::is_stored),
                digest.credentials.is_none(),
            )
        });
        digests.truncate(MAX_SITES);
        digests.sort_by(|left, right| left.site.cmp(&right.site));
        Coverage::Partial
    }

    /// Notes that `apply` has dropped the answers. Otherwise the next answer of any site would hide that loss.
    pub(super) fn note_lost_answers(&mut self, at: &Circumstances) {
        if at.has_answers {
            return;
        }
        for entry in &mut self.entries {
            if let Some(details) = &mut entry.details {
                details.answered = 0;
            }
        }
    }

    /// Brings the table back within its bounds. Returns whether a forgotten site had answers.
    pub(super) fn trim(&mut self) -> bool {
        let mut depth = if self.is_shared {
            SHARED_HISTORY
        } else {
            PLAIN_HISTORY
        };
        let (mut states, mut has_absent) = (0_usize, false);
        for entry in &mut self.entries {
            entry
                .details
                .take_if(|details| **details == Details::default());
            entry.history.keep_last(depth);
            states = states.saturating_add(entry.history.count());
            has_absent |= !entry.is_stored();
        }
        while states > TOTAL_HISTORY && depth > 0 {
            depth /= 2;
            states = 0;
            for entry in &mut self.entries {
                entry.history.keep_last(depth);
                states = states.saturating_add(entry.history.count());
            }
        }
        has_absent && self.forget_absent_sites()
    }

    /// Forgets the sites that have been absent longest. Those with details go last.
    fn forget_absent_sites(&mut self) -> bool {
        self.entries.retain(|entry| !entry.is_blank());
        let mut absent = Vec::new();
        for (index, entry) in self.entries.iter().enumerate() {
            if !entry.is_stored() {
                let is_in_use = entry.is_rotating() || entry.details().group.is_some();
                let worth = (is_in_use, entry.has_settings(), entry.details.is_some());
                absent.push(((worth, entry.since), index));
            }
        }
        if absent.len() <= MAX_ABSENT_SITES {
            return false;
        }
        absent.sort_unstable();
        absent.truncate(absent.len().saturating_sub(MAX_ABSENT_SITES));
        absent.sort_unstable_by_key(|(_, index)| *index);
        let mut had_answers = false;
        for (_, index) in absent.into_iter().rev() {
            let entry = self.entries.remove(index);
            self.horizon = self.horizon.max(entry.since);
            self.forgotten_generation = self.forgotten_generation.max(entry.generation);
            let spent_until = entry.details().spent_until.unwrap_or(Version::ZERO);
            self.forgotten_refresh = self.forgotten_refresh.max(spent_until);
            had_answers |= entry.details().answered > 0;
        }
        had_answers
    }
}

impl Coverage {
    /// Refuses a request that needs all sites of the document.
    pub(super) fn require_all(self) -> Result<(), SharingRefusal> {
        Err(SharingRefusal::Invalid(match self {
            Self::All => return Ok(()),
            Self::Partial => format!(
                "a session with more than {MAX_SITES} sites cannot be changed by site: save it as a whole, or keep the \
                 sites that agents share under another name"
            ),
            Self::Encrypted => "a session that its client encrypts has only locks and reports: take the lock and save \
                                it as a whole".to_owned(),
        }))
    }
}
