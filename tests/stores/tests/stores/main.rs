//! The tests of the stores.

mod kubernetes;
