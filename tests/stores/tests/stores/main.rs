//! The tests of the stores.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a test")]

mod contract;
mod elections;
mod kubernetes;
mod libpq;
mod postgres;
mod processes;
mod queue;
mod released;
mod rules;
