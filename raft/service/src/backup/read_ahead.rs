//! Reads ahead for a caller that visits tenants in ascending order.
//!
//! Most tenants have few rows of each kind, or none. A seek for each costs far more than those rows, and more the larger
//! the state is. Here one scan serves many tenants. It does not suit large values or keys in random order.

use std::collections::HashMap;
use std::mem::{Discriminant, discriminant};

use bytes::Bytes;
use model::state::{Extent, Key, StateError, StateRead};
use parking_lot::Mutex;

/// A window has this many rows for each read that the last one has served. So a caller that skips most rows wastes few.
const ROWS_PER_HIT: usize = 4;
/// Most rows of a window.
const MAX_ROWS: usize = 256;

type Rows = Vec<(Key, Bytes)>;

/// The first rows of one kind from a key on.
struct Window {
    from: Key,
    rows: Rows,
    /// Whether no row of this kind follows.
    is_last: bool,
    hits: usize,
}

impl Window {
    /// The result of a scan, if the window has all of it.
    fn scan(&mut self, extent: Extent, from: &Key, limit: usize) -> Option<Rows> {
        let later = &self.rows[self.rows.partition_point(|(key, _)| key < from)..];
        let count = later.partition_point(|(key, _)| extent.reaches(from, key));
        let is_whole = self.is_last || count >= limit || count < later.len();
        (self.from <= *from && is_whole).then(|| {
            self.hits += 1;
            later[..count.min(limit)].to_vec()
        })
    }
}

/// A view that keeps a window of rows for each kind of key. Reads in any order get the view's own results, except
/// that a row of another shard is missing instead of an error.
pub(super) struct ReadAhead<S> {
    pub(super) view: S,
    windows: Mutex<HashMap<Discriminant<Key>, Window>>,
}

impl<S> ReadAhead<S> {
    pub(super) fn new(view: S) -> Self {
        Self {
            view,
            windows: Mutex::default(),
        }
    }
}

impl<S: StateRead> StateRead for ReadAhead<S> {
    fn get(&self, key: &Key) -> Result<Option<Bytes>, StateError> {
        let next = self.scan(key, 1)?.pop();
        Ok(next.and_then(|(found, value)| (found == *key).then_some(value)))
    }

    fn scan_within(&self, extent: Extent, from: &Key, limit: usize) -> Result<Rows, StateError> {
        let (mut windows, mut size) = (self.windows.lock(), ROWS_PER_HIT);
        if let Some(window) = windows.get_mut(&discriminant(from)) {
            if let Some(rows) = window.scan(extent, from, limit) {
                return Ok(rows);
            }
            size = (window.hits * ROWS_PER_HIT).clamp(size, MAX_ROWS);
        }
        let rows = self.view.scan(from, size)?;
        let mut window = Window {
            from: *from,
            is_last: rows.len() < size,
            rows,
            hits: 0,
        };
        let found = window.scan(extent, from, limit);
        windows.insert(discriminant(from), window);
        drop(windows);
        found.map_or_else(|| self.view.scan_within(extent, from, limit), Ok)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use model::id::TenantId;
    use model::testing::MemoryState;
    use proptest::prelude::*;

    use super::*;

    fn state(keys: impl IntoIterator<Item = Key>) -> MemoryState {
        let row = |key| (key, Bytes::from(format!("{key:?}")));
        MemoryState(keys.into_iter().map(row).collect())
    }

    fn key() -> impl Strategy<Value = Key> {
        prop_oneof![
            (0..6_u8, 0..9_u64).prop_map(|(id, number)| Key::Ledger(TenantId(id.into()), number)),
            (0..9_u8).prop_map(|id| Key::LedgerHead(TenantId(id.into()))),
            Just(Key::Head),
        ]
    }

    proptest! {
        #[test]
        fn reads_in_any_order_get_the_results_of_the_view(
            stored in prop::collection::vec(key(), 0..150),
            reads in prop::collection::vec((key(), 0..3, 0..12_usize), 0..40),
        ) {
            let ahead = ReadAhead::new(state(stored));
            for (key, way, limit) in reads {
                let read = |view: &dyn StateRead| match way {
                    0 => view.scan(&key, limit).unwrap(),
                    1 => view.scan_tenant(&key, limit).unwrap(),
                    _ => view.get(&key).unwrap().map(|value| (key, value)).into_iter().collect(),
                };
                prop_assert_eq!(read(&ahead), read(&ahead.view));
            }
        }
    }

    /// Notes how many rows each scan has read.
    struct Counted(MemoryState, RefCell<Vec<usize>>);

    impl StateRead for Counted {
        fn get(&self, key: &Key) -> Result<Option<Bytes>, StateError> {
            self.1.borrow_mut().push(1);
            self.0.get(key)
        }

        fn scan_within(&self, extent: Extent, from: &Key, most: usize) -> Result<Rows, StateError> {
            let rows = self.0.scan_within(extent, from, most)?;
            self.1.borrow_mut().push(rows.len());
            Ok(rows)
        }
    }

    #[test]
    fn small_tenants_share_scans_and_large_ones_waste_few_rows() {
        let scans = |rows: u64| {
            let tenants = || (0..1000).map(TenantId);
            let keys = tenants().flat_map(|id| (0..rows).map(move |row| Key::Ledger(id, row)));
            let ahead = ReadAhead::new(Counted(state(keys), RefCell::default()));
            for tenant in tenants() {
                ahead.get(&Key::Ledger(tenant, 0)).unwrap();
            }
            ahead.view.1.into_inner()
        };
        assert_eq!(scans(0), [0]);
        assert_eq!(scans(1), [4, 16, 64, 256, 256, 256, 148]);
        assert_eq!(scans(50), [4; 1000]);
    }
}
