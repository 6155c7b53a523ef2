//! The connection between the application's runtime, which runs the handlers, and the engine in the background.
//!
//! A job may return to the queue only when its work has ended. Aborting its task does not prove this, because the task may block
//! its thread or may have started other work. The engine relies on ownership instead: the task and each `Context` share a
//! [`RunningJob`], and the lease is released when the last of them drops it.

use crate::machine::{LeaseId, Settlement};
use crate::queue::EXIT_DELAY_MAX;
use crate::service::QueueService;
use quorate_core::ignore_poison;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use tokio::runtime::Handle;
use tokio::sync::mpsc::UnboundedSender;

/// A job whose work may still run.
pub(crate) struct RunningJob {
    pub(super) lease: LeaseId,
    pub(super) service: Arc<dyn QueueService>,
    /// Sends the outcome to the engine. The channel contains at most one message for each running job.
    pub(super) ended: UnboundedSender<(LeaseId, Settlement)>,
    pub(super) has_ended: AtomicBool,
    pub(super) _exit: Option<Arc<ExitDelay>>,
}

impl RunningJob {
    /// Passes the outcome to the engine. Only the first call counts.
    pub(super) fn end(&self, settlement: Settlement) {
        if !self.has_ended.swap(true, Ordering::Relaxed) {
            // The engine may have stopped waiting.
            let _ = self.ended.send((self.lease, settlement));
        }
    }
}

impl Drop for RunningJob {
    fn drop(&mut self) {
        self.end(Settlement::Release);
    }
}

/// A guard that keeps the process alive until the engine has returned its jobs, if `main` returns while a worker runs.
///
/// The running jobs share the guard with a task that waits for the engine, and the last owner blocks in `drop` until the engine
/// has ended. Normally, that task outlives the engine, so nothing blocks. If the application's runtime ends first, it drops the
/// task. The wait then begins only after all work has ended, in whichever order the runtime drops its tasks.
pub(crate) struct ExitDelay {
    engine_ended: Mutex<mpsc::Receiver<()>>,
    engine_runtime: Handle,
}

impl ExitDelay {
    /// Returns the guard, and a value that the engine's task drops at its end.
    pub(super) fn new(engine_runtime: Handle) -> (Arc<Self>, mpsc::Sender<()>) {
        let (alive, ended) = mpsc::channel();
        let delay = Self {
            engine_ended: Mutex::new(ended),
            engine_runtime,
        };
        (Arc::new(delay), alive)
    }
}

impl Drop for ExitDelay {
    fn drop(&mut self) {
        // Blocking on the engine's runtime could keep the engine from ending.
        if Handle::try_current().is_ok_and(|current| current.id() == self.engine_runtime.id()) {
            return;
        }
        let ended = ignore_poison(self.engine_ended.get_mut());
        // If the engine does not end within the timeout, the leases expire instead.
        let _ = ended.recv_timeout(EXIT_DELAY_MAX);
    }
}
