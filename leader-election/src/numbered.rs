//! Sequence numbers for commands that must not be executed twice. The network can deliver a copy of a request much later,
//! which could otherwise restore a candidacy, end a newer leadership, or replace newer settings.

use crate::machine::Command;
use crate::service::{ElectionService, Executed, RequestContext};
use quorate_core::error::Error;
use quorate_core::retry::TIMEOUT_MAX;
use quorate_core::sequence::SequenceNumbers;
use tokio::time::Instant;

/// Returns whether a command needs a sequence number.
#[deny(
    clippy::wildcard_enum_match_arm,
    reason = "each new command needs a decision"
)]
pub fn is_needed(caller: &RequestContext, command: &Command) -> bool {
    match command {
        Command::Campaign(_)
        | Command::Transfer { .. }
        | Command::Revoke { .. }
        | Command::ForceRelease { .. }
        | Command::Configure { .. } => caller.key.is_none(),
        // A duplicate of `OpenSession` opens a session that is never renewed and expires. The other commands name the session
        // or token to which they apply.
        Command::OpenSession { .. }
        | Command::CloseSession { .. }
        | Command::Resign { .. }
        | Command::Leave { .. }
        | Command::Drained { .. }
        | Command::End { .. } => false,
        #[cfg(feature = "next-level")]
        Command::Mark { .. } => false,
    }
}

/// Executes a command with the next sequence number as its idempotency key.
pub async fn execute(
    service: &dyn ElectionService,
    numbers: &SequenceNumbers,
    caller: &RequestContext,
    command: &Command,
) -> Result<Executed, Error> {
    let end = Instant::now() + caller.timeout.min(TIMEOUT_MAX);
    let caller = |key| RequestContext {
        key,
        timeout: end.saturating_duration_since(Instant::now()),
        ..caller.clone()
    };
    let open = || async move {
        let election = command.election().cloned();
        service.open_stream(&caller(None), election).await
    };
    let send = |key| async move { service.execute(&caller(Some(key)), command.clone()).await };
    numbers.run(open, send).await
}
