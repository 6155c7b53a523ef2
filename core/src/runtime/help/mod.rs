//! The help pages of all programs.
//!
//! The clap definition of a command has the flags of many settings that rarely concern it. `--help-all` shows all that are not
//! hidden.
//!
//! For `-h` and `--help`, a [`Page`] selects the options and arranges them.

mod page;
mod render;
mod request;

pub use page::{Page, Section};

use super::settings::{DEFINITIONS, Definition};
use clap::builder::StyledStr;
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Command};
use request::{Detail, Request};
use std::ffi::OsString;

/// The name of the flag that prints all options.
const HELP_ALL: &str = "help-all";

/// Returns the flag `--help-all`, which the root command of each program needs.
pub fn all_flag() -> Arg {
    Arg::new(HELP_ALL)
        .long(HELP_ALL)
        .help("Print help with all options")
        .action(ArgAction::HelpLong)
        .global(true)
        // clap lists `--help` at 999.
        .display_order(998)
}

/// Returns the setting from which a flag was generated, or `None` if a command defines the flag itself.
pub fn setting_of(flag: &Arg) -> Option<&'static Definition> {
    DEFINITIONS.iter().find(|row| {
        flag.get_id() == row.name && flag.get_help_heading() == Some(row.topic.heading())
    })
}

/// Parses the arguments of this process. Exits after it has printed help or an error of usage.
pub fn parse_or_exit(
    definition: impl Fn() -> Command,
    pages: impl FnOnce() -> Vec<Page>,
) -> ArgMatches {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    parse(definition, pages, &arguments).unwrap_or_else(|error| error.exit())
}

/// Parses `arguments`, which begin with the name of the program.
///
/// # Errors
/// The arguments are invalid, or they ask for help. As usual with clap, the error then contains the page.
pub fn parse(
    definition: impl Fn() -> Command,
    pages: impl FnOnce() -> Vec<Page>,
    arguments: &[OsString],
) -> Result<ArgMatches, clap::Error> {
    let complete_help = match definition().try_get_matches_from(arguments) {
        Err(error) if is_help(&error) => error,
        outcome => return outcome,
    };

    // Only a built command has the flags of its parents.
    let mut root = definition();
    root.build();
    let request = Request::find(&root, arguments);
    if request.detail == Detail::All {
        return Err(complete_help);
    }
    let page = Page::select(pages(), &request.words);
    let text = render::page(&request, &page);

    // A second pass lets clap choose the stream, the colors and the exit code.
    with_help(definition(), &request.path, text).try_get_matches_from(arguments)
}

fn is_help(error: &clap::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    )
}

/// Replaces the help of the subcommand at `path`.
fn with_help(command: Command, path: &[&str], text: StyledStr) -> Command {
    match path.split_first() {
        Some((name, rest)) => command.mut_subcommand(name, |child| with_help(child, rest, text)),
        None => command.override_help(text),
    }
}
