//! Policies, which define how many shards a request needs and how long it waits for the others.
//!
//! The **minimum** is the shards that an answer must contain. Without them, the request fails. The **stop** is the time at
//! which a request that has met its minimum no longer waits for the missing shards. No request waits after the **cutoff**,
//! which is its deadline minus the time reserved for merging. The **weight** of a shard is its relative amount of data.
//!
//! | policy | minimum | stop |
//! | --- | --- | --- |
//! | all (nothing set) | every shard | – |
//! | `quorum` | this number of shards | when it is met |
//! | `coverage` | this share of the weight | after a wait that depends on the missing weight |
//! | `first` alone | this number of shards | when it is met |
//! | `first` with others | the minimum of the others | when this number of shards is merged |
//! | `until_deadline` | one shard, or the minimum of the others | at the cutoff |
//! | required shards | these shards, in addition | – |

/// A share in parts per million, so that the engine needs no floating point.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Share(u32);

impl Share {
    /// 0 %.
    pub const ZERO: Self = Self(0);
    /// 100 %.
    pub const ONE: Self = Self(1_000_000);

    /// Returns a share from parts per million, at most [`Share::ONE`].
    pub const fn ppm(ppm: u32) -> Self {
        if ppm > Self::ONE.0 {
            Self::ONE
        } else {
            Self(ppm)
        }
    }

    /// Converts a fraction to a share. The fraction is clamped to the range from 0 to 1.
    pub fn of(fraction: f64) -> Self {
        Self((fraction.clamp(0.0, 1.0) * 1e6).round() as u32)
    }

    /// Returns the parts per million.
    pub const fn as_ppm(self) -> u32 {
        self.0
    }

    /// Returns the fraction between 0 and 1.
    pub fn fraction(self) -> f64 {
        f64::from(self.0) / 1e6
    }

    /// Returns this share of `whole`, rounded down.
    pub fn part(self, whole: u64) -> u64 {
        let part = u128::from(whole) * u128::from(self.0) / 1_000_000;
        u64::try_from(part).unwrap_or(u64::MAX)
    }

    /// Returns this share of `whole`, rounded up.
    pub fn part_up(self, whole: u64) -> u64 {
        let part = (u128::from(whole) * u128::from(self.0)).div_ceil(1_000_000);
        u64::try_from(part).unwrap_or(u64::MAX)
    }
}

/// The conditions for the end of a request. The fields combine as in the table of this module.
/// [`super::ShardPlan::required`] marks required shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// The minimum number of shards.
    pub quorum: Option<u32>,
    /// The minimum share of the weight.
    ///
    /// When it is met, the request waits for a part of the remaining time, as in Vespa's adaptive timeout. The more weight is
    /// missing, the longer it waits.
    pub coverage: Option<Share>,
    /// The number of shards at which the request stops waiting.
    pub first: Option<u32>,
    /// Whether the request waits until the cutoff for missing shards.
    pub until_deadline: bool,
}

impl Policy {
    /// All shards are required.
    pub const ALL: Self = Self {
        quorum: None,
        coverage: None,
        first: None,
        until_deadline: false,
    };
    /// All shards that answer before the cutoff, but at least one.
    pub const DEADLINE: Self = Self {
        until_deadline: true,
        ..Self::ALL
    };

    /// Returns a policy that requires this number of shards, and stops when they are merged.
    pub const fn quorum(shards: u32) -> Self {
        Self {
            quorum: Some(shards),
            ..Self::ALL
        }
    }

    /// Returns a policy that stops after the first `shards` shards.
    pub const fn first(shards: u32) -> Self {
        Self {
            first: Some(shards),
            ..Self::ALL
        }
    }

    /// Returns a policy that requires this share of the weight, and waits for the rest.
    pub const fn coverage(min: Share) -> Self {
        Self {
            coverage: Some(min),
            ..Self::ALL
        }
    }
}
