//! Reads a shard for a backup. What was written since the last backup is stored, the rest is only listed.

use std::collections::BTreeMap;

use http::Method;
use model::backup::{Frame, content_hash};
use model::codec::Blob;
use model::id::{SessionKey, Version};
use model::placement::SlotRange;
use model::shard::Location;

use super::frames::Frames;
use super::keys::{KeyChanges, wrapped_key};
use super::lists::{SessionList, decode_entry, encode_entry, salvage_list};
use super::packs::{Checksums, checksum, checksums_name};
use super::set::{ContentHash, Group};
use super::source::{Shard, SourceCluster};
use super::store::{BackupStore, Object};
use super::walk::Selection;
use client::Call;
use environment::exit::{Exit, Problem};

/// The size of a pack, in bytes, from which it is stored.
const PACK: usize = 64 << 20;
/// Sessions that moved here since the last backup are requested one by one. If there are more than this, the whole
/// shard is read again.
const MAX_MOVED_IN_SESSIONS: usize = 100_000;

/// A shard that is being read.
pub(crate) struct ShardReader<'a> {
    place: &'a BackupStore,
    /// The name of the new backup.
    set: &'a str,
    /// The shard in the last backup, or the one from which it was split off since.
    base: Option<(Group, SessionList)>,
    /// The log time of the state, in milliseconds since 1970.
    at: u64,
    /// The sessions that live in the shard.
    pub(crate) list: SessionList,
    /// New and destroyed keys.
    pub(crate) change: KeyChanges,
    /// What the shard knows of sessions that do not live there.
    pub(crate) locations: BTreeMap<SessionKey, Location>,
    /// Sessions that were not written since the last backup, but are not in it in this version: they have moved here.
    pub(crate) new: BTreeMap<SessionKey, Version>,
    /// Frames that are not stored yet.
    pack: Vec<u8>,
    /// The checksums of the sessions in `pack`.
    checksums: Checksums,
    /// The stored packs, the oldest first.
    pub(crate) packs: Vec<Object>,
    /// As in [`Group::pack_slots`].
    pack_slots: Option<u16>,
}

impl<'a> ShardReader<'a> {
    /// Begins to read a shard, with the last backup as the base, unless its list is damaged or is that of another shard
    /// without a session of this one.
    pub(crate) async fn new(
        place: &'a BackupStore,
        set: &'a str,
        shard: &Shard,
        base: Option<&Group>,
    ) -> Result<Self, Problem> {
        let base = match base {
            None => None,
            Some(group) => {
                let (list, condition) = salvage_list(place, &group.list).await?;
                let is_useful = group.group == shard.name()
                    || (list.iter()).any(|(key, _)| shard.slots.contains(key.session.slot()));
                (condition.is_intact() && is_useful).then(|| (group.clone(), list))
            }
        };
        let packs = base.as_ref().map(|(base, _)| base.packs.clone());
        let packs = packs.unwrap_or_default();
        Ok(Self {
            pack_slots: base.as_ref().and_then(|(base, _)| base.pack_slots),
            base,
            ..Self::with_packs(place, set, packs)
        })
    }

    /// Begins to read a shard of which these packs are stored already.
    pub(crate) fn with_packs(place: &'a BackupStore, set: &'a str, packs: Vec<Object>) -> Self {
        Self {
            place,
            set,
            base: None,
            at: 0,
            list: SessionList::new(),
            change: KeyChanges::default(),
            locations: BTreeMap::new(),
            new: BTreeMap::new(),
            pack: Vec::new(),
            checksums: Checksums::new(),
            packs,
            pack_slots: None,
        }
    }

    /// Reads the whole shard from a replica, and which sessions have left it since a time in milliseconds. Returns
    /// the slots that it had, and whether the last backup has everything that did not change.
    pub(crate) async fn read(
        &mut self,
        source: &SourceCluster<'_>,
        shard: &Shard,
        moved_since: Option<u64>,
    ) -> Result<(SlotRange, bool), Problem> {
        // A later write in the same millisecond is noticed by its version, which the last backup does not have.
        let since = self
            .base
            .as_ref()
            .map(|(base, _)| base.at.saturating_add(1));
        let path = format!("/admin/v1/backup/{}", shard.name());
        let path = match (since, moved_since) {
            (None, None) => path,
            (Some(since), None) => format!("{path}?since={since}"),
            (since, Some(moved)) => {
                format!("{path}?since={}&moved={moved}", since.unwrap_or(0))
            }
        };
        let call = Call::new(Method::GET, &path);
        let (slots, frames) = source.export_sessions(shard, &call).await?;
        if self.packs.is_empty() {
            self.pack_slots = (slots != shard.founding_slots()).then_some(slots.width());
        }
        self.take(frames, shard.name()).await?;
        let is_known = match moved_since {
            Some(_) => self.new.len() <= MAX_MOVED_IN_SESSIONS,
            None => self.new.is_empty(),
        };
        Ok((slots, is_known))
    }

