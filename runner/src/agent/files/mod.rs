//! The input and output files of an attempt.

mod inputs;
mod layout;
mod local;
pub(super) mod lost;
mod outdated;
mod outputs;
mod times;

pub(super) use crate::value::minified;
pub(super) use inputs::{fetch, fetch_all, fetch_inputs, fetch_json};
pub use inputs::{output_names, output_paths};
pub(super) use layout::Layout;
pub(super) use local::{LocalFile, list, not_utf8, open, read, special_file};
pub(super) use outdated::is_outdated;
pub(super) use outputs::{
    CAPTURED_BYTES_MAX, add_result, add_stdout, is_json, prefix, store_folder,
};
pub(super) use times::{FileTime, InputTimes};

use quorate_work_queue::internal::disk_hint;
use quorate_work_queue::machine::Failure;
use std::io;

/// Adds the name of the agent's setting to a failure of the library to load a payload.
pub(super) fn name_blob_setting(failure: Failure) -> Failure {
    Failure {
        error: format!("{} (QUORATE_BLOBS)", failure.error).into(),
        ..failure
    }
}

/// Returns the failure of an attempt whose local file cannot be read or written.
pub(crate) fn io_failure(name: &str) -> impl FnOnce(io::Error) -> Failure {
    move |error| {
        let hint = disk_hint(&error);
        Failure::new(format!("{name}: {error}{hint}"))
    }
}
