//! The JSON of a new job, which REST and the SQL function `enqueue` share. The feature `server` adds the schemas for OpenAPI.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

pub(crate) mod data;
pub(crate) mod instant;
pub(crate) mod job;
pub(crate) mod row;
