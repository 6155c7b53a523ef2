//! A campaign, which waits until this process leads.

use super::Election;
use super::candidacy::Candidacy;
use super::guard::Guard;
use super::session::{Key, LatestLeadership};
use super::spans;
use crate::planted::{self, Bug};
use crate::service::with_timeout;
use crate::{check, machine};
use quorate_core::error::{Code, Error, Kind};
use quorate_core::retry::Backoff;
use quorate_core::types::Name;
use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tracing::Instrument as _;

/// A campaign for leadership. It begins when it is awaited, and returns when this process leads.
///
/// It waits for as long as another candidate leads or the cluster is unavailable, and logs failures at level WARN. Only
/// [`Campaign::timeout`] limits this time. If the future is dropped, the process leaves the election.
///
/// **No two guards have the same fencing token.** A second campaign for the same election, on the same handle or on a clone,
/// waits as long as the first one leads. It continues when the first [`Guard`] is dropped, or after its [`Guard::run`] has
/// returned [`Lost`](super::Lost). A campaign also waits while another process uses its [candidate ID](Election::candidate), for
/// example an earlier run of this program whose session has not expired yet.
///
/// # Errors
/// The campaign fails only if a retry is useless: an argument or a credential is invalid, the handle is `stopped`, or the
/// timeout has passed (`deadline_exceeded`).
#[derive(Clone, Debug)]
#[must_use = "a campaign begins when it is awaited"]
pub struct Campaign {
    handle: Election,
    election: String,
    priority: u32,
    metadata: Arc<str>,
    margin: Option<Duration>,
    timeout: Duration,
}

impl Campaign {
    pub(super) fn new(handle: Election, election: &str) -> Self {
        Self {
            handle,
            election: election.to_owned(),
            priority: 0,
            metadata: Arc::from(""),
            margin: None,
            timeout: Duration::MAX,
        }
    }

    /// Sets the priority, up to 1000. The candidate with the highest priority is elected first. In a tie, the one that joined
    /// first wins. Default: 0.
    pub fn priority(mut self, priority: u32) -> Self {
        self.priority = priority;
        self
    }

    /// Sets a text that is shown with the candidate, for example an address. Up to 1 KiB.
    pub fn metadata(mut self, metadata: &str) -> Self {
        self.metadata = metadata.into();
        self
    }

    /// Sets how long before the end of the lease [`Guard::run`] stops the work. The work must end within this time after it is
    /// dropped. The margin is at most half of the lease. Default: a twentieth of the lease, but from 10 to 500 ms.
    pub fn margin(mut self, margin: Duration) -> Self {
        self.margin = Some(margin);
        self
    }

    /// Limits the whole campaign, including outages and the wait for other leaders. Default: no limit.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Waits until this process leads, and stores its candidacy in `candidacy`. If the caller keeps that value, the process
    /// stays a candidate after the leadership has ended.
    pub(crate) async fn run(&self, candidacy: &mut Option<Arc<Candidacy>>) -> Result<Guard, Error> {
        let key = (Name::new(&self.election)?, self.handle.candidate.clone());
        check::campaign(&machine::Campaign {
            election: key.0.clone(),
            candidate: key.1.clone(),
            session: None,
            ttl_ms: crate::millis(self.handle.own.ttl),
            priority: self.priority,
            metadata: Arc::clone(&self.metadata),
        })?;
        let mut last_failure = String::new();
        let attempts = async {
            let mut backoff = Backoff::default();
            loop {
                match self.attempt(&key, candidacy).await {
                    Ok(Some(guard)) => return Ok(guard),
                    Ok(None) => backoff.reset(),
                    Err(error)
                        if error.outcome == Kind::Rejected
                            && error.code != Code::CandidateTaken =>
                    {
                        return Err(error);
                    }
                    Err(error) => {
                        last_failure = format!("; the last failure was {error}");
                        let what = format!("the campaign in {} failed", key.0);
                        tokio::time::sleep(backoff.failed(&error, &what)).await;
                    }
                }
            }
        };
        let span = spans::campaign(&key.0, &key.1);
        let fields = tracing::warn_span!("campaign", election = %key.0, candidate = %key.1);
        let attempts = span.scope(attempts.instrument(fields));
        let result = tokio::time::timeout(self.timeout, attempts).await;
        let result = result.unwrap_or_else(|_| {
            let detail = format!(
                "this process was not elected in {} within {:?}; campaign again, or allow more time{last_failure}",
                key.0, self.timeout
            );
            Err(Error::new(Code::DeadlineExceeded, detail))
        });
        spans::end_campaign(&span, result.as_ref().map(Guard::token));
        result
    }

    /// Becomes a candidate and waits. Returns `None` if the candidacy or a leadership ends before this process leads.
    async fn attempt(
        &self,
        key: &Key,
        candidacy: &mut Option<Arc<Candidacy>>,
    ) -> Result<Option<Guard>, Error> {
        let handle = &self.handle;
        // A request times out before the campaign does, so that the campaign's error can name the cause.
        let caller = with_timeout(handle.timeout.min(self.timeout / 2));
        let session = handle
            .sessions
            .get_or_open(&handle.own, &key.0, caller.timeout)
            .await?;
        candidacy.take_if(|candidacy| candidacy.session.id != session.id);
        let candidacy = match candidacy {
            Some(candidacy) => candidacy,
            None => candidacy.insert(Candidacy::of(&session, key).await),
        };
        candidacy.use_current_runtime(handle.own.blocked_max);
        let campaigned = match candidacy
            .campaign(&caller, self.priority, &self.metadata)
            .await
        {
            Err(error) if error.code == Code::SessionExpired => {
                handle.sessions.forget(session.id);
                return Ok(None);
            }
            campaigned => campaigned?,
        };
        let mut latest = session.follow(key, &campaigned, Some(campaigned.revision));
        // The channel closes when the candidacy ends.
        while let Ok(()) = latest.changed().await {
            let LatestLeadership {
                lease,
                end_revision,
            } = latest.borrow_and_update().clone();
            if let Some(lease) = lease
                && lease.becomes_valid().await
            {
                // Observers in this process now consider the election's state stale when the lease expires, so they must
                // recompute their deadlines.
                handle.sessions.probe.recheck();
                let (handle, candidacy) = (handle.clone(), Arc::clone(candidacy));
                return Ok(Some(Guard::new(handle, candidacy, lease, self.margin)));
            }
            // If an operator ends a leadership, the candidate is passed over until it campaigns after that end.
            if end_revision > campaigned.revision && !planted::is_active(Bug::UnobservedEndIgnored)
            {
                break;
            }
        }
        Ok(None)
    }
}

impl IntoFuture for Campaign {
    type Output = Result<Guard, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let mut candidacy = None;
            self.handle
                .until_stopped(Kind::Rejected, self.run(&mut candidacy))
                .await
        })
    }
}
