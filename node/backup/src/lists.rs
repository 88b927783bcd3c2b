//! Lists of sessions and of their keys. The rows have a fixed length and are ordered by tenant and session.

use bytes::Bytes;
use environment::exit::{Exit, Problem};
use model::id::{RequestId, SessionId, SessionKey, TenantId, Version};

use super::store::{BackupStore, Condition, Object};

/// Length of a tenant's number and a session's id.
const KEY_BYTES: usize = 20;

fn write_key(out: &mut Vec<u8>, SessionKey { tenant, session }: SessionKey) {
    out.extend_from_slice(&tenant.0.to_be_bytes());
    out.extend_from_slice(session.as_bytes());
}

fn read_key(row: &[u8]) -> Option<SessionKey> {
    let (tenant, rest) = row.split_first_chunk::<4>()?;
    let session = rest.first_chunk::<16>()?;
    Some(SessionKey::new(
        TenantId(u32::from_be_bytes(*tenant)),
        SessionId::from_bytes(*session),
    ))
}

/// Rows with tenant, session and a value of `N` bytes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rows<const N: usize>(Vec<u8>);

impl<const N: usize> Rows<N> {
    const ROW: usize = KEY_BYTES + N;

    pub(crate) const fn new() -> Self {
        Self(Vec::new())
    }

    /// Reads stored rows. `None` if they are truncated.
    pub(crate) fn read(bytes: &Bytes) -> Option<Self> {
        bytes
            .len()
            .is_multiple_of(Self::ROW)
            .then(|| Self(bytes.to_vec()))
    }

    #[expect(
        clippy::chunks_exact_to_as_chunks,
        reason = "a const argument cannot depend on `N`"
    )]
    fn whole_rows(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
        bytes.chunks_exact(Self::ROW)
    }

    /// Reads the whole rows of an object that may be damaged, and puts them in order: one wrong id would otherwise hide
    /// other rows from a search.
    pub(crate) fn salvage(bytes: &[u8]) -> Self {
        let mut rows: Vec<&[u8]> = Self::whole_rows(bytes).collect();
        rows.sort_by_key(|row| row.first_chunk::<KEY_BYTES>().copied());
        rows.dedup_by_key(|row| row.first_chunk::<KEY_BYTES>().copied());
        Self(rows.concat())
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Appends a row. It must come after all others in the order.
    pub(crate) fn push(&mut self, key: SessionKey, value: &[u8; N]) {
        write_key(&mut self.0, key);
        self.0.extend_from_slice(value);
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (SessionKey, &[u8; N])> {
        let rows = Self::whole_rows(&self.0);
        rows.filter_map(|row| Some((read_key(row)?, row.last_chunk::<N>()?)))
    }

    pub(crate) fn find(&self, key: SessionKey) -> Option<&[u8; N]> {
        let mut wanted = Vec::with_capacity(KEY_BYTES);
        write_key(&mut wanted, key);
        let (mut low, mut high) = (0, self.0.len() / Self::ROW);
        while low < high {
            let middle = usize::midpoint(low, high);
            let row = self.0.get(middle * Self::ROW..(middle + 1) * Self::ROW)?;
            match row[..KEY_BYTES].cmp(&wanted) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Greater => high = middle,
                std::cmp::Ordering::Equal => return row.last_chunk::<N>(),
            }
        }
        None
    }

    pub(crate) const fn len(&self) -> usize {
        self.0.len() / Self::ROW
    }

    /// Merges two lists. If both have a row for a session, the newer list's counts.
    pub(crate) fn merge(&self, newer: &Self) -> Self {
        let mut all = Self(Vec::with_capacity(self.0.len() + newer.0.len()));
        let mut added = newer.iter().peekable();
        for (key, value) in self.iter() {
            while let Some((other, value)) = added.next_if(|(other, _)| *other < key) {
                all.push(other, value);
            }
            let newer = added.next_if(|(other, _)| *other == key);
            all.push(key, newer.map_or(value, |(_, value)| value));
        }
        added.for_each(|(key, value)| all.push(key, value));
        all
    }

    /// All rows except those of the given sessions.
    pub(crate) fn without(&self, is_out: impl Fn(SessionKey) -> bool) -> Self {
        let mut rest = Self(Vec::with_capacity(self.0.len()));
        let rows = self.iter().filter(|(key, _)| !is_out(*key));
        rows.for_each(|(key, value)| rest.push(key, value));
        rest
    }

    pub(crate) fn into_bytes(self) -> Bytes {
        self.0.into()
    }
}

