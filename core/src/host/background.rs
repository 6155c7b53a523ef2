//! A separate tokio runtime for everything that a lease depends on: connections, replicas in this process, heartbeats and
//! renewals.
//!
//! An application can block all threads of its own runtime, for example with a long computation. It must not lose its jobs
//! and leaderships then, so these tasks run on separate threads. But an application that hangs forever must lose them.
//! [`RuntimeMonitor`] distinguishes the two cases.

use crate::{clock, standalone};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::{sleep, timeout};
use tracing::{Instrument as _, Span};

/// The default time after which an application whose runtime does not respond loses its leases.
pub const BLOCKED_MAX: Duration = Duration::from_secs(5 * 60);

/// The interval at which the runtime of the application is probed.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// The application's runtime must be blocked for at least this long before a warning is logged.
const BLOCKED_LOGGED: Duration = Duration::from_secs(2);

/// The background runtime. It has two threads, because one of them may wait for the file system when it reloads a token.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_multi_thread()
        .worker_threads(2)
        .thread_name("quorate")
        .enable_all()
        .build()
        .expect(
            "the process can start two threads; otherwise raise its limits on threads and files",
        )
});

/// Returns the background runtime. In tests with virtual time, returns the current runtime instead. The same applies in the
/// programs of Quorate, which never block their runtime.
pub fn handle() -> Handle {
    if standalone::is_quorate_program() || clock::is_virtual() {
        Handle::current()
    } else {
        RUNTIME.handle().clone()
    }
}

/// Runs a task on the background runtime. The caller must make sure that the task ends, because this runtime never shuts down.
pub fn spawn<F>(task: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    handle().spawn(task)
}

/// Checks whether the runtime of the application still runs tasks, and logs a warning when it is blocked and when it recovers.
#[derive(Clone, Debug)]
pub struct RuntimeMonitor {
    is_hung: Arc<AtomicBool>,
    task: AbortHandle,
}

impl RuntimeMonitor {
    /// Monitors the current runtime until the last clone is dropped. The span names the affected queue or election in the log.
    pub fn new(limit: Duration, span: Span) -> Self {
        let is_hung = Arc::default();
        let monitoring = monitor(Handle::current(), limit, Arc::downgrade(&is_hung));
        let task = spawn(monitoring.instrument(span)).abort_handle();
        Self { is_hung, task }
    }

    /// Whether the monitored runtime has shut down.
    pub fn has_ended(&self) -> bool {
        self.task.is_finished()
    }

    /// Whether the monitored runtime has been blocked for at least `limit`, or has shut down.
    pub fn is_hung(&self) -> bool {
        self.is_hung.load(Ordering::Relaxed)
    }
}

async fn monitor(runtime: Handle, limit: Duration, is_hung: Weak<AtomicBool>) {
    let mut probe = runtime.spawn(async {});
    // This adds up probe intervals instead of reading a clock, so that a pause of the whole process does not count. Such a pause
    // is not the fault of the application.
    let mut blocked = Duration::ZERO;
    while let Some(is_hung) = is_hung.upgrade() {
        match timeout(PROBE_INTERVAL, &mut probe).await {
            Ok(Ok(())) => {
                if blocked >= BLOCKED_LOGGED {
                    let seconds = blocked.as_secs_f64();
                    tracing::warn!(
                        "the runtime was blocked for {seconds:.0} s; use spawn_blocking"
                    );
                }
                blocked = Duration::ZERO;
                is_hung.store(false, Ordering::Relaxed);
                drop(is_hung);
                sleep(PROBE_INTERVAL).await;
                probe = runtime.spawn(async {});
            }
            Ok(Err(_ended)) => return is_hung.store(true, Ordering::Relaxed),
            Err(_no_response) => {
                blocked += PROBE_INTERVAL;
                if (BLOCKED_LOGGED..BLOCKED_LOGGED + PROBE_INTERVAL).contains(&blocked) {
                    let seconds = blocked.as_secs();
                    tracing::warn!(
                        "the runtime has been blocked for {seconds} s; use spawn_blocking"
                    );
                }
                if blocked >= limit && !is_hung.swap(true, Ordering::Relaxed) {
                    tracing::error!(
                        "the runtime has been blocked for {limit:?}, so its leases are no longer renewed; use \
                         spawn_blocking, or raise blocked_max"
                    );
                }
            }
        }
    }
}

#[cfg(all(test, feature = "server"))]
mod tests {
    use super::*;

    /// The monitored runtime is blocked whenever the test does not run it.
    #[test]
    fn a_blocked_runtime_is_logged_and_is_hung_only_after_the_limit() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().with_writer(log.reopen().unwrap());
        // With only one subscriber, tracing disables the events that the thread of another test reaches first.
        let _second = tracing::Dispatch::new(tracing_subscriber::registry());
        let _logging = tracing::subscriber::set_default(subscriber.finish());
        let paused = || {
            Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build()
                .unwrap()
        };
        let run = |runtime: &Runtime, seconds| {
            runtime.block_on(async { sleep(Duration::from_secs(seconds)).await });
        };
        let (application, background) = (paused(), paused());
        let is_hung = Arc::default();
        background.spawn(monitor(
            application.handle().clone(),
            BLOCKED_MAX,
            Arc::downgrade(&is_hung),
        ));
        let is_hung_after = |seconds| {
            run(&background, seconds);
            is_hung.load(Ordering::Relaxed)
        };

        assert!(!is_hung_after(40));
        let logged = std::fs::read_to_string(log.path()).unwrap();
        assert_eq!(logged.lines().count(), 1, "{logged}");
        assert!(logged.contains("has been blocked for 2 s"), "{logged}");
        run(&application, 1);
        assert!(!is_hung_after(299));
        let logged = std::fs::read_to_string(log.path()).unwrap();
        assert!(
            logged.contains("the runtime was blocked for 40 s; use spawn_blocking"),
            "{logged}"
        );
        assert!(is_hung_after(2));
        run(&application, 1);
        assert!(!is_hung_after(1));
        drop(application);
        assert!(is_hung_after(1));
    }
}
