//! The limits and defaults that depend on the machine level.
//!
//! The node that receives a request applies them, because at level 1 the leader may run version 0.1.0. Clients do not know the
//! level, and check only the limits of the newest one.

use super::field::{self, each};
use crate::machine::{Command, Settings, limits};
use bytes::Bytes;
use quorate_core::error::{Code, Error, Hint};
use quorate_core::standalone::OR_UPGRADE;

/// Whether [`at_level`] can change or reject the command.
pub fn depends_on_level(command: &Command) -> bool {
    let is_large = |value: &Bytes| value.len() > limits::PAYLOAD_BYTES_MAX;
    match command {
        _ if command.needed_level().is_some() => true,
        Command::Configure { settings, .. } => settings.max_bytes == Settings::MAX_BYTES_UNSET,
        Command::Checkpoint { data, .. } => is_large(data),
        _ => {
            command.new_jobs().iter().any(|job| is_large(&job.payload))
                || command.new_items().iter().any(|it| is_large(&it.payload))
        }
    }
}

/// Gives a command the defaults of a machine level.
///
/// # Errors
/// Fails if a value is too large for this level, or if the command needs a higher one.
pub fn at_level(command: &mut Command, level: u16) -> Result<(), Error> {
    if let Some((needed, feature)) = command.needed_level() {
        feature_at_level(feature, needed, level)?;
    }
    let payload = |value: &Bytes| bytes("payload", value.len(), level);
    match command {
        Command::Configure { settings, .. } => {
            **settings = settings.clone().at_level(level);
            Ok(())
        }
        Command::Checkpoint { data, .. } => bytes("data", data.len(), level),
        Command::Enqueue { jobs, .. } => each("jobs", jobs, |job| payload(&job.payload)),
        _ => {
            for job in command.new_jobs() {
                payload(&job.payload)?;
            }
            each("items", command.new_items(), |item| payload(&item.payload))
        }
    }
}

/// Checks that the machine level that a feature needs is active.
///
/// # Errors
/// `level_not_active`.
pub fn feature_at_level(feature: &str, needed: u16, level: u16) -> Result<(), Error> {
    if level < needed {
        let problem = format!("{feature} needs machine level {needed}");
        let hint = Hint::command(
            "update all nodes, and then run",
            ["cluster", "upgrade"],
            &OR_UPGRADE.to_string(),
        );
        return Err(Error::new(Code::LevelNotActive, problem).with_hint(hint));
    }
    Ok(())
}

/// Checks the size of a payload, a result or a checkpoint.
pub(super) fn bytes(field: &str, len: usize, level: u16) -> Result<(), Error> {
    let max = limits::PAYLOAD_BYTES_MAX;
    if len > max && level < limits::DISK_LEVEL {
        let problem = format!("{field}: the value has {len} bytes, but the limit is {max}");
        let effect = format!(", which raises the limit to {}", limits::INLINE_BYTES_MAX);
        let hint = Hint::command(
            "store it as a blob, or run",
            ["cluster", "upgrade"],
            &effect,
        );
        return Err(Error::new(Code::TooLarge, problem).with_hint(hint));
    }
    field::bytes(field, len)
}
