//! The events that users can follow.

use super::ids::{JobId, Position};
use super::view::State;
use quorate_core::types::{LogTime, Name};
use serde::{Deserialize, Serialize};

/// The jobs whose events a query returns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    /// All jobs of a queue.
    Queue(Name),
    /// One job.
    Job(JobId),
}

impl Subject {
    /// Returns the maximum number of events in one response. A server reserves memory for that number for each stream.
    pub(crate) fn page_max(&self) -> usize {
        match self {
            Self::Queue(_) => 1_000,
            Self::Job(_) => 100,
        }
    }
}

/// An event of a queue or a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueueEvent {
    /// A stream that starts from this position continues with the next event.
    pub position: Position,
    pub kind: EventKind,
}

/// The content of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum EventKind {
    /// The first event of a queue if no position was given.
    Start,
    /// Events are missing, because the history does not reach back to the position. The client must query the current state.
    Reset,
    /// A job has entered a state.
    Job(JobChange),
}

/// The new state of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobChange {
    pub job: JobId,
    pub state: State,
    /// The number of attempts that have begun.
    pub attempts: u32,
    pub at: LogTime,
}
