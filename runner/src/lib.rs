#![doc = include_str!("../README.md")]

mod builder;
mod edition1;
mod error;
mod event;
mod hashes;
mod input_time;
mod runner;
mod watch;

// Only the programs and tests of Quorate use these modules. They can change in any version.
#[doc(hidden)]
pub mod agent;
#[doc(hidden)]
pub mod choice;
#[doc(hidden)]
pub mod definition;
#[doc(hidden)]
pub mod failures;
#[doc(hidden)]
pub mod inputs;
#[doc(hidden)]
pub mod local;
#[doc(hidden)]
pub mod results;
#[doc(hidden)]
pub mod run;
#[doc(hidden)]
pub mod watch_dir;

#[doc(hidden)]
pub use event::Events;
#[doc(hidden)]
pub use runner::StoreFinder;

#[doc(inline)]
pub use agent::init;
pub use builder::{Run, RunBuilder, Summary};
pub use error::{DeadJob, Error, ErrorKind};
pub use event::{Event, EventKind};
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
pub use runner::Runner;
