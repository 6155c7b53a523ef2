//! Elections at the next machine level: one change of each kind, for tests of mixed versions. See
//! [`quorate_core::next_level`].
//!
//! - A new field, `Settings::added`, which appears in a command, a table row and a response.
//! - New behavior: the state machine counts all commands.

use super::types::{Answer, Command};
use quorate_core::next_level::{self, Added};

pub(super) fn command_level(command: &Command) -> u16 {
    next_level::command_level(match command {
        Command::Mark { .. } => true,
        Command::Configure { settings, .. } => settings
            .as_ref()
            .is_some_and(|settings| settings.added != Added(0)),
        _ => false,
    })
}

/// Adds a field to a response.
pub(super) fn complete(answer: &mut Answer, level: u16) {
    if let Answer::Election(view) = answer
        && next_level::extends_answers(level)
    {
        view.settings.added.0 += 1;
    }
}
