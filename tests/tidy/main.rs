//! Checks rules for the files of the project that no compiler checks: links and file names in the docs, the boundaries of
//! crates, pure modules, and the contents of images. It has no dependency, so that it runs before anything else is compiled.
#![allow(clippy::unwrap_used, reason = "a test")]

mod boundaries;
mod docs;
mod exports;
mod hidden;
mod images;
mod layers;
mod messages;
mod pure;

use quorate_tidy::{ROOT, files, production, read};
