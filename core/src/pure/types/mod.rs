//! Basic data types: IDs, names and times.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod counter;
mod ids;
mod names;
mod slot;
mod time;

#[cfg(feature = "replica")]
pub(crate) use counter::{COUNTER_BEGIN_MAX, numbers_in};
pub use ids::{
    ClusterId, DiskId, FencingToken, GroupId, LogIndex, NodeId, Principal, Term, integer,
};
pub use names::{Name, NameError};
pub use slot::{NUMBER_BITS, Slot, number_of};
pub use time::{ClockReading, LogTime, MonoInstant};
