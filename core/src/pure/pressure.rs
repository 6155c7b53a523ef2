//! How full the memory of a group is, which its leader passes to the state machine.
//!
//! The *transient* part of a state goes away without an operator, like running attempts and the data that is stored only for
//! inspection. The rest is *lasting*.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

/// The size of the state, in sixteenths of the limit, from which the leader removes data that is stored only for inspection.
const LOW: u64 = 10;

/// The size, in sixteenths, from which the leader is about to reject new data. It does so from twelve.
const HIGH: u64 = 11;

/// The use of the memory and the disks. All sizes are in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pressure {
    /// The limit on the state.
    pub limit_bytes: u64,
    /// The size of the state, with the room that is reserved for accepted work.
    pub used_bytes: u64,
    /// The lasting part of `used_bytes`.
    pub lasting_bytes: u64,
    /// Whether data should be removed now, because a disk has no room for new data.
    pub is_disk_full: bool,
}

impl Pressure {
    /// Whether data that is stored only for inspection should be removed.
    pub fn is_low(&self) -> bool {
        self.used_bytes >= self.limit_bytes / 16 * LOW || self.is_disk_full
    }

    /// Whether new data is about to be rejected for lack of memory.
    pub fn is_high(&self) -> bool {
        self.used_bytes >= self.limit_bytes / 16 * HIGH
    }

    /// Whether memory is low even without the transient part.
    pub fn stays_low(&self) -> bool {
        self.lasting_bytes >= self.limit_bytes / 16 * LOW
    }

    /// Whether new data is about to be rejected even without the transient part.
    pub fn stays_high(&self) -> bool {
        self.lasting_bytes >= self.limit_bytes / 16 * HIGH
    }
}

/// The reason why a leader starts no work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// The state is too large for the memory of the nodes.
    Memory,
    /// The disk of a member is full.
    Disk,
}
