//! The random numbers that affect replicas and the holders of leases. A simulation derives them from its seed.

use rand::distr::{Distribution, StandardUniform};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::cell::RefCell;

thread_local! {
    static SEEDED: RefCell<Option<StdRng>> = const { RefCell::new(None) };
}

/// Runs a function in this thread with the random numbers of a seed.
pub fn with_seed<T>(seed: u64, run: impl FnOnce() -> T) -> T {
    SEEDED.set(Some(StdRng::seed_from_u64(seed)));
    scopeguard::defer!(SEEDED.set(None));
    run()
}

/// Returns a random value, like [`rand::random`].
pub(crate) fn draw<T>() -> T
where
    StandardUniform: Distribution<T>,
{
    let seeded = SEEDED.with_borrow_mut(|seeded| Some(seeded.as_mut()?.random()));
    seeded.unwrap_or_else(rand::random)
}
