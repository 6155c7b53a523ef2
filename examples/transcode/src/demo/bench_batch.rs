//! Measures a batch with `--local`, with and without its checks, against a loop over ffmpeg with the same settings and cores.

use super::bench::{self, judge, processor_s};
use super::{Verdict, scale};
use crate::batch::{self, scan};
use crate::ffmpeg::{Failure, Tools};
use crate::film::recipe::Recipe;
use crate::film::settings::Settings;
use crate::film::summary::Summary;
use crate::film::{plan_film, test_film};
use crate::job::{baseline, blocking};
use crate::say::{self, Teller};
use clap::{Args as _, FromArgMatches as _};
use std::path::{Path, PathBuf};
use std::time::Instant;

/// The lengths of the test films in seconds.
const LENGTHS: [u32; 20] = [
    20, 4, 45, 10, 6, 120, 15, 3, 30, 8, 60, 12, 5, 25, 90, 7, 18, 40, 2, 10,
];

const PHASES: [&str; 3] = [
    "batch without checks",
    "loop over ffmpeg",
    "batch with checks",
];
const UNCHECKED: usize = 0;
const FFMPEG: usize = 1;
const CHECKED: usize = 2;
/// The highest ratios of the time of a phase to that of the loop.
const AIMS: [(usize, f64); 2] = [(UNCHECKED, 1.1), (CHECKED, 1.2)];

/// The options of `transcode bench`.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
#[command(mut_arg("film", |it| it.help("A film, or a directory for a batch; by default a test film of two minutes, and then one round with 20 films")))]
pub struct Options {
    #[command(flatten)]
    one: bench::Options,
    /// Measure only the batch of test films
    #[arg(long, conflicts_with = "film")]
    batch: bool,
    #[command(flatten)]
    many: scale::Options,
}

/// Measures one film, a batch, both, or the speedup of many workers.
pub async fn run(tools: &Tools, options: &Options) -> anyhow::Result<Verdict> {
    let Options { one, batch, many } = options;
    if many.scale {
        return Box::pin(scale::run(tools, one, many)).await;
    }
    if !batch && !one.film.as_deref().is_some_and(Path::is_dir) {
        let verdict = bench::run(tools, one).await?;
        if one.film.is_some() || verdict == Verdict::Failed {
            return Ok(verdict);
        }
        // One round of the batch takes longer than all those of the film.
        return measure(
            tools,
            &bench::Options {
                rounds: 1,
                ..one.clone()
            },
        )
        .await;
    }
    measure(tools, one).await
}

async fn measure(tools: &Tools, options: &bench::Options) -> anyhow::Result<Verdict> {
    let (dir, mut teller) = (tempfile::tempdir()?, Teller::new());
    teller.step("The films of the batch");
    let input = std::path::absolute(options.film.as_deref().unwrap_or(dir.path()))?;
    for (at, seconds) in LENGTHS
        .into_iter()
        .enumerate()
        .filter(|_| options.film.is_none())
    {
        let (tools, file) = (tools.clone(), input.join(format!("{at:02}.mp4")));
        blocking(move || test_film::make(&tools, seconds, &file)).await?;
    }
    // The local state is in the current directory.
    std::env::set_current_dir(&dir)?;
    let (output, mut films) = (dir.path().join("out"), Vec::new());
    for film in scan::scan(std::slice::from_ref(&input), &output)
        .await?
        .films()
    {
        let (tools, settings) = (tools.clone(), options.settings.clone());
        films.push(blocking(move || plan(&tools, film, &settings)).await?);
    }
    let command = batch::Options::augment_args(clap::Command::new(""));
    let mut batch = batch::Options::from_arg_matches(&command.get_matches_from(["", "--local"]))?;
    (batch.one.task.film, batch.one.output) = (Some(input), Some(output.clone()));
    batch.one.task.settings = options.settings.clone();

    let (mut rows, mut rounds) = (Vec::new(), Vec::new());
    let orders = [[UNCHECKED, FFMPEG, CHECKED], [CHECKED, FFMPEG, UNCHECKED]];
    for (round, order) in (1..=options.rounds).zip(orders.into_iter().cycle()) {
        let mut seconds = [0.0_f64; 3];
        for phase in order {
            let name = format!("round {round}: {}", PHASES[phase]);
            teller.step(&name);
            let (began, before_s) = (Instant::now(), processor_s("self"));
            batch.skips_checks = phase == UNCHECKED;
            if phase == FFMPEG {
                let (tools, films) = (tools.clone(), films.clone());
                blocking(move || {
                    films.iter().try_for_each(|(film, summary)| {
                        baseline::encode(&tools, summary, film, 0, 1.0)
                    })
                })
                .await?;
            } else if batch::run(tools, &batch).await? == Verdict::Failed {
                return Ok(Verdict::Failed);
            }
            seconds[phase] = began.elapsed().as_secs_f64();
            rows.push(vec![
                name,
                format!("{:.1}", seconds[phase]),
                format!("{:.1}", processor_s("self") - before_s),
            ]);
            if phase != FFMPEG {
                std::fs::remove_dir_all(&output)?;
            }
        }
        rounds.push(seconds);
    }
    teller.line(format_args!(
        "\n{}\n",
        say::table(&["", "seconds", "processor seconds"], &rows)
    ));
    let length_s: f64 = films.iter().map(|(_, summary)| summary.length_s()).sum();
    teller.fact(format_args!("{length_s:.0} s in {} films", films.len()));
    for (phase, aim) in AIMS {
        let ratios = rounds.iter().map(|it| it[phase] / it[FFMPEG]).collect();
        teller.fact(format_args!(
            "{} / {}: {}",
            PHASES[phase],
            PHASES[FFMPEG],
            judge(ratios, options.aims.then_some(aim))
        ));
    }
    Ok(Verdict::Passed)
}

/// Returns a film with the parameters of its encoder. This also reads it into the cache of the system.
fn plan(tools: &Tools, film: PathBuf, settings: &Settings) -> Result<(PathBuf, Summary), Failure> {
    let plan = plan_film(tools, &film, settings)?;
    let recipe = Recipe::new(&plan, settings)?;
    let summary = Summary::new(plan, recipe);
    Ok((film, summary))
}
