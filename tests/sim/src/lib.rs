//! Simulates a whole cluster with its clients deterministically, on one thread and in simulated time.
//!
//! Three replicas of a pattern run their production code (replica, state machine, log, files of values) with a simulated network,
//! simulated disks, and clocks of different rates. Simulated clients use them while faults occur, and in
//! some runs an operator changes the members. A ledger checks the promises of docs/promises.md. Each pattern implements `workload::Workload`. The seed determines the run completely: two runs
//! with the same seed have the same trace hash, which covers every input and output.
//!
//! A run has two phases, as in TigerBeetle's simulator. The second phase injects no faults, and every acknowledged
//! operation must complete by its end (P11).
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "tests")]

mod actors;
mod audit;
mod contents;
pub mod corpus;
mod database;
#[cfg(feature = "planted-bugs")]
mod detection;
mod disks;
pub mod election;
mod faults;
pub mod holders;
mod ledger;
mod network;
mod node;
mod pattern;
mod queue;
mod quorums;
mod report;
mod rows;
pub mod store;
pub mod store_election;
mod storms;
mod sweep;
mod workload;
mod world;

pub use faults::{Faults, TargetedFault};
pub use ledger::Violation;
pub use pattern::Pattern;
use quorate_harness::Rng;
pub use report::Report;
pub use sweep::Sweep;
pub use world::Options;

/// A function that simulates one seed.
pub type Run = fn(u64, Options) -> Report;

/// Runs one seed of the work queue.
pub fn run(seed: u64, options: Options) -> Report {
    world::run::<queue::Queue>(seed, options)
}

/// Runs one seed of the work queue with its log in a database.
pub fn run_in_store(seed: u64, options: Options) -> Report {
    Report {
        replay: "--pattern queue-in-store ",
        ..world::run_in_store::<queue::Queue>(seed, options)
    }
}

/// Runs one seed of the work queue on small and unreliable disks.
pub fn run_disks(seed: u64, options: Options) -> Report {
    let changes_members = Some(false);
    world::run::<disks::Disks>(
        seed,
        Options {
            changes_members,
            ..options
        },
    )
}

/// Runs one seed of leader election.
pub fn run_election(seed: u64, options: Options) -> Report {
    world::run::<election::Elections>(seed, options)
}
