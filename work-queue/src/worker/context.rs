//! The context of a running job: whether its lease is valid, whether the job should stop, and methods to report
//! progress and to store checkpoints.

use super::running::RunningJob;
use crate::machine::{Command, Item, JobId, LeaseId, Progress, Reply, SessionId};
use crate::service::RequestContext;
use bytes::Bytes;
use quorate_core::clock;
use quorate_core::error::{Error, Kind};
use quorate_core::lock;
use quorate_core::retry::Backoff;
use quorate_core::types::{FencingToken, MonoInstant};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The time for which a worker keeps a job that it cannot run now, before it returns the job to the queue.
const RETURN_PAUSE: Duration = Duration::from_secs(1);

/// Reason for which a job was asked to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopReason {
    /// The job was cancelled.
    Cancelled,
    /// The queue ended the lease: the job stalled or reached its time limit, or the lease or its session expired.
    LeaseEnded,
    /// The lease is about to expire, because the queue has not acknowledged any heartbeat.
    Unreachable,
    /// The worker was dropped, its [`Queue`](crate::Queue) was shut down, or the drain time of its own shutdown has ended.
    Shutdown,
}

/// The state that the engine shares with all its jobs.
#[derive(Debug, Default)]
pub(crate) struct Signals {
    /// Whether any job has progress that is not reported yet.
    pub(super) has_progress: AtomicBool,
    /// Cancelled when the shutdown begins.
    pub(crate) draining: CancellationToken,
    /// Cancelled to shut down without drain time and grace period. It also asks all jobs to stop.
    pub(super) abort: CancellationToken,
}

/// The state of one lease that its job and the engine share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) lease: LeaseId,
    pub(crate) job: JobId,
    pub(crate) session: SessionId,
    /// Empty while the lease waits for a slot, and if it never gets one.
    pub(crate) slot: OnceLock<usize>,
    pub(crate) is_last_attempt: AtomicBool,
    /// Reading of `CLOCK_BOOTTIME` until which the lease is valid; 0 if it is not.
    trusted_until: AtomicU64,
    /// Reading of `CLOCK_BOOTTIME` until which the handler may run. A revocation does not change it.
    run_until: AtomicU64,
    /// Whether these readings are in the virtual time of a test. A thread that reads the real clock must not compare it with
    /// them.
    is_virtual: bool,
    pub(super) reason: OnceLock<StopReason>,
    /// Wakes the tasks that wait for `reason` to be set.
    stopped: Notify,
    progress: Mutex<Option<Progress>>,
    /// Number of the last checkpoint.
    checkpoints: AtomicU64,
    pub(crate) signals: Arc<Signals>,
}

impl Shared {
    pub(crate) fn new(
        (lease, job, session): (LeaseId, JobId, SessionId),
        signals: Arc<Signals>,
    ) -> Self {
        Self {
            lease,
            job,
            session,
            slot: OnceLock::new(),
            is_last_attempt: AtomicBool::new(false),
            trusted_until: AtomicU64::new(0),
            run_until: AtomicU64::new(0),
            is_virtual: clock::is_virtual(),
            reason: OnceLock::new(),
            stopped: Notify::new(),
            progress: Mutex::new(None),
            checkpoints: AtomicU64::new(0),
            signals,
        }
    }

    pub(crate) fn trust(&self, until: Option<u64>, run_until: MonoInstant) {
        self.trusted_until
            .store(until.unwrap_or(0), Ordering::Release);
        self.run_until.store(run_until.0, Ordering::Release);
    }

    pub(crate) fn stop(&self, reason: StopReason) {
        // The first reason is kept, because later ones are its consequences.
        let _ = self.reason.set(reason);
        self.stopped.notify_waiters();
    }

    fn is_stopped(&self) -> bool {
        self.reason.get().is_some() || self.signals.abort.is_cancelled()
    }

    /// Asks the job to stop if its lease has expired, and returns whether it has. After a pause of the process, the handler can
    /// run before the engine has checked the deadlines.
    pub(super) fn stop_if_expired(&self) -> bool {
        let has_expired = self.is_virtual == clock::is_virtual()
            && clock::boottime().0 >= self.run_until.load(Ordering::Acquire);
        if has_expired && !self.is_stopped() {
            self.stop(StopReason::Unreachable);
        }
        has_expired
    }

