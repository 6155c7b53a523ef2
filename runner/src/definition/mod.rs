//! The definition of a pipeline.

pub mod declared;
