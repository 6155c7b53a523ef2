//! The configuration and the conversions of the adapters. This code has no I/O, and the fuzzer includes it.

pub(crate) mod config;
pub(crate) mod lines;
pub(crate) mod page;
pub(crate) mod series;
pub(crate) mod statsd;
