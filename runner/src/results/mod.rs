//! Writes results to a directory.

pub mod directory;
pub mod download;
mod staging;
pub mod warnings;
