//! A stand-in for ffmpeg and ffprobe, with which many workers fit on a small host. It is this program under their names.
//!
//! While it records, it runs the real tool, and stores its CPU time and all that it wrote on a tape. While it replays, it
//! waits for that time, and writes the same bytes at the same points. It knows no option of ffmpeg.

mod call;
mod cores;
mod record;
mod replay;
pub(super) mod tape;

use anyhow::Context as _;
use call::Call;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::ExitCode;
use tape::Tape;

/// The programs that are replaced.
const TOOLS: [&str; 2] = ["ffmpeg", "ffprobe"];

/// Acts as ffmpeg or ffprobe if the benchmark has started this program under that name. Returns `None` otherwise.
pub fn act() -> Option<anyhow::Result<ExitCode>> {
    let program = PathBuf::from(std::env::args_os().next()?);
    let tool = TOOLS.into_iter().find(|tool| program.ends_with(tool))?;
    let tape = Tape::of_link(&program)?;
    Some(run(tool, &tape).context("the stand-in for ffmpeg has failed"))
}

fn run(tool: &str, tape: &Tape) -> anyhow::Result<ExitCode> {
    let call = Call::of_this_process(tool, tape.root())?;
    if !tape.is_complete() {
        return record::run(tape, &call, tape.real_command(tool)?);
    }
    if let Some(take) = tape.take(&call.key)? {
        return replay::run(tape, &call, &take);
    }
    tape.note_miss(&call.key)?;
    Err(tape.real_command(tool)?.exec().into())
}
