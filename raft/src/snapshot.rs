//! Snapshots: checkpoints of a store, sent file by file and installed atomically.
//!
//! An interrupted transfer continues where it stopped: the receiver says which files it already has, by content hash,
//! and gets only the others. The hashes and the checksums of the checkpoint are verified before anything is installed.
//! Files that were received in part are ignored at the next start.
//!
//! | direction | message |
//! |---|---|
//! | to the follower | the stream's header: vote and manifest |
//! | back | which bytes of which files are missing |
//! | to the follower | these bytes |
//! | back | the follower's vote, when the snapshot is installed |

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use openraft::storage::RaftSnapshotBuilder;
use storage::disk::is_full;
use storage::error::TabletError;
use storage::log::GroupLog;
use storage::snapshot::{MissingPart, SnapshotManifest, SnapshotReceiver};
use storage::state::TabletStore;
use storage::state::store::Checkpoint;
use tokio::time::{sleep, timeout};

use crate::copy_pace::CopyPace;
use crate::message::{self, BadMessage, Reader, Writer};
use crate::transport::{ByteStream, ByteStreamReader, ByteStreamWriter};
use crate::types::{LeaderId, SnapshotMeta, TypeConfig, Vote};

/// A snapshot and its files.
pub(crate) type Snapshot = openraft::Snapshot<LeaderId, crate::types::Membership, SnapshotData>;

/// How many bytes of a file are read and sent at once.
const PIECE_BYTES: usize = 256 << 10;
/// Timeout of a transfer without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout of an installation.
pub(crate) const INSTALL_TIMEOUT: Duration = Duration::from_secs(300);
/// Pause before the next attempt to write a manifest on a full disk. Each attempt reads the whole checkpoint.
const SEAL_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum size of the list of missing files, and of a manifest, in bytes.
const MAX_BLOCK_BYTES: usize = 4 << 20;

/// The content of a snapshot.
#[derive(Clone, Debug)]
pub(crate) enum SnapshotData {
    /// A snapshot that this node has taken.
    Taken(Arc<storage::snapshot::Snapshot>),
    /// A snapshot that was received into the staging area of the store that installs it.
    Received(Arc<SnapshotReceiver>),
    /// Any snapshot of the store of a split's child, which has none yet. It is [taken](Self::take) when it is to be sent.
    Deferred(TabletStore),
}

impl SnapshotData {
    fn manifest(&self) -> io::Result<&SnapshotManifest> {
        match self {
            Self::Taken(taken) => Ok(taken.manifest()),
            Self::Received(received) => Ok(received.manifest()),
            Self::Deferred(_) => Err(io::Error::other("the snapshot is not taken yet")),
        }
    }

    /// Takes a deferred snapshot. Another one stays as it is.
    pub(crate) async fn take(self) -> io::Result<Self> {
        let Self::Deferred(store) = self else {
            return Ok(self);
        };
        let take = move || {
            store
                .snapshot()
                .map_or_else(|| store.checkpoint()?.seal(), Ok)
        };
        blocking(take).await.map(Self::Taken)
    }

    /// Adds the metadata that openraft needs: the last entry and the membership.
    pub(crate) fn with_meta(self) -> io::Result<Snapshot> {
        let meta = match &self.manifest()?.applied {
            Some(mark) => message::decode_applied_position(mark.clone())
                .map_err(|bad| io::Error::new(io::ErrorKind::InvalidData, bad))?,
            None => SnapshotMeta::default(),
        };
        let snapshot = self;
        Ok(Snapshot { meta, snapshot })
    }

    /// Reads all of what was received into `store`, so that damage is found before it is installed.
    pub(crate) async fn verify(self, store: TabletStore) -> io::Result<()> {
        blocking(move || match &self {
            Self::Received(received) => store.verify(received),
            Self::Taken(_) | Self::Deferred(_) => Ok(()),
        })
        .await
    }

