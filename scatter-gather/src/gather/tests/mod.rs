//! Tests the engine with random orders of events, and with examples.

#[cfg(feature = "planted-bugs")]
mod bugs;
mod cases;
mod random;
pub(crate) mod scenario;
mod ties;
mod tree;
mod world;
