//! What the invariants need to know of the rows of a shard that was split, or comes from a split.

use std::collections::BTreeMap;

use model::codec;
use model::id::TenantId;
use model::placement::SlotRange;
use model::shard::split::{SplitState, slot_of_row};
use model::shard::{Record, ReplicationCounts, TenantCounters};
use model::state::{Key, StateError, StateRead};

/// More rows of a kind than a simulated state has.
const MAX_ROWS: usize = 1 << 20;

/// The figures of one tenant in a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Live sessions.
    pub live: u64,
    /// Bytes of their documents.
    pub bytes: u64,
    /// Live sessions that have copies, and need no lease.
    pub without_lease: u64,
    /// Live sessions that have copies, and need a lease.
    pub with_lease: u64,
    /// Copies of sessions that live in other regions.
    pub replicas: u64,
}

impl Counts {
    fn add(&mut self, record: &Record) {
        if let Record::Live(live) = record {
            let is_leased = live.feed_position.map(|position| position.leased);
            self.live += 1;
            self.bytes += live.plain_bytes;
            self.without_lease += u64::from(is_leased == Some(false));
            self.with_lease += u64::from(is_leased == Some(true));
        }
        self.replicas += u64::from(matches!(record, Record::Replica(_)));
    }
}

/// See the module.
#[derive(Clone, Debug)]
pub struct SplitShard {
    /// The slots that its state names.
    pub slots: SlotRange,
    /// Whether it is still dropping the other half's rows.
    pub is_pruning: bool,
    /// A row of another slot, if it has one.
    pub foreign_row: Option<Key>,
    /// The figures that follow from the records in its own slots.
    pub counted: BTreeMap<TenantId, Counts>,
    /// The figures in its counters.
    pub stored: BTreeMap<TenantId, Counts>,
}

impl SplitShard {
    /// Reads all rows of a shard. `None` if it has the slots with which its region was founded, or no state yet.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn read(state: &impl StateRead) -> Result<Option<Self>, StateError> {
        let own = SplitState::load(state)?;
        let Some(slots) = own.slots else {
            return Ok(None);
        };
        let mut shard = Self {
            slots,
            is_pruning: own.is_pruning(),
            foreign_row: None,
            counted: BTreeMap::new(),
            stored: BTreeMap::new(),
        };
        for kind in storage::keys::first_of_kinds() {
            for (key, value) in state.scan(&kind, MAX_ROWS)? {
                if slot_of_row(&key, &value)?.is_some_and(|slot| !slots.contains(slot)) {
                    shard.foreign_row = Some(key);
                } else if let Key::Session(tenant, _) = key {
                    let record: Record = codec::decode(&value)?;
                    shard.counted.entry(tenant).or_default().add(&record);
                } else if let Key::TenantCounters(tenant) | Key::ReplicationCounts(tenant) = key {
                    shard.stored.insert(tenant, stored_counts(state, tenant)?);
                }
            }
        }
        Ok(Some(shard))
    }
}

fn stored_counts(state: &impl StateRead, tenant: TenantId) -> Result<Counts, StateError> {
    let sessions = TenantCounters::load(state, tenant)?;
    let copies = ReplicationCounts::load(state, tenant)?;
    Ok(Counts {
        live: sessions.live,
        bytes: sessions.bytes,
        without_lease: copies.without_lease,
        with_lease: copies.with_lease,
        replicas: copies.replicas,
    })
}
