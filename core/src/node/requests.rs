//! Properties of the requests in flight: whether they can be retried, and their errors after a timeout.

use super::load::Load;
use crate::error::{Code, Error, Hint};
use crate::machine::{Origin, StateMachine};
use crate::replica::{Request, Response};
use tokio::sync::oneshot;

/// Receives the response to a request.
pub(super) type ReplySender<M> = oneshot::Sender<Delivery<M>>;

/// The response to a request.
#[derive(Debug)]
pub(super) enum Delivery<M: StateMachine> {
    Complete(Result<Response<M>, Error>),
    /// Some of its values must be read from the disk.
    Unloaded(Box<Load<M>>),
}

impl<M: StateMachine> Request<M> {
    /// Whether a second execution has no effect.
    pub(super) fn is_idempotent(&self) -> bool {
        match self {
            Self::Execute(op) => matches!(&op.origin, Origin::Client { key: Some(_), .. }),
            Self::Change(change) => change.dry_run,
            Self::Renew(renewal) => M::is_repeatable(renewal),
            Self::Query(_)
            | Self::Control { .. }
            | Self::Transfer(_)
            | Self::Progress
            | Self::ReadIndex
            | Self::Snapshot(_) => true,
        }
    }

    /// Returns the error for a request without a response in time.
    pub(super) fn timeout_error(&self) -> Error {
        match self {
            Self::Execute(_) => no_response(),
            Self::Change(_) => Error::new(
                Code::OutcomeUnknown,
                "the leader did not confirm the change",
            )
            .with_hint(Hint::command(
                "",
                ["cluster", "status"],
                "shows whether it has begun",
            )),
            _ => Error::new(
                Code::DeadlineExceeded,
                "no response in time; retry the request",
            )
            .retry_after_ms(500),
        }
    }
}

/// Returns the error for a command without a response in time.
pub(super) fn no_response() -> Error {
    Error::new(
        Code::OutcomeUnknown,
        "no response in time; the command may or may not have been executed; retry it with the same idempotency key, or \
         check its effect first",
    )
}
