//! The command line of Quorate.
//!
//! `cmd` has one file per command. `output` and `errors` define what a command prints and how the process exits. `submit` reads
//! the input of `quorate submit` and turns it into jobs, and `source` does the same with the items of an application.

mod adapter;
mod args;
mod backup_source;
mod cmd;
mod confirm;
mod connect;
mod doctor;
mod download;
mod errors;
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
mod submit;
mod table;
mod view;

use clap::Parser;
use quorate_core::output::Destination;
use quorate_core::{supervisor, text};
use std::process::ExitCode;

/// With the allocator of glibc, a request needs a sixth more processor time than with mimalloc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // Workers, `election exec` and the adapters start this program again as the supervisor of a command.
    if let Some(exit) = supervisor::run_if_supervisor() {
        return exit;
    }
    if let Some(exit) = pid1::intercept() {
        return exit;
    }
    quorate_core::standalone::mark_as_quorate_program();
    quorate_work_queue::BackupBucket::enable();
    let cli = args::Cli::parse();
    let output = output::Output::new(cli.output);
    let code = match cli.command.run(output) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !failure.message.is_empty() {
                let message = text::printable(&failure.message);
                Destination::Stderr.line(format_args!("quorate: {message}"));
            }
            failure.exit.into()
        }
    };
    quorate_core::output::flush();
    code
}
