#![doc = include_str!("../README.md")]

// The layers, from the lowest. Each imports only those above it in this list, which `tests/tidy/layers.rs` checks.
mod pure;

mod hooks;

mod host;

mod request;

mod net;

#[cfg(feature = "replica")]
pub mod replica;

#[cfg(feature = "replica")]
pub mod log;

#[cfg(feature = "replica")]
pub mod node;

#[cfg(feature = "server")]
pub mod runtime;

// The modules of the lower layers are named without their layer.
#[cfg(feature = "next-level")]
pub use hooks::next_level;
pub use hooks::planted;
#[cfg(any(feature = "replica", feature = "server"))]
use host::memory;
#[cfg(unix)]
pub use host::signals;
#[cfg(feature = "supervisor")]
pub use host::supervisor;
pub use host::{
    background, buckets, clock, draft, encoding, files, output, random, standalone, system, trace,
};
#[cfg(any(feature = "replica", feature = "server"))]
use net::connections;
#[cfg(feature = "kubernetes-base")]
pub use net::kubernetes;
#[cfg(feature = "client")]
use net::tcp;
#[cfg(feature = "tls")]
pub use net::tls;
#[cfg(feature = "client")]
pub use net::{client, grpc_channel};
pub use net::{dns, greeting, grpc_status, grpc_timeout, store, token, version};
pub use pure::{
    codec, error, fixed_words, hash, json_decoder, lease, machine, metrics, pressure, table, text,
    types, value,
};
pub use request::{access, budget, key, retry, sequence, service};

pub use error::{Code, Error};

use std::sync::{LockResult, Mutex, MutexGuard, PoisonError};

/// Locks a mutex, even if another thread has panicked while it held the lock.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    ignore_poison(mutex.lock())
}

/// Like [`lock`], but for the result of another operation, such as one of an `RwLock` or a `Condvar`.
pub fn ignore_poison<T>(result: LockResult<T>) -> T {
    result.unwrap_or_else(PoisonError::into_inner)
}
