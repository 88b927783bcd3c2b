//! Log entries of the state machine: how they are encoded when proposed, and how they are applied.
//!
//! An entry names the kind of its group and its format. An entry that cannot be decoded, or has a newer format than
//! this program reads, is an error and is never skipped.

#[cfg(any(test, feature = "testing"))]
use bytes::Bytes;
use model::codec;
use model::format::Format;
use model::id::TenantId;
use model::meta::{self, MetaEntry};
use model::shard::{self, Event, ShardEntry};
use model::state::{StateError, StateWrite};
use model::time::UnixMillis;

#[cfg(any(test, feature = "testing"))]
use crate::message;
#[cfg(any(test, feature = "testing"))]
use crate::types::log_id;
use crate::types::{ApplyReply, EncodedEntry, Entry, LogId, Payload, StoredMembership};

/// What applying the entries of one commit produced, besides the changes of the state.
#[derive(Default)]
pub(crate) struct Effects {
    /// One reply for each entry, in order.
    pub(crate) replies: Vec<ApplyReply>,
    pub(crate) events: Vec<Event>,
    pub(crate) active_tenants: Vec<TenantId>,
    pub(crate) log_time: UnixMillis,
    /// The last entry applied.
    pub(crate) applied: Option<LogId>,
    /// The new membership, if an entry changed it.
    pub(crate) membership: Option<StoredMembership>,
    /// The state's format after these changes.
    pub(crate) format: Format,
    /// The new shard, if the last entry has split this one.
    pub(crate) child: Option<shard::split::Child>,
}

impl Effects {
    /// Returns the apply version by which an entry is applied: that of the state's format. If the version that the
    /// entry names (`behavior`) is newer, the state takes over its format first.
    fn adopt_format(
        &mut self,
        txn: &mut impl StateWrite,
        behavior: u16,
    ) -> Result<u16, StateError> {
        let named = Format::of_apply_version(behavior);
        if named > Format::NEWEST {
            let text = format!(
                "an entry has format {named}, this program reads up to {}",
                Format::NEWEST
            );
            return Err(StateError::Io(text));
        }
        if named > self.format {
            named.store(txn);
            self.format = named;
        }
        Ok(self.format.apply_version())
    }
}

/// Applies one entry, and adds its results to `effects`.
pub(crate) fn apply_entry(
    txn: &mut impl StateWrite,
    entry: &Entry,
    effects: &mut Effects,
) -> Result<(), StateError> {
    let reply = match &entry.payload {
        Payload::Blank => ApplyReply::None,
        Payload::Membership(membership) => {
            let membership = StoredMembership::new(Some(entry.log_id), membership.clone());
            effects.membership = Some(membership);
            ApplyReply::None
        }
        Payload::Normal(data) => apply_data(txn, data, effects)?,
    };
    effects.applied = Some(entry.log_id);
    effects.replies.push(reply);
    Ok(())
}

/// The entry says whether it belongs to a shard or to the meta group.
fn apply_data(
    txn: &mut impl StateWrite,
    data: &EncodedEntry,
    effects: &mut Effects,
) -> Result<ApplyReply, StateError> {
    // A decoding error comes from the log, not from the state: another replica's state would not help.
    let entry = decode_to_apply(data);
    match entry.map_err(|error| StateError::Io(format!("entry: {error}")))? {
        GroupEntry::Shard(mut entry) => {
            entry.apply_version = effects.adopt_format(txn, entry.apply_version)?;
            let applied = shard::apply(txn, &entry)?;
            effects.log_time = effects.log_time.max(entry.log_time);
            effects.events.extend(applied.events);
            effects.child = applied.child;
            effects.active_tenants.extend(applied.active_tenants);
            Ok(ApplyReply::Shard(applied.outcomes))
        }
        GroupEntry::Meta(mut entry) => {
            entry.apply_version = effects.adopt_format(txn, entry.apply_version)?;
            let outcomes = meta::apply(txn, &entry)?;
            effects.log_time = effects.log_time.max(entry.log_time);
            Ok(ApplyReply::Meta(outcomes))
        }
    }
}

/// The blobs of an entry that has only updates are slices of it. Only their events keep them, and a group's history drops
/// those together. Other commands store blobs as they are, and a small one would keep the whole entry in memory.
fn decode_to_apply(data: &EncodedEntry) -> Result<GroupEntry, codec::CodecError> {
    let shared = codec::decode_shared(&data.0)?;
    let is_update = |command: &shard::Command| matches!(command, shard::Command::Update { .. });
    if matches!(&shared, GroupEntry::Shard(entry) if entry.commands.iter().all(is_update)) {
        Ok(shared)
    } else {
        codec::decode(&data.0)
    }
}

/// An entry for the state machine of one kind of group.
#[derive(Debug, bincode::Encode, bincode::Decode)]
pub(crate) enum GroupEntry {
    /// For a shard's group.
    Shard(ShardEntry),
    /// For the meta group.
    Meta(MetaEntry),
}

impl GroupEntry {
    /// Encodes the entry for the log.
    pub(crate) fn encode(&self) -> EncodedEntry {
        let bytes = match self {
            Self::Shard(entry) => {
                let commands = entry.commands.iter().map(shard::Command::weight);
                commands.fold(64, usize::saturating_add)
            }
            Self::Meta(_) => 1024,
        };
        EncodedEntry(codec::encode_with_capacity(self, bytes))
    }
}

/// The format that a log entry names, read without decoding the entry. Entries that openraft makes itself have the
/// oldest format.
pub(crate) fn format_of(payload: &Payload) -> Format {
    match payload {
        // The payload begins with the codec's version, the variant of `GroupEntry`, and the format number. Each takes
        // one byte while there are fewer than 251 formats.
        Payload::Normal(EncodedEntry(bytes)) => {
            let behavior = bytes.get(2).copied().unwrap_or_default();
            Format::of_apply_version(u16::from(behavior))
        }
        Payload::Blank | Payload::Membership(_) => Format::OLDEST,
    }
}

/// Applies the stored payload of a log entry to its group's state, as each replica does.
///
/// # Errors
/// When the entry cannot be decoded, or the state cannot be read.
#[cfg(any(test, feature = "testing"))]
pub fn apply_stored(state: &mut impl StateWrite, payload: Bytes) -> Result<(), StateError> {
    let payload = message::decode_payload(payload);
    let entry = Entry {
        log_id: log_id(1, 1, 1),
        payload: payload.map_err(|bad| StateError::Io(bad.to_string()))?,
    };
    let mut effects = Effects {
        format: Format::load(state)?,
        ..Effects::default()
    };
    apply_entry(state, &entry, &mut effects)
}
