//! What this node remembers of the replicas that it has deleted (`host/departure/`).
//!
//! It must not be lost: like a vote, it keeps the node from contradicting itself. A node with a damaged file is rebuilt.

use std::collections::BTreeMap;
use std::io;

use bincode::{Decode, Encode};
use model::codec;
use model::id::GroupId;
use storage::disk::Disk;

use super::{NodeFiles, decode, read, write};

const DEPARTURES: &str = "departures";

/// A replica that has moved away from this node, or whose group a recovery has begun again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Departure {
    /// The term and the node of the newest leadership that the replica knew of.
    pub(crate) leadership: (u64, u64),
    /// The group's commit index, when its voters no longer included this node.
    pub(crate) index: u64,
    pub(crate) stage: DepartureStage,
}

/// How much of a replica may still be on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum DepartureStage {
    /// Any part of its log and state. It must not be opened again.
    Deleting,
    /// Old entries, in files of the log that all groups share.
    Deleted,
    /// Nothing.
    Purged,
}

impl NodeFiles {
    /// The last departure of each group that has had one. Blocks.
    ///
    /// # Errors
    /// When the file is damaged or cannot be read.
    pub(crate) fn departures(&self) -> io::Result<BTreeMap<GroupId, Departure>> {
        read_departures(&*self.disk)
    }

    /// Replaces what [`Self::departures`] returns. Blocks.
    ///
    /// # Errors
    /// When it cannot be written; the old one is still there.
    pub(crate) fn save_departures(
        &self,
        departures: &BTreeMap<GroupId, Departure>,
    ) -> io::Result<()> {
        let _writing = self.writing.lock();
        write_departures(&*self.disk, departures)
    }
}

/// [`NodeFiles::departures`] of a node that does not run.
pub(crate) fn read_departures(disk: &dyn Disk) -> io::Result<BTreeMap<GroupId, Departure>> {
    let bytes = read(disk, DEPARTURES)?;
    bytes.map_or_else(|| Ok(BTreeMap::new()), |bytes| decode(&bytes, DEPARTURES))
}

/// [`NodeFiles::save_departures`] of a node that does not run.
pub(crate) fn write_departures(
    disk: &dyn Disk,
    departures: &BTreeMap<GroupId, Departure>,
) -> io::Result<()> {
    write(disk, DEPARTURES, &codec::encode(departures))
}

/// Forgets all departures, for a node that gets a new id or gives up all other nodes. Blocks.
pub(crate) fn forget_departures(disk: &dyn Disk) -> io::Result<()> {
    match disk.remove(DEPARTURES) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| disk.sync_dir()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_has_these_bytes() {
        let departure = Departure {
            leadership: (3, 2),
            index: 77,
            stage: DepartureStage::Deleted,
        };
        let file = BTreeMap::from([(GroupId::Meta, departure)]);
        assert_eq!(codec::encode(&file)[..], [6, 1, 0, 3, 2, 77, 1]);
    }
}
