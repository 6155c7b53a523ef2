//! Stops the source, and carries the pause of an operator to the target.
//!
//! A move pauses its source, so a repeated move must tell its own pause from that of an operator. It marks the source as moved, and
//! does so only after it has paused the target.

use super::Cluster;
use super::settings::TargetQueue;
use crate::machine::{Command, QueueView};
use quorate_core::error::Error;
use quorate_core::types::Name;

/// Who has paused the source before this move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PausedBy {
    Nobody,
    Operator,
    EarlierMove,
}

impl PausedBy {
    pub(super) fn of(source: &QueueView) -> Self {
        if !source.paused {
            Self::Nobody
        } else if source.moved_to.is_some() {
            Self::EarlierMove
        } else {
            Self::Operator
        }
    }

    /// Returns the warning if the target is paused after the move.
    pub(super) fn warning(self, from: &str, to: &str, target: &TargetQueue) -> Option<String> {
        let name = &target.name;
        let resume = format!("start it with `quorate queue resume {name} --context {to}`");
        if target.existing.as_ref().is_some_and(|queue| queue.paused) {
            return Some(format!("queue {name} is paused in {to}; {resume}"));
        }
        match self {
            Self::Nobody | Self::EarlierMove => None,
            Self::Operator => Some(format!(
                "queue {name} is paused in {from}, so the move pauses it in {to} too; {resume}"
            )),
        }
    }
}

/// Pauses the source, and marks it as moved.
pub(super) async fn stop_source(source: &Cluster, queue: &Name, to: &str) -> Result<(), Error> {
    let mark = Command::MarkMoved {
        queue: queue.clone(),
        to: to.into(),
    };
    source.named(source.client.execute(mark).await)?;
    Ok(())
}
