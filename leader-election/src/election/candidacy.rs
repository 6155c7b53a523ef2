//! A *candidacy* is the participation of this process in one election. It exists as long as a `Campaign` or a `Guard` needs it.
//!
//! A candidacy belongs first to one campaign and then to the guard that the campaign returns. Dropping the candidacy gives it
//! up, and none of its leases is valid from then on. The request that ends it in the cluster is retried until the cluster
//! responds, and no new campaign for the same candidate begins before that. The request names the number that the cluster gave
//! to the candidacy, so a late duplicate cannot end a later leadership.

use super::session::{Key, Session};
use crate::machine::{Campaign, Campaigned, Command, Reply};
use crate::planted::{self, Bug};
use crate::service::RequestContext;
use quorate_core::background::RuntimeMonitor;
use quorate_core::clock;
use quorate_core::error::{Code, Error, Kind};
use quorate_core::lock;
use quorate_core::retry::Backoff;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The time after which a campaign logs that it waits for an earlier one.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// The candidacies of one session. Each `CancellationToken` is cancelled when its candidacy has been given up and the next one
/// may begin. The flag is set while only the confirmation of its end is missing.
pub(super) type Candidacies = Mutex<HashMap<Key, (CancellationToken, bool)>>;

/// The known state of a candidacy in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CandidacyStatus {
    /// The cluster has no such candidacy.
    Absent,
    /// A campaign was sent, and its outcome is not known.
    Requested,
    /// The cluster has accepted the candidacy and given it this number.
    Known(u64),
}

pub(crate) struct Candidacy {
    pub(super) session: Arc<Session>,
    key: Key,
    status: Mutex<CandidacyStatus>,
    /// The background runtime. It is stored here because the candidacy may be dropped on any thread.
    runtime: tokio::runtime::Handle,
    /// The monitor of the application's runtime on which the candidacy was last used.
    monitor: Mutex<Option<Arc<RuntimeMonitor>>>,
    /// Dropping this lets the next candidacy begin. `None` once this candidacy has been given up.
    given_up: Option<DropGuard>,
}

impl Candidacy {
    /// Returns a new candidacy. Waits until an earlier one has ended, so that no two guards have the same fencing token.
    pub(super) async fn of(session: &Arc<Session>, key: &Key) -> Arc<Self> {
        loop {
            let given_up = {
                let mut all = lock(&session.candidacies);
                match all.get(key) {
                    Some((given_up, _)) => given_up.clone(),
                    None => {
                        let given_up = CancellationToken::new();
                        let new = Arc::new(Self {
                            session: Arc::clone(session),
                            key: key.clone(),
                            status: Mutex::new(CandidacyStatus::Absent),
                            runtime: quorate_core::background::handle(),
                            monitor: Mutex::default(),
                            given_up: Some(given_up.clone().drop_guard()),
                        });
                        all.insert(key.clone(), (given_up, false));
                        return new;
                    }
                }
            };
            if tokio::time::timeout(WARN_AFTER, given_up.cancelled())
                .await
                .is_err()
            {
                if let Some((_, false)) = lock(&session.candidacies).get(key) {
                    tracing::warn!(election = %key.0, "this campaign waits for an earlier one of the same handle; drop its guard, even if it no longer leads");
                }
                given_up.cancelled().await;
            }
        }
    }

    /// Lets the renewals depend on the current runtime, instead of the one on which the candidacy was used before.
    pub(super) fn use_current_runtime(&self, blocked_max: Duration) {
        let runtimes = &self.session.runtimes;
        let was_hung = runtimes.is_hung();
        if let Some(monitor) = runtimes.monitor_current(blocked_max, &self.key.0) {
            *lock(&self.monitor) = Some(monitor);
        }
        if was_hung {
            // Renewals were skipped, so the next regular one may come too late.
            self.session.nudge();
        }
    }

    /// Campaigns, or changes the priority and the metadata.
    pub(super) async fn campaign(
        &self,
        caller: &RequestContext,
        priority: u32,
        metadata: &Arc<str>,
    ) -> Result<Campaigned, Error> {
        let command = self.command(priority, metadata);
        // Even a known number may become outdated: if that candidacy has ended, this command begins a new one.
        let before = std::mem::replace(&mut *lock(&self.status), CandidacyStatus::Requested);
        match self.session.service.execute(caller, command).await {
            Ok(executed) => {
                let campaigned = Campaigned::try_from(executed.reply)?;
                if campaigned.session != self.session.id {
                    let detail =
                        "the cluster moved the candidacy to another session; use matching versions";
                    return Err(Error::new(Code::Internal, detail));
                }
                *lock(&self.status) = CandidacyStatus::Known(campaigned.candidacy);
                Ok(campaigned)
            }
            Err(error) => {
                if error.outcome != Kind::Unknown {
                    *lock(&self.status) = before;
                }
                Err(error)
            }
        }
    }

