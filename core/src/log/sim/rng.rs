//! A small random number generator with a seed (splitmix64; Steele, Lea, Flood, "Fast splittable pseudorandom number
//! generators", 2014). Its sequence must never change, so that seeds can be replayed in later versions.

use crate::hash;

#[derive(Debug)]
pub(super) struct Rng(u64);

impl Rng {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(super) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        hash::mix(self.0)
    }

    /// Returns a number below `bound`, which must not be zero. The bias is negligible for tests.
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    /// Returns true with a probability of 1 in `n`.
    pub(super) fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }
}
