//! Makes jobs from files, lines and arguments, for `quorate submit`. The input for one job is called an *item*.
//!
//! [`source`] reads the items, [`selection`] finds the files of a [`pattern`], [`chunks`] groups the items, [`files`] uploads their
//! files, [`template`] makes their payloads, and [`jobs`] makes the jobs.

use bytes::Bytes;
use quorate_work_queue::NewJob;

pub(crate) mod chunks;
pub(crate) mod files;
mod jobs;
pub(crate) mod pattern;
mod selection;
pub(crate) mod source;
pub(crate) mod template;

pub(crate) use jobs::Jobs;
pub(crate) use selection::{Selection, root_of};
pub(crate) use source::{Item, Source};
pub(crate) use template::Template;

pub(crate) fn is_json(text: &str) -> bool {
    serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

/// Returns a job whose payload is JSON, or any text.
pub(crate) fn job_of(payload: &str) -> NewJob {
    let mut job = NewJob::default();
    job.payload = Bytes::copy_from_slice(payload.as_bytes());
    job.payload_is_json = is_json(payload);
    job
}
