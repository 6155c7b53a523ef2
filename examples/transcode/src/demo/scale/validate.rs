//! Compares the model with a real cluster of many workers, whose ffmpeg is a [stand-in](super::stand_in).
//!
//! A tiny film is transcoded once, and its calls of ffmpeg are recorded. Their times are then stretched, so that the client,
//! the split, the chunks, the tracks and the join have the same shares as in a real film. The same film then runs on many
//! workers. Only ffmpeg is replaced, so each check of the client and the workers runs and must pass.

use super::curve::Curve;
use super::films::{Clip, TINY_CLIP_S};
use super::model::Workload;
use super::profile::{Observation, Profile};
use super::recording::RECORDING_WORKERS;
use super::stand_in::tape::{CLIENT, Tape};
use super::trial::{Extent, Outcome, Trial};
use crate::job::blocking;
use crate::job::history::{self, Kind};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// The size of a validation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    pub(super) workers: usize,
    /// More than one film makes a batch.
    pub(super) films: usize,
    /// The chunks of each film.
    pub(super) chunks: u32,
    /// The mean wait of a chunk. It must be so long that the real work of all workers fits into the cores of this host.
    pub(super) chunk_s: f64,
}

/// The result of a validation.
pub(super) struct Comparison {
    pub(super) size: Size,
    /// The time of one worker by the model, which is about the sum of the waits.
    pub(super) one_worker_s: f64,
    pub(super) predicted_s: f64,
    pub(super) measured_s: f64,
    /// The mean number of cores that the real processes kept busy.
    pub(super) busy_cores: f64,
    /// The calls that were not on the tape, and for which the real ffmpeg ran.
    pub(super) unrecorded_calls: usize,
}

/// The factor for the recorded times of each kind of work.
struct Stretch {
    client: f64,
    split: f64,
    chunks: f64,
    tracks: f64,
    join: f64,
}

impl Stretch {
    /// Returns the factors that give the `tiny` film the shares of the `real` one, and its chunks this mean time.
    fn new(tiny: &Profile, real: &Profile, chunk_s: f64) -> Self {
        let scale = chunk_s * tiny.chunks.len() as f64 / real.chunks_s();
        let factor = |cpu_s: fn(&Profile) -> f64| {
            if cpu_s(tiny) > 0.0 {
                scale * cpu_s(real) / cpu_s(tiny)
            } else {
                0.0
            }
        };
        Self {
            client: factor(Profile::client_s),
            split: factor(|film| film.split.cpu_s),
            chunks: factor(Profile::chunks_s),
            tracks: factor(Profile::tracks_s),
            join: factor(|film| film.join.cpu_s),
        }
    }

    fn of(&self, kind: Kind) -> f64 {
        match kind {
            Kind::Split => self.split,
            Kind::Chunk => self.chunks,
            Kind::Tracks => self.tracks,
            Kind::Join => self.join,
        }
    }

    fn apply(&self, mut film: Profile) -> Profile {
        for work in [&mut film.upload, &mut film.meanwhile, &mut film.finish] {
            work.cpu_s *= self.client;
        }
        film.split.cpu_s *= self.split;
        film.join.cpu_s *= self.join;
        for (jobs, factor) in [
            (&mut film.chunks, self.chunks),
            (&mut film.tracks, self.tracks),
        ] {
            for job in jobs {
                job.ready_s *= self.split;
                job.cpu_s *= factor;
            }
        }
        film
    }
}

/// Validates the model for films with the shares of `real`. All files are created below `root`.
pub(super) async fn run(
    clip: &Clip,
    real: &Profile,
    size: Size,
    root: &Path,
    quorate: Option<&Path>,
) -> anyhow::Result<Comparison> {
    let dir = tempfile::tempdir_in(root)?;
    let batch = dir.path().join("films");
    let first = batch.join("0");
    let own_clip = clip.clone();
    let film = blocking(move || own_clip.repeat(size.chunks * TINY_CLIP_S, &first)).await?;
    // The films of a batch are so short that they have such chunks by default.
    let (input, options) = if size.films > 1 {
        (&batch, Vec::new())
    } else {
        (&film, vec![format!("--chunk-seconds={TINY_CLIP_S}")])
    };
    let tape = Tape::create(dir.path())?;
    let trial = |workers| Trial {
        root: dir.path(),
        quorate,
        workers,
        input,
        options: &options,
        env: tape.environment(),
        extent: Extent::Totals,
    };

    let recorded = trial(RECORDING_WORKERS).run().await?;
    let tiny = profile_of_calls(&recorded, &tape.curves()?)?;
    let stretch = Stretch::new(&tiny, real, size.chunk_s);
    let jobs = recorded.jobs.iter();
    let factors = jobs.map(|view| (view.id.to_string(), stretch.of(history::kind(view))));
    tape.write_factors(
        &factors
            .chain([(CLIENT.to_owned(), stretch.client)])
            .collect(),
    )?;

    // The tape knows a file by its name, so each copy has its own directory.
    for number in 1..size.films {
        let copy = batch.join(number.to_string());
        fs::create_dir(&copy)?;
        fs::copy(&film, copy.join(film.file_name().unwrap_or_default()))?;
    }
    let replayed = trial(size.workers).run().await?;
    let measured_s = replayed.end_s - replayed.start_s;
    let workload = Workload {
        film: &stretch.apply(tiny),
        films: size.films,
        link_bits_per_s: None,
    };
    Ok(Comparison {
        size,
        one_worker_s: workload.seconds(1),
        predicted_s: workload.seconds(size.workers),
        measured_s,
        busy_cores: replayed.cpu_s / measured_s,
        unrecorded_calls: tape.misses(),
    })
}

/// Returns the profile that counts only ffmpeg and ffprobe.
fn profile_of_calls(run: &Outcome, curves: &BTreeMap<String, Curve>) -> anyhow::Result<Profile> {
    Profile::of(&Observation {
        jobs: &run.jobs,
        start_s: run.start_s,
        end_s: run.end_s,
        client: curves.get(CLIENT).unwrap_or(&Curve::default()),
        curve_of: &|view| curves.get(&view.id.to_string()),
    })
}
