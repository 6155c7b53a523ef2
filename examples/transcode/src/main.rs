//! `transcode` transcodes a film in chunks on many workers. See the documentation of the library.

#![allow(clippy::print_stderr, reason = "a command")]

use anyhow::{Context as _, bail};
use clap::parser::ValueSource;
use clap::{
    ArgMatches, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum as _,
};
use quorate_core::runtime::help;
use quorate_core::signals::EndSignals;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use transcode::demo::{self, Verdict, bench_batch, family, scale};
use transcode::ffmpeg::{Failure, Tools, Unavailable, tether, tethered_tools, tool};
use transcode::film::tracks::Selection;
use transcode::film::{encoder, test_film, verify};
use transcode::item::ability;
use transcode::job::start::find_film;
use transcode::{batch, destination, item, report, say};

/// EX_UNAVAILABLE of sysexits.h: a tool is missing.
const EXIT_UNAVAILABLE: u8 = 69;

/// The nice value of a work item and its ffmpeg.
const NICE: i32 = 10;

/// Transcode films in chunks on one host or many, and check each frame
#[derive(Parser)]
#[command(version, arg_required_else_help = true, arg = help::all_flag())]
#[command(after_help = "First steps:
  transcode run film.mov --local              transcode a film on this host
  transcode run films/ --output out/ --local  transcode a directory

`transcode COMMAND --help` shows the options of a command, and an example.")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Transcode films and directories, on this host or on a cluster
    Run(batch::Options),
    /// Transcode a film while some of its servers and workers are killed
    #[command(after_help = "Examples:
  transcode demo
  transcode demo film.mov --ladder 720p,480p --package hls")]
    Demo(demo::Options),
    /// Compare the times for one film and for a batch with those of ffmpeg
    #[command(after_help = "Examples:
  transcode bench film.mov --rounds 1
  transcode bench --scale")]
    Bench(bench_batch::Options),
    /// Do one job of a queue; `quorate work` calls this on each worker
    #[command(after_help = "Example:
  quorate work transcode --slots 4 --progress-total /frames -- transcode item")]
    Item {
        /// Accept this --encoder-option from everyone who can start a film, although it may name a file or a library; `all`
        /// accepts every key
        #[arg(long, value_name = "KEY", value_delimiter = ',', env = encoder::ALLOW_VARIABLE)]
        allow_encoder_option: Vec<String>,
    },
    /// Create the test film, which flashes and beeps once a second
    #[command(after_help = "Example:
  transcode test-film test.mp4 --seconds 10")]
    TestFilm {
        /// The film to write
        output: PathBuf,
        /// Its length
        #[arg(long, default_value_t = test_film::SECONDS, value_parser = clap::value_parser!(u32).range(1..=3600))]
        seconds: u32,
    },
    /// Compare a transcoded film with its source
    #[command(after_help = "Example:
  transcode verify film.quorate.mp4 --source film.mov")]
    Verify {
        /// The transcoded film: a file, or a directory of renditions or segments
        film: PathBuf,
        /// Its source
        #[arg(long)]
        source: PathBuf,
        /// The tracks that the film has
        #[command(flatten)]
        tracks: Selection,
        /// Accept a damaged source
        #[arg(long)]
        accept_damage: bool,
    },
    #[cfg(feature = "inspect")]
    #[command(flatten)]
    Inspection(transcode::inspect::Command),
    /// Run a node of the demo
    #[command(hide = true)]
    Serve,
    /// Run a worker of the demo
    #[command(hide = true)]
    Work(demo::worker::Options),
    /// Run a program that ends with its parent process
    #[command(name = tether::SUBCOMMAND, hide = true)]
    Tether {
        parent: i32,
        #[arg(last = true)]
        program: Vec<OsString>,
    },
}

fn main() -> ExitCode {
    // If a program with a worker agent uses this binary, the agent supervises its commands with it.
    quorate_runner::init();
    let outcome = scale::stand_in::act().unwrap_or_else(|| {
        let cli = Cli::from_arg_matches(&parse_arguments()).unwrap_or_else(|error| error.exit());
        execute(cli.command)
    });
    match outcome {
        Ok(code) => code,
        Err(error) => {
            eprintln!("transcode: {error:#}");
            match error.downcast_ref::<Failure>() {
                Some(Failure::Unreadable(_)) => ExitCode::from(item::EXIT_UNREADABLE),
                _ if error.is::<Unavailable>() => ExitCode::from(EXIT_UNAVAILABLE),
                _ => ExitCode::FAILURE,
            }
        }
    }
}

/// Parses the command line. With `--encoder`, the default of `--codec` is the codec of that encoder.
fn parse_arguments() -> ArgMatches {
    let matches = help::parse_or_exit(Cli::command, transcode::help::pages);
    let Some((name, codec)) = implied_codec(&matches) else {
        return matches;
    };
    let with_default =
        |command: clap::Command| command.mut_arg("codec", |arg| arg.default_value(&codec));
    let definition = || Cli::command().mut_subcommand(name, with_default);
    help::parse_or_exit(definition, transcode::help::pages)
}

