//! `transcode bench --scale` shows on a small host how fast many workers are.
//!
//! It transcodes loops of a clip on a real cluster (`recording`, `films`, `trial`), and divides the CPU time of all processes among the
//! phases (`meter`, `curve`, `profile`). From these it derives the phases of longer films (`extrapolate`), and schedules them
//! on many workers (`model`, `schedule`). It then compares that model with many real workers (`validate`, `stand_in`).

mod curve;
mod extrapolate;
mod films;
mod meter;
mod model;
mod plot;
mod profile;
mod recording;
mod schedule;
pub mod stand_in;
mod tables;
mod trial;
mod validate;

use super::{Verdict, bench};
use crate::ffmpeg::Tools;
use crate::job::blocking;
use crate::say::Teller;
use anyhow::Context as _;
use films::Clip;
use model::{CLIENT_CORES, Workload};
use profile::Profile;
use std::path::PathBuf;
use validate::Size;

/// The numbers of workers in the table of speedups.
const WORKER_COUNTS: [usize; 3] = [8, 32, 128];
const HOUR_S: f64 = 3600.0;
/// The films in the batch of the model. Each is as long as the longest recording.
const BATCH_FILMS: usize = 200;
const GIGABIT: f64 = 1e9;

/// The highest share of the client in all CPU time, in percent.
const CLIENT_SHARE_AIM: f64 = 3.0;
/// The lowest speedups of a batch and of one film, with [`AIM_WORKERS`].
const SPEEDUP_AIMS: [f64; 2] = [29.0, 22.0];
const AIM_WORKERS: usize = 32;

/// The sizes of the benchmark.
struct Sizes {
    /// The length of the clip and of the chunks in the recordings.
    chunk_seconds: u32,
    /// The validations of a batch and of one film.
    validations: [Size; 2],
}

/// Four films of the batch together have fewer chunks than there are workers, so the client must keep more in progress.
const FULL: Sizes = Sizes {
    chunk_seconds: 10,
    validations: [
        Size {
            workers: 32,
            films: 32,
            chunks: 5,
            chunk_s: 12.0,
        },
        Size {
            workers: 32,
            films: 1,
            chunks: 96,
            chunk_s: 10.0,
        },
    ],
};
const SMOKE_TEST: Sizes = Sizes {
    chunk_seconds: 1,
    validations: [
        Size {
            workers: 4,
            films: 3,
            chunks: 2,
            chunk_s: 0.5,
        },
        Size {
            workers: 4,
            films: 1,
            chunks: 6,
            chunk_s: 0.5,
        },
    ],
};

/// The options of `transcode bench` for this measurement.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct Options {
    /// Record the CPU time of each phase, simulate 8, 32 and 128 workers, and test that model with 32 workers whose ffmpeg
    /// only waits; uses the first 10 s of the film, and by default a test film in 720p
    #[arg(long, conflicts_with_all = ["batch", "rounds"], help_heading = "Many workers")]
    pub(super) scale: bool,
    /// Draw the simulated speedups into this SVG file
    #[arg(
        long,
        value_name = "FILE",
        requires = "scale",
        help_heading = "Many workers"
    )]
    plot: Option<PathBuf>,
    /// Use sizes that only show whether the command works
    #[arg(long, requires = "scale", hide = true)]
    smoke_test: bool,
}

/// A workload with its name in the table and in the plot.
struct Series<'a> {
    name: String,
    workload: Workload<'a>,
}

