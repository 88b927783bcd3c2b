//! openraft's conformance suite, on memory and RocksDB, on the simulated and the real disk; and cases that the suite
//! does not cover.

use std::path::Path;
use std::sync::Arc;

use model::id::GroupId;
use openraft::StorageError;
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine, StorageHelper};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use storage::disk::{Disk, RealDisk, SimDisk};
use storage::log::{LogConfig, LogEngine};
use storage::state::StateEngine;

use crate::format::ClusterFormat;
use crate::log_store::LogStore;
use crate::state_machine::{Parts, StateMachine};
use crate::testing::Echo;
use crate::types::{Entry, Payload, TypeConfig, log_id};

struct Builder {
    real: bool,
    rocksdb: bool,
}

const IN_MEMORY: Builder = Builder {
    real: false,
    rocksdb: false,
};

/// What must outlive a store.
struct Guard {
    _log: LogEngine,
    _folder: tempfile::TempDir,
}

fn small() -> LogConfig {
    LogConfig {
        segment_bytes: 256 << 10,
        ..LogConfig::default()
    }
}

fn disk(real: bool, folder: &Path) -> Arc<dyn Disk> {
    if real {
        Arc::new(RealDisk::open(folder).unwrap())
    } else {
        Arc::new(SimDisk::new(1))
    }
}

impl StoreBuilder<TypeConfig, LogStore, StateMachine, Guard> for Builder {
    async fn build(&self) -> Result<(Guard, LogStore, StateMachine), StorageError<TypeConfig>> {
        let folder = tempfile::tempdir().unwrap();
        let (log, _) = LogEngine::open(disk(self.real, folder.path()), small()).unwrap();
        let engine = if self.rocksdb {
            StateEngine::rocksdb(storage::db::StateConfig::default()).unwrap()
        } else {
            StateEngine::memory()
        };
        let groups = folder.path().join("groups");
        std::fs::create_dir_all(&groups).unwrap();
        let group = GroupId::Meta;
        let format = Arc::new(ClusterFormat::open(Arc::new(SimDisk::new(2))));
        let machine = StateMachine::open(Parts {
            group,
            store: engine.open(&groups, group.to_raw()).unwrap(),
            log: log.group(group.to_raw()),
            events: Arc::new(Echo::default()),
            format: Arc::clone(&format),
            forks: Arc::default(),
        })
        .unwrap();
        let store = LogStore::new(
            log.group(group.to_raw()),
            format,
            Arc::clone(&machine.progress().traced),
        );
        let guard = Guard {
            _log: log,
            _folder: folder,
        };
        Ok((guard, store, machine))
    }
}

fn suite(builder: Builder) {
    TypeConfig::run(async move { Suite::test_all(builder).await.unwrap() });
}

#[test]
fn the_suite_passes_in_memory() {
    suite(IN_MEMORY);
}

#[test]
fn the_suite_passes_on_disk() {
    suite(Builder {
        real: true,
        rocksdb: true,
    });
}

#[test]
fn the_suite_passes_in_memory_above_a_real_disk() {
    suite(Builder {
        real: true,
        rocksdb: false,
    });
}

#[test]
fn the_suite_passes_in_rocksdb_above_a_simulated_disk() {
    suite(Builder {
        real: false,
        rocksdb: true,
    });
}

/// Applies empty entries with these indexes.
pub(super) async fn apply(
    mut machine: StateMachine,
    indexes: std::ops::RangeInclusive<u64>,
) -> StateMachine {
    let entries = indexes.map(|index| {
        let (log_id, payload) = (log_id(1, 1, index), Payload::Blank);
        Ok((Entry { log_id, payload }, None))
    });
    machine.apply(futures::stream::iter(entries)).await.unwrap();
    machine
}

/// As after a crash that the state has survived and the end of the log has not.
#[tokio::test]
async fn a_state_ahead_of_its_log_gets_a_snapshot_that_reaches_to_the_log() {
    let (_guard, mut log, machine) = IN_MEMORY.build().await.unwrap();
    let mut machine = apply(machine, 0..=5).await;
    let mut older = machine.get_snapshot_builder().await;
    older.build_snapshot().await.unwrap();
    let mut machine = apply(machine, 6..=6).await;

    for start in 0..2 {
        let mut helper = StorageHelper::new(&mut log, &mut machine).with_id(1);
        let state = helper.get_initial_state().await.unwrap();
        let newest = Some(log_id(1, 1, 6));
        assert_eq!(state.snapshot_meta.last_log_id, newest, "start {start}");
        let kept = machine.get_current_snapshot().await.unwrap().unwrap();
        assert_eq!(kept.meta.last_log_id, newest, "start {start}");
    }
}

#[tokio::test]
async fn a_snapshot_that_lacks_what_is_applied_is_not_installed() {
    let (_guard, _log, machine) = IN_MEMORY.build().await.unwrap();
    let mut machine = apply(machine, 0..=5).await;
    let older = machine.get_snapshot_builder().await.build_snapshot().await;
    let older = older.unwrap();
    let mut machine = apply(machine, 6..=9).await;
    let installed = machine.install_snapshot(&older.meta, older.snapshot).await;
    assert!(installed.is_err());
    let (applied, _) = machine.applied_state().await.unwrap();
    assert_eq!(applied, Some(log_id(1, 1, 9)));
}
