//! The contract of the work queue, as scenarios that each engine must pass over each protocol, and a fake queue for the
//! tests of workers.
#![allow(missing_docs, clippy::unwrap_used, reason = "tests")]

#[macro_use]
mod literal;

pub mod container;
pub mod fake;
pub mod scenarios;
