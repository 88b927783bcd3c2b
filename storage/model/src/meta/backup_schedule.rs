//! What the nodes share of the scheduled backups. It changes by compare-and-swap, so one node wins each run. Since format 15.

use bincode::{Decode, Encode};

use super::{Applied, MetaOutcome};
use crate::codec::{self, Blob};
use crate::state::{self, Key, StateError, StateRead, StateWrite};

/// Most bytes of the state.
const MAX_BYTES: usize = 256 << 10;

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct ScheduleState {
    /// The number of changes so far.
    pub version: u64,
    /// JSON that only the schedulers read. Empty at first.
    pub json: Blob,
}

impl ScheduleState {
    /// The stored state.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn load(state: &impl StateRead) -> Result<Self, StateError> {
        Ok(state::load(state, &Key::BackupSchedule)?.unwrap_or_default())
    }

    /// Stores this state if it has the next version, or is a retry.
    pub(super) fn store(&self, state: &mut impl StateWrite) -> Result<Applied, StateError> {
        let stored = Self::load(state)?;
        if self.json.0.len() > MAX_BYTES {
            return Ok(Err("the state of the backups is too large"));
        }
        if stored != *self && stored.version.checked_add(1) != Some(self.version) {
            return Ok(Err("another node has changed the state of the backups"));
        }
        state.put(Key::BackupSchedule, codec::encode(self));
        Ok(Ok(MetaOutcome::Done))
    }
}

#[test]
fn of_two_changes_of_one_version_only_the_first_is_taken() {
    let mut state = crate::testing::MemoryState::default();
    let taken = [(1, "a"), (1, "b"), (1, "a"), (3, "c"), (2, "b")].map(|(version, json)| {
        ScheduleState {
            version,
            json: Blob(json.into()),
        }
        .store(&mut state)
        .unwrap()
        .is_ok()
    });
    assert_eq!(taken, [true, false, true, false, true]);
}
