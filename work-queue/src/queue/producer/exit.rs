//! Lets the jobs of a producer leave if `main` returns without `Producer::finish`.
//!
//! The sender runs in the background, where the end of the process would stop it without a trace. So a task on the runtime of the
//! application owns a guard. If that runtime ends first, it drops the task, and the guard blocks until the jobs have left.

use super::tally::Tally;
use crate::queue::EXIT_DELAY_MAX;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::{Handle, Id};
use tokio_util::sync::CancellationToken;

#[derive(Debug)]
pub(super) struct ExitWatch {
    tally: Arc<Tally>,
    sender_runtime: Id,
    sender_ended: CancellationToken,
    /// Whether a runtime has a guard.
    is_watching: AtomicBool,
}

impl ExitWatch {
    pub(super) fn new(
        tally: Arc<Tally>,
        sender_runtime: Id,
        sender_ended: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            tally,
            sender_runtime,
            sender_ended,
            is_watching: AtomicBool::new(false),
        })
    }

    /// Gives the current runtime a guard, unless a runtime that still runs has one.
    pub(super) fn watch_current_runtime(self: &Arc<Self>) {
        if self.is_watching.swap(true, Ordering::Relaxed) {
            return;
        }
        let Ok(runtime) = Handle::try_current() else {
            return self.is_watching.store(false, Ordering::Relaxed);
        };
        // A sender on the same runtime ends with it, so a wait would be useless.
        let delay = if runtime.id() == self.sender_runtime {
            Duration::ZERO
        } else {
            EXIT_DELAY_MAX
        };
        let guard = scopeguard::guard(Arc::clone(self), move |watch| {
            watch.is_watching.store(false, Ordering::Relaxed);
            watch.tally.wait_at_exit(delay);
        });
        runtime.spawn(async move {
            guard.sender_ended.cancelled().await;
            drop(guard);
        });
    }
}
