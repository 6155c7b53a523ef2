//! Confirmation of operations that cannot be undone.

use crate::errors::{Failure, Outcome};
use crate::output::Output;
use std::io::{self, IsTerminal, Write};

/// Succeeds if `--yes` was given or the user confirms the question. Without a terminal, `--yes` is required, so that scripts do
/// not wait for an answer.
pub(crate) fn confirm(output: Output, yes: bool, question: &str) -> Outcome {
    if yes {
        return Ok(());
    }
    if !(io::stdin().is_terminal() && output.interactive()) {
        return Err(Failure::usage(format!("{question} Add --yes to confirm.")));
    }
    let mut line = String::new();
    let read =
        write!(io::stderr(), "{question} [y/N] ").and_then(|()| io::stdin().read_line(&mut line));
    match read {
        Ok(_) if matches!(line.trim(), "y" | "Y" | "yes") => Ok(()),
        _ => Err(Failure::refused("nothing was changed")),
    }
}
