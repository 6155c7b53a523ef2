//! A leadership that this process holds.

use super::Election;
use super::candidacy::Candidacy;
use super::lease::{LeadershipLease, LeadershipStatus};
use super::session::Session;
use crate::machine::Command;
use crate::service::with_timeout;
use quorate_core::error::{Code, Error};
use quorate_core::lock;
use quorate_core::types::{FencingToken, MonoInstant, Name};
use quorate_core::{background, clock};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

/// The *margin* is the time by which [`Guard::run`] stops the work before the lease expires. By default, it is the validity of
/// the lease divided by this number, within the limits below.
const MARGIN_DIVISOR: u32 = 20;
const MARGIN_MIN: Duration = Duration::from_millis(10);
const MARGIN_MAX: Duration = Duration::from_millis(500);

/// The leadership of one election. A campaign returns the guard when this process is elected and its lease is valid.
///
/// Run what depends on leadership in [`Guard::run`], which stops it before another candidate can be elected, and send the
/// fencing token with everything that it writes. Dropping the guard gives up leadership, and the process is no longer a
/// candidate.
#[must_use = "dropping the guard gives up leadership"]
pub struct Guard {
    lease: Arc<LeadershipLease>,
    /// Whether the work of this guard was stopped.
    stopped: AtomicBool,
    margin: Duration,
    session: Arc<Session>,
    /// `None` after the work was stopped. This field is declared before `handle`, so that it is dropped first, while the
    /// session is still being renewed.
    candidacy: Mutex<Option<Arc<Candidacy>>>,
    handle: Election,
}

impl std::fmt::Debug for Guard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Guard")
            .field("lease", &self.lease)
            .finish_non_exhaustive()
    }
}

/// Leadership was lost.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the leadership of {election} with token {token} was lost: {reason}")]
#[non_exhaustive]
pub struct Lost {
    /// The election.
    pub election: Name,
    /// The fencing token of the lost leadership. It is now stale.
    pub token: FencingToken,
    /// The reason.
    pub reason: LostReason,
}

/// The reason why leadership was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LostReason {
    /// The lease expired, because the cluster could not be reached, this process was paused, or its runtime was hung.
    #[error("the lease was not renewed in time")]
    Expired,
    /// It was transferred.
    #[error("it was transferred")]
    HandedOver,
    /// It was revoked.
    #[error("it was revoked")]
    Revoked,
    /// The process resigned, the leadership was released by force, or the session ended.
    #[error("it has ended")]
    Ended,
}

impl Guard {
    pub(super) fn new(
        handle: Election,
        candidacy: Arc<Candidacy>,
        lease: Arc<LeadershipLease>,
        margin: Option<Duration>,
    ) -> Self {
        let validity = candidacy.session.terms.holder_validity();
        let margin = margin.unwrap_or((validity / MARGIN_DIVISOR).clamp(MARGIN_MIN, MARGIN_MAX));
        Self {
            lease,
            stopped: AtomicBool::new(false),
            margin: margin.min(validity / 2),
            session: Arc::clone(&candidacy.session),
            candidacy: Mutex::new(Some(candidacy)),
            handle,
        }
    }

    /// Returns the election.
    pub fn election(&self) -> &Name {
        &self.lease.election
    }

    /// Returns the ID of this process as a candidate.
    pub fn candidate(&self) -> &Name {
        &self.lease.candidate
    }

    /// Returns the fencing token. Send it with everything that you write as leader.
    pub fn token(&self) -> FencingToken {
        self.lease.token
    }

    /// Returns whether this process leads now. This takes two atomic loads and one reading of the clock. The
    /// lease can expire right after this check, so prefer [`Guard::run`].
    pub fn is_leader(&self) -> bool {
        clock::boottime() < self.valid_until()
    }

    /// Returns the remaining validity of the lease if it is not renewed. Zero if this process does not lead.
    pub fn valid_for(&self) -> Duration {
        self.valid_until()
            .saturating_duration_since(clock::boottime())
    }

    /// Returns when the lease expires if it is not renewed, as a reading of CLOCK_BOOTTIME, which all processes of a host share.
    /// If this process does not lead, that time is 0 or has passed.
    pub fn valid_until(&self) -> MonoInstant {
        if self.stopped.load(Ordering::Acquire) {
            return MonoInstant(0);
        }
        self.lease.until()
    }

