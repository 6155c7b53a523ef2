//! Transcodes a film in chunks on many workers, while workers and queue nodes crash.
//!
//! A film is one run of the pipeline in `pipeline.toml`. Its first stage cuts the film ([`film::plan`], [`film::split`]),
//! the second encodes each chunk and audio track ([`film::encode`]), and the third packages the results ([`film::join`]).
//! For each job, a worker runs `transcode item` ([`item`]). At the end, the film is compared with its source
//! ([`film::verify`]). [`run`] uses a running queue, and `batch` does so for many films.
//! [`demo`] starts its own queue nodes and workers, and kills some of them.

pub mod batch;
pub mod demo;
pub mod destination;
pub mod ffmpeg;
pub mod film;
pub mod help;
#[cfg(feature = "inspect")]
pub mod inspect;
pub mod item;
pub mod job;
mod json;
mod order;
pub mod report;
pub mod run;
pub mod say;
