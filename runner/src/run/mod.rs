//! The parts of a run.

pub mod feed;
pub mod keys;
pub mod lost;
pub mod stale;
