//! Applies a page to a copy of its command, and lets clap print the result.
//!
//! The layout is always that of clap's `-h`, with each text beside its flag. That of its `--help` needs three times the lines.

use super::page::{Page, Section};
use super::request::{Detail, Request};
use super::{HELP_ALL, setting_of};
use clap::builder::{PossibleValue, StyledStr};
use clap::{Arg, Command};

/// Longer lines are hard to read, even if the terminal is wide enough.
const COLUMNS_MAX: usize = 110;

/// The position of the flags that a command inherits: after its own, and before `--help`, which clap lists at 999.
const INHERITED_ORDER: usize = 900;

/// The explanations of more values would hide the flags around them.
const EXPLAINED_VALUES_MAX: usize = 8;

/// Returns the text that answers a request.
pub(super) fn page(request: &Request<'_>, page: &Page) -> StyledStr {
    let detail = request.detail;
    let is_root = request.path.is_empty();
    let mut notes = notes(request.command, page, detail);
    let mut command = request
        .command
        .clone()
        .max_term_width(COLUMNS_MAX)
        .mut_args(|argument| present(argument, page, detail, is_root));
    if let (Detail::Full, Some(about)) = (detail, command.get_long_about().cloned()) {
        command = command.about(about);
    }
    let mut command = order_headings(command, page)
        .after_help(None::<&str>)
        .after_long_help(None::<&str>);

    let mut blocks = if page.groups.is_empty() {
        vec![command.render_help().ansi().to_string()]
    } else {
        // The first steps precede the long list of commands.
        let first_steps = (!notes.is_empty()).then(|| notes.remove(0));
        with_groups(command, &page.groups, first_steps)
    };
    blocks.extend(notes);
    blocks.join("\n").into()
}

/// Returns the paragraphs below the options: the examples, the explanations, and where the other options are.
fn notes(command: &Command, page: &Page, detail: Detail) -> Vec<String> {
    let long_text = command.get_after_long_help();
    let text = long_text
        .filter(|_| detail == Detail::Full)
        .or(command.get_after_help());
    let text = text.map(ToString::to_string).unwrap_or_default();
    let mut notes: Vec<String> = text
        .split_terminator("\n\n")
        .map(|paragraph| lay_out(command, paragraph))
        .collect();

    let is_left_out = |argument: &Arg| !argument.is_hide_set() && !page.shows(argument);
    if command.get_arguments().any(is_left_out) {
        let name = command.get_bin_name().unwrap_or(command.get_name());
        notes.push(wrap(&format!(
            "Some options are not shown; `{name} --{HELP_ALL}` lists all."
        )));
    }
    notes
}

/// Wraps the prose of a paragraph for the terminal. Indented lines stay as they are, so that an example can be copied.
fn lay_out(command: &Command, paragraph: &str) -> String {
    let is_indented = |line: &str| line.starts_with(' ');
    let lines: Vec<&str> = paragraph.lines().collect();
    let mut text = String::new();
    for run in lines.chunk_by(|line, next| is_indented(line) == is_indented(next)) {
        if is_indented(run[0]) {
            text += &run.join("\n");
            text.push('\n');
        } else if let [line] = run
            && let Some(heading) = line.strip_suffix(':')
        {
            text += &wrap(&styled_heading(command, heading));
        } else {
            text += &wrap(&run.join(" "));
        }
    }
    text
}

/// Returns the lines of a text in the width that clap uses for this terminal.
fn wrap(text: &str) -> String {
    let mut carrier = Command::new("text")
        .max_term_width(COLUMNS_MAX)
        .about(text.to_owned())
        .help_template("{about}");
    carrier.render_help().ansi().to_string()
}

fn styled_heading(command: &Command, heading: &str) -> String {
    let style = command.get_styles().get_header();
    format!("{style}{heading}:{style:#}")
}

/// Hides an argument, or gives it its place and its text.
fn present(argument: Arg, page: &Page, detail: Detail, is_root: bool) -> Arg {
    let is_shown = match argument.get_long() {
        Some(HELP_ALL) => false,
        Some("version") => is_root,
        _ => page.shows(&argument),
    };
    if !is_shown {
        return argument.hide(true);
    }
    let argument = describe(argument, page, detail);
    place(argument, page)
}

