//! Replaces the stored bodies of a session by those of its home region. Before format 16, no older version stays.

use crate::format::Format;
use crate::id::SessionKey;
use crate::shard::retained::Retained;
use crate::shard::{Live, Record, Rejection, SessionTransfer, chunk, versions, write};
use crate::state::{StateError, StateWrite};

fn content_of(record: Option<&Record>) -> Option<&Live> {
    match record? {
        Record::Live(live) => Some(live),
        Record::Tombstone(tombstone) => tombstone.restorable.as_deref(),
        Record::Replica(copy) => Some(&copy.live),
        Record::Moved(_) | Record::Erased(_) => None,
    }
}

/// What the sender must supply before the update can replace `record`.
pub(super) fn missing(
    state: &impl StateWrite,
    key: SessionKey,
    record: Option<&Record>,
    update: &SessionTransfer,
) -> Result<Option<Rejection>, StateError> {
    if state.format() >= Format::WHOLE_FAILOVER
        && versions::lacks_good_versions(state, key, content_of(record), update)?
    {
        return Ok(Some(Rejection::GoodVersionsMissing(vec![key])));
    }
    let chunks = chunk::missing(state, key.tenant, &update.chunks())?;
    Ok((!chunks.is_empty()).then_some(Rejection::ChunksMissing(chunks)))
}

/// Stores the bodies of an update in place of those of `record`, and returns the record for the copy. The new references
/// to chunks come first, because bodies may share a chunk.
pub(super) fn replace(
    state: &mut impl StateWrite,
    key: SessionKey,
    record: Option<&Record>,
    update: &SessionTransfer,
) -> Result<Live, StateError> {
    if state.format() < Format::WHOLE_FAILOVER {
        chunk::add_references(state, update.body.chunks())?;
        remove(state, key, record)?;
        let mut live = update.live.clone();
        live.forget_slots();
        versions::put_body(state, key, &live, &update.body);
        return Ok(live);
    }
    chunk::add_references(state, &update.chunks())?;
    if let Some(Record::Tombstone(tombstone)) = record
        && let Some(retained) = Retained::of_deleted(key, tombstone)
    {
        retained.remove_deleted(state)?;
    }
    let was_home = !matches!(record, Some(Record::Replica(_)));
    versions::store_copy(state, key, content_of(record), was_home, update)
}

/// Removes the content of a session that lived here, or the body of a copy without older versions.
pub(super) fn remove(
    state: &mut impl StateWrite,
    key: SessionKey,
    record: Option<&Record>,
) -> Result<(), StateError> {
    match record {
        Some(Record::Live(live)) => write::remove_content(state, key, live),
        Some(Record::Tombstone(tombstone)) => write::remove_deleted_content(state, key, tombstone),
        Some(Record::Replica(copy)) => versions::release_body(state, key, &copy.live),
        Some(Record::Moved(_) | Record::Erased(_)) | None => Ok(()),
    }
}
