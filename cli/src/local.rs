//! The state in `.quorate/`, which replaces the cluster and the blob store for a command with `--local`.

mod cleanup;

pub(crate) use cleanup::{collect, pipelines};
pub(crate) use local::{DIR, WORKER, file_url};

use crate::errors::{Failure, Outcome};
use quorate_core::log::LogError;
use quorate_runner::local;
use quorate_work_queue::{Queue, StartError};
use std::path::{Path, PathBuf};

/// Returns the absolute path of a part of the state.
pub(crate) fn path(part: &str) -> Outcome<PathBuf> {
    let path = Path::new(DIR).join(part);
    std::path::absolute(&path).map_err(|error| Failure::file(&path, error))
}

/// Creates the directory of the state, unless it exists.
pub(crate) fn create() -> Outcome {
    let dir = Path::new(DIR);
    local::create(dir).map_err(|error| Failure::file(dir, error))
}

/// Starts the replica of an existing state.
pub(crate) async fn open() -> Outcome<Queue> {
    if !path("log")?.is_dir() {
        return Err(Failure::config(format!(
            "this directory has no local runs in {DIR}; change to the directory in which `quorate pipeline run --local` was called"
        )));
    }
    let queue = local::start(&path("")?).await.map_err(|error| match error {
        StartError::Log(LogError::InUse { owner, .. }) => Failure::temporary(format!(
            "{DIR} is in use by another process{owner}; wait until it ends, stop it, or use another directory"
        )),
        error => Failure::config(error),
    })?;
    local::recover(&queue, Path::new(DIR)).await?;
    Ok(queue)
}
