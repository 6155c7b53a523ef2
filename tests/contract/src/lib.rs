//! The contract of the work queue, as scenarios that each engine must pass over each protocol.
#![allow(missing_docs, clippy::unwrap_used, reason = "tests")]

#[macro_use]
mod literal;

pub mod container;
pub mod scenarios;
