//! Calls ffmpeg and ffprobe. It does not use the queue.

pub(crate) mod filters;
pub(crate) mod frame_log;
pub(crate) mod packets;
pub mod probe;
pub mod streams;
pub mod tether;
pub(crate) mod timed_packets;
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

/// Fails with [`Unavailable`] if ffmpeg was built without this encoder.
pub(crate) fn check_encoder(tools: &Tools, name: &str) -> anyhow::Result<()> {
    let (mut command, mut is_listed) = (tools.ffmpeg(), false);
    command.arg("-encoders");
    tool::lines(command, |line| {
        is_listed |= line.split_whitespace().nth(1) == Some(name);
    })
    .map_err(Unavailable)?;
    let advice = format!(
        "this ffmpeg lacks the encoder {name}; install one that has it, or choose another --codec"
    );
    anyhow::ensure!(is_listed, Unavailable(Failure::Machine(advice)));
    Ok(())
}
