//! Sums of the hashes of entries, by site.
//!
//! A sum does not depend on the order of its entries. Their container, such as an origin, multiplies the sum by its own
//! hash. So a container's name may follow its entries, and an origin that is listed twice equals the joined one.

use std::sync::Arc;

use primitives::time::UnixMillis;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::SiteDigest;
use super::host::{origin_hash, site_of};
use super::tokens::has_word;
use crate::field::Field;

/// Most tallies of one field that a document keeps in memory. A field with more is read again.
const MAX_CACHED: usize = 1024;

/// What a hash is of. The numbers are part of the stored hashes.
#[derive(Clone, Copy)]
pub(super) enum Seed {
    Host = 1,
    Path = 2,
    Origin = 3,
    LocalStorage = 4,
    SessionStorage = 5,
    Database = 6,
    Store = 7,
    Json = 8,
    Token = 9,
}

pub(super) fn hash(seed: Seed, bytes: &[u8]) -> u64 {
    chain(seed as u64, bytes)
}

/// The hash of `bytes` after the parts that `before` is the hash of.
pub(super) fn chain(before: u64, bytes: &[u8]) -> u64 {
    xxh3_64_with_seed(bytes, before)
}

/// The end of a credential. The later one is the greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    At(UnixMillis),
    Unknown,
}

/// The sums of some entries.
#[derive(Clone, Copy, Default)]
pub(super) struct Tally {
    has_content: bool,
    content: u64,
    credentials: u64,
    /// See [`SiteDigest::credential_bits`].
    credential_bits: u64,
    /// The part of `credentials` that is named like a refresh token.
    refresh_tokens: u64,
    /// The latest end of the credentials; `None` without credentials.
    pub(super) end: Option<End>,
}

impl Tally {
    /// The sum of the entries; `None` without entries.
    pub(super) fn content(self) -> Option<u64> {
        self.has_content.then_some(self.content)
    }

    pub(super) const fn add_content(&mut self, hash: u64) {
        self.has_content = true;
        self.content = self.content.wrapping_add(hash);
    }

    pub(super) fn add_credential(&mut self, hash: u64, end: End) {
        self.credentials = self.credentials.wrapping_add(hash);
        self.credential_bits |= 1 << (hash % 64);
        self.end = self.end.max(Some(end));
    }

    /// These credentials as those that are stored under this name.
    pub(super) fn named(mut self, name: &[u8]) -> Self {
        if self.end.is_some() && has_word(name, "refresh") {
            self.refresh_tokens = self.credentials;
        }
        self
    }

    pub(super) fn add(&mut self, other: Self) {
        self.refresh_tokens = self.refresh_tokens.wrapping_add(other.refresh_tokens);
        self.has_content |= other.has_content;
        self.content = self.content.wrapping_add(other.content);
        self.credentials = self.credentials.wrapping_add(other.credentials);
        self.credential_bits |= other.credential_bits;
        self.end = self.end.max(other.end);
    }

    /// These entries in the container with this hash. An odd factor keeps different sums different.
    pub(super) const fn within(mut self, container: u64) -> Self {
        self.content = self.content.wrapping_mul(container | 1);
        self.credentials = self.credentials.wrapping_mul(container | 1);
        self
    }
}

/// Tallies with their sites. A site can have several.
#[derive(Clone, Default)]
pub(crate) struct Tallies(Vec<(String, Tally)>);

impl Tallies {
    pub(super) fn push(&mut self, site: String, tally: Tally) {
        self.0.push((site, tally));
    }

    /// Adds the entries of an origin, if it has entries and a site.
    pub(super) fn push_origin(&mut self, origin: &str, tally: Tally) {
        if tally.has_content
            && let Some(site) = site_of(origin)
        {
            self.push(site, tally.within(origin_hash(origin)));
        }
    }

    pub(super) fn append(&mut self, mut other: Self) {
        self.0.append(&mut other.0);
    }

    /// The value for a [`TallyCache`].
    pub(crate) fn into_cached(self) -> Option<Arc<Self>> {
        (1..=MAX_CACHED)
            .contains(&self.0.len())
            .then(|| Arc::new(self))
    }

    pub(super) fn into_digests(mut self) -> Vec<SiteDigest> {
        self.0
            .sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        self.0.dedup_by(|(site, tally), (kept_site, kept)| {
            let is_same = site == kept_site;
            if is_same {
                kept.add(*tally);
            }
            is_same
        });
        let digest = |(site, tally): (String, Tally)| SiteDigest {
            site,
            content: tally.content,
            credentials: tally.end.map(|_end| tally.credentials),
            credential_bits: tally.credential_bits,
            refresh_tokens: (tally.refresh_tokens != 0).then_some(tally.refresh_tokens),
            ends: match tally.end {
                Some(End::At(time)) => Some(time),
                Some(End::Unknown) | None => None,
            },
        };
        self.0.into_iter().map(digest).collect()
    }
}

/// The tallies that the parse of a body has found. They follow from the sections, so they are neither stored nor compared.
#[derive(Clone, Default)]
pub(crate) struct TallyCache {
    cookies: Option<Arc<Tallies>>,
    origins: Option<Arc<Tallies>>,
}

impl TallyCache {
    pub(crate) fn get(&self, field: Field) -> Option<&Arc<Tallies>> {
        if field == Field::Cookies {
            self.cookies.as_ref()
        } else if field == Field::Origins {
            self.origins.as_ref()
        } else {
            None
        }
    }

    pub(crate) fn set(&mut self, field: Field, tallies: Option<Arc<Tallies>>) {
        if field == Field::Cookies {
            self.cookies = tallies;
        } else if field == Field::Origins {
            self.origins = tallies;
        }
    }
}

impl PartialEq for TallyCache {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl Eq for TallyCache {}
