//! What all tablets of a process share (a memory budget and a few threads), and the RocksDB options of each tablet.
//!
//! - All tablets together stay within about `memory_bytes`. Their write buffers have up to an eighth of it (but
//!   512 KiB each at least), their value caches as much. Block cache and memtables share the rest.
//! - The number of open files of a tablet is limited.
//! - RocksDB's write-ahead log is off, because the Raft log replays what a crash undoes.
//! - Values from [`MIN_BLOB_BYTES`] are stored in blob files, so compactions do not copy them with the keys. They are
//!   not compressed there: session bodies are encrypted and do not shrink. Nor are they cached: the service has
//!   the opened documents, and the kernel the files. A third copy would displace records.
//! - Checksums do without SSE 4.2, which would save 6 % of a write of 64 KiB: RocksDB chooses when it is compiled, and some
//!   virtual processors lack it.

use std::path::Path;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rocksdb::{
    BlockBasedOptions, Cache, DBCompressionType, Env, LogLevel, Options, WriteBufferManager,
    WriteOptions,
};

use crate::db::shared_memory::{MAX_USABLE_BYTES, SharedMemory};
use crate::error::TabletError;
use crate::state::flush::CommitCounter;

/// Values from this size, in bytes, are stored in blob files.
pub const MIN_BLOB_BYTES: u64 = 2048;

const BLOB_FILE_BYTES: u64 = 64 * 1024 * 1024;
/// A compaction moves live values out of the oldest quarter of the blob files. A larger part would copy older versions
/// of large documents just before they are deleted.
pub(super) const BLOB_GC_AGE: f64 = 0.25;
const TABLE_FILE_BYTES: u64 = 16 * 1024 * 1024;
const BLOCK_BYTES: usize = 8 * 1024;
const INFO_LOG_BYTES: usize = 1024 * 1024;
/// Maximum number of open files of a copy that is read once from start to end.
const COLD_FILES: i32 = 16;
/// Bits of the Bloom filters for each key.
const BLOOM_BITS: f64 = 10.0;

/// Settings for the state of all replicas of a process.
#[derive(Clone, Copy, Debug)]
pub struct StateConfig {
    /// Bytes for the caches, write buffers and memtables of all tablets together.
    pub memory_bytes: usize,
    /// Bytes of one tablet's memtable before it is flushed. All memtables together use at most three eighths of
    /// `memory_bytes`.
    pub memtable_bytes: usize,
    /// Threads for the compactions of all tablets together; flushes have one more.
    pub compaction_threads: u8,
    /// Maximum number of open files of one tablet.
    pub max_open_files: u16,
}

impl Default for StateConfig {
    fn default() -> Self {
        Self {
            memory_bytes: 128 * 1024 * 1024,
            memtable_bytes: 8 * 1024 * 1024,
            compaction_threads: 2,
            max_open_files: 128,
        }
    }
}

/// Statistics of what all tablets share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EngineStats {
    /// Bytes in the cache, memtables included.
    pub cache_bytes: u64,
    /// Bytes of the cache that are in use and cannot be evicted.
    pub cache_pinned_bytes: u64,
    /// The bytes that all tablets may use. The cache has three quarters of them or more.
    pub cache_limit_bytes: u64,
    /// Bytes in memtables.
    pub memtable_bytes: u64,
    /// Bytes that memtables may hold before tablets are flushed early.
    pub memtable_limit_bytes: u64,
}

/// What all tablets of a process share. Each process has one.
pub struct RocksEngine {
    config: StateConfig,
    cache: Cache,
    memtables: WriteBufferManager,
    env: Env,
    pub(crate) commit_counter: CommitCounter,
    pub(super) value_caches: SharedMemory,
    pub(super) write_buffers: SharedMemory,
    /// The directories of open databases.
    in_use: Mutex<Vec<Weak<Path>>>,
    /// Held while the directory of a group is created, empty or by a fork.
    pub(super) creating: Mutex<()>,
}

impl std::fmt::Debug for RocksEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RocksEngine")
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}

impl RocksEngine {
    /// Creates the shared caches and threads. Opens no database.
    ///
    /// # Errors
    /// When RocksDB cannot start its threads.
    pub fn new(config: StateConfig) -> Result<Self, TabletError> {
        let values = config.memory_bytes / 8;
        let buffers = values.min(MAX_USABLE_BYTES);
        let cache = Cache::new_lru_cache(config.memory_bytes - values - buffers);
        let memtables = WriteBufferManager::new_write_buffer_manager_with_cache(
            config.memory_bytes / 8 * 3,
            false,
            cache.clone(),
        );
        let mut env = Env::new().map_err(|e| TabletError::rocksdb("start of threads", &e))?;
        env.set_low_priority_background_threads(i32::from(config.compaction_threads.max(1)));
        env.set_high_priority_background_threads(1);
        // Compactions run at low CPU priority, behind requests. Flushes keep the normal priority, because commits wait
        // for them.
        env.lower_thread_pool_cpu_priority();
        Ok(Self {
            config,
            cache,
            memtables,
            env,
            commit_counter: CommitCounter::default(),
            value_caches: SharedMemory::new(values),
            write_buffers: SharedMemory::new(buffers),
            in_use: Mutex::default(),
            creating: Mutex::default(),
        })
    }