/// Prints the phases, the speedups and their validation. It fails if one of the films fails a check.
pub(super) async fn run(
    tools: &Tools,
    common: &bench::Options,
    options: &Options,
) -> anyhow::Result<Verdict> {
    let sizes = if options.smoke_test { SMOKE_TEST } else { FULL };
    let dir = tempfile::tempdir()?;
    let root = dir.path().canonicalize()?;
    let mut teller = Teller::new();
    let recordings = recording::run(tools, common, sizes.chunk_seconds, &root, &mut teller).await?;

    teller.step("The model");
    let hour = recordings.extrapolate(HOUR_S);
    let of_batch = recordings.extrapolate(recordings.only_split.length_s());
    let series = series(&of_batch, &hour);
    teller.line(format_args!("\n{}\n", tables::phases(&recordings, &hour)));
    tell_shares(&teller, &hour);
    teller.line(format_args!("\n{}\n", tables::speedups(&series)));
    teller.fact(format_args!(
        "each worker has one core, and the client has {CLIENT_CORES}"
    ));
    teller.fact("disks and the queue cause no waits, and neither does the network unless its speed is given");
    if common.aims {
        tell_aims(&teller, &hour, &series);
    }
    if let Some(file) = &options.plot {
        std::fs::write(file, plot::svg(&series))
            .with_context(|| format!("cannot write {}", file.display()))?;
    }

    let (own_tools, own_root) = (tools.clone(), root.clone());
    let clip = blocking(move || Clip::tiny(&own_tools, &own_root)).await?;
    let mut comparisons = Vec::new();
    for (size, real) in sizes.validations.into_iter().zip([&of_batch, &hour]) {
        let Size {
            workers,
            films,
            chunks,
            chunk_s,
        } = size;
        teller.step(format_args!(
            "{workers} real workers: {films} × {chunks} chunks that each wait for {chunk_s} s"
        ));
        let validation = validate::run(&clip, real, size, &root, common.quorate.as_deref());
        comparisons.push(Box::pin(validation).await?);
    }
    teller.line(format_args!("\n{}\n", tables::comparisons(&comparisons)));
    teller.fact("ffmpeg is a stand-in whose waits give each kind of job, and the client, its share in the real film");
    teller
        .fact("the time on one worker is calculated from these waits; the time on all is measured");
    teller.fact("busy cores are the real load of the cluster; the model leaves it out, so the host must be idle otherwise");
    teller.fact("real calls were not in the recording, and ran the real ffmpeg");
    Ok(Verdict::Passed)
}

/// Returns the batch and the one film, first with a free network and then with a gigabit.
fn series<'a>(of_batch: &'a Profile, hour: &'a Profile) -> Vec<Series<'a>> {
    let batch = format!("{BATCH_FILMS} films of {:.0} s", of_batch.length_s());
    let workloads = [
        (batch.as_str(), of_batch, BATCH_FILMS),
        ("one film of an hour", hour, 1),
    ];
    let mut series = Vec::new();
    for (network, link_bits_per_s) in [("", None), (", client at 1 Gbit/s", Some(GIGABIT))] {
        series.extend(workloads.map(|(name, film, films)| Series {
            name: format!("{name}{network}"),
            workload: Workload {
                film,
                films,
                link_bits_per_s,
            },
        }));
    }
    series
}

fn client_percent(film: &Profile) -> f64 {
    100.0 * film.client_s() / film.total_s()
}

fn tell_shares(teller: &Teller, hour: &Profile) {
    teller.fact(
        "each phase includes ffmpeg, and the copying and hashing by the client or the worker",
    );
    teller.fact(
        "the shares leave out the nodes, whose heartbeats depend only on the time of the run",
    );
    teller.fact(format_args!(
        "the client's share of all CPU time: {:.1}%",
        client_percent(hour)
    ));
    teller.fact(format_args!(
        "the serial share (upload, split before its first chunk, join, fetch and checks): {:.1}%",
        100.0 * hour.serial_s() / hour.total_s()
    ));
}

fn tell_aims(teller: &Teller, hour: &Profile, series: &[Series<'_>]) {
    let outcome = |is_met| if is_met { "meets" } else { "misses" };
    let verb = outcome(client_percent(hour) <= CLIENT_SHARE_AIM);
    teller.fact(format_args!(
        "the client's share {verb} the aim of {CLIENT_SHARE_AIM}%"
    ));
    for (series, aim) in series.iter().zip(SPEEDUP_AIMS) {
        let verb = outcome(series.workload.speedup(AIM_WORKERS) >= aim);
        teller.fact(format_args!(
            "the speedup of {} on {AIM_WORKERS} workers {verb} the aim of {aim}",
            series.name
        ));
    }
}
