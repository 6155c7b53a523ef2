//! The state in `.quorate/`, which replaces the cluster and the blob store for a command with `--local`.

pub(crate) use quorate_runner::local::{DIR, file_url};

use crate::errors::{Failure, Outcome};
use quorate_runner::LocalHost;
use std::path::Path;

pub(crate) fn exists() -> bool {
    LocalHost::exists(Path::new(DIR))
}

/// Fails unless this directory has a state. Only a run creates one, so that a command in the wrong directory leaves nothing behind.
pub(crate) fn require() -> Outcome {
    if !exists() {
        return Err(Failure::config(format!(
            "this directory has no local runs in {DIR}; change to the directory in which `quorate pipeline run --local` was called"
        )));
    }
    Ok(())
}
