//! The tests of the stores.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a test")]

// The contract of the work queue runs here too, because its published crate cannot depend on the servers of these tests.
#[macro_use]
#[path = "../../../../work-queue/tests/literal.rs"]
mod literal;
#[path = "../../../../work-queue/tests/container/mod.rs"]
mod container;

mod contract;
mod elections;
mod kubernetes;
mod postgres;
mod processes;
mod queue;
mod rules;
