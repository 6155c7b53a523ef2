//! Pipelines. A *run* passes *items* through the *stages* of a pipeline, whose jobs are ordinary jobs in queues.
//!
//! Start with `pipeline`, which has the tables and the definitions. `run` starts and ends runs, `resume` moves one to a new version,
//! and `run_view` answers queries. `handover` passes each `item` to the next stages, `stage` ends stages, and `join` creates the jobs
//! of a join by input. `emitted` compares the items of a job's attempts, and `differences` the workers of a stage. `cache` stores the
//! completions that later runs reuse. `intermediate` and `clean` release the files of finished work.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

pub(super) mod cache;
mod clean;
mod differences;
mod emitted;
mod handover;
mod intermediate;
pub(super) mod item;
mod join;
pub(super) mod pipeline;
pub(super) mod resume;
mod run;
mod run_view;
mod stage;

#[cfg(feature = "agent")]
pub use handover::Stop;