    fn command(&self, priority: u32, metadata: &Arc<str>) -> Command {
        let (election, candidate) = self.key.clone();
        Command::Campaign(Campaign {
            election,
            candidate,
            session: Some(self.session.id),
            ttl_ms: self.session.terms.lease_ms,
            priority,
            metadata: Arc::clone(metadata),
        })
    }

    /// Ends the leases of the candidacy at once, and starts a background task that ends the candidacy in the cluster. Returns
    /// that task, if one is needed. It fails if the cluster rejects the request and the candidacy may remain.
    pub(super) fn give_up(&mut self) -> Option<JoinHandle<Result<(), Error>>> {
        let given_up = self.given_up.take()?;
        self.session.end_candidacy(&self.key);
        if let Some((_, is_ending)) = lock(&self.session.candidacies).get_mut(&self.key) {
            *is_ending = true;
        }
        let status = *lock(&self.status);
        let ending = EndingCandidacy {
            session: Arc::clone(&self.session),
            key: self.key.clone(),
            _given_up: given_up,
        };
        if status == CandidacyStatus::Absent || self.session.has_ended() {
            return None;
        }
        let campaign = self.command(0, &Arc::from(""));
        Some(self.runtime.spawn(ending.run(status, campaign)))
    }
}

impl Drop for Candidacy {
    fn drop(&mut self) {
        // The task continues without its handle.
        drop(self.give_up());
    }
}

/// A candidacy that is being ended in the cluster. The next candidacy can begin when this value is dropped.
struct EndingCandidacy {
    session: Arc<Session>,
    key: Key,
    _given_up: DropGuard,
}

impl Drop for EndingCandidacy {
    fn drop(&mut self) {
        lock(&self.session.candidacies).remove(&self.key);
    }
}

impl EndingCandidacy {
    async fn run(self, mut status: CandidacyStatus, campaign: Command) -> Result<(), Error> {
        // A sidecar may have reported a leadership of this candidacy to its application, even one that has no guard yet.
        let relied_on_until = self.session.relied_on_until();
        let left = relied_on_until.saturating_duration_since(clock::boottime());
        if !left.is_zero() && !planted::is_active(Bug::LeftWhileReliedOn) {
            tokio::time::sleep(left).await;
        }
        let mut backoff = Backoff::default();
        loop {
            let command = match status {
                CandidacyStatus::Known(candidacy) => Command::Leave {
                    election: self.key.0.clone(),
                    candidate: self.key.1.clone(),
                    session: self.session.id,
                    candidacy: Some(candidacy),
                },
                // `Leave` needs the number of the candidacy. The response to a campaign contains it, whether the candidacy
                // existed before or not.
                CandidacyStatus::Absent | CandidacyStatus::Requested => campaign.clone(),
            };
            match self
                .session
                .service
                .execute(&RequestContext::default(), command)
                .await
            {
                Ok(executed) => match executed.reply {
                    Reply::Campaigned(campaigned) => {
                        status = CandidacyStatus::Known(campaigned.candidacy);
                    }
                    _ => return Ok(()),
                },
                Err(error) if error.outcome == Kind::Rejected => {
                    if matches!(
                        error.code,
                        Code::Unauthenticated | Code::Forbidden | Code::NoQuorum
                    ) {
                        // A credential, its role or a certificate was not accepted, so the candidacy remains. It must expire
                        // with its session. Otherwise, it could lead without a guard, or the next guard could get the same
                        // fencing token.
                        tracing::warn!(%error, election = %self.key.0, "a candidacy cannot be ended; its session expires");
                        self.session.end();
                    }
                    return match error.code {
                        // The candidacy has ended already.
                        Code::SessionExpired | Code::NotFound | Code::CandidateTaken => Ok(()),
                        _ => Err(error),
                    };
                }
                Err(error) => {
                    if self.session.has_ended() {
                        return Ok(());
                    }
                    let what = format!("the candidacy in {} has not ended yet", self.key.0);
                    tokio::time::sleep(backoff.failed(&error, &what)).await;
                }
            }
        }
    }
}
