#![doc = include_str!("../README.md")]

// The tests include a simulated disk, which refers to this crate by its name.
#[cfg(test)]
extern crate self as quorate_core;

pub mod access;
pub mod background;
pub mod budget;
#[cfg(feature = "client")]
pub mod client;
pub mod clock;
pub mod codec;
#[cfg(any(feature = "replica", feature = "server"))]
mod connections;
pub mod dns;
pub mod error;
pub mod files;
pub mod greeting;
#[cfg(feature = "client")]
pub mod grpc_channel;
pub mod grpc_status;
pub mod grpc_timeout;
pub mod hash;
pub mod key;
pub mod lease;
#[cfg(feature = "replica")]
pub mod log;
pub mod machine;
#[cfg(any(feature = "replica", feature = "server"))]
mod memory;
pub mod metrics;
#[cfg(feature = "next-level")]
pub mod next_level;
#[cfg(feature = "replica")]
pub mod node;
pub mod output;
pub mod planted;
#[cfg(feature = "replica")]
pub mod replica;
pub mod retry;
#[cfg(feature = "server")]
pub mod runtime;
pub mod sequence;
pub mod service;
pub mod signals;
pub mod standalone;
#[cfg(feature = "supervisor")]
pub mod supervisor;
pub mod table;
#[cfg(feature = "client")]
mod tcp;
pub mod text;
#[cfg(feature = "tls")]
pub mod tls;
pub mod token;
pub mod trace;
pub mod types;

pub use error::{Code, Error};

use std::sync::{LockResult, Mutex, MutexGuard, PoisonError};

/// Locks a mutex, even if another thread has panicked while it held the lock.
#[doc(hidden)]
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    ignore_poison(mutex.lock())
}

/// Like [`lock`], but for the result of another operation, such as one of an `RwLock` or a `Condvar`.
#[doc(hidden)]
pub fn ignore_poison<T>(result: LockResult<T>) -> T {
    result.unwrap_or_else(PoisonError::into_inner)
}