    /// Marks the directory of a database as in use, until the result is dropped.
    pub(super) fn mark_in_use(&self, path: &Path) -> Arc<Path> {
        let mark = Arc::from(path);
        let mut in_use = self.in_use.lock();
        in_use.retain(|known| known.strong_count() > 0);
        in_use.push(Arc::downgrade(&mark));
        mark
    }

    /// Whether a database of a group is open: its tablet, an earlier one that a reader still has, or a scrub's copy.
    pub(crate) fn is_in_use(&self, groups: &Path, group: u32) -> bool {
        let directory = groups.join(format!("{group:08x}"));
        let in_use = self.in_use.lock();
        let mut open = in_use.iter().filter_map(Weak::upgrade);
        open.any(|path| path.starts_with(&directory))
    }

    /// Statistics for operators.
    #[must_use]
    pub fn stats(&self) -> EngineStats {
        EngineStats {
            cache_bytes: wide(self.cache.get_usage()),
            cache_pinned_bytes: wide(self.cache.get_pinned_usage()),
            cache_limit_bytes: wide(self.config.memory_bytes),
            memtable_bytes: wide(self.memtables.get_usage()),
            memtable_limit_bytes: wide(self.memtables.get_buffer_size()),
        }
    }

    /// The options of one tablet.
    pub(crate) fn options(&self, create: bool) -> Options {
        let mut options = self.base();
        options.create_if_missing(create);
        options.set_error_if_exists(create);
        options.set_max_open_files(i32::from(self.config.max_open_files));

        options.set_block_based_table_factory(&self.table());
        options
    }

    /// The options of a copy that is read once from the disk. It uses no cache of RocksDB, and with `direct` not the
    /// page cache either.
    pub(crate) fn uncached_options(&self, direct: bool) -> Options {
        let mut options = self.base();
        options.set_max_open_files(COLD_FILES);
        options.set_use_direct_reads(direct);
        let mut table = BlockBasedOptions::default();
        table.disable_cache();
        options.set_block_based_table_factory(&table);
        options
    }

    fn base(&self) -> Options {
        let mut options = Options::default();
        options.set_paranoid_checks(true);
        options.set_env(&self.env);
        options.set_max_background_jobs(i32::from(self.config.compaction_threads.max(1)) + 1);
        options.set_table_cache_num_shard_bits(2);
        options.set_skip_stats_update_on_db_open(true);
        // An idle tablet causes no work: no periodic dump, no periodic statistics.
        options.set_stats_dump_period_sec(0);
        options.set_stats_persist_period_sec(0);
        options.set_log_level(LogLevel::Warn);
        options.set_keep_log_file_num(2);
        options.set_max_log_file_size(INFO_LOG_BYTES);

        options.set_write_buffer_manager(&self.memtables);
        options.set_write_buffer_size(self.config.memtable_bytes);
        options.set_max_write_buffer_number(3);
        options.set_arena_block_size(self.config.memtable_bytes.min(256 * 1024));
        // Written data is passed on to the disk in small steps, so that a sync is short.
        options.set_bytes_per_sync(1024 * 1024);

        options.set_compression_type(DBCompressionType::Lz4);
        options.set_level_compaction_dynamic_level_bytes(true);
        options.set_target_file_size_base(TABLE_FILE_BYTES);
        options.set_enable_blob_files(true);
        options.set_min_blob_size(MIN_BLOB_BYTES);
        options.set_blob_file_size(BLOB_FILE_BYTES);
        options.set_blob_compression_type(DBCompressionType::None);
        options.set_enable_blob_gc(true);
        options.set_blob_gc_age_cutoff(BLOB_GC_AGE);
        options.set_blob_gc_force_threshold(0.5);
        options
    }

    fn table(&self) -> BlockBasedOptions {
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(&self.cache);
        table.set_block_size(BLOCK_BYTES);
        table.set_bloom_filter(BLOOM_BITS, false);
        table.set_optimize_filters_for_memory(true);
        // Indexes and filters count towards the memory budget too.
        table.set_cache_index_and_filter_blocks(true);
        table.set_cache_index_and_filter_blocks_with_high_priority(true);
        table.set_pin_l0_filter_and_index_blocks_in_cache(true);
        table
    }
}

/// Write options without RocksDB's write-ahead log.
pub(crate) fn without_log() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options
}

fn wide(size: usize) -> u64 {
    u64::try_from(size).unwrap_or(u64::MAX)
}
