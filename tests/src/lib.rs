//! Test environments: a simulated cluster with its checkers, real processes, and real containers.

#![allow(clippy::print_stderr, reason = "commands and tests")]

pub mod backlog;
#[path = "../../core/tests/disk/mod.rs"]
pub mod disk;
pub mod e2e;
pub mod fuzz;
pub mod load;
pub mod processes;
pub mod sim;

// A module of the core that the fuzzer includes refers to this one.
use quorate_core::text;
