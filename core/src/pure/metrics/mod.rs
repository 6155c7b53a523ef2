//! Metrics: their [catalog], and the values of one [`Scrape`].
//!
//! A value reaches a scrape in one of two ways. Code that applications also link records events with the macros of the
//! crate `metrics`, so that any recorder receives them. Servers keep plain numbers in their state instead, which costs nearly
//! nothing for each job, and read them when a scrape arrives.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

pub mod catalog;
mod distribution;
pub mod exposition;
pub mod roster;
mod scrape;

pub use distribution::{AtomicDistribution, Distribution};
pub use scrape::{Format, Sample, Scrape};

/// The value of a label that stands for all queues, elections or leaves without their own series. No name can equal it.
pub const ALL: &str = "*";