fn describe(argument: Arg, page: &Page, detail: Detail) -> Arg {
    if let Some(setting) = setting_of(&argument) {
        return argument.help(setting.help(page.pattern));
    }
    if detail == Detail::Summary || argument.is_global_set() {
        return argument;
    }
    if argument.get_long() == Some("help") {
        return argument.help("Print help");
    }
    let text = argument.get_long_help().or(argument.get_help());
    let text = text.map(ToString::to_string).unwrap_or_default();
    explain_values(argument, text.replace("\n\n", "\n"))
}

/// Sets the text of an argument, followed by a line for each of its values if these have explanations.
fn explain_values(argument: Arg, mut text: String) -> Arg {
    let mut values = argument.get_possible_values();
    values.retain(|value| !value.is_hide_set());
    let is_explained = |value: &PossibleValue| value.get_help().is_some();
    if !values.iter().any(is_explained) {
        return argument.help(text);
    }
    if values.len() > EXPLAINED_VALUES_MAX {
        return argument.help(format!("{text}; --{HELP_ALL} explains the values"));
    }

    // clap would append the default to the explanation of the last value.
    for default in argument.get_default_values() {
        text += &format!(" [default: {}]", default.display());
    }
    for value in values {
        text += &format!("\n- {}", value.get_name());
        if let Some(explanation) = value.get_help() {
            text += &format!(": {explanation}");
        }
    }
    argument
        .help(text)
        .hide_default_value(true)
        .hide_possible_values(true)
}

fn place(argument: Arg, page: &Page) -> Arg {
    for section in &page.sections {
        let is_this = |name: &&str| argument.get_long() == Some(name);
        if let Some(position) = section.names.iter().position(is_this) {
            return argument
                .help_heading(section.heading)
                .display_order(position);
        }
    }
    if argument.is_global_set() && argument.get_help_heading().is_none() {
        return argument.display_order(INHERITED_ORDER);
    }
    argument
}

/// Puts the sections of the page first, then the headings of the command's definition, and the settings last.
fn order_headings(mut command: Command, page: &Page) -> Command {
    let rank = |flag: &&Arg| {
        let is_its_section = |section: &Section| flag.get_help_heading() == Some(section.heading);
        let section = page.sections.iter().position(is_its_section);
        let is_setting = setting_of(flag).is_some();
        // A hidden flag must not decide the position of its heading.
        (flag.is_hide_set(), section.is_none(), section, is_setting)
    };
    let mut flags: Vec<&Arg> = command
        .get_arguments()
        .filter(|flag| flag.get_help_heading().is_some())
        .collect();
    flags.sort_by_key(rank);
    let ids: Vec<_> = flags.iter().map(|flag| flag.get_id().clone()).collect();

    // clap orders the headings by their first flags, and `mut_arg` moves a flag to the end.
    for id in ids {
        command = command.mut_arg(id, |flag| flag);
    }
    command
}

/// Returns the blocks of a page whose subcommands are in groups, down to its options.
fn with_groups(command: Command, groups: &[Section], first_steps: Option<String>) -> Vec<String> {
    let head = command
        .clone()
        .help_template("{about-with-newline}\n{usage-heading} {usage}")
        .render_help();
    let mut blocks = vec![head.ansi().to_string()];
    blocks.extend(first_steps);

    let names = groups.iter().flat_map(|group| group.names);
    let name_width = names.map(|name| name.len()).max().unwrap_or_default();
    for group in groups {
        let heading = styled_heading(&command, group.heading);
        let list = list_subcommands(&command, group.names, name_width);
        blocks.push(format!("{heading}\n{}", list.ansi()));
    }

    let options = command
        .mut_subcommands(|subcommand| subcommand.hide(true))
        .help_template("{all-args}")
        .render_help();
    blocks.push(options.ansi().to_string());
    blocks
}

/// Returns a line for each of these subcommands. The names are padded, so that the texts of all groups are aligned.
fn list_subcommands(parent: &Command, names: &[&str], name_width: usize) -> StyledStr {
    let mut list = Command::new("group")
        .max_term_width(COLUMNS_MAX)
        .disable_help_subcommand(true)
        .help_template("{subcommands}");
    // A build without some features lacks their commands.
    for subcommand in names.iter().filter_map(|name| parent.find_subcommand(name)) {
        let entry = Command::new(format!("{:name_width$}", subcommand.get_name()))
            .about(subcommand.get_about().cloned().unwrap_or_default())
            .visible_aliases(subcommand.get_visible_aliases().map(str::to_owned));
        list = list.subcommand(entry);
    }
    list.render_help()
}