    pub(crate) fn take_progress(&self) -> Option<Progress> {
        lock(&self.progress).take()
    }
}

/// The creator of a context, which stores its checkpoints.
#[derive(Clone)]
pub(crate) enum Owner {
    Worker(Arc<RunningJob>),
    #[cfg(feature = "testing")]
    Test(tokio::sync::watch::Sender<Option<Bytes>>),
}

/// The context that a handler receives with its job. Cheap to clone.
///
/// Move a clone into each task or thread that works on the job. The worker returns a stopped job to the queue only after
/// all clones are dropped, or after [`Worker::blocked_max`](super::Worker::blocked_max).
#[derive(Clone)]
pub struct Context {
    pub(crate) shared: Arc<Shared>,
    pub(crate) owner: Owner,
}

impl std::fmt::Debug for Context {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Context")
            .field("shared", &self.shared)
            .finish_non_exhaustive()
    }
}

impl Context {
    /// Completes when the job should stop. If the handler still runs after the grace period or when the lease expires,
    /// it is dropped at its next await point. Dropping this future has no effect.
    pub async fn cancelled(&self) {
        // This future exists before the check, so that it also receives a stop that happens right after it.
        let stopped = self.shared.stopped.notified();
        if !self.shared.is_stopped() {
            self.shared.signals.abort.run_until_cancelled(stopped).await;
        }
    }

    /// Keeps the slot busy for `RETURN_PAUSE`. Otherwise, a worker that cannot run any job would quickly lease and return all
    /// ready jobs, and each of them would be delayed before another worker receives it.
    #[doc(hidden)]
    pub async fn pause_before_return(&self) {
        let _ = tokio::time::timeout(RETURN_PAUSE, self.cancelled()).await;
    }

    /// Whether the job was asked to stop, for loops that do not await. This is true as soon as the lease has expired, also
    /// after a pause of the process.
    pub fn is_cancelled(&self) -> bool {
        self.shared.stop_if_expired() || self.shared.is_stopped()
    }

    /// Returns the reason for which the job was asked to stop, or `None` if it was not.
    pub fn stop_reason(&self) -> Option<StopReason> {
        // Only `Signals::abort` stops a job without setting a reason.
        let reason = || *self.shared.reason.get_or_init(|| StopReason::Shutdown);
        self.is_cancelled().then(reason)
    }

    /// Completes when the worker begins to shut down. Running jobs may continue for the drain time and are then asked
    /// to stop. A long job should save its state now. Dropping this future has no effect.
    pub async fn draining(&self) {
        self.shared.signals.draining.cancelled().await;
    }

    /// Whether the worker shuts down, or begins to do so soon. A signal to all processes of a service can end the work of a job
    /// before it reaches the worker.
    #[cfg(feature = "agent")]
    #[doc(hidden)]
    pub async fn drains_soon(&self) -> bool {
        let draining = tokio::time::timeout(quorate_core::signals::SPREAD_MAX, self.draining());
        draining.await.is_ok()
    }

    /// Whether the lease is valid by the clock of this host. This proves nothing to other processes. To protect a
    /// resource, pass [`Context::fencing_token`] to it.
    pub fn is_valid(&self) -> bool {
        clock::boottime().0 < self.shared.trusted_until.load(Ordering::Acquire)
    }

    /// Returns the latest time at which the handler is dropped. No other worker leases the job before then.
    #[doc(hidden)]
    pub fn run_until(&self) -> MonoInstant {
        MonoInstant(self.shared.run_until.load(Ordering::Acquire))
    }

    /// Returns the fencing token of this lease. It is higher than the token of every earlier lease of the same job. A
    /// resource that rejects every token below the highest one it has seen is safe from workers whose leases have
    /// expired.
    pub fn fencing_token(&self) -> FencingToken {
        self.shared.lease.token()
    }

    /// Returns the number of the slot in which the worker runs this job, from 0 to `slots - 1`.
    pub fn slot(&self) -> usize {
        self.shared.slot.get().copied().unwrap_or(0)
    }

