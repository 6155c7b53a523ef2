//! Moves the wall clock of a process, so that a test can run the real binary on the data of a release before its retention has
//! ended, or long after that.
//!
//! It exists only with the cargo feature `next-level`, which no release enables. The times of files do not move.

use std::sync::LazyLock;
use std::time::Duration;

/// The environment variable with the milliseconds that are added to the wall clock. They can be negative.
const VARIABLE: &str = "TEST_CLOCK_OFFSET_MS";

static OFFSET_MS: LazyLock<i64> = LazyLock::new(|| {
    let text = std::env::var(VARIABLE).unwrap_or_default();
    text.parse().unwrap_or(0)
});

/// Adds the offset to a time since the Unix epoch.
pub(crate) fn apply(wall: Duration) -> Duration {
    let offset = Duration::from_millis(OFFSET_MS.unsigned_abs());
    if *OFFSET_MS < 0 {
        wall.saturating_sub(offset)
    } else {
        wall.saturating_add(offset)
    }
}
