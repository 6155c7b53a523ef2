//! Stops the source, and carries the pause of an operator to the target.
//!
//! A move pauses its source, so a repeated move must tell its own pause from that of an operator. It marks the source as moved, and
//! does so only after it has paused the target. A source below machine level 4 has no mark. Its pause counts as that of an
//! operator if the two queues show no sign of an earlier move.

use super::settings::TargetQueue;
use super::{Cluster, supported};
use crate::machine::{Command, QueueView};
use quorate_core::error::Error;
use quorate_core::types::Name;

/// Who has paused the source before this move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PausedBy {
    Nobody,
    Operator,
    EarlierMove,
    Unknown,
}

impl PausedBy {
    /// `has_marks` says whether an earlier move would have marked the source.
    pub(super) fn of(source: &QueueView, has_marks: bool, target: &TargetQueue) -> Self {
        let has_jobs = |queue: &QueueView| {
            queue
                .counts
                .by_state()
                .into_iter()
                .any(|(_, jobs)| jobs > 0)
        };
        let may_have_moved = target.has_settings()
            && (source.counts.cancelled > 0 || target.existing.as_ref().is_some_and(has_jobs));
        if !source.paused {
            Self::Nobody
        } else if source.moved_to.is_some() {
            Self::EarlierMove
        } else if has_marks || !may_have_moved {
            Self::Operator
        } else {
            Self::Unknown
        }
    }

    /// Returns the warning if the target is paused after the move, or perhaps should be.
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
            Self::Unknown => Some(format!(
                "queue {name} is paused in {from}, probably by an earlier move, so it runs in {to}; \
                 otherwise, run `quorate queue pause {name} --context {to}`"
            )),
        }
    }
}

/// Pauses the source, and marks it as moved if it has machine level 4.
pub(super) async fn stop_source(source: &Cluster, queue: &Name, to: &str) -> Result<(), Error> {
    let mark = Command::MarkMoved {
        queue: queue.clone(),
        to: to.into(),
    };
    let marked = source.named(supported(source.client.execute(mark).await))?;
    if marked.is_none() {
        source.named(source.client.pause(queue.as_str()).await)?;
    }
    Ok(())
}
