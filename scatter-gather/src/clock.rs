//! The clock of this crate. It reads the same time as tokio's timers, so that deadlines are also correct when a test pauses the
//! time.

use quorate_core::types::MonoInstant;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::Instant;

/// The origin is a day in the past, because a runtime may have paused its clock before the first reading.
static ORIGIN: LazyLock<Instant> =
    LazyLock::new(|| Instant::from_std(std::time::Instant::now()) - Duration::from_secs(86_400));

pub(crate) fn monotonic() -> MonoInstant {
    MonoInstant(0) + ORIGIN.elapsed()
}
