//! The queue at the next machine level: one change of each kind, for tests of mixed versions. See
//! [`quorate_core::next_level`].
//!
//! - A new field, `Settings::added`, which appears in a command, a row and a response.
//! - New behavior for all commands, which are counted.

use super::types::{Answer, Command};
use quorate_core::next_level::{self, Added};

pub(super) fn command_level(command: &Command) -> u16 {
    next_level::command_level(match command {
        Command::Mark { .. } => true,
        Command::Configure { settings, .. } => settings.added != Added(0),
        _ => false,
    })
}

/// Adds a field to a response.
pub(super) fn complete(mut answer: Answer, level: u16) -> Answer {
    if let Answer::Queue(queue) = &mut answer
        && next_level::extends_answers(level)
    {
        queue.settings.added.0 += 1;
    }
    answer
}
