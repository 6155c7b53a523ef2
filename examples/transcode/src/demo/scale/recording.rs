//! Records the phases of real runs, with the real ffmpeg.

use super::extrapolate::Recordings;
use super::films::Clip;
use super::trial::{Extent, Trial};
use crate::demo::bench;
use crate::ffmpeg::Tools;
use crate::film::settings::Settings;
use crate::job::blocking;
use crate::job::start::find_film;
use crate::say::Teller;
use anyhow::ensure;
use clap::ValueEnum as _;
use std::collections::BTreeMap;
use std::path::Path;

/// The workers of a recording. With no more than the host has cores, they hardly slow each other down.
pub(super) const RECORDING_WORKERS: usize = 2;

// The lengths of the recorded films, in chunks. The default plan gives the longest one the chunks of a film of any length.
const SHORT_CHUNKS: u32 = 1;
const LONG_CHUNKS: u32 = 6;
const ONLY_SPLIT_CHUNKS: u32 = 30;

/// Records three loops of the clip.
pub(super) async fn run(
    tools: &Tools,
    common: &bench::Options,
    chunk_seconds: u32,
    root: &Path,
    teller: &mut Teller,
) -> anyhow::Result<Recordings> {
    let default_chunks = client_options(&common.settings)?;
    let mut equal_chunks = default_chunks.clone();
    equal_chunks.push(format!("--chunk-seconds={chunk_seconds}"));
    teller.step("The clip");
    let film = common.film.as_deref().map(find_film).transpose()?;
    let (tools, dir) = (tools.clone(), root.to_owned());
    let clip = blocking(move || match film {
        Some(film) => Clip::start_of(&tools, &film, chunk_seconds, &dir),
        None => Clip::typical(&tools, chunk_seconds, &dir),
    })
    .await?;
    let mut record = async |chunks: u32, extent| {
        let seconds = chunks * chunk_seconds;
        let (what, workers, options) = if extent == Extent::UntilSplit {
            ("the split", 1, &default_chunks)
        } else {
            ("the run", RECORDING_WORKERS, &equal_chunks)
        };
        teller.step(format_args!("Recording {what} of a film of {seconds} s"));
        let input = tempfile::tempdir_in(root)?;
        let (clip, dir) = (clip.clone(), input.path().join("films"));
        let film = blocking(move || clip.repeat(seconds, &dir)).await?;
        let trial = Trial {
            root,
            quorate: common.quorate.as_deref(),
            workers,
            // A batch does all that the command for one film does, and also hashes the result for its record.
            input: &film.with_file_name(""),
            options,
            env: BTreeMap::new(),
            extent,
        };
        Box::pin(trial.run()).await?.profile()
    };
    Ok(Recordings {
        short: record(SHORT_CHUNKS, Extent::Phases).await?,
        long: record(LONG_CHUNKS, Extent::Phases).await?,
        only_split: record(ONLY_SPLIT_CHUNKS, Extent::UntilSplit).await?,
    })
}

/// Returns the settings as options of `transcode run`.
fn client_options(settings: &Settings) -> anyhow::Result<Vec<String>> {
    let supported = Settings {
        codec: settings.codec,
        preset: settings.preset.clone(),
        crf: settings.crf,
        ..Settings::default()
    };
    ensure!(
        *settings == supported,
        "of the settings, --scale accepts only --codec, --preset and --crf"
    );
    let mut options = vec![format!("--preset={}", settings.preset)];
    let codec = settings.codec.to_possible_value();
    options.extend(codec.map(|codec| format!("--codec={}", codec.get_name())));
    options.extend(settings.crf.map(|crf| format!("--crf={crf}")));
    Ok(options)
}
