//! Campaigns on behalf of an application that does not campaign itself and only asks who leads (`--election`).
//!
//! The sidecar campaigns while it has proof that the application is alive. Its responses permit the application to act as
//! leader for a limited time. So the sidecar gives up the leadership only when the application has confirmed that it has
//! stopped, has exited, or has no such time left.

use super::app_monitor::{AppLiveness, AppMonitor};
use crate::election::Election;
use crate::planted::{self, Bug};
use quorate_core::retry::Backoff;
use quorate_core::types::Name;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// The application gets at least this time to respond when it is asked to drain.
const DRAIN_MIN: Duration = Duration::from_millis(100);

/// The time that an application has to open its event stream, before the log says that the proof is missing.
const STREAM_WAIT: Duration = Duration::from_secs(5);

/// Calls `report` once for each time that the application stays without a proof for [`STREAM_WAIT`].
pub(super) async fn report_missing_proof(
    mut liveness: watch::Receiver<AppLiveness>,
    report: impl Fn(),
) {
    loop {
        let is_unproven = *liveness.borrow_and_update() == AppLiveness::Unproven;
        if is_unproven {
            match timeout(STREAM_WAIT, liveness.changed()).await {
                Ok(Ok(())) => continue,
                Ok(Err(_closed)) => return,
                Err(_elapsed) => report(),
            }
        }
        if liveness.changed().await.is_err() {
            return;
        }
    }
}

/// Campaigns repeatedly. The future must not be dropped before the sessions of the handle have ended, because that would give up
/// a leadership on which the application may still rely.
pub(super) async fn run(handle: Election, election: Name, app: Arc<AppMonitor>) {
    let mut backoff = Backoff::default();
    // The application stays a candidate between two leaderships.
    let mut candidacy = None;
    let campaign = handle.campaign(election.as_str());
    loop {
        let guard = match campaign.run(&mut candidacy).await {
            Ok(guard) => guard,
            Err(error) => {
                let what = format!("the campaign in {election} failed");
                tokio::time::sleep(backoff.failed(&error, &what)).await;
                continue;
            }
        };
        backoff.reset();
        let (candidate, token) = (guard.candidate(), guard.token());
        tracing::info!(%election, %candidate, %token, "the application leads");
        let draining = guard.draining().await;
        let promises = guard.promises();
        let has_stopped = match draining {
            Some(time) => {
                let time = time.max(DRAIN_MIN);
                app.drain(&election, guard.token(), time).await
            }
            None => false,
        };
        let relied_on_until = guard.end();
        tracing::info!(%election, %candidate, %token, "the application no longer leads");
        // The lease stays valid while the application drains. Its confirmation does not cover a response from that time, which
        // may make it act as leader again.
        let has_reported =
            guard.promises() != promises && !planted::is_active(Bug::ValidityOutlivesDrain);
        if !has_stopped || has_reported {
            app.gone_or(relied_on_until).await;
        }
        // After `acknowledge`, the application would still be a candidate, and could be elected again while it stops. Its
        // candidacy ends instead.
        if app.is_ending() {
            drop((guard, candidacy));
            return std::future::pending().await;
        }
        if !guard.acknowledge().await {
            // The cluster may still show this candidate as the leader, so the candidacy must end.
            drop(candidacy.take());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// An application that opens its stream soon, or reconnects, causes no warning.
    #[tokio::test(start_paused = true)]
    async fn only_a_long_time_without_a_proof_is_reported() {
        let (liveness, watched) = watch::channel(AppLiveness::Unproven);
        let reports = Cell::new(0);
        let application = async {
            for (state, time, expected) in [
                (AppLiveness::Unproven, STREAM_WAIT / 2, 0),
                (AppLiveness::Proven, STREAM_WAIT * 3, 0),
                (AppLiveness::Unproven, STREAM_WAIT * 3, 1),
                (AppLiveness::Proven, STREAM_WAIT, 1),
                (AppLiveness::Unproven, STREAM_WAIT * 3, 2),
                (AppLiveness::Stopping, STREAM_WAIT * 3, 2),
            ] {
                liveness.send_replace(state);
                tokio::time::sleep(time).await;
                assert_eq!(reports.get(), expected, "{state:?}");
            }
            drop(liveness);
        };
        let report = || reports.set(reports.get() + 1);
        tokio::join!(application, report_missing_proof(watched, report));
    }
}
