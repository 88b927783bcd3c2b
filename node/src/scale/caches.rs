//! The sizes of a node's caches. Unless they are configured, they follow the memory that the process may use.

use std::path::Path;

use environment::config::StorageLimits;

use super::cgroup::Limits;

const MIB: u64 = 1 << 20;
/// The sizes with 1 GiB of memory or less. With the 32 MiB of recent log entries, they are a quarter of that.
const LEAST_STORAGE: u64 = 128 * MIB;
const LEAST_DOCUMENTS: u64 = 96 * MIB;

/// In bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CacheSizes {
    /// The caches and write buffers of all groups' states.
    pub(crate) storage: usize,
    /// Decrypted documents.
    pub(crate) documents: usize,
    /// The responses to loads.
    pub(crate) responses: usize,
}

impl CacheSizes {
    pub(crate) fn of(configured: &StorageLimits) -> Self {
        Self::within(configured, Limits::read(Path::new("/")).memory_bytes)
    }

    fn within(configured: &StorageLimits, memory_bytes: u64) -> Self {
        // An operator that has set `storage.memory` has sized the node, perhaps on a shared machine.
        let growth = match configured.memory {
            Some(_) => 0,
            None => memory_bytes.saturating_sub(1024 * MIB) / 2,
        };
        let storage = configured
            .memory
            .map_or(LEAST_STORAGE + growth / 8, |size| size.0);
        let both = configured
            .document_memory
            .map_or(LEAST_DOCUMENTS + growth / 8 * 7, |size| size.0);
        // Any node serves the loads of a login, but only its leader needs the document.
        let responses =
            both.min(LEAST_DOCUMENTS) / 3 + both.saturating_sub(LEAST_DOCUMENTS) / 4 * 3;
        let [storage, documents, responses] = [storage, both - responses, responses]
            .map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        Self {
            storage,
            documents,
            responses,
        }
    }

    /// Logs the sizes. No setting shows those that follow the memory.
    pub(crate) fn log(self) {
        let [storage, documents, responses] =
            [self.storage, self.documents, self.responses].map(|bytes| bytes >> 20);
        tracing::info!(storage, documents, responses, "cache sizes in MiB");
        let memory_bytes = Limits::read(Path::new("/")).memory_bytes;
        if (1..self.total()).contains(&memory_bytes) {
            tracing::warn!(
                memory_bytes,
                "the caches exceed this node's memory: lower storage.memory or storage.document_memory"
            );
        }
    }

    pub(super) const fn total(self) -> u64 {
        self.storage
            .saturating_add(self.documents)
            .saturating_add(self.responses) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mebibytes(settings: &str, memory: u64) -> [usize; 3] {
        let sizes = CacheSizes::within(&serde_json::from_str(settings).unwrap(), memory * MIB);
        [sizes.storage, sizes.documents, sizes.responses].map(|bytes| bytes >> 20)
    }

    #[test]
    fn caches_take_half_of_the_further_memory_unless_the_node_is_sized() {
        assert_eq!(mebibytes("{}", 0), [128, 64, 32]);
        assert_eq!(mebibytes("{}", 1024), [128, 64, 32]);
        assert_eq!(mebibytes("{}", 4096), [320, 400, 1040]);
        assert_eq!(mebibytes(r#"{"memory": "512MiB"}"#, 4096), [512, 64, 32]);
        assert_eq!(
            mebibytes(r#"{"document_memory": "15MiB"}"#, 4096),
            [320, 10, 5]
        );
    }
}
