//! The command line of Quorate. This library has no stable interface.
//!
//! `cmd` has one file per command, and `options` refuses the options that it would not use. `output`, `errors` and `advice` define
//! what a command prints and how the process exits. `source` turns the items of an application into jobs.

mod adapter;
mod advice;
mod args;
mod backup_source;
mod cmd;
mod confirm;
mod connect;
mod contexts;
mod doctor;
mod endpoint;
mod errors;
mod help;
mod local;
mod options;
mod output;
mod parse;
mod pid1;
mod pipeline;
mod progress;
#[cfg(test)]
mod reference;
mod rest;
mod runtime;
mod source;
mod stuck;
mod table;
mod tunnel;
mod values;
mod view;

use clap::CommandFactory as _;
use quorate_core::output::Destination;
use quorate_core::text;
use quorate_work_queue::server::PROGRAM;
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::sync::LazyLock;

/// The definitions of all commands, from which advice learns their flags.
static COMMANDS: LazyLock<clap::Command> = LazyLock::new(args::Cli::command);

/// The parsers that the fuzzer tests.
#[doc(hidden)]
pub mod parsers {
    pub use crate::adapter::convert::{config, lines, page, statsd};
    pub use quorate_runner::inputs::pattern::PathFilter;
    pub use quorate_runner::inputs::source::{File, Item};
    pub use quorate_runner::inputs::template::Template;
}

/// Runs the command in the arguments of this process.
#[doc(hidden)]
pub fn main() -> ExitCode {
    // Workers, `election exec` and the adapters start this program again as the supervisor of a command.
    quorate_runner::init();
    quorate_work_queue::BackupBucket::enable();
    if is_container_of_image(std::env::args_os()) {
        return PROGRAM.main();
    }
    if let Some(exit) = pid1::intercept() {
        return exit;
    }
    quorate_core::standalone::mark_as_quorate_program();
    let (cli, checked) = args::Cli::read();
    let adviser = advice::Adviser::new(&COMMANDS, cli.invocation);
    let output = output::Output::new(cli.output, adviser);
    let code = match checked.and_then(|()| cli.command.run(output)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            let failure = pipeline::watch::release::with_advice(failure);
            if !failure.message.is_empty() {
                let message = text::printable(&output.adviser().failure(&failure));
                Destination::Stderr.line(format_args!("quorate: {message}"));
            }
            failure.exit.into()
        }
    };
    quorate_core::output::flush();
    code
}

/// Whether these arguments are for the program of the image `work-queue`. That image has this program under the name of the other
/// one, so that an operator can run each command in the container of a replica.
fn is_container_of_image(mut arguments: impl Iterator<Item = OsString>) -> bool {
    const OWN: [&str; 9] = [
        "serve",
        "sidecar",
        "healthcheck",
        "help",
        "-h",
        "--help",
        "--help-all",
        "-V",
        "--version",
    ];
    let program = arguments.next().unwrap_or_default();
    Path::new(&program).ends_with(PROGRAM.name)
        && arguments
            .next()
            .is_none_or(|first| OWN.iter().any(|own| first == *own))
}