    /// Replaces the state of `store` by this snapshot.
    pub(crate) async fn install(self, store: TabletStore) -> io::Result<()> {
        blocking(move || {
            let receiver = match self {
                Self::Received(receiver) => receiver,
                Self::Taken(taken) => Arc::new(copy(&taken, &store)?),
                Self::Deferred(_) => return Ok(()),
            };
            store.install(&receiver).map(drop)
        })
        .await
    }
}

/// Copies a snapshot that this node has taken into the staging area of `store`.
fn copy(
    from: &storage::snapshot::Snapshot,
    store: &TabletStore,
) -> Result<SnapshotReceiver, TabletError> {
    let mut receiver = store.receive(from.manifest().clone())?;
    for MissingPart {
        file,
        mut offset,
        length,
    } in receiver.missing()
    {
        let end = offset + length;
        while offset < end {
            let piece = from.read_at(file, offset, PIECE_BYTES)?;
            receiver.write_at(file, offset, &piece)?;
            offset += piece.len() as u64;
        }
    }
    Ok(receiver)
}

/// Runs storage work that blocks. On a full disk, the error has the kind `StorageFull`.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, TabletError> + Send + 'static,
) -> io::Result<T> {
    crate::blocking::blocking(work)
        .await
        .map_err(io::Error::other)?
        .map_err(|error| {
            let full = error.is_disk_full();
            let kind = if full {
                io::ErrorKind::StorageFull
            } else {
                io::ErrorKind::Other
            };
            io::Error::new(kind, error)
        })
}

/// Builds a snapshot from the checkpoint that [`Self::take`] took.
///
/// openraft stops a group whose snapshot fails. A full disk must not stop a group, so the builder waits for space.
pub(crate) struct Builder {
    /// `None` once the snapshot is built.
    checkpoint: Option<io::Result<Checkpoint>>,
    log: GroupLog,
}

impl Builder {
    /// Takes the checkpoint, on a thread for blocking work.
    pub(crate) async fn take(store: TabletStore, log: GroupLog) -> Self {
        let checkpoint = Some(blocking(move || store.checkpoint()).await);
        Self { checkpoint, log }
    }

