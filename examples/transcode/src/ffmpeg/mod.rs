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

/// ffmpeg or ffprobe is missing or too old, or cannot use the encoder.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct Unavailable(Failure);

impl Unavailable {
    pub(crate) fn new(advice: String) -> Self {
        Self(Failure::Machine(advice))
    }
}

/// Whether a failure can mean that ffmpeg lacks an encoder. It then does not know the options of that encoder either.
pub(crate) fn may_lack_encoder(failure: &Failure) -> bool {
    let signs = ["Unknown encoder", "Unrecognized option"];
    matches!(failure, Failure::Machine(said) if signs.iter().any(|sign| said.contains(sign)))
}

/// Finds the tools for a command, and ties them to this process. Fails with [`Unavailable`] without them.
pub fn tethered_tools() -> anyhow::Result<Tools> {
    let tools = Tools::find().map_err(Unavailable)?;
    Ok(tools.tethered(tether::this_binary()?))
}

/// Whether ffmpeg was built with this encoder.
pub(crate) fn has_encoder(tools: &Tools, name: &str) -> Result<bool, Failure> {
    let mut command = tools.ffmpeg();
    let mut is_listed = false;
    command.arg("-encoders");
    tool::lines(command, |line| {
        is_listed |= line.split_whitespace().nth(1) == Some(name);
    })?;
    Ok(is_listed)
}

/// Fails with [`Unavailable`] if ffmpeg was built without this encoder.
pub(crate) fn check_encoder(tools: &Tools, name: &str) -> anyhow::Result<()> {
    let is_listed = has_encoder(tools, name).map_err(Unavailable)?;
    let advice = format!(
        "this ffmpeg lacks the encoder {name}; install one that has it, or choose another --codec"
    );
    anyhow::ensure!(is_listed, Unavailable::new(advice));
    Ok(())
}
