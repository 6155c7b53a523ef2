//! Calls ffmpeg and ffprobe. It does not use the queue.

pub(crate) mod frame_log;
pub mod probe;
pub mod streams;
pub mod tether;
pub mod tool;

pub use tool::{Failure, Tools};

/// ffmpeg or ffprobe is missing or too old.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct Unavailable(Failure);

/// Finds the tools for a command, and ties them to this process. Fails with [`Unavailable`] without them.
pub fn tethered_tools() -> anyhow::Result<Tools> {
    let tools = Tools::find().map_err(Unavailable)?;
    Ok(tools.tethered(tether::this_binary()?))
}
