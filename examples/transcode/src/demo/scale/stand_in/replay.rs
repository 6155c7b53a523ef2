//! Repeats a recorded call without its work.

use super::call::Call;
use super::cores::Cores;
use super::tape::{CLIENT, Effect, STDERR, STDOUT, Take, Tape};
use crate::demo::scale::model::CLIENT_CORES;
use anyhow::Context as _;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::process::ExitCode;

pub(super) fn run(tape: &Tape, call: &Call, take: &Take) -> anyhow::Result<ExitCode> {
    let dir = tape.entry(&call.key);
    let span = take.span;
    let wait_s = span.cpu_s * tape.factor(&take.owner)?;
    // A worker runs one job at a time, so the job has its core.
    let count = if call.owner == CLIENT {
        CLIENT_CORES
    } else {
        1
    };
    let mut cores = Cores::join(&tape.entry(&format!("cores-{}", call.owner)), count)?;
    let mut stored = File::open(dir.join(STDOUT))?;
    let mut stdout = std::io::stdout().lock();
    for (number, (time_s, effect)) in take.effects.iter().enumerate() {
        let share = (time_s - span.start_s) / (span.end_s - span.start_s);
        cores.wait_until(wait_s * share.min(1.0))?;
        match effect {
            Effect::Stdout { bytes } => {
                std::io::copy(&mut (&mut stored).take(*bytes), &mut stdout)?;
                stdout.flush()?;
                cores.resume();
            }
            Effect::File { place, name } => {
                let place = call
                    .places
                    .get(*place)
                    .context("the call has fewer paths")?;
                let file = name
                    .as_ref()
                    .map_or_else(|| place.clone(), |name| place.with_file_name(name));
                fs::copy(dir.join(number.to_string()), file)?;
            }
        }
    }
    cores.wait_until(wait_s)?;
    std::io::copy(&mut File::open(dir.join(STDERR))?, &mut std::io::stderr())?;
    Ok(take.exit_code.into())
}