    /// Runs `work` as long as this process leads, and returns its result.
    ///
    /// `work` is dropped when the remaining validity of the lease falls to the [margin](super::Campaign::margin). The clock is
    /// read before each poll, so this also holds if the whole process was paused. When a transfer is requested, `work` is
    /// dropped at once, and the transfer is confirmed. Dropping `work` stops neither the tasks that it has spawned nor a
    /// computation without an `await`. Check [`Guard::is_leader`] in such code, and protect its writes with the fencing token.
    ///
    /// `work` runs in the span `leader`, with the fields `election`, `candidate` and `token`. If this future is dropped, so is
    /// `work`, and the process leads until the guard is dropped.
    ///
    /// # Blocking
    /// A separate thread renews the lease, so the process continues to lead while its runtime is blocked. However, work that
    /// blocks cannot be stopped, so a blocked runtime causes a warning in the log. Use `spawn_blocking` for such work. After
    /// [`Election::blocked_max`], the process counts as hung. Then the renewals stop, and another candidate is elected.
    ///
    /// # Errors
    /// The leadership was lost before `work` ended. The process leaves the election, and can campaign again.
    pub async fn run<T, F>(&self, work: impl FnOnce(FencingToken) -> F) -> Result<T, Lost>
    where
        F: Future<Output = T>,
    {
        self.run_inner(work, None).await
    }

    /// Runs `work` like [`Guard::run`], but lets it finish before a transfer. When a transfer is requested, the token `drain`
    /// is cancelled, and `work` continues until it ends or the leadership is lost. When `work` ends, the transfer is confirmed.
    /// This process then no longer leads, even though the method returns `Ok`. If this future is dropped, so is `work`.
    ///
    /// # Errors
    /// The leadership was lost before `work` ended.
    pub async fn run_draining<T, F>(
        &self,
        work: impl FnOnce(FencingToken, CancellationToken) -> F,
    ) -> Result<T, Lost>
    where
        F: Future<Output = T>,
    {
        let drain = CancellationToken::new();
        let work = |token| work(token, drain.clone());
        self.run_inner(work, Some(&drain)).await
    }

    async fn run_inner<T, F: Future<Output = T>>(
        &self,
        work: impl FnOnce(FencingToken) -> F,
        drain: Option<&CancellationToken>,
    ) -> Result<T, Lost> {
        self.use_current_runtime();
        let mut status = self.lease.status();
        let (election, candidate, token) = (self.election(), self.candidate(), self.token());
        let span = tracing::info_span!("leader", %election, %candidate, %token);
        let outcome = {
            // The closure `work` is called inside the future, so that the call also happens only while this process leads.
            let mut work = pin!(async { work(token).await }.instrument(span));
            loop {
                let now = status.borrow_and_update().clone();
                match (now, drain) {
                    (LeadershipStatus::Draining(_), None) => break Err(LostReason::HandedOver),
                    (LeadershipStatus::Draining(_), Some(drain)) => drain.cancel(),
                    _ => {}
                }
                let left = self.stop_at().saturating_duration_since(clock::boottime());
                if left.is_zero() {
                    break Err(self.lease.lost_reason());
                }
                // The clock is read before each poll, so that a process that was paused does not continue its work.
                let checked = poll_fn(|context| {
                    if clock::boottime() >= self.stop_at() {
                        return Poll::Ready(None);
                    }
                    work.as_mut().poll(context).map(Some)
                });
                tokio::select! {
                    biased;
                    changed = status.changed() => if changed.is_err() { break Err(LostReason::Ended) },
                    () = tokio::time::sleep(left) => {}
                    done = checked => match done {
                        Some(done) => break Ok(done),
                        None => break Err(self.lease.lost_reason()),
                    },
                }
            }
            // The work is dropped here, before the cluster is notified that it has stopped.
        };
        let reason = match outcome {
            Ok(done) => {
                if drain.is_some_and(CancellationToken::is_cancelled) {
                    self.stop(LostReason::HandedOver).await;
                }
                return Ok(done);
            }
            Err(reason) => reason,
        };
        self.stop(reason).await;
        Err(Lost {
            election: election.clone(),
            token,
            reason,
        })
    }

    /// The guard may have moved here from the runtime of its campaign.
    fn use_current_runtime(&self) {
        if let Some(candidacy) = &*lock(&self.candidacy) {
            candidacy.use_current_runtime(self.handle.own.blocked_max);
        }
    }

