//! The command line of `transcode run`.

use super::admission::{FILMS_MAX, Limit};
use super::{file, local, refusal};
use crate::destination::has_extension;
use crate::film::settings::Settings;
use crate::run;
use quorate_core::output::Destination;
use quorate_core::runtime::settings::LogFormat;
use quorate_core::runtime::{self, Pattern, telemetry};
use std::path::{Path, PathBuf};

/// The largest default of `--at-once` with `--local`.
const LOCAL_MAX: usize = 8;

/// The options of `transcode run`.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
#[command(after_help = "Examples:
  transcode run film.mov --local
  transcode run films/ --output out/ --local
  transcode run film.mkv --ladder 1080p:5M,720p:3M --package hls --local

Without --local, the films go to the workers of a cluster; `transcode item --help` shows how to start one.")]
#[command(mut_arg("output", |it| it.display_order(0)))]
#[command(mut_arg("film", |it| it.index(1).help("A film, a directory, or s3://, gs:// or az://BUCKET/PREFIX; a test film if absent")))]
pub struct Options {
    /// Further films, directories or prefixes
    #[arg(index = 2)]
    pub(crate) more: Vec<PathBuf>,
    /// Use all cores of this host instead of a cluster; unfinished films are kept in .quorate/ of this directory
    #[arg(long, conflicts_with_all = ["servers", "blobs", "context"])]
    pub(crate) local: bool,
    /// List what would be done, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Leave out the files and directories with this name or path, such as Extras/ or '*sample*', in the same case; can be repeated
    #[arg(long, value_name = "PATTERN")]
    pub(crate) exclude: Vec<String>,
    /// Copy the files that have the name of a film, such as film.en.srt or film-poster.jpg, next to its result, and keep them up to date
    #[arg(long)]
    pub(crate) sidecars: bool,
    /// In a batch, encode the films again that were found damaged or failed a check
    #[arg(long)]
    pub(crate) retry: bool,
    /// Give the results of version 0.1.2 the tags that galleries read, and the time of their sources; a batch encodes nothing for that
    #[arg(long)]
    pub(crate) renew: bool,
    /// The films of a batch that are in progress at a time; by default as many as keep the workers busy, or with --local 2 to 8 for the number of cores
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(FILMS_MAX)))]
    pub(crate) at_once: Option<u16>,
    /// Only the benchmark sets this.
    #[arg(skip)]
    pub(crate) skips_checks: bool,
    #[command(flatten)]
    pub(crate) one: run::Options,
}

impl Options {
    pub(super) fn inputs(&self) -> Vec<PathBuf> {
        Vec::from_iter(self.one.task.film.iter().chain(&self.more).cloned())
    }

    pub(super) fn is_batch(&self) -> bool {
        let (task, output) = (&self.one.task, self.one.output.as_deref());
        // A pattern of the shell can match only one film.
        let has_slash = output.is_some_and(|it| it.to_string_lossy().ends_with('/'));
        task.film.as_deref().is_some_and(|film| {
            !self.more.is_empty()
                || film.is_dir()
                || file::bucket_url(film).is_some()
                || has_slash && !task.settings.is_directory()
        })
    }

    /// Refuses the options that only a batch has.
    pub(super) fn check_one_film(&self) -> anyhow::Result<()> {
        if !self.exclude.is_empty() {
            return Err(refusal(
                "--exclude selects among several films; remove it, or name a directory",
            ));
        }
        if !self.sidecars {
            return Ok(());
        }
        let advice = if self.one.task.settings.is_directory() {
            "name the directory of the film, and an --output directory"
        } else {
            "end --output with a slash, as in --output out/"
        };
        Err(refusal(format!(
            "--sidecars needs a batch, which keeps records of its copies; {advice}"
        )))
    }

    /// Returns the output of a batch.
    pub(super) fn directory(&self) -> anyhow::Result<&Path> {
        let is_file = |it: &Path| {
            it.is_file() || !it.is_dir() && has_extension(it, &["mp4", "m4v", "mkv", "m3u8", "mpd"])
        };
        let output = self.one.output.as_deref().filter(|it| !is_file(it));
        output.ok_or_else(|| {
            refusal("the results of several films, a directory or a bucket need a directory; name one, as in --output out/")
        })
    }

    pub(super) fn settings(&self) -> Settings {
        Settings {
            measure: self.one.task.report.is_some(),
            ..self.one.task.settings.clone().within_encoder()
        }
    }

    pub(super) fn limit(&self) -> Limit {
        if self.local {
            return Limit::Fixed(self.local_films());
        }
        let fixed = |films: u16| Limit::Fixed(films.into());
        self.at_once.map_or(Limit::Demand, fixed)
    }

    /// Returns the number of films in progress with `--local`.
    pub(super) fn local_films(&self) -> usize {
        // One film is copied and one is checked while the others keep the cores busy.
        let default = (2 + local::cores() / 2).min(LOCAL_MAX);
        self.at_once.map_or(default, usize::from)
    }

    /// Shows the warnings of the library, such as those about a full disk or an outage of a bucket.
    pub(super) fn log_problems(&self) -> anyhow::Result<()> {
        let load = match self.local {
            true => runtime::Settings::load_without_context,
            false => runtime::Settings::load,
        };
        let mut settings = load(Pattern::WorkQueue, &self.one.client.values)?;
        if !settings.is_set("log") {
            "warn".clone_into(&mut settings.log);
        }
        settings.log_format.get_or_insert(LogFormat::Text);
        Ok(telemetry::init(
            &settings,
            Destination::Stderr,
            "transcode",
        )?)
    }
}
