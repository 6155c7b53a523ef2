//! Decodes requests within a limit on memory.

pub mod extract;
pub(super) mod protobuf_limit;