    /// Leaves the election after the work has stopped. Otherwise, the process could be elected again without working.
    async fn stop(&self, reason: LostReason) {
        self.stopped.store(true, Ordering::Release);
        let Some(candidacy) = lock(&self.candidacy).take() else {
            return;
        };
        let label = match reason {
            LostReason::Expired => "expired",
            LostReason::HandedOver => "transferred",
            LostReason::Revoked => "revoked",
            LostReason::Ended => "ended",
        };
        let election = self.election().to_string();
        metrics::counter!("quorate_election_lost_total", "election" => election, "reason" => label)
            .increment(1);
        match reason {
            LostReason::HandedOver | LostReason::Revoked => drop(self.acknowledge().await),
            LostReason::Expired => {
                // Dropping the candidacy lets the cluster elect a successor at once. This must wait for the rest of the margin,
                // because what the dropped work has started may still be ending.
                let left = self.lease.valid_for().min(self.margin);
                background::spawn(async move {
                    tokio::time::sleep(left).await;
                    drop(candidacy);
                });
            }
            LostReason::Ended => {}
        }
    }

    /// Returns the time at which the work is dropped, which is the expiry of the lease minus the margin.
    fn stop_at(&self) -> MonoInstant {
        let margin = u64::try_from(self.margin.as_nanos()).unwrap_or(u64::MAX);
        MonoInstant(self.valid_until().0.saturating_sub(margin))
    }

    /// Waits until a transfer is requested, for programs that do not use [`Guard::run`]. Finish within the returned time, and
    /// then call [`Guard::hand_over`]. Returns `None` if leadership ends for another reason. Dropping the future has no effect.
    pub async fn draining(&self) -> Option<Duration> {
        self.use_current_runtime();
        let mut status = self.lease.status();
        let known = status.wait_for(|status| {
            status.is_final() || matches!(status, LeadershipStatus::Draining(_))
        });
        match &*known.await.ok()? {
            LeadershipStatus::Draining(time) => Some(*time),
            _ => None,
        }
    }

    /// Waits until the leadership is lost. Then stop the work and drop the guard. Dropping the future has no effect.
    pub async fn lost(&self) {
        self.use_current_runtime();
        if self.is_leader() {
            self.lease.becomes_invalid().await;
        }
    }

    /// Confirms a transfer or a revocation. Call this when everything that depended on leadership has stopped. If the future is
    /// dropped, leadership is given up in the background.
    pub async fn hand_over(self) {
        self.acknowledge().await;
    }

    /// Gives up leadership, unless it has ended already, and leaves the election. If the future is dropped, this continues in the
    /// background.
    ///
    /// # Errors
    /// `outcome_unknown` if the cluster has not confirmed it in time, or the error with which the cluster has rejected it, such as
    /// `unauthenticated`. Leadership ends with the lease in any case.
    pub async fn resign(self) -> Result<(), Error> {
        // A longer wait is useless, because the lease has expired after this time.
        let timeout = self.session.terms.expiry_timeout();
        let candidacy = lock(&self.candidacy).take().and_then(Arc::into_inner);
        let Some(ending) = candidacy.and_then(|mut candidacy| candidacy.give_up()) else {
            return Ok(());
        };
        match tokio::time::timeout(timeout, ending).await {
            Ok(Ok(ended)) => ended,
            Ok(Err(_)) | Err(_) => Err(Error::new(
                Code::OutcomeUnknown,
                "the cluster has not confirmed the resignation; leadership ends with the lease",
            )),
        }
    }

    /// Returns how often a sidecar has reported the validity of the lease to its application.
    #[cfg(feature = "server")]
    pub(crate) fn promises(&self) -> u64 {
        self.lease.promises()
    }

    /// Ends the lease in this process. Returns the time until which the application of a sidecar may still act as the leader,
    /// because of the responses that the sidecar has already sent to it.
    #[cfg(feature = "server")]
    pub(crate) fn end(&self) -> MonoInstant {
        self.lease.end(LeadershipStatus::Over);
        self.lease.relied_on_until()
    }

    /// Confirms that the work has stopped. Returns whether the cluster has received this.
    pub(crate) async fn acknowledge(&self) -> bool {
        // The lease must end locally before the command is sent, because a successor may be elected at once.
        self.lease.stopped();
        let session = &self.session;
        let command = Command::Drained {
            election: self.lease.election.clone(),
            session: session.id,
            token: self.lease.token,
        };
        let caller = with_timeout(session.terms.expiry_timeout());
        let confirmed = session.service.execute(&caller, command).await;
        let confirmed = confirmed.inspect_err(|error| {
            tracing::debug!(%error, election = %self.lease.election, "the end of a leadership was not confirmed; its lease expires");
        });
        confirmed.is_ok()
    }
}