    /// Reads only these sessions, into the packs of `group`. For those that do not live there, the shards tell what they
    /// know.
    pub(crate) async fn read_only(
        &mut self,
        mut selection: Selection<'_>,
        group: &str,
    ) -> Result<(), Problem> {
        while let Some(frames) = selection.next_export().await? {
            let (list, keys) = (
                std::mem::take(&mut self.list),
                std::mem::take(&mut self.change.keys),
            );
            self.take(frames, group).await?;
            self.list = list.merge(&self.list);
            self.change.keys = keys.merge(&self.change.keys);
        }
        Ok(())
    }

    /// Reads an export to its end.
    async fn take(&mut self, mut frames: Frames, group: &str) -> Result<(), Problem> {
        let mut chunks: Vec<Blob> = Vec::new();
        // Where the frames of the next session begin in the pack.
        let mut start = self.pack.len();
        loop {
            let frame = frames.next().await?;
            match &frame {
                Frame::LogTime(at) => self.at = at.0,
                Frame::Chunk(.., data) => {
                    chunks.push(data.clone());
                    frame.write(&mut self.pack);
                }
                Frame::Session(tenant, session, arrival) => {
                    let key = SessionKey::new(*tenant, *session);
                    let hash = content_hash(key, arrival, &std::mem::take(&mut chunks));
                    self.list
                        .push(key, &encode_entry(arrival.live.version, &hash));
                    frame.write(&mut self.pack);
                    self.checksums.push(key, &checksum([&self.pack[start..]]));
                    if self.pack.len() >= PACK {
                        self.store_pack(group).await?;
                    }
                    start = self.pack.len();
                }
                Frame::Unchanged(tenant, session, version) => {
                    let key = SessionKey::new(*tenant, *session);
                    let known = self.base.as_ref().and_then(|(_, list)| list.find(key));
                    match known.filter(|row| decode_entry(row).0 == *version) {
                        Some(row) => self.list.push(key, row),
                        None => drop(self.new.insert(key, *version)),
                    }
                }
                Frame::Key(tenant, session, form) => {
                    self.change
                        .keys
                        .push(SessionKey::new(*tenant, *session), wrapped_key(form)?);
                }
                Frame::Erased(tenant, session) => {
                    self.change
                        .erased
                        .insert(SessionKey::new(*tenant, *session));
                }
                Frame::Located(tenant, session, known) => {
                    self.locations
                        .insert(SessionKey::new(*tenant, *session), *known);
                }
                Frame::End(_) => return Ok(()),
                Frame::Plans(_)
                | Frame::Tenant(_)
                | Frame::ApiKey(..)
                | Frame::NameKey(..)
                | Frame::RestoreWebhooks(..)
                | Frame::RemovedRegion(_)
                | Frame::Overwrite
                | Frame::Force
                | Frame::ResolveLoss(_)
                | Frame::Slots(_)
                | Frame::ChunkHash(..)
                | Frame::Ledger(..)
                | Frame::TenantBeforeLedger(..)
                | Frame::RestoreLedger(..) => {
                    return Err(Problem::new(Exit::Failed, "a shard has no tenants"));
                }
            }
        }
    }

    async fn store_pack(&mut self, group: &str) -> Result<(), Problem> {
        if self.pack.is_empty() {
            return Ok(());
        }
        let name = format!("data/{}/{group}-{}", self.set, self.packs.len());
        let checksums = std::mem::take(&mut self.checksums).into_bytes();
        self.place.put(&checksums_name(&name), checksums).await?;
        let pack = std::mem::take(&mut self.pack);
        self.packs.push(self.place.put(&name, pack.into()).await?);
        Ok(())
    }

    /// Stores the last pack. Returns all packs of the shard.
    pub(crate) async fn finish_packs(mut self, group: &str) -> Result<Vec<Object>, Problem> {
        self.store_pack(group).await?;
        Ok(self.packs)
    }

    /// Stores the last pack and the list.
    pub(crate) async fn finish(mut self, group: &str) -> Result<Group, Problem> {
        self.store_pack(group).await?;
        let mut ended = Group {
            group: group.to_owned(),
            at: self.at,
            sessions: 0,
            list: Object::default(),
            packs: self.packs,
            pack_slots: self.pack_slots,
            content: String::new(),
            ledgers: None,
        };
        ended.store_list(self.place, self.set, self.list).await?;
        Ok(ended)
    }
}

impl Group {
    /// Stores the list of the shard, in the place of an earlier one of this backup.
    pub(crate) async fn store_list(
        &mut self,
        place: &BackupStore,
        set: &str,
        list: SessionList,
    ) -> Result<(), Problem> {
        (self.sessions, self.content) = (list.len() as u64, ContentHash::of(&list).text());
        let name = format!("lists/{set}/{}", self.group);
        self.list = place.put(&name, list.into_bytes()).await?;
        Ok(())
    }
}
