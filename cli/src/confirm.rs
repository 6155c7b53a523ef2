//! Confirmation of operations that cannot be undone.

use crate::errors::{Failure, Outcome};
use crate::output::Output;
use quorate_core::runtime::Settings;
use quorate_core::text::printable;
use std::io::{self, IsTerminal, Write};

/// Returns the subject of a sentence about the cluster of a command. Each question names it, because a variable or a file may
/// have selected it long ago.
pub(crate) fn cluster_name(settings: &Settings) -> String {
    let names: Vec<String> = settings
        .servers
        .0
        .iter()
        .map(|server| settings.server_name(server))
        .collect();
    let servers = names.join(", ");
    match &settings.context {
        Some(context) => format!("The cluster of the context {context} ({servers})"),
        None => format!("The cluster at {servers}"),
    }
}

/// Whether a user can answer a question.
pub(crate) fn can_ask(output: Output) -> bool {
    io::stdin().is_terminal() && output.interactive()
}

/// Succeeds if `--yes` was given or the user confirms the question. Without a terminal, `--yes` is required, so that scripts do
/// not wait for an answer.
pub(crate) fn confirm(output: Output, yes: bool, question: &str) -> Outcome {
    if yes {
        return Ok(());
    }
    if !can_ask(output) {
        return Err(Failure::usage(format!("{question} Add --yes to confirm.")));
    }
    let question = printable(question);
    let mut line = String::new();
    let read =
        write!(io::stderr(), "{question} [y/N] ").and_then(|()| io::stdin().read_line(&mut line));
    match read {
        Ok(_) if matches!(line.trim(), "y" | "Y" | "yes") => Ok(()),
        _ => Err(Failure::refused("nothing was changed")),
    }
}
