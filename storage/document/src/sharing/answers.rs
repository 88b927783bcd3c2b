//! The last answers to refresh requests. An answer that the document lacks holds the only valid token, so it never
//! gives way to another one.

use std::fmt;

use primitives::codec;
use primitives::sharing::{MAX_SESSION_ANSWER_BYTES, MAX_SITE_ANSWERS, SharingRefusal};

use super::table::SiteTable;
use super::types::StoredAnswer;

/// The stored answers of a session with their sites, oldest first.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Answers(Vec<(String, StoredAnswer)>);

impl fmt::Debug for Answers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Answers({})", self.0.len())
    }
}

impl Answers {
    /// The bytes to seal.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(&self.0).into()
    }

    /// Reads the bytes of [`Self::encode`]. `None` if they are damaged.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        codec::decode(bytes).ok().map(Self)
    }

    /// Whether no site has an answer.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The answers of a site that lead to later generations, oldest first. The first ones may be gone.
    #[must_use]
    pub fn after(&self, site: &str, generation: u64) -> Vec<StoredAnswer> {
        self.of(site)
            .filter(|stored| stored.generation > generation)
            .cloned()
            .collect()
    }

    /// Removes the answers of logins that have been replaced.
    pub fn retain_current(&mut self, table: &SiteTable) {
        self.0.retain(|(site, stored)| {
            table.get(site).is_some_and(|entry| {
                let age = entry.generation.checked_sub(stored.generation);
                age.is_some_and(|age| age < entry.details().answered)
            })
        });
    }

    pub(super) fn of(&self, site: &str) -> impl Iterator<Item = &StoredAnswer> {
        self.0
            .iter()
            .filter(move |(name, _)| name == site)
            .map(|(_, stored)| stored)
    }

    /// Refuses if the answers that the document lacks leave no room for one of this size.
    pub(super) fn check_room(
        &self,
        table: &SiteTable,
        site: &str,
        size: usize,
    ) -> Result<(), SharingRefusal> {
        let unsaved = self
            .0
            .iter()
            .filter(|(site, stored)| !is_saved(table, site, stored));
        let count = unsaved.clone().filter(|(name, _)| name == site).count();
        let bytes = unsaved
            .map(|(_, stored)| stored.answer.size())
            .fold(size, usize::saturating_add);
        if count >= MAX_SITE_ANSWERS || bytes > MAX_SESSION_ANSWER_BYTES {
            return Err(SharingRefusal::Invalid(format!(
                "no room is left for an answer of `{site}`: a site keeps {MAX_SITE_ANSWERS} answers and a session \
                 {MAX_SESSION_ANSWER_BYTES} bytes of them; first save the state after the stored answers, with `generations`"
            )));
        }
        Ok(())
    }

    /// Adds an answer that has passed [`Self::check_room`], and drops the oldest saved ones that no longer fit.
    pub(super) fn push(&mut self, table: &mut SiteTable, site: &str, stored: StoredAnswer) {
        self.0.push((site.to_owned(), stored));
        if self.of(site).count() > MAX_SITE_ANSWERS
            && let Some(oldest) = self.0.iter().position(|(name, _)| name == site)
        {
            self.0.remove(oldest);
        }
        let mut bytes: usize = self.0.iter().map(|(_, stored)| stored.answer.size()).sum();
        self.0.retain(|(site, stored)| {
            let gives_way = bytes > MAX_SESSION_ANSWER_BYTES && is_saved(table, site, stored);
            if gives_way {
                bytes = bytes.saturating_sub(stored.answer.size());
            }
            !gives_way
        });
        for entry in &mut table.entries {
            if let Some(details) = &mut entry.details {
                details.answer_sizes = self
                    .of(&entry.site)
                    .map(|stored| stored.answer.size())
                    .collect();
                details.answered = details.answer_sizes.len() as u64;
            }
        }
    }
}

fn is_saved(table: &SiteTable, site: &str, stored: &StoredAnswer) -> bool {
    table
        .get(site)
        .is_none_or(|entry| stored.generation <= entry.saved_generation)
}
