//! Inspects a film with scatter/gather. `examples/transcode/inspect.md` describes the commands.
//!
//! The film is divided into time ranges, and each range is a shard. The root (`root`) sends the ranges to leaves (`leaf`),
//! which measure them with ffmpeg (`measure`) and keep the results (`cache`). The root merges the parts into one timeline
//! (`timeline`) and draws it (`picture`).

mod cache;
mod leaf;
mod measure;
mod message;
mod picture;
mod root;
mod source;
mod timeline;

use crate::ffmpeg::tethered_tools;
use crate::say;
use anyhow::{Context as _, Result, bail};
use cache::Cache;
use leaf::FilmLeaf;
use quorate_core::signals::EndSignals;
use quorate_scatter_gather::application::leaf_router;
use quorate_scatter_gather::definition::TIMEOUT_MS_MAX;
use root::Leaves;
use source::Films;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

/// EX_TEMPFAIL of sysexits.h: ranges are missing, and another run may add them.
const EXIT_PARTIAL: u8 = 75;

/// The number of leaves that `inspect` starts itself. With two, each range has a replica for a hedge.
const LOCAL_LEAVES: usize = 2;

/// The commands for inspection.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Draw a contact sheet and a timeline with cuts, black and frozen frames, loudness and bitrate
    #[command(after_help = "Example:
  transcode inspect film.mp4 --json film.json

The exit code is 75 if time ranges are missing from the result.")]
    Inspect(Options),
    /// Inspect time ranges of films for `transcode inspect --leaf`
    #[command(after_help = "Example:
  transcode leaf --films /srv/films")]
    Leaf(LeafOptions),
}

/// The options of `transcode inspect`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// A file or an HTTP URL. With --leaf, a name relative to --films of the leaves
    film: OsString,
    /// The picture to write [default: NAME.inspect.svg]
    #[arg(long, value_name = "FILE.svg")]
    output: Option<PathBuf>,
    /// Also write the timeline as JSON
    #[arg(long, value_name = "FILE.json")]
    json: Option<PathBuf>,
    /// A running leaf; repeat the option for each one [default: leaves in this process]
    #[arg(long = "leaf", value_name = "http://HOST:PORT", conflicts_with_all = ["cache", "cache_mib"])]
    leaves: Vec<String>,
    /// The time after which the result is written without the missing ranges
    #[arg(long, default_value = "10m", value_name = "TIME", value_parser = duration)]
    deadline: Duration,
    /// The time after which a range is also sent to another leaf
    #[arg(long, default_value = "2s", value_name = "TIME", value_parser = duration)]
    hedge_after: Duration,
    /// The length of a range. It grows if the film would have more than 192 ranges
    #[arg(long, default_value_t = 20, value_name = "SECONDS", value_parser = clap::value_parser!(i64).range(1..=message::RANGE_MAX_S))]
    range_seconds: i64,
    #[command(flatten)]
    cache: cache::Options,
}

/// The options of `transcode leaf`.
#[derive(Debug, clap::Args)]
pub struct LeafOptions {
    /// The directory or the HTTP URL below which the leaf may read films
    #[arg(long, value_name = "DIR|URL")]
    films: OsString,
    /// The address of the leaf. Every client that reaches it can inspect the films
    #[arg(long, default_value = "127.0.0.1:7080")]
    listen: SocketAddr,
    /// The number of ranges that it measures at the same time [default: the number of cores]
    #[arg(long)]
    slots: Option<NonZeroU16>,
    #[command(flatten)]
    cache: cache::Options,
}

impl Command {
    /// Runs the command. All ffmpeg processes end with it.
    pub fn execute(self) -> Result<ExitCode> {
        let runtime = tokio::runtime::Runtime::new().context("cannot start the runtime")?;
        runtime.block_on(async {
            let mut signals = EndSignals::new()?;
            match self {
                Self::Inspect(options) => tokio::select! {
                    code = Box::pin(inspect(&options)) => code,
                    signal = signals.next() => bail!("ended by signal {}", signal.as_raw()),
                },
                // The roots retry the calls in flight on other leaves.
                Self::Leaf(options) => tokio::select! {
                    code = Box::pin(serve(&options)) => code,
                    _ = signals.next() => Ok(ExitCode::SUCCESS),
                },
            }
        })
    }
}

async fn inspect(options: &Options) -> Result<ExitCode> {
    let film = source::without_secrets(&options.film);
    let name = Path::new(&film).file_name().unwrap_or_default();
    let output = options.output.clone();
    let output = output.unwrap_or_else(|| Path::new(name).with_extension("inspect.svg"));
    check_output(&output, "svg")?;
    if let Some(json) = &options.json {
        check_output(json, "json")?;
    }
    let leaves = if options.leaves.is_empty() {
        let (tools, cache) = (tethered_tools()?, Cache::open(&options.cache)?);
        let slots = cores().div_ceil(LOCAL_LEAVES);
        let films = Films::One(options.film.clone());
        let leaf = |_| FilmLeaf::new(tools.clone(), films.clone(), cache.clone(), slots);
        Leaves::Local((0..LOCAL_LEAVES).map(leaf).map(Arc::new).collect())
    } else {
        Leaves::Remote(options.leaves.clone())
    };
    let timeline = root::inspect(&film, leaves, options).await?;
    say::line(&timeline);
    write(&output, &picture::draw(&name.to_string_lossy(), &timeline))?;
    if let Some(json) = &options.json {
        write(json, &serde_json::to_string(&timeline)?)?;
    }
    Ok(match timeline.complete {
        true => ExitCode::SUCCESS,
        false => ExitCode::from(EXIT_PARTIAL),
    })
}

async fn serve(options: &LeafOptions) -> Result<ExitCode> {
    let (films, cache) = (Films::below(&options.films)?, Cache::open(&options.cache)?);
    let slots = options.slots.map_or_else(cores, |slots| slots.get().into());
    let tools = tethered_tools()?;
    let router = leaf_router(Arc::new(FilmLeaf::new(tools, films, cache, slots)))?;
    let listener = tokio::net::TcpListener::bind(options.listen).await;
    let listener = listener.with_context(|| format!("cannot listen on {}", options.listen))?;
    say::line(format!("listening on http://{}", listener.local_addr()?));
    axum::serve(listener, router).await?;
    Ok(ExitCode::SUCCESS)
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn duration(text: &str) -> Result<Duration, String> {
    let duration = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    let allowed = Duration::from_millis(1)..=Duration::from_millis(TIMEOUT_MS_MAX);
    match allowed.contains(&duration) {
        true => Ok(duration),
        false => Err("use a time from 1ms to 1h".to_owned()),
    }
}

/// Fails before the inspection if a result has no directory, or if a mistake could overwrite a film.
fn check_output(file: &Path, extension: &str) -> Result<()> {
    if file.extension().is_none_or(|found| found != extension) {
        bail!("{} must end in .{extension}", file.display());
    }
    if !std::path::absolute(file)?
        .parent()
        .is_some_and(Path::is_dir)
    {
        bail!(
            "the directory of {} does not exist; create it",
            file.display()
        );
    }
    Ok(())
}

fn write(file: &Path, text: &str) -> Result<()> {
    std::fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))?;
    say::line(format!("wrote {}", file.display()));
    Ok(())
}
