//! Copies the state of another replica to a replica whose own state is damaged.
//!
//! openraft sends a snapshot only to a follower whose log is behind. A replica with an undamaged log and vote, but a
//! damaged state, must ask for one. Any replica may send it, leader or not, because all applied entries are committed.
//! The request says how far the state must reach: up to where the receiver's own log is purged. From there on, the
//! receiver applies its own log again.
//!
//! | direction | message |
//! |---|---|
//! | to the sender | the stream's header: [`FetchRequest`] |
//! | back | the manifest |
//! | to the sender | which bytes of which files are missing |
//! | back | these bytes |
//!
//! Hashes are verified as files arrive, and each value when the state is installed. An interrupted transfer continues
//! where it stopped, as any snapshot does.

use std::io;

use bytes::Bytes;
use storage::snapshot::SnapshotManifest;
use storage::state::TabletStore;

use crate::message::{self, BadMessage, Reader, Writer};
use crate::snapshot::{
    BlockReader, INSTALL_TIMEOUT, Snapshot, SnapshotData, blocking, decline_files, receive_files,
    send_missing, stream_error, write_block,
};
use crate::transport::ByteStream;

/// A request for the state of another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FetchRequest {
    /// Index of an entry that the state must contain.
    pub(crate) at_least: u64,
    /// Requires a new snapshot, because an existing one from this sender was damaged.
    pub(crate) force_new: bool,
}

impl FetchRequest {
    pub(crate) fn encode(self) -> Bytes {
        let mut writer = Writer::new(10);
        writer.number(self.at_least);
        writer.byte(u8::from(self.force_new));
        writer.finish()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, BadMessage> {
        let mut reader = Reader::new(bytes)?;
        let (at_least, fresh) = (reader.number()?, reader.flag()?);
        reader.end()?;
        Ok(Self {
            at_least,
            force_new: fresh,
        })
    }
}

/// The index of the last entry in a state with this applied position. `None` if the state is empty or the position
/// cannot be decoded.
pub(crate) fn last_index(mark: Option<Bytes>) -> Option<u64> {
    let meta = mark.and_then(|mark| message::decode_applied_position(mark).ok())?;
    meta.last_log_id.map(|last| last.index)
}

/// Sends this store's state to the replica that asked for it.
///
/// # Errors
/// When the state does not reach as far as asked, when it cannot be read, or when the stream breaks.
pub(crate) async fn send_state(
    ask: FetchRequest,
    store: TabletStore,
    stream: ByteStream,
) -> io::Result<()> {
    let reaches = |manifest: &SnapshotManifest| {
        last_index(manifest.applied.clone()).is_some_and(|last| last >= ask.at_least)
    };
    let existing = store
        .snapshot()
        .filter(|existing| !ask.force_new && reaches(existing.manifest()));
    let taken = match existing {
        Some(existing) => existing,
        None => blocking(move || store.checkpoint()?.seal()).await?,
    };
    if !reaches(taken.manifest()) {
        return Err(stream_error(
            "this replica does not have the requested entry yet",
        ));
    }
    let mut stream = stream;
    write_block(&mut stream, taken.manifest().encode()).await?;
    let ByteStream { writer, reader } = stream;
    send_missing(&taken, writer, &mut BlockReader::new(reader)).await
}

/// Receives the state into the staging area of `store`, and does not install it.
///
/// # Errors
/// When the sender's state does not reach as far as asked, when the received files are damaged, or when the stream
/// breaks.
pub(crate) async fn fetch(
    ask: FetchRequest,
    store: TabletStore,
    stream: ByteStream,
) -> io::Result<Snapshot> {
    let ByteStream { writer, reader } = stream;
    let mut pieces = BlockReader::new(reader);
    let manifest = read_manifest(&mut pieces).await?;
    let reader = pieces.into_reader()?;
    let mut stream = ByteStream { writer, reader };
    let received: SnapshotData = receive_files(manifest, store, &mut stream, None).await?;
    let snapshot = received.with_meta()?;
    match snapshot.meta.last_log_id {
        Some(last) if last.index >= ask.at_least => Ok(snapshot),
        _ => Err(stream_error(
            "the received state ends before the requested entry",
        )),
    }
}

/// Whether the replica at the other end can send what was asked for. Transfers no files.
///
/// # Errors
/// When the stream breaks. It also breaks when the other replica is behind.
pub(crate) async fn is_available(ask: FetchRequest, stream: ByteStream) -> io::Result<bool> {
    let ByteStream { writer, reader } = stream;
    let mut pieces = BlockReader::new(reader);
    let manifest = read_manifest(&mut pieces).await?;
    let reader = pieces.into_reader()?;
    decline_files(ByteStream { writer, reader }).await?;
    Ok(last_index(manifest.applied).is_some_and(|last| last >= ask.at_least))
}

async fn read_manifest(pieces: &mut BlockReader) -> io::Result<SnapshotManifest> {
    // The sender may have to read all of its state first.
    let manifest = pieces.block(INSTALL_TIMEOUT).await?;
    SnapshotManifest::decode(&manifest).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_fixed_bytes() {
        let ask = FetchRequest {
            at_least: 258,
            force_new: true,
        };
        let bytes = ask.encode();
        assert_eq!(hex::encode(&bytes), "01020100000000000001");
        assert_eq!(FetchRequest::decode(bytes.clone()).ok(), Some(ask));
        for short in 0..bytes.len() {
            assert!(
                FetchRequest::decode(bytes.slice(..short)).is_err(),
                "{short}"
            );
        }
    }
}
