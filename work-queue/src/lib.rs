#![doc = include_str!("../README.md")]

/// Returns an error with this code and text from the current function.
macro_rules! bail {
    ($code:ident, $($text:tt)+) => {
        return Err(quorate_core::error::Error::new(
            quorate_core::error::Code::$code,
            std::fmt::format(format_args!($($text)+)),
        ))
    };
}

/// Returns an error with this code and text from the current function, unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($error:tt)+) => {
        if !$condition {
            bail!($($error)+);
        }
    };
}

mod blobs;
#[cfg(unix)]
mod dir;
mod file_io;
mod file_list;
mod follow;
#[doc(hidden)]
pub mod graph;
#[cfg(any(feature = "postgres-log", feature = "server"))]
mod json;
mod messaging;
mod methods;
mod pipeline;
mod queue;
mod task;
#[cfg(feature = "testing")]
pub mod testing;
mod topics;
mod worker;

// Only the programs and tests of Quorate use these modules. They can change in any version.
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod api;
#[doc(hidden)]
pub mod check;
#[cfg(feature = "client")]
#[doc(hidden)]
pub mod client;
#[doc(hidden)]
pub mod internal;
#[doc(hidden)]
pub mod machine;
#[cfg(all(feature = "agent", feature = "server"))]
#[doc(hidden)]
pub mod moving;
#[cfg(feature = "node")]
#[doc(hidden)]
pub mod node;
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod server;
#[doc(hidden)]
pub mod service;
#[doc(hidden)]
pub mod wire;

pub use machine::types::{JobId, limits};
pub use queue::Queue;
pub use quorate_core::error::Error;
#[cfg(feature = "node")]
pub use quorate_core::node::Config as NodeConfig;
pub use task::{Shared, Task, Workers};
pub use topics::{
    batches, cluster, errors, files, jobs, pipelines, queues, schedules, tasks, traces, workers,
};
#[doc(no_inline)]
pub use topics::{
    pipelines::{Emitter, Pipeline},
    traces::enable_spans,
    workers::{JobError, Worker},
};
pub use worker::{Context, Dead, Job, Retry, shutdown_signal};

// Only the programs and tests of Quorate use these items.
#[cfg(all(feature = "node", feature = "s3"))]
#[doc(hidden)]
pub use blobs::BackupBucket;
#[doc(hidden)]
pub use queue::requests;
#[doc(hidden)]
pub use worker::{Handler, planted};

/// Returns a duration in whole milliseconds. Saturates at `u64::MAX`.
fn millis(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
