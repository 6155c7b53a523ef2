//! Transcodes a film in chunks on many workers, while workers and queue nodes crash.
//!
//! The film is cut at key frames ([`film::plan`], [`film::split`]); each chunk is one job of a batch and
//! the sound another; a join job puts the results together ([`film::join`]); then the film is compared
//! with its source ([`film::verify`]). For each job, a worker runs `transcode item` ([`item`]). [`run`] uses a running
//! queue. [`demo`] starts its own queue nodes and workers, and kills some of them.

pub mod demo;
pub mod destination;
pub mod ffmpeg;
pub mod film;
pub mod inspect;
pub mod item;
pub mod job;
pub mod report;
pub mod run;
pub mod say;
