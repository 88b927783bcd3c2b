//! Computes the index tokens by which a tenant's sessions are found in a shard ([`model::shard::IndexToken`]).
//!
//! A token is the beginning of a keyed BLAKE3 hash. The key is random and belongs to one tenant in one shard. A disk
//! without keys shows which of a tenant's sessions have a text in common, and not which text. The index key is stored
//! and wrapped like the keys of sessions.
//!
//! Searches need ranges of tokens. So the disk also shows how long a beginning two names have in common, about how long
//! a name is, which logins are empty, and the hours in which logins end.

use std::ops::RangeInclusive;

use document::sharing::{Health, SiteTable};
use document::{Summary, fold_case};
use model::id::{SessionKey, TenantId};
use model::name::SessionName;
use model::shard::{EXPIRED, INDEX_KEY_ID, IndexToken, NameToken, SITES_INDEXED, TenantKeys};
use model::state::{Key, StateRead};
use model::time::UnixMillis;

use crate::encryption::content::ContentError;
use crate::encryption::keys::{KeyRing, SealingKey};
use crate::encryption::secret::Secret;

/// The kind of a text, as the first byte of the hashed input. So a name never finds a tag.
const NAME: u8 = 1;
const TAG: u8 = 2;
const UNIQUE_NAME: u8 = 3;
const SITE: u8 = 4;
const HEALTH: u8 = 5;
const PLACEHOLDER_KEY: u8 = 6;
const NAME_HEAD: u8 = 7;
const NAME_BYTE: u8 = 8;

/// A name has a token for each chunk of so many bytes. The token's first bytes are a hash of the chunks before it.
const CHUNK_BYTES: usize = 5;
const HEAD_BYTES: usize = size_of::<IndexToken>() - CHUNK_BYTES;
/// The index has so many bytes of a name. A search compares the rest.
const MAX_PREFIX_BYTES: usize = 12 * CHUNK_BYTES;
/// The first bytes of the tokens of [`of_end`], which sort before [`MORE_SITES`].
const END: [u8; 4] = *b"\xffend";

/// The token of the sessions with one of [`SiteTable::ends`] in this hour. A later hour has a greater token.
pub(crate) fn of_end(end: UnixMillis) -> IndexToken {
    let mut token = (end.0 / 3_600_000).min(u32::MAX.into()).to_be_bytes();
    token[..END.len()].copy_from_slice(&END);
    token
}

/// The token of the sessions with more sites than their table has. Each filter by site or health opens their documents.
pub(crate) const MORE_SITES: IndexToken = *b"\xffmore\xff\xff\xff";

/// The token of the named sessions that are empty or have lost a site. It sorts before [`EXPIRED`], because a search
/// reads the two in that order.
pub(crate) const EMPTIED: IndexToken = *b"\xffemptied";

/// Most tokens that a session keeps for sites and healths that it no longer has.
const MAX_OUTDATED_TOKENS: usize = 4;

/// Adds the `former` tokens that the sorted `tokens` lack, if they are few. Sites of third parties come and go between
/// saves, and each change would write a row on every replica. Lists check each session that a token finds.
pub(crate) fn keep_outdated(tokens: &mut Vec<IndexToken>, mut former: Vec<IndexToken>) {
    former.retain(|token| {
        ![MORE_SITES, EMPTIED, EXPIRED].contains(token)
            && !token.starts_with(&END)
            && tokens.binary_search(token).is_err()
    });
    if former.len() <= MAX_OUTDATED_TOKENS {
        tokens.append(&mut former);
        tokens.sort_unstable();
    }
}

/// Computes a tenant's index tokens in one shard.
pub(crate) struct IndexTokenizer(pub(crate) Secret);

impl IndexTokenizer {
    /// Loads the tenant's index key. `None` if the tenant never had a session in this shard.
    pub(crate) fn load(
        state: &impl StateRead,
        ring: &KeyRing,
        tenant: TenantId,
    ) -> Result<Option<Self>, ContentError> {
        let Some(form) = state.get(&Key::WrappedKey(tenant, INDEX_KEY_ID))? else {
            return Ok(None);
        };
        let known = ring.opened_keys.lock().find(&form);
        if let Some(key) = known {
            return Ok(Some(Self(key)));
        }
        let keys = TenantKeys::load(state, tenant)?;
        let SealingKey(key) =
            ring.open_session_key(&keys, SessionKey::new(tenant, INDEX_KEY_ID), &form)?;
        ring.opened_keys.lock().keep(&form, &key);
        Ok(Some(Self(key)))
    }

    fn token<const BYTES: usize>(&self, what: u8, text: impl AsRef<[u8]>) -> [u8; BYTES] {
        let mut hasher = blake3::Hasher::new_keyed(self.0.bytes());
        hasher.update(&[what]).update(text.as_ref());
        let mut token = [0; BYTES];
        hasher.finalize_xof().fill(&mut token);
        token
    }

    /// The token of a name.
    pub(crate) fn of_name(&self, name: &str) -> IndexToken {
        self.token(NAME, name)
    }

    /// The token under which a name's binding is stored.
    pub(crate) fn of_unique_name(&self, name: &SessionName) -> NameToken {
        self.token(UNIQUE_NAME, name.as_str())
    }

