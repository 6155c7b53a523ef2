//! Generates `docs/cli.md` from the definitions of the commands, and checks that the page is up to date.

use crate::args::Cli;
use clap::builder::StyledStr;
use clap::{Arg, Command, CommandFactory as _};
use quorate_core::runtime::help::setting_of;
use std::fmt::Write as _;

const HEAD: &str = "# Command line

This page is generated from the definitions of the commands, and has all their flags. So has `quorate COMMAND --help-all`, while
`--help` leaves out the rare settings. Each command also takes `--version`, and each that prints a result takes `-o table`, `json` or
`yaml`. [Configuration](configuration.md) describes the flags that are listed as *settings*.
[API conventions](api.md#command-line) lists the exit codes.

An option that would have no effect is refused with exit code 2, and so is one that is given twice:

```text
$ quorate pipeline run words.toml a.txt --servers queue-1:7072 --slots 4
quorate: --slots needs --local
hint: on a cluster, pass it to `quorate pipeline work --servers queue-1:7072`
```

This does not apply to variables and the configuration file, so `QUORATE_SERVERS` can stay set for a command with `--local`.
`--dry-run` accepts the options of the real command. `--yes`, `--log`, `--log-format` and `--work-dir` are also valid if there is no
question, no log or no directory.

| Command | Purpose |
| --- | --- |
";

fn reference() -> String {
    let root = Cli::command();
    let described = Cli::described();
    let mut page = HEAD.to_owned();
    for command in visible_subcommands(&root) {
        let (name, about) = (command.get_name(), cell(command.get_about()));
        writeln!(page, "| [`{name}`](#quorate-{name}) | {about} |").unwrap();
    }
    for command in visible_subcommands(&root) {
        describe(&mut page, &["quorate"], command, &described);
    }
    page
}

fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|it| !it.is_hide_set())
}

/// Appends the section of a command, and those of its subcommands. `parent` is from [`Cli::described`].
fn describe(page: &mut String, parents: &[&str], command: &Command, parent: &Command) {
    let described = parent.find_subcommand(command.get_name()).unwrap();
    let words = [parents, &[command.get_name()]].concat();
    let (level, path) = ("#".repeat(words.len()), words.join(" "));
    let about = command.get_long_about().or(command.get_about());
    writeln!(page, "\n{level} {path}").unwrap();
    for paragraph in paragraphs(about) {
        writeln!(page, "\n{paragraph}").unwrap();
    }
    for alias in command.get_visible_aliases() {
        let parents = parents.join(" ");
        writeln!(page, "\n`{parents} {alias}` is the same command.").unwrap();
    }

    // An argument has its form only in a built command. Building this copy adds none of the arguments of its parents.
    let mut built = command.clone().bin_name(&path).disable_help_flag(true);
    built.build();
    let usage = built.render_usage().to_string();
    writeln!(page, "\n```text\n{usage}\n```").unwrap();

    let arguments = built.get_arguments().filter(|it| !it.is_hide_set());
    let own: Vec<&Arg> = arguments
        .filter(|argument| setting_of(argument).is_none())
        .collect();
    if !own.is_empty() {
        page.push_str("\n| Argument | Default | Meaning |\n| --- | --- | --- |\n");
        own.into_iter().for_each(|it| page.push_str(&row(it)));
    }
    if !command.has_subcommands() {
        describe_modes(page, &words[1..], described);
    }
    if let Some(notes) = command.get_after_long_help().or(command.get_after_help()) {
        writeln!(page, "\n```text\n{}\n```", notes.to_string().trim_end()).unwrap();
    }
    for subcommand in visible_subcommands(command) {
        describe(page, &words, subcommand, described);
    }
}

/// Appends the settings that a command reads, and the rules for its options.
fn describe_modes(page: &mut String, words: &[&str], command: &Command) {
    let mut flags = Vec::new();
    let mut settings = Vec::new();
    for flag in command.get_arguments().filter(|flag| !flag.is_hide_set()) {
        let Some(long) = flag.get_long() else {
            continue;
        };
        flags.push(format!("--{long}"));
        settings.extend(setting_of(flag).map(|_| format!("`--{long}`")));
    }
    if !settings.is_empty() {
        writeln!(page, "\nSettings: {}", settings.join(", ")).unwrap();
    }
    let words: Vec<String> = words.iter().map(ToString::to_string).collect();
    let rules = crate::options::sentences(&words, &flags);
    if !rules.is_empty() {
        writeln!(page, "\n- {}", rules.join("\n- ")).unwrap();
    }
}

fn row(argument: &Arg) -> String {
    let short = argument.get_short().map(|letter| format!("-{letter}, "));
    let form = format!("{}{argument}", short.unwrap_or_default()).replace('|', "\\|");
    let mut meaning = cell(argument.get_long_help().or(argument.get_help()));
    let mut defaults = Vec::new();
    if argument.get_action().takes_values() {
        let values = argument.get_default_values().iter();
        defaults.extend(values.map(|value| format!("`{}`", value.display())));
        let mut choices = argument.get_possible_values();
        choices.retain(|choice| !choice.is_hide_set());
        let choices = Vec::from_iter(choices.iter().map(|choice| match choice.get_help() {
            Some(help) => format!("`{}` ({})", choice.get_name(), cell(Some(help))),
            None => format!("`{}`", choice.get_name()),
        }));
        if !choices.is_empty() {
            write!(meaning, ". Values: {}", choices.join(", ")).unwrap();
        }
    }
    if let Some(variable) = argument.get_env() {
        write!(meaning, ". Variable: `{}`", variable.display()).unwrap();
    }
    format!("| `{form}` | {} | {meaning} |\n", defaults.join(", "))
}

/// Returns a help text as Markdown that can be in a table.
fn cell(text: Option<&StyledStr>) -> String {
    paragraphs(text).join("<br>").replace('|', "\\|")
}

/// Returns each paragraph of a help text as one line of Markdown.
fn paragraphs(text: Option<&StyledStr>) -> Vec<String> {
    let text = text.map(ToString::to_string).unwrap_or_default();
    text.split("\n\n").map(markdown).collect()
}

fn markdown(text: &str) -> String {
    let line = Vec::from_iter(text.split_whitespace()).join(" ");
    let parts = line.split('`').enumerate().map(|(index, part)| {
        let is_code = index % 2 == 1;
        if is_code {
            part.to_owned()
        } else {
            part.replace('<', "&lt;").replace('*', "\\*")
        }
    });
    Vec::from_iter(parts).join("`")
}

#[test]
fn the_reference_matches_the_commands() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/cli.md");
    let fresh = reference();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path, &fresh).unwrap();
    }
    let committed = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        committed == fresh,
        "docs/cli.md is stale: UPDATE_DOCS=1 cargo test -p quorate --lib reference"
    );
}
