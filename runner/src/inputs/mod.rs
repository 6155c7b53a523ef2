//! Makes jobs from files, lines and arguments, for `quorate submit`. The input for one job is called an *item*.
//!
//! [`source`] reads the items, [`selection`] finds the files of a [`pattern`], [`chunks`] groups the items, [`upload`] uploads their
//! files, [`template`] makes their payloads, and [`jobs`] makes the jobs.

use bytes::Bytes;
use quorate_work_queue::NewJob;

pub mod chunks;
pub mod content;
pub mod items;
mod jobs;
pub mod origin;
pub mod paths;
pub mod pattern;
mod selection;
pub mod source;
pub mod template;
pub mod upload;

pub use jobs::Jobs;
pub use selection::{Selection, root_of};
pub use source::{Item, Source};
pub use template::Template;

pub fn is_json(text: &str) -> bool {
    serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

/// Returns a job whose payload is JSON, or any text.
pub fn job_of(payload: &str) -> NewJob {
    let mut job = NewJob::default();
    job.payload = Bytes::copy_from_slice(payload.as_bytes());
    job.payload_is_json = is_json(payload);
    job
}