    /// The token of the last chunk of `text`, filled up with `fill`.
    fn of_chunk(&self, text: &[u8], fill: u8) -> IndexToken {
        let head = text.len().saturating_sub(1) / CHUNK_BYTES * CHUNK_BYTES;
        let mut token = [fill; 8];
        token[..HEAD_BYTES].copy_from_slice(&self.token::<HEAD_BYTES>(NAME_HEAD, &text[..head]));
        for (place, at) in token[HEAD_BYTES..].iter_mut().zip(head..text.len()) {
            *place = self.permute(&text[..at], text[at]);
        }
        token
    }

    /// A keyed permutation of bytes, another one after each text: a Feistel network whose eight round functions are tables
    /// from the hash. With a plain hash, a rare beginning could share its range with a frequent one.
    fn permute(&self, before: &[u8], byte: u8) -> u8 {
        let (mut left, mut right) = (byte >> 4, byte & 15);
        for table in self.token::<64>(NAME_BYTE, before).as_chunks::<8>().0 {
            let entry = table[usize::from(right / 2)] >> (right % 2 * 4);
            (left, right) = (right, left ^ (entry & 15));
        }
        (left << 4) | right
    }

    /// The range in which each name with this beginning has a token. The text is as [`fold_case`] writes it.
    pub(crate) fn of_prefix(&self, prefix: &str) -> RangeInclusive<IndexToken> {
        let text = &prefix.as_bytes()[..prefix.len().min(MAX_PREFIX_BYTES)];
        self.of_chunk(text, 0)..=self.of_chunk(text, u8::MAX)
    }

    /// The tokens by which [`Self::of_prefix`] finds a name.
    fn of_chunks(&self, name: &str) -> impl Iterator<Item = IndexToken> {
        let mut text = fold_case(name).into_bytes();
        text.resize(
            text.len()
                .next_multiple_of(CHUNK_BYTES)
                .min(MAX_PREFIX_BYTES),
            0,
        );
        let ends = (CHUNK_BYTES..=text.len()).step_by(CHUNK_BYTES);
        ends.map(move |end| self.of_chunk(&text[..end], 0))
    }

    /// The token of a tag.
    pub(crate) fn of_tag(&self, tag: &str) -> IndexToken {
        self.token(TAG, tag)
    }

    /// The token of a site.
    pub(crate) fn of_site(&self, site: &str) -> IndexToken {
        self.token(SITE, site)
    }

    /// The token of the sessions in which a site can have this health before their next change.
    pub(crate) fn of_health(&self, health: Health) -> IndexToken {
        self.token(HEALTH, health.as_str())
    }

    /// The key that seals the holders of the tenant's placeholders in this shard.
    pub(crate) fn placeholder_key(&self) -> SealingKey {
        SealingKey(Secret::new(self.token(PLACEHOLDER_KEY, "")))
    }

    /// All tokens of a session, each once. With a table, even an empty one, its sites count as indexed.
    pub(crate) fn of(&self, summary: &Summary, table: Option<&SiteTable>) -> Vec<IndexToken> {
        let tags = summary.tags.iter().map(|tag| self.of_tag(tag));
        let mut index_tokens: Vec<IndexToken> = tags.chain([self.of_name(&summary.name)]).collect();
        if let Some(table) = table {
            index_tokens.push(SITES_INDEXED);
            // Not the label: any write may change it.
            if let Some(name) = &summary.unique_name {
                index_tokens.extend(self.of_chunks(name.as_str()));
                index_tokens.extend(table.may_be_unusable().then_some(EMPTIED));
            }
            index_tokens.extend(table.ends().map(of_end));
            index_tokens.extend(table.is_partial().then_some(MORE_SITES));
            index_tokens.extend(table.sites().map(|site| self.of_site(site)));
            index_tokens.extend(table.possible_health().map(|health| self.of_health(health)));
        }
        index_tokens.sort_unstable();
        index_tokens.dedup();
        index_tokens
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_in_the_range_of_each_of_its_beginnings_and_of_no_other() {
        let tokenizer = IndexTokenizer(Secret::new([7; 32]));
        let name = "shop.eu.buyer+7@example.com";
        let tokens: Vec<IndexToken> = tokenizer.of_chunks(&name.to_uppercase()).collect();
        for length in 0..name.len() {
            for last in ' '..='~' {
                let prefix = format!("{}{last}", &name[..length]);
                let range = tokenizer.of_prefix(&prefix);
                assert_eq!(
                    tokens.iter().any(|token| range.contains(token)),
                    name.starts_with(&prefix),
                    "{prefix}"
                );
            }
        }
    }

    #[test]
    fn a_token_is_of_one_text_of_one_kind_under_one_key() {
        let one = IndexTokenizer(Secret::random());
        let two = IndexTokenizer(Secret::random());
        assert_eq!(one.of_tag("a"), one.of_tag("a"));
        assert_ne!(one.of_tag("a"), one.of_tag("b"));
        assert_ne!(one.of_tag("a"), one.of_name("a"));
        assert_ne!(one.of_tag("a"), two.of_tag("a"));
        let summary = Summary {
            tags: ["a", "b", "a"].map(str::to_owned).into(),
            ..Summary::default()
        };
        assert_eq!(one.of(&summary, None).len(), 3);
    }
}