    /// Whether the disk had no space for the checkpoint. The caller then drops this builder and makes another one
    /// later.
    pub(crate) fn is_disk_full(&self) -> bool {
        matches!(&self.checkpoint, Some(Err(error)) if is_full(error))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let mut checkpoint = self
            .checkpoint
            .take()
            .ok_or_else(|| io::Error::other("the snapshot was already built"))??;
        let taken = loop {
            let (tried, sealed) = blocking(move || {
                let sealed = checkpoint.seal();
                Ok((checkpoint, sealed))
            })
            .await?;
            match sealed {
                Ok(taken) => break taken,
                Err(error) if error.is_disk_full() && !self.log.is_closed() => {
                    tracing::warn!(%error, group = self.log.id(), "disk full: the snapshot waits for space");
                    checkpoint = tried;
                    sleep(SEAL_RETRY_INTERVAL).await;
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        };
        tracing::info!(
            group = taken.manifest().group,
            bytes = taken.manifest().total_bytes(),
            "snapshot taken"
        );
        SnapshotData::Taken(taken).with_meta()
    }
}

/// The header of a stream that transfers a snapshot.
pub(crate) struct SnapshotOffer {
    /// The leader's vote.
    pub(crate) vote: Vote,
    /// The files of the snapshot.
    pub(crate) manifest: SnapshotManifest,
}

impl SnapshotOffer {
    pub(crate) fn new(vote: Vote, data: &SnapshotData) -> io::Result<Self> {
        let manifest = data.manifest()?.clone();
        Ok(Self { vote, manifest })
    }

    pub(crate) fn encode(&self) -> Bytes {
        let manifest = self.manifest.encode();
        let mut writer = Writer::new(32 + manifest.len());
        writer.vote(&self.vote);
        writer.bytes(&manifest);
        writer.finish()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, BadMessage> {
        let mut reader = Reader::new(bytes)?;
        let (vote, manifest) = (reader.vote()?, reader.bytes()?);
        reader.end()?;
        let manifest = SnapshotManifest::decode(&manifest).map_err(|_malformed| BadMessage)?;
        Ok(Self { vote, manifest })
    }
}

fn encode_missing(missing: &[MissingPart]) -> Bytes {
    let mut writer = Writer::new(8 + missing.len() * 24);
    writer.count(missing.len());
    for part in missing {
        writer.number(part.file as u64);
        writer.number(part.offset);
        writer.number(part.length);
    }
    writer.finish()
}

fn decode_missing(bytes: Bytes) -> Result<Vec<MissingPart>, BadMessage> {
    let mut reader = Reader::new(bytes)?;
    let mut missing = Vec::new();
    for _ in 0..reader.item_count()? {
        let file = usize::try_from(reader.number()?).map_err(|_large| BadMessage)?;
        let (offset, length) = (reader.number()?, reader.number()?);
        missing.push(MissingPart {
            file,
            offset,
            length,
        });
    }
    reader.end()?;
    Ok(missing)
}

/// An error that ends a transfer. `what` is the reason.
pub(crate) fn stream_error(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, what)
}

/// Sends a snapshot over a stream that was opened with an [`SnapshotOffer`]. Returns the follower's vote after it has
/// installed the snapshot.
pub(crate) async fn send(data: &SnapshotData, stream: ByteStream) -> io::Result<Vote> {
    let SnapshotData::Taken(taken) = data else {
        return Err(stream_error("a received snapshot cannot be sent on"));
    };
    let ByteStream { writer, reader } = stream;
    let mut reader = BlockReader::new(reader);
    let sent = send_missing(taken, writer, &mut reader).await;
    let answered = match sent {
        Ok(()) => reader.block(INSTALL_TIMEOUT).await,
        Err(error) => Err(error),
    };
    // An error does not show which end caused it, so the snapshot's own files are marked to be checked for damage.
    let vote = answered.inspect_err(|_broken| taken.request_check())?;
    message::decode_vote(vote).map_err(io::Error::other)
}

/// Sends the files, or parts of them, that the other end lacks.
pub(crate) async fn send_missing(
    taken: &Arc<storage::snapshot::Snapshot>,
    mut writer: ByteStreamWriter,
    reader: &mut BlockReader,
) -> io::Result<()> {
    let missing = decode_missing(reader.block(STALL_TIMEOUT).await?).map_err(io::Error::other)?;
    for MissingPart {
        file,
        mut offset,
        length,
    } in missing
    {
        let end = offset.saturating_add(length);
        while offset < end {
            let taken = Arc::clone(taken);
            let most = usize::try_from(end - offset)
                .unwrap_or(PIECE_BYTES)
                .min(PIECE_BYTES);
            let piece = blocking(move || taken.read_at(file, offset, most)).await?;
            if piece.is_empty() {
                return Err(stream_error(
                    "the receiver asks for bytes that the snapshot does not have",
                ));
            }
            offset += piece.len() as u64;
            let sent = timeout(STALL_TIMEOUT, writer.write(piece)).await;
            sent.map_err(|_late| stream_error("the transfer makes no progress"))?
                .map_err(io::Error::other)?;
        }
    }
    writer.finish().await.map_err(io::Error::other)
}

/// Asks for the missing files of a snapshot, and receives them into the staging area of `store`. Afterwards,
/// [`confirm_installed`] uses the same stream.
pub(crate) async fn receive_files(
    manifest: SnapshotManifest,
    store: TabletStore,
    stream: &mut ByteStream,
    pace: Option<&CopyPace>,
) -> io::Result<SnapshotData> {
    let mut receiver = blocking(move || store.receive(manifest)).await?;
    let missing = receiver.missing();
    write_block(stream, encode_missing(&missing)).await?;
    let mut rest = Bytes::new();
    for MissingPart {
        file,
        mut offset,
        length,
    } in missing
    {
        let end = offset + length;
        loop {
            if rest.is_empty() && offset < end {
                let next = timeout(STALL_TIMEOUT, stream.reader.next()).await;
                let next = next.map_err(|_late| stream_error("the transfer makes no progress"))?;
                rest = next
                    .map_err(io::Error::other)?
                    .ok_or_else(|| stream_error("the transfer ended early"))?;
            }
            let left = usize::try_from(end - offset).unwrap_or(usize::MAX);
            let piece = rest.split_to(rest.len().min(left));
            let (at, taken) = (offset, piece.len() as u64);
            receiver =
                blocking(move || receiver.write_at(file, at, &piece).map(|()| receiver)).await?;
            offset += taken;
            if let Some(pace) = pace {
                pace.wait(taken).await;
            }
            // An empty file must be written once, too.
            if offset >= end {
                break;
            }
        }
    }
    Ok(SnapshotData::Received(Arc::new(receiver)))
}

/// Asks for none of the files in the manifest, and ends the transfer.
pub(crate) async fn decline_files(mut stream: ByteStream) -> io::Result<()> {
    write_block(&mut stream, encode_missing(&[])).await?;
    stream.writer.finish().await.map_err(io::Error::other)
}

/// Tells the leader that its snapshot is installed.
pub(crate) async fn confirm_installed(vote: &Vote, mut stream: ByteStream) -> io::Result<()> {
    write_block(&mut stream, message::encode_vote(vote)).await?;
    stream.writer.finish().await.map_err(io::Error::other)
}

/// Writes a block after its length, for a [`BlockReader`].
pub(crate) async fn write_block(stream: &mut ByteStream, block: Bytes) -> io::Result<()> {
    let length = u32::try_from(block.len()).map_err(io::Error::other)?;
    let mut framed = BytesMut::from(&length.to_le_bytes()[..]);
    framed.extend_from_slice(&block);
    stream
        .writer
        .write(framed.freeze())
        .await
        .map_err(io::Error::other)
}

/// Reads blocks from a stream. Each block follows its length.
pub(crate) struct BlockReader {
    reader: ByteStreamReader,
    /// Bytes that were read and not returned yet.
    rest: Bytes,
}

impl BlockReader {
    pub(crate) const fn new(reader: ByteStreamReader) -> Self {
        let rest = Bytes::new();
        Self { reader, rest }
    }

    /// The next block. `limit` is the timeout for its first bytes.
    pub(crate) async fn block(&mut self, limit: Duration) -> io::Result<Bytes> {
        let length = self.exactly(4, limit).await?;
        let length = u32::from_le_bytes(length.as_ref().try_into().map_err(io::Error::other)?);
        let length = usize::try_from(length).map_err(io::Error::other)?;
        if length > MAX_BLOCK_BYTES {
            return Err(stream_error("a block exceeds the size limit"));
        }
        self.exactly(length, STALL_TIMEOUT).await
    }

    /// The underlying reader. Fails if more was read than the blocks.
    pub(crate) fn into_reader(self) -> io::Result<ByteStreamReader> {
        match self.rest.is_empty() {
            true => Ok(self.reader),
            false => Err(stream_error(
                "the stream has unexpected bytes after a block",
            )),
        }
    }

    async fn exactly(&mut self, length: usize, limit: Duration) -> io::Result<Bytes> {
        let mut out = BytesMut::with_capacity(length);
        while out.len() < length {
            if self.rest.is_empty() {
                let next = timeout(limit, self.reader.next()).await;
                let next = next.map_err(|_late| stream_error("the transfer makes no progress"))?;
                self.rest = next
                    .map_err(io::Error::other)?
                    .ok_or_else(|| stream_error("the transfer ended early"))?;
            }
            let part = self.rest.split_to(self.rest.len().min(length - out.len()));
            out.extend_from_slice(&part);
        }
        Ok(out.freeze())
    }
}
