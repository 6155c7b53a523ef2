//! The tests of the stores.

mod contract;
mod kubernetes;
mod postgres;
