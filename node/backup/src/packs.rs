//! Reads the listed sessions of a shard from its packs, each with its key. Verification and restore both read through
//! this file, so they find the same.
//!
//! A damaged pack costs only the sessions that the damage touches. Each session must have the hash that the list has
//! for its content. That hash leaves out its dates and older versions, so in a damaged pack it must also have its
//! checksum. Packs of 0.9.0 and before have no checksums.
//!
//! The backup's proof covers neither the checksums nor a damaged object. So each session from one is named as unproved.

use std::collections::BTreeSet;

use bytes::{Buf as _, Bytes};
use environment::console;
use environment::exit::Problem;
use model::backup::{Frame, content_hash};
use model::codec::Blob;
use model::id::SessionKey;
use model::shard::SessionTransfer;

use super::findings::{Findings, Unusable};
use super::keys::{KeyFile, MissingKey};
use super::lists::{Rows, SessionList, decode_entry};
use super::send::BATCH;
use super::set::{BackupSet, Group};
use super::store::{BackupStore, Condition, Object};

const DAMAGED_LIST: &str = "its list is damaged: it may be an older version, or have been deleted";
const DAMAGED_PACK: &str =
    "its pack is damaged: its dates and older versions may have been changed";

/// For each session in a pack, the [`checksum`] of its frames.
pub(crate) type Checksums = Rows<16>;

/// The checksum of a session's frames: its chunks, then the session.
pub(crate) fn checksum<'a>(frames: impl IntoIterator<Item = &'a [u8]>) -> [u8; 16] {
    let (mut hasher, mut checksum) = (blake3::Hasher::new(), [0; 16]);
    for frame in frames {
        hasher.update(frame);
    }
    hasher.finalize_xof().fill(&mut checksum);
    checksum
}

/// The name of the object with the checksums of a pack.
pub(crate) fn checksums_name(pack: &str) -> String {
    pack.replacen("data/", "sums/", 1)
}

/// A session of a backup, ready to be restored.
pub(crate) struct StoredSession {
    pub(crate) key: SessionKey,
    /// Its [`Frame::Chunk`]s.
    pub(crate) chunks: Vec<Frame>,
    /// Its [`Frame::Session`], with its wrapped key.
    pub(crate) frame: Frame,
}

/// A session as a pack has it.
struct PackedSession {
    key: SessionKey,
    chunks: Vec<Frame>,
    transfer: Box<SessionTransfer>,
    /// The bytes of each of its frames.
    encoded: Vec<Bytes>,
}

/// The unread part of a pack.
#[derive(Default)]
struct Pack {
    rest: Bytes,
    is_damaged: bool,
    /// Only of a damaged pack.
    checksums: Option<Checksums>,
}

impl Pack {
    async fn read(
        place: &BackupStore,
        object: &Object,
        findings: &mut Findings,
    ) -> Result<Self, Problem> {
        let (rest, condition) = place.salvage(object).await?;
        findings.add_object(&object.name, condition);
        let mut checksums = None;
        let is_damaged = condition == Condition::Damaged;
        if is_damaged {
            let found = place.find(&checksums_name(&object.name)).await?;
            checksums = found.map(|bytes| Checksums::salvage(&bytes));
            if checksums.is_none() {
                console::note(&format!(
                    "{} has no checksums: the content of each session in it is checked, its dates are not",
                    object.name
                ));
            }
        }
        Ok(Self {
            rest,
            is_damaged,
            checksums,
        })
    }

    /// The next frame and its bytes. After damage, a frame may begin at any byte.
    fn next_frame(&mut self) -> Option<(Frame, Bytes)> {
        while !self.rest.is_empty() {
            let mut after = self.rest.clone();
            if let Ok(Some(frame)) = Frame::read(&mut after) {
                return Some((frame, self.rest.split_to(self.rest.len() - after.len())));
            }
            self.rest.advance(1);
        }
        None
    }

    fn next_session(&mut self) -> Option<PackedSession> {
        let mut before: Vec<(Frame, Bytes)> = Vec::new();
        loop {
            let (tenant, session, transfer, bytes) = match self.next_frame()? {
                (Frame::Session(tenant, session, transfer), bytes) => {
                    (tenant, session, transfer, bytes)
                }
                other => {
                    before.push(other);
                    continue;
                }
            };
            // The chunks of a session whose own frame is damaged come before those of the next one.
            let is_own = |(frame, _): &(Frame, Bytes)| matches!(frame, Frame::Chunk(_, of, ..) if *of == session);
            let (chunks, mut encoded): (Vec<_>, Vec<_>) = before.drain(..).filter(is_own).unzip();
            encoded.push(bytes);
            let key = SessionKey::new(tenant, session);
            let is_intact = self.checksums.as_ref().is_none_or(|checksums| {
                checksums.find(key) == Some(&checksum(encoded.iter().map(|frame| &frame[..])))
            });
            if is_intact {
                return Some(PackedSession {
                    key,
                    chunks,
                    transfer,
                    encoded,
                });
            }
        }
    }
}

