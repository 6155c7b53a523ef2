//! The scale of fencing tokens and IDs, which is derived from the time.

use super::{FencingToken, LogTime};

/// The counter of fencing tokens and IDs starts at 2^20 times the Unix time in seconds, including the fraction of a second. If
/// a cluster is recreated, even immediately, its numbers are therefore higher than all numbers that the old one could have
/// issued.
const NUMBERS_PER_SECOND_BITS: u32 = 20;

/// The highest value at which the counter starts or to which it can be raised. It leaves 2^44 numbers below 2^52.
pub(crate) const COUNTER_BEGIN_MAX: u64 = (1 << 52) - (1 << 44);

/// Returns the upper bound on how many fencing tokens and IDs a cluster issues in `ms` milliseconds.
pub(crate) fn numbers_in(ms: u64) -> u64 {
    u64::try_from((u128::from(ms) << NUMBERS_PER_SECOND_BITS) / 1000).unwrap_or(u64::MAX)
}

impl FencingToken {
    /// Returns the value at which a counter starts at this time.
    pub fn at(time: LogTime) -> Self {
        Self(numbers_in(time.0).clamp(1, COUNTER_BEGIN_MAX))
    }
}
