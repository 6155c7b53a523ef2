//! The tests of the stores.

mod contract;
mod elections;
mod kubernetes;
mod postgres;
mod processes;
mod rules;