/// Reads the sessions of a shard, batch by batch.
pub(crate) struct PackReader<'a> {
    place: &'a BackupStore,
    list: SessionList,
    is_list_damaged: bool,
    keys: KeyFile<'a>,
    missing_key: MissingKey,
    /// The packs that are still to be read. The newest comes first, because older packs also have older versions of
    /// the same sessions.
    unread: &'a [Object],
    pack: Pack,
    /// The listed sessions that were read.
    found: BTreeSet<SessionKey>,
}

impl<'a> PackReader<'a> {
    /// Begins to read the sessions in `list`.
    pub(crate) async fn open(
        place: &'a BackupStore,
        set: &BackupSet,
        group: &'a Group,
        list: SessionList,
        findings: &mut Findings,
    ) -> Result<Self, Problem> {
        let mut keys = KeyFile::read(place, &group.group).await?;
        if keys.missing_key(set) == MissingKey::Lost {
            keys.recover(&list).await?;
        }
        if keys.differs_from_copy && keys.condition.is_intact() {
            console::note(&format!(
                "one of the two copies of {} is damaged or behind: the next backup renews it",
                keys.name
            ));
        }
        // Early releases wrote an empty file for a shard without sessions.
        if keys.condition != Condition::Missing || group.sessions > 0 {
            findings.add_object(&keys.name, keys.condition);
        }
        let is_list_damaged = findings.objects.contains(&group.list.name);
        Ok(Self {
            place,
            list,
            is_list_damaged,
            // A damaged id in the list has no key either.
            missing_key: if is_list_damaged {
                MissingKey::Lost
            } else {
                keys.missing_key(set)
            },
            keys,
            unread: &group.packs,
            pack: Pack::default(),
            found: BTreeSet::new(),
        })
    }

    /// The next sessions, of about [`BATCH`] bytes. At `None`, `findings` has all listed sessions that were in no batch.
    pub(crate) async fn next_batch(
        &mut self,
        findings: &mut Findings,
    ) -> Result<Option<Vec<StoredSession>>, Problem> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH {
            if let Some(packed) = self.pack.next_session() {
                let length: usize = packed.encoded.iter().map(Bytes::len).sum();
                if let Some(session) = self.take(packed) {
                    if self.is_list_damaged {
                        findings.unproved.insert(session.key, DAMAGED_LIST);
                    } else if self.pack.is_damaged {
                        findings.unproved.insert(session.key, DAMAGED_PACK);
                    }
                    batch.push(session);
                    bytes += length;
                }
            } else if let Some((newest, older)) = self.unread.split_last() {
                self.unread = older;
                self.pack = Pack::read(self.place, newest, findings).await?;
            } else {
                self.finish(findings);
                break;
            }
        }
        Ok((!batch.is_empty()).then_some(batch))
    }

    /// Gives a session its key. `None` if it has none, or is not the listed version.
    fn take(&mut self, packed: PackedSession) -> Option<StoredSession> {
        let (key, chunks, mut transfer) = (packed.key, packed.chunks, packed.transfer);
        let (version, hash) = decode_entry(self.list.find(key)?);
        let form = self.keys.find(key)?;
        let data = chunks.iter().filter_map(|frame| match frame {
            Frame::Chunk(.., data) => Some(data.clone()),
            _ => None,
        });
        let is_listed = version == transfer.live.version
            && hash == content_hash(key, &transfer, &data.collect::<Vec<Blob>>());
        if !is_listed || !self.found.insert(key) {
            return None;
        }
        transfer.key = Blob(form.to_vec().into());
        let frame = Frame::Session(key.tenant, key.session, transfer);
        Some(StoredSession { key, chunks, frame })
    }

    /// Adds the listed sessions that were not read to `findings`, once.
    fn finish(&mut self, findings: &mut Findings) {
        let list = std::mem::take(&mut self.list);
        let erased_before = findings.erased.len();
        for (key, _) in list.iter().filter(|(key, _)| !self.found.contains(key)) {
            if self.keys.find(key).is_some() {
                findings.add_session(key, Unusable::NoContent);
            } else if self.missing_key == MissingKey::Lost {
                findings.add_session(key, Unusable::NoKey);
            } else {
                findings.erased.push(key);
            }
        }
        let erased = findings.erased.len() - erased_before;
        if erased > 0 && self.missing_key == MissingKey::Unproved {
            console::note(&format!(
                "the erasure of {erased} sessions is NOT proved: pspd 0.9.0 or before wrote {} without a checksum, so their keys may be lost",
                self.keys.name
            ));
        }
    }
}
