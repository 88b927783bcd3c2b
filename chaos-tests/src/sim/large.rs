//! Makes some sessions so large that their changes are stored as deltas.

use model::codec::Blob;
use rand::SeedableRng as _;
use rand::distr::{Alphanumeric, SampleString as _};
use rand_chacha::ChaCha8Rng;

use super::world::World;

/// The count of runs in which a fault met a delta.
pub(super) const DELTAS: &str = "deltas were stored during faults";

impl World {
    /// Counts [`DELTAS`], once in a run.
    pub(super) fn note_deltas(&self) {
        // To read a damaged state would start its repair.
        let mut replicas = self.machines.values().flat_map(|machine| {
            machine
                .host()
                .into_iter()
                .flat_map(|host| host.inspect())
                .filter(|replica| !machine.state.is_damaged(replica.group.to_raw()))
        });
        if !self.lab.coverage.has(DELTAS) && replicas.any(|replica| replica.has_delta()) {
            self.lab.coverage.count(DELTAS);
        }
    }
}

/// Adds 18 KiB to one of three bodies of a creation. They compress well, because the simulated disks are small.
pub(super) fn often_large(body: &Blob) -> Blob {
    let sum: u64 = body.0.iter().copied().map(u64::from).sum();
    if !sum.is_multiple_of(3) {
        return body.clone();
    }
    let text = Alphanumeric
        .sample_string(&mut ChaCha8Rng::seed_from_u64(sum), 2048)
        .repeat(9);
    Blob(
        [
            format!(r#"{{"browserContext":{{"userAgent":"{text}"}},"#).as_bytes(),
            &body.0[1..],
        ]
        .concat()
        .into(),
    )
}
