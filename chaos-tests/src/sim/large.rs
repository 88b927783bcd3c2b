//! Makes some sessions so large that their changes are stored as deltas.

use model::codec::Blob;
use rand::SeedableRng as _;
use rand::distr::{Alphanumeric, SampleString as _};
use rand_chacha::ChaCha8Rng;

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
