//! Makes jobs from files, lines and arguments, for `quorate submit`. The input for one job is called an *item*.
//!
//! [`source`] reads the items, [`chunks`] groups them, [`files`] uploads their files, [`template`] makes their payloads, and
//! [`jobs`] makes the jobs.

use bytes::Bytes;

pub(crate) mod chunks;
pub(crate) mod files;
mod jobs;
pub(crate) mod source;
pub(crate) mod template;

pub(crate) use jobs::Jobs;
pub(crate) use source::{Item, Source};
pub(crate) use template::Template;

/// Returns a text as a payload, and whether it is JSON.
pub(crate) fn payload_of(text: &str) -> (Bytes, bool) {
    let json = serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok();
    (Bytes::copy_from_slice(text.as_bytes()), json)
}
