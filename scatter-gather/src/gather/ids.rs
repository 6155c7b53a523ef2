//! The IDs within one request.

use std::fmt;

/// The position of a shard in [`super::Plan::shards`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardIndex(pub u32);

impl ShardIndex {
    /// Returns the index in a slice.
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// The number of an attempt, which is one call to a leaf. The numbers start at zero and have no gaps. A driver can use it as an
/// index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AttemptId(pub u32);

impl AttemptId {
    /// Returns the index in a slice.
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// The position of a replica in the list of its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Replica(pub u8);

/// A set of replicas of one shard.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct ReplicaSet(u64);

impl ReplicaSet {
    /// The maximum number of replicas of a shard, because a set has 64 bits.
    pub const REPLICAS_MAX: u8 = 64;
    /// The empty set.
    pub const EMPTY: Self = Self(0);

    /// Returns whether the set contains `replica`.
    pub const fn contains(self, replica: Replica) -> bool {
        replica.0 < Self::REPLICAS_MAX && self.0 & (1 << replica.0) != 0
    }

    /// Returns the set with `replica` added. A replica above the limit is ignored.
    #[must_use]
    pub const fn with(self, replica: Replica) -> Self {
        if replica.0 < Self::REPLICAS_MAX {
            Self(self.0 | (1 << replica.0))
        } else {
            self
        }
    }

    /// Returns the set without `replica`.
    #[must_use]
    pub const fn without(self, replica: Replica) -> Self {
        Self(self.0 & !Self::EMPTY.with(replica).0)
    }

    /// Returns the number of replicas.
    pub const fn len(self) -> u32 {
        self.0.count_ones()
    }

    /// Whether the set is empty.
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl fmt::Debug for ReplicaSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set()
            .entries((0..Self::REPLICAS_MAX).filter(|&r| self.contains(Replica(r))))
            .finish()
    }
}