    /// Whether the job is dead if this attempt fails, because it has no attempts left. A [`Retry`](super::Retry) still lets it run
    /// again.
    pub fn is_last_attempt(&self) -> bool {
        self.shared.is_last_attempt.load(Ordering::Relaxed)
    }

    /// Reports progress: `done` of `total` units. A `total` of 0 means unknown, and a negative, infinite or undefined
    /// number counts as 0. Calls are cheap, because only the last
    /// report is sent, a few times per second at most. New progress also restarts the queue's stall timer.
    pub fn progress(&self, done: f64, total: f64, unit: &str, message: &str) {
        self.report(Progress::new(done, total, unit, message));
    }

    /// Like [`Context::progress`], for a [`Progress`] that the caller has.
    pub fn report(&self, mut progress: Progress) {
        // The queue would reject the whole heartbeat, which also renews the worker's other leases.
        for number in [&mut progress.done, &mut progress.total] {
            if !(0.0..f64::INFINITY).contains(number) {
                *number = 0.0;
            }
        }
        *lock(&self.shared.progress) = Some(progress);
        self.shared
            .signals
            .has_progress
            .store(true, Ordering::Release);
    }

    /// Passes items to the next stages of a pipeline, at the indexes `first`, `first + 1` and so on. They start at once, and the
    /// result of the job is then not an item. An item is not passed on again if an earlier attempt has emitted its index, so each
    /// attempt must produce the same items in the same order. Send them all, from index 0: the cluster then compares their payloads,
    /// their labels, and the names and contents of their files. Other items and a gap are rejected with `invalid_argument`, and fewer
    /// items make the job dead.
    ///
    /// This waits while the next queue is full or the cluster is unreachable, until the job is asked to stop. If the future is
    /// dropped, some of the items may have been emitted.
    pub async fn emit(&self, first: u32, items: Vec<Item>) -> Result<(), Error> {
        #[allow(
            clippy::infallible_destructuring_match,
            reason = "a feature adds a variant"
        )]
        let service = match &self.owner {
            Owner::Worker(job) => &job.service,
            #[cfg(feature = "testing")]
            Owner::Test(_) => bail!(
                InvalidArgument,
                "a TestContext belongs to no pipeline; run the pipeline on a TestQueue"
            ),
        };
        let (lease, session) = (self.shared.lease, Some(self.shared.session));
        let mut requests = crate::queue::item_requests(first, items);
        while let Some((first, items)) = requests.pop_front() {
            let command = Command::Emit {
                lease,
                session,
                first,
                items: items.clone(),
            };
            let (caller, mut backoff) = (RequestContext::default(), Backoff::default());
            while let Err(error) = service.execute(&caller, command.clone()).await {
                if error.outcome == Kind::Rejected || self.is_cancelled() {
                    crate::queue::halve_request(&mut requests, (first, items), error)?;
                    break;
                }
                let pause = backoff.failed(&error, "cannot emit items");
                let _ = tokio::time::timeout(pause, self.cancelled()).await;
            }
        }
        Ok(())
    }

    /// Saves up to 512 KiB for the next attempt, in case this one does not finish. The checkpoint is synced on a majority
    /// when this returns. Fails if the lease has ended. If the future is dropped, the checkpoint may or may not be saved.
    pub async fn checkpoint(&self, data: impl Into<Bytes>) -> Result<(), Error> {
        let data: Bytes = data.into();
        let command = Command::Checkpoint {
            lease: self.shared.lease,
            session: Some(self.shared.session),
            number: self.shared.checkpoints.fetch_add(1, Ordering::Relaxed) + 1,
            data: data.clone(),
        };
        let reply = match &self.owner {
            Owner::Worker(job) => {
                job.service
                    .execute(&RequestContext::default(), command)
                    .await
            }
            #[cfg(feature = "testing")]
            Owner::Test(saved) => {
                crate::check::command(&mut { command })?;
                ensure!(
                    self.is_valid(),
                    LeaseExpired,
                    "the lease has ended; stop its work"
                );
                saved.send_replace(Some(data));
                return Ok(());
            }
        };
        let (cancel_requested, _) = reply.and_then(Reply::kept)?;
        if cancel_requested {
            self.shared.stop(StopReason::Cancelled);
        }
        Ok(())
    }
}
