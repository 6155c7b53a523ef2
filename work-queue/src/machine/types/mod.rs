//! Types of the queue: commands, queries, responses and stored data.
//!
//! The log contains these types in the encoding of `quorate_core::codec`. They therefore have no untagged, flattened or
//! skipped fields, and new variants are added only at the end.

#![allow(
    missing_docs,
    reason = "fields of enum variants say what they are by name and type; variants and structs are documented"
)]

mod blobs;
mod cache;
mod cause;
mod command;
mod environment;
mod event;
mod filter;
mod history;
mod ids;
mod image;
mod job;
pub mod limits;
mod login;
mod pipeline;
mod query;
mod redrive;
mod renewal;
mod reply;
mod resources;
mod retention;
mod rules;
mod run;
mod schedule;
mod sharing;
mod target;
mod view;
mod worker;

pub use blobs::*;
pub use cache::*;
pub use cause::*;
pub use command::*;
pub use environment::*;
pub use event::*;
pub use filter::*;
pub use history::*;
pub use ids::*;
pub use image::*;
pub use job::*;
#[cfg(feature = "pipeline-files")]
pub(crate) use login::mask_logins;
pub use pipeline::*;
pub use query::*;
pub use redrive::*;
pub use renewal::*;
pub use reply::*;
pub use resources::*;
pub use retention::*;
pub use rules::*;
pub use run::*;
pub use schedule::*;
pub use sharing::*;
pub use target::*;
pub use view::*;
pub use worker::*;
