//! The hashes of local files.

pub mod cache;
pub mod stamp;
