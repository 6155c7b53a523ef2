//! The configuration and the conversions of the adapters. This code has no I/O, and the fuzzer includes it.
#![allow(missing_docs, reason = "public only for the fuzzer")]

pub mod config;
pub mod lines;
pub mod page;
pub(crate) mod series;
pub mod statsd;
