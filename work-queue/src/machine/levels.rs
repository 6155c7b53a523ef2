//! What waits for machine level 5.
//!
//! A cluster serves requests at level 4 until an operator activates level 5. Until then, its members can be of version 0.1.3, or
//! return to it, so all commands, replies and rows must be those of that version.

use super::types::Command;

/// The newest level that this version supports.
pub(super) const NEWEST: u16 = 5;

/// Returns the level that a command needs. Version 0.1.3 cannot decode the environment and the retention of a run.
pub(super) fn command_level(command: &Command) -> u16 {
    let has_new_field = match command {
        Command::StartRun { run, .. } => run.environment.is_some() || run.retention_ms.is_some(),
        Command::ResumeRun { environment, .. } => environment.is_some(),
        _ => false,
    };
    if has_new_field { 5 } else { 1 }
}

impl Command {
    /// Returns the command without the fields that need level 5.
    pub(crate) fn at_level_4(mut self) -> Self {
        match &mut self {
            Self::StartRun { run, .. } => {
                run.environment = None;
                run.retention_ms = None;
            }
            Self::ResumeRun { environment, .. } => *environment = None,
            _ => {}
        }
        self
    }
}

/// Whether a job records a hash of the items that it emits, with which those of its later attempts are compared.
pub(super) fn compares_emitted_items(level: u16) -> bool {
    level >= 5
}

/// Whether a job of a batch that is sent again must equal the first one.
pub(super) fn compares_jobs_of_batches(level: u16) -> bool {
    level >= 5
}

/// Whether a stage records how its workers differ: which of them decline its jobs, and in which parts their recipes differ.
pub(super) fn records_differences(level: u16) -> bool {
    level >= 5
}

/// Whether the view of a queue has an ID.
pub(super) fn identifies_queues(level: u16) -> bool {
    level >= 5
}