/// Returns the command and the codec of its encoder, if it has `--encoder` but not `--codec`.
fn implied_codec(matches: &ArgMatches) -> Option<(&str, String)> {
    let (name, options) = matches.subcommand()?;
    let encoder = options.try_get_one::<String>("encoder").ok()??;
    let codec = encoder::codec_of(encoder).ok()?.to_possible_value()?;
    let is_default = options.value_source("codec") == Some(ValueSource::DefaultValue);
    is_default.then(|| (name, codec.get_name().to_owned()))
}

fn execute(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Tether { parent, program } => Err(tether::become_program(parent, &program)),
        Command::Serve => Ok(demo::serve()),
        Command::Work(worker) => worker.run().map(|()| ExitCode::SUCCESS),
        #[cfg(feature = "inspect")]
        Command::Inspection(command) => command.execute(),
        Command::Item {
            allow_encoder_option,
        } => Ok(do_item(&allow_encoder_option)),
        Command::TestFilm { output, seconds } => with_tools(|tools| {
            let output = tool::absolute(&output)?;
            if output.exists() {
                bail!("{} exists; name a new file", output.display());
            }
            destination::check(
                Path::new(""),
                &output,
                &["mp4", "m4v"],
                "transcode test-film",
            )?;
            test_film::make(tools, seconds, &output)?;
            Ok(Verdict::Passed)
        }),
        Command::Verify {
            film,
            source,
            tracks,
            accept_damage,
        } => with_tools(|tools| {
            let (source, film) = (find_film(&source)?, tool::absolute(&film)?);
            let checks = verify::verify(tools, &source, &film, &tracks, accept_damage)?.checks;
            say::line(report::checks(&checks));
            Ok(Verdict::of(&checks))
        }),
        Command::Run(options) => with_tools(|tools| until_signalled(batch::run(tools, &options))),
        Command::Demo(options) => with_tools(|tools| until_signalled(demo::run(tools, &options))),
        Command::Bench(options) => {
            with_tools(|tools| until_signalled(bench_batch::run(tools, &options)))
        }
    }
}

/// Runs the command of the worker. The queue records its last line on standard error as the reason of a failure.
fn do_item(allowed_options: &[String]) -> ExitCode {
    // Encoding uses all cores, so it gets a lower priority than a queue on the same host.
    let _best_effort = rustix::process::nice(NICE);
    let setup = Tools::locate()
        .and_then(|tools| item::Contract::from_env().map(|contract| (tools, contract)));
    let (tools, contract) = match setup {
        Ok(setup) => setup,
        Err(failure) => {
            eprintln!("{failure}");
            return ExitCode::from(item::EXIT_TRY_LATER);
        }
    };
    if let Some(obstacle) = ability::obstacle(&tools, &contract, allowed_options) {
        eprintln!("{obstacle}");
        return ExitCode::from(item::EXIT_TRY_LATER);
    }
    match item::run(&tools, &contract) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            // The version is only checked now, because ffmpeg takes long to start.
            if let Err(too_old) = tools.version() {
                eprintln!("{too_old}");
                return ExitCode::from(item::EXIT_TRY_LATER);
            }
            if let Some(obstacle) = ability::obstacle_in(&failure, &tools, &contract) {
                eprintln!("{obstacle}");
                return ExitCode::from(item::EXIT_TRY_LATER);
            }
            eprintln!("{failure}");
            match failure {
                Failure::Unreadable(_) => ExitCode::from(item::EXIT_UNREADABLE),
                // The input may be the cause, for example if ffmpeg needs too much memory.
                Failure::Machine(_) => ExitCode::FAILURE,
            }
        }
    }
}

fn with_tools(work: impl FnOnce(&Tools) -> anyhow::Result<Verdict>) -> anyhow::Result<ExitCode> {
    Ok(match work(&tethered_tools()?)? {
        Verdict::Passed => ExitCode::SUCCESS,
        Verdict::Failed => ExitCode::FAILURE,
    })
}

/// Runs on the main thread, so that tethered children can be started here. On Ctrl-C, SIGTERM, and when the terminal
/// closes, it ends all child processes.
fn until_signalled(work: impl Future<Output = anyhow::Result<Verdict>>) -> anyhow::Result<Verdict> {
    quorate_core::standalone::mark_as_quorate_program();
    family::adopt_orphans();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let outcome = runtime.block_on(async {
        let mut signals = EndSignals::new()?;
        tokio::select! {
            // Ctrl-C also ends ffmpeg, which is no failure of its film.
            biased;
            signal = signals.next() => bail!("ended by signal {}", signal.as_raw()),
            outcome = work => outcome,
        }
    });
    family::end();
    runtime.shutdown_background();
    quorate_core::output::flush();
    outcome
}
