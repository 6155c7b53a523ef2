//! All integration tests of the crate. They are one program, because every additional program must be linked
//! separately.
#![allow(clippy::unwrap_used, reason = "tests")]

mod log;
mod node;
mod peer_port;
mod runtime;
mod stateful_set;
mod tls;
