//! Random numbers that need no secrecy: for timeouts, and for the choice among equal nodes.
//!
//! They come from the operating system. In a simulation they come from a seed, for all code on the thread
//! ([`seed_rng`]), so that the same seed and the same events give the same run. Never use them for keys, nonces or ids.

#[cfg(any(test, feature = "testing"))]
use std::{cell::RefCell, marker::PhantomData};

use rand::Rng;
#[cfg(any(test, feature = "testing"))]
use rand::{SeedableRng as _, rngs::StdRng};

#[cfg(any(test, feature = "testing"))]
thread_local! {
    static SEEDED: RefCell<Option<StdRng>> = const { RefCell::new(None) };
}

/// While this guard lives, random numbers on this thread come from the seed.
#[cfg(any(test, feature = "testing"))]
#[derive(Debug)]
pub struct SeedGuard {
    before: Option<StdRng>,
    /// Keeps the guard on its thread.
    _thread: PhantomData<*const ()>,
}

/// Makes random numbers on this thread repeatable until the guard is dropped. For simulations, which run on one thread.
#[cfg(any(test, feature = "testing"))]
#[must_use]
pub fn seed_rng(seed: u64) -> SeedGuard {
    let before = SEEDED.replace(Some(StdRng::seed_from_u64(seed)));
    SeedGuard {
        before,
        _thread: PhantomData,
    }
}

#[cfg(any(test, feature = "testing"))]
impl Drop for SeedGuard {
    fn drop(&mut self) {
        SEEDED.set(self.before.take());
    }
}

/// Calls `with` with the random number generator.
pub fn with_rng<T>(with: impl FnOnce(&mut dyn Rng) -> T) -> T {
    #[cfg(any(test, feature = "testing"))]
    if let Some(mut seeded) = SEEDED.take() {
        let drawn = with(&mut seeded);
        SEEDED.set(Some(seeded));
        return drawn;
    }
    with(&mut rand::rng())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn four_numbers() -> [u64; 4] {
        std::array::from_fn(|_| with_rng(|chance| chance.next_u64()))
    }

    #[test]
    fn a_seed_repeats_and_ends_with_its_guard() {
        let outer = seed_rng(1);
        let first = four_numbers();
        {
            let _inner = seed_rng(1);
            assert_eq!(four_numbers(), first);
        }
        assert_ne!(four_numbers(), first, "the outer seed continues");
        drop(outer);
        assert_ne!(four_numbers(), four_numbers());
    }
}
