//! The files in JSON that the jobs of a film pass to each other.

use crate::ffmpeg::Failure;
use crate::ffmpeg::tool::cannot;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs;
use std::path::Path;

/// Reads a file that this program wrote.
pub fn read_json<T: DeserializeOwned>(file: &Path) -> Result<T, Failure> {
    let bytes = fs::read(file).map_err(cannot("read", file))?;
    serde_json::from_slice(&bytes).map_err(|error| {
        Failure::unreadable(format!(
            "{} is not a job of `transcode`: {error}",
            file.display()
        ))
    })
}

pub(crate) fn write_json(file: &Path, value: &impl Serialize) -> Result<(), Failure> {
    let json = serde_json::to_vec(value).map_err(|e| Failure::machine(e.to_string()))?;
    fs::write(file, json).map_err(cannot("write", file))
}