/// The sessions of a shard, each with its version (12 bytes) and the hash of its content (32 bytes).
pub(crate) type SessionList = Rows<44>;

/// Reads the list of a shard.
pub(crate) async fn read_list(place: &BackupStore, list: &Object) -> Result<SessionList, Problem> {
    let rows = SessionList::read(&place.get(list).await?);
    rows.ok_or_else(|| Problem::new(Exit::Failed, format!("{} is damaged", list.name)))
}

/// Reads what is left of the list of a shard.
pub(crate) async fn salvage_list(
    place: &BackupStore,
    list: &Object,
) -> Result<(SessionList, Condition), Problem> {
    let (bytes, condition) = place.salvage(list).await?;
    Ok((SessionList::salvage(&bytes), condition))
}

pub(crate) fn encode_entry(version: Version, hash: &[u8; 32]) -> [u8; 44] {
    let mut row = [0; 44];
    row[..4].copy_from_slice(&version.epoch.to_be_bytes());
    row[4..12].copy_from_slice(&version.revision.to_be_bytes());
    row[12..].copy_from_slice(hash);
    row
}

pub(crate) fn decode_entry(row: &[u8; 44]) -> (Version, [u8; 32]) {
    let epoch = row.first_chunk();
    let revision = row.get(4..12).and_then(<[u8]>::first_chunk);
    let version = Version {
        epoch: epoch.map_or(0, |bytes| u32::from_be_bytes(*bytes)),
        revision: revision.map_or(0, |bytes| u64::from_be_bytes(*bytes)),
    };
    (version, *row.last_chunk().expect("a row has a hash"))
}

/// The wrapped keys of sessions, or name keys of tenants. Each has 72 bytes.
pub(crate) type KeyList = Rows<72>;

/// The row for a tenant's name key. It contains the request that created the tenant, because clusters that share a
/// place can use the same tenant number.
pub(crate) const fn name_key_row(tenant: TenantId, made_by: RequestId) -> SessionKey {
    SessionKey::new(tenant, SessionId::from_bytes(made_by.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_found_by_their_session() {
        let key = |number: u8| {
            SessionKey::new(
                TenantId(u32::from(number / 10)),
                SessionId::from_bytes([number; 16]),
            )
        };
        let mut rows = SessionList::new();
        for number in (0..100).step_by(2) {
            let version = Version::new(1, u64::from(number));
            rows.push(key(number), &encode_entry(version, &[number; 32]));
        }
        let rows = SessionList::read(&rows.into_bytes()).expect("whole");
        assert_eq!(rows.iter().count(), 50);
        for number in 0..100 {
            let found = rows.find(key(number)).map(decode_entry);
            let expected = number.is_multiple_of(2);
            assert_eq!(found.is_some(), expected, "{number}");
            assert!(found.is_none_or(
                |(version, hash)| version.revision == u64::from(number) && hash == [number; 32]
            ));
        }
        assert!(SessionList::read(&Bytes::from_static(b"cut")).is_none());
    }

    #[test]
    fn a_merge_keeps_the_newer_rows() {
        let key = |number: u8| SessionKey::new(TenantId(1), SessionId::from_bytes([number; 16]));
        let rows = |numbers: &[u8], value: u8| {
            let mut rows = KeyList::new();
            for number in numbers {
                rows.push(key(*number), &[value; 72]);
            }
            rows
        };
        let both = rows(&[2, 3, 5], 1).merge(&rows(&[1, 3, 4, 6], 2));
        let both = both.without(|it| it == key(4));
        let seen: Vec<_> = both.iter().map(|(key, value)| (key, value[0])).collect();
        let expected = [(1, 2), (2, 1), (3, 2), (5, 1), (6, 2)];
        assert_eq!(seen, expected.map(|(number, value)| (key(number), value)));
        assert_eq!(both.len(), 5);
    }
}
