#![doc = include_str!("../README.md")]

mod builder;
mod choice;
mod error;
mod event;
mod hashes;
mod input_time;
mod manage;
mod order;
mod results;
mod run;
mod runner;
mod watch;

// Only the programs and tests of Quorate use the hidden names: for workers, for single jobs, and for the screen of a run. They can
// change in any version.
#[doc(hidden)]
pub mod agent;
#[doc(hidden)]
pub mod definition;
#[doc(hidden)]
pub mod failures;
#[doc(hidden)]
pub mod inputs;
#[doc(hidden)]
pub mod local;
#[doc(hidden)]
pub mod value;
#[doc(hidden)]
pub mod watch_dir;

#[doc(hidden)]
pub use results::download;
#[doc(hidden)]
pub use run::{Ending, StartedRun, ValidatedRun, warn_of_commands};
#[doc(hidden)]
pub use runner::StoreFinder;

#[doc(inline)]
pub use agent::{StageForecast, init};
pub use builder::{Run, RunBuilder, Summary};
pub use choice::ResumeOptions;
#[doc(inline)]
pub use definition::PipelineRef;
pub use error::{DeadJob, Error, ErrorKind};
pub use event::{Event, EventKind, Events};
pub use hashes::FileHash;
#[doc(inline)]
pub use inputs::excluded_by;
#[doc(inline)]
pub use local::LocalHost;
pub use quorate_core::error::{Hint, Reason};
#[doc(no_inline)]
pub use quorate_work_queue::files::Blobs;
pub use quorate_work_queue::pipelines::{RunId, RunView};
pub use quorate_work_queue::{JobId, Queue};
pub use results::{Destination, Prune, Removals, WrittenFile};
pub use run::DryRun;
pub use runner::Runner;
