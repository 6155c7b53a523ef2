//! A simulated process is a tokio runtime whose clock moves only when the simulation lets it. Dropping it is a crash.

use crate::Rng;
use futures::FutureExt as _;
use std::time::Duration;
use tokio::runtime::{Builder, EnterGuard, Runtime};
use tokio::task::JoinHandle;
use tokio::time::{self, Instant};

/// The rates of clocks. P4 allows an error of 1%, and a tenth of that is left for rounding to milliseconds.
const RATES_PERMILLE: [u64; 3] = [991, 1_000, 1_009];

pub(super) struct Process {
    runtime: Runtime,
    /// The true time of the start, and the reading of the clock at that time.
    start: (u64, Instant),
    rate_permille: u64,
    /// Until this true time, the clock moves, but no task runs.
    pub(super) paused_until: u64,
}

impl Process {
    pub(super) fn start(rng: &mut Rng, now: u64) -> Self {
        let mut builder = Builder::new_current_thread();
        builder.enable_time().start_paused(true);
        #[cfg(tokio_unstable)]
        builder.rng_seed(tokio::runtime::RngSeed::from_bytes(
            &rng.draw().to_le_bytes(),
        ));
        // A panic in a task would otherwise be noticed only if the work stops.
        #[cfg(tokio_unstable)]
        builder.unhandled_panic(tokio::runtime::UnhandledPanic::ShutdownRuntime);
        let runtime = builder
            .build()
            .expect("a runtime without I/O needs no resources");
        Self {
            start: (now, runtime.block_on(async { Instant::now() })),
            runtime,
            rate_permille: rng.pick(&RATES_PERMILLE),
            paused_until: 0,
        }
    }

    /// Lets the process run until a true time.
    pub(super) fn run_until(&self, now: u64) {
        let (started, reading) = self.start;
        let until = reading + Duration::from_millis((now - started) * self.rate_permille / 1_000);
        let _clock = self.enter();
        if now < self.paused_until {
            // The first poll sets the clock. Only a second one would follow other tasks.
            time::advance(until.saturating_duration_since(Instant::now())).now_or_never();
        } else {
            self.runtime.block_on(time::sleep_until(until));
        }
    }

    /// Runs a future that waits for no timer.
    pub(super) fn complete<F: Future>(&self, future: F) -> F::Output {
        self.runtime.block_on(future)
    }

    pub(super) fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        self.runtime.spawn(task)
    }

    /// Makes this thread read the clock of the process.
    pub(super) fn enter(&self) -> EnterGuard<'_> {
        self.runtime.enter()
    }
}
