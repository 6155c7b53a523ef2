//! The programs that take part in the election, and the operator who disturbs them.

use super::NAME;
use super::host::{Believing, Host};
use super::ledger::Subject;
use anyhow::{Context as _, ensure};
use axum::Router;
use quorate_core::error::Code;
use quorate_core::service::RequestContext;
use quorate_core::types::Name;
use quorate_core::{clock, lock};
use quorate_leader_election::machine::Command;
use quorate_leader_election::server::Sidecar;
use quorate_leader_election::{Election, Guard};
use serde_json::Value;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

/// The highest number of candidates. They are the first processes.
pub(super) const COUNT_MAX: u64 = 4;

/// Campaigns with the library, again and again.
pub(super) async fn library(host: Host) -> anyhow::Result<()> {
    let election = Election::from_service(host.elections());
    let election = election.candidate(&host.name())?.ttl(host.lease());
    let first_holder = host.number();
    let is_patient = host.chance(700);
    let campaigns = async {
        loop {
            let patience = if is_patient {
                Duration::MAX
            } else {
                host.up_to(host.lease() * 3)
            };
            match election.campaign(NAME).timeout(patience).await {
                Ok(guard) => lead(&host, guard).await,
                Err(error) if error.code == Code::DeadlineExceeded => host.pause(100).await,
                Err(error) => return error,
            }
        }
    };
    if let Some(error) = host.stop.run_until_cancelled(campaigns).await {
        return Err(error.into());
    }
    host.check_handover(first_holder, election.shutdown()).await;
    Ok(())
}

/// Works for some time, and gives the leadership up in one of the ways that a guard offers.
async fn lead(host: &Host, guard: Guard) {
    let guard = Arc::new(guard);
    let (probe, holder, lease) = (
        Arc::clone(&guard),
        host.number(),
        (Subject::Election, guard.token().0),
    );
    let believing = host.believe(holder, lease, move || probe.is_leader());
    let time = if host.chance(500) {
        host.lease() * 2
    } else {
        Duration::from_millis(200)
    };
    let time = host.up_to(time);
    // This work never asks whether it may continue, so the guard must stop it.
    let work = timeout(time, async {
        loop {
            drop(host.believe(holder, lease, || true));
            sleep(Duration::from_millis(20)).await;
        }
    });
    // The ledger checks a lost leadership like any other.
    if host.chance(300) {
        let _ = guard.run(|_| work).await;
    } else if host.chance(600) {
        let drained = async |_, drain: tokio_util::sync::CancellationToken| {
            drain.run_until_cancelled(work).await;
            host.pause(500).await;
        };
        let _ = guard.run_draining(drained).await;
    } else {
        sleep(time).await;
    }
    drop(believing);
    let guard = Arc::into_inner(guard).expect("the belief had the only other reference");
    if host.chance(400) {
        let _ = guard.resign().await;
    } else if host.chance(400) {
        guard.hand_over().await;
    }
}

/// An application that asks its sidecar whether it leads.
struct Application {
    host: Host,
    holder: u64,
    /// The number of drains so far, and the last validity that the sidecar has reported since then.
    state: Mutex<(u64, Option<Believing>)>,
}

impl Application {
    async fn poll(&self, sidecar: &Router) -> anyhow::Result<()> {
        let host = &self.host;
        let path = if host.chance(300) {
            "/".to_owned()
        } else {
            format!("/v1/elections/{NAME}")
        };
        loop {
            let (drains, asked) = (lock(&self.state).0, clock::boottime());
            match host
                .request(sidecar, http::Request::get(&path), &Value::Null)
                .await?
            {
                // A drain ends all that the application has requested before it.
                Ok(answer) if drains == lock(&self.state).0 => {
                    if let Some(ms @ 1..) = answer["valid_for_ms"].as_u64() {
                        let token = answer["fencing_token"]
                            .as_u64()
                            .context("validity without a token")?;
                        let is_valid =
                            move || clock::boottime() < asked + Duration::from_millis(ms);
                        let believing =
                            host.believe(self.holder, (Subject::Election, token), is_valid);
                        lock(&self.state).1 = Some(believing);
                    }
                }
                Ok(_) => {}
                Err(problem) => ensure!(problem["code"] == "not_found", "{problem}"),
            }
            host.pause(200).await;
        }
    }

    async fn drain(&self, mut requests: mpsc::Receiver<oneshot::Sender<()>>) {
        while let Some(confirm) = requests.recv().await {
            self.host.shared().count("drains");
            {
                let mut state = lock(&self.state);
                *state = (state.0 + 1, None);
            }
            self.host.pause(400).await;
            // The sidecar may have stopped waiting.
            let _ = confirm.send(());
        }
    }

    async fn check_health(&self, sidecar: &Sidecar) {
        loop {
            self.host.pause(2_000).await;
            let fails = self.host.shared().happens(100, "failed health checks");
            sidecar.report_health(!fails);
        }
    }
}

/// Runs an application whose sidecar campaigns for it. Either of the two can be the first to stop.
pub(super) async fn sidecar(host: Host) -> anyhow::Result<()> {
    let (hook, drains) = mpsc::channel(1);
    let names = (Name::new(NAME)?, Name::new(&host.name())?);
    let hook = host.chance(700).then_some(hook);
    let (sidecar, router) = Sidecar::simulated(host.elections(), names, host.lease(), hook)?;
    let exits_first = host.chance(500);
    let holder = host.number();
    let application = Application {
        host: host.clone(),
        holder,
        state: Mutex::default(),
    };
    let shutdown = async {
        host.stop.cancelled().await;
        if !exits_first {
            host.check_handover(holder, sidecar.stop()).await;
            sleep(host.lease()).await;
        }
    };
    let background = async {
        tokio::join!(
            application.drain(drains),
            application.check_health(&sidecar)
        )
    };
    tokio::select! {
        polled = application.poll(&router) => polled?,
        _ = background => {}
        () = shutdown => {}
    }
    drop(application);
    if exits_first {
        sidecar.report_exit();
        if host.has_store() {
            // The sidecar begins the release before it is asked to stop.
            host.pause(10).await;
        }
        host.check_handover(holder, sidecar.stop()).await;
    }
    Ok(())
}

/// Transfers and revokes leaderships.
pub(super) async fn operator(host: Host) -> anyhow::Result<()> {
    let election = Election::from_service(host.elections());
    while !host.stop.is_cancelled() {
        let fault = if host.chance(300) {
            let revoke = Command::Revoke {
                election: Name::new(NAME)?,
                token: None,
                reason: "simulated".into(),
            };
            let revoked = election
                .service()
                .execute(&RequestContext::default(), revoke)
                .await;
            revoked.map(|_| "revocations")
        } else {
            let to = format!("p{}", host.shared().rng.below(COUNT_MAX));
            let transferred = election.transfer(NAME, &to, host.up_to(host.lease())).await;
            transferred.map(|_| "transfers")
        };
        // The election may be vacant, or lack that candidate.
        if let Ok(fault) = fault {
            host.shared().count(fault);
        }
        host.pause(1_000).await;
    }
    Ok(())
}
