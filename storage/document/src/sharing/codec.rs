//! The stored bytes of the site table. Each write of a session reads and writes them, so the part that all sites have
//! is coded by hand. The rare details have tagged fields, to which a later format can add.

use primitives::codec;
use primitives::time::UnixMillis;

use super::entry::{Entry, Login};
use super::history::History;
use super::table::{Coverage, MAX_SITES, SiteTable};
use super::varint::{Input, push_bytes, push_number, push_version, push_word};

/// The first byte.
const LAYOUT: u8 = 1;
/// Room for the head of the table, and for an entry without history and details, in bytes.
const ENTRY_BYTES: usize = 80;

impl SiteTable {
    /// The bytes to seal.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let sizes = self
            .entries
            .iter()
            .map(|entry| entry.history.size().saturating_add(ENTRY_BYTES));
        let mut out = Vec::with_capacity(sizes.fold(ENTRY_BYTES, usize::saturating_add));
        out.extend_from_slice(&[LAYOUT, self.coverage as u8, self.is_shared.into()]);
        push_version(&mut out, self.horizon);
        push_number(&mut out, self.forgotten_generation);
        push_version(&mut out, self.forgotten_refresh);
        push_number(&mut out, self.entries.len() as u64);
        for entry in &self.entries {
            write_entry(&mut out, entry);
        }
        // A table without it has the bytes of format 16.
        if let Some(browsing) = &self.browsing {
            push_bytes(&mut out, &codec::encode(browsing));
        }
        out
    }

    /// Reads the bytes of [`Self::encode`]. `None` if they are damaged, or have a later layout.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut input = Input(bytes);
        let coverage = match (input.byte()?, input.byte()?) {
            (LAYOUT, 0) => Coverage::All,
            (LAYOUT, 1) => Coverage::Partial,
            (LAYOUT, 2) => Coverage::Encrypted,
            _ => return None,
        };
        let is_shared = input.flag()?;
        let horizon = input.version()?;
        let forgotten_generation = input.number()?;
        let forgotten_refresh = input.version()?;
        let count = input.count()?;
        let mut entries = Vec::with_capacity(count.min(MAX_SITES));
        while entries.len() < count {
            entries.push(read_entry(&mut input)?);
        }
        let browsing = if input.0.is_empty() {
            None
        } else {
            Some(codec::decode(input.bytes()?).ok()?)
        };
        input.0.is_empty().then_some(Self {
            entries,
            coverage,
            is_shared,
            horizon,
            forgotten_generation,
            forgotten_refresh,
            browsing,
        })
    }
}

fn write_entry(out: &mut Vec<u8>, entry: &Entry) {
    push_bytes(out, entry.site.as_bytes());
    push_word(out, entry.login.content);
    push_word(out, entry.login.credentials);
    push_word(out, entry.login.ends.map(|ends| ends.0));
    out.push(entry.is_short_lived.into());
    push_number(out, entry.generation);
    push_number(out, entry.saved_generation);
    push_version(out, entry.since);
    push_version(out, entry.credentials_since);
    entry.history.write(out);
    match &entry.details {
        Some(details) => push_bytes(out, &codec::encode(details)),
        None => out.push(0),
    }
}

fn read_entry(input: &mut Input<'_>) -> Option<Entry> {
    Some(Entry {
        site: str::from_utf8(input.bytes()?).ok()?.to_owned(),
        login: Login {
            content: input.word()?,
            credentials: input.word()?,
            ends: input.word()?.map(UnixMillis),
        },
        is_short_lived: input.flag()?,
        generation: input.number()?,
        saved_generation: input.number()?,
        since: input.version()?,
        credentials_since: input.version()?,
        history: History::read(input)?,
        details: match input.bytes()? {
            [] => None,
            bytes => Some(codec::decode(bytes).ok()?),
        },
    })
}
