//! The role `sidecar`, which runs next to one application and serves it the API of a remote cluster or of a store.
//!
//! The application sees one server on localhost. The sidecar connects to an available server of the cluster and retries
//! requests. While it has proof that the [application](app_monitor) is alive, it also renews the sessions that were opened
//! through it. It ends them at once when the application's process exits, and revokes their leaderships when the application's
//! health check fails. With `--election` it [campaigns](auto_campaign) for the application.

mod app_monitor;
mod auto_campaign;
mod compat;
mod service;
mod simulated;
#[cfg(test)]
mod tests;

use super::name;
use crate::api::missing_proof::{MISSING_PROOF, UnwatchedCampaign};
use crate::api::{Api, grpc};
use crate::client::Client;
use crate::election::{Election, SessionManager};
use crate::machine::Query;
use crate::service::{ElectionService, with_timeout};
use crate::store::{self, StoreService};
use app_monitor::AppMonitor;
use quorate_core::client::Cluster;
use quorate_core::error::{Code, Error};
use quorate_core::runtime::{Failure, ProcessRole, Settings, StartContext, StartedService, remote};
use quorate_core::types::Name;
use service::SidecarService;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The time for which a starting sidecar waits for its store.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(1);

/// The tasks and the API of a sidecar.
pub struct Sidecar {
    service: Arc<SidecarService>,
    api: Api,
    background: CancellationToken,
}

impl Sidecar {
    fn start(
        backend: Arc<dyn ElectionService>,
        app: Arc<AppMonitor>,
        candidate: Option<Name>,
        drain: CancellationToken,
    ) -> Self {
        let sessions = Arc::new(SessionManager::new(backend, app.is_proven()));
        let service = Arc::new(SidecarService { sessions, app });
        let api = Api::new(
            Arc::clone(&service) as Arc<dyn ElectionService>,
            ProcessRole::Sidecar,
            candidate,
            drain,
        )
        .with_sessions(Arc::clone(&service.sessions));
        let background = CancellationToken::new();
        let run = Arc::clone(&service).run();
        tokio::spawn(background.clone().run_until_cancelled_owned(run));
        Self {
            service,
            api,
            background,
        }
    }

    /// Campaigns for the application until the sidecar stops.
    fn campaign(&self, election: Name, candidate: Name, ttl: Duration) {
        let SidecarService { sessions, app } = &*self.service;
        let handle = Election::with_sessions(Arc::clone(sessions), candidate).ttl(ttl);
        if app.needs_stream() {
            let election = election.clone();
            let warn = move || tracing::warn!(%election, "{MISSING_PROOF}");
            let report = auto_campaign::report_missing_proof(app.liveness(), warn);
            tokio::spawn(self.background.clone().run_until_cancelled_owned(report));
        }
        let run = auto_campaign::run(handle, election, Arc::clone(app));
        tokio::spawn(self.background.clone().run_until_cancelled_owned(run));
    }

    /// Ends each session when the application no longer relies on it, and then the tasks.
    pub async fn stop(&self) {
        self.service.stop().await;
        self.background.cancel();
    }
}

/// Starts a sidecar for the cluster or the store in the settings.
///
/// # Errors
/// The server addresses or the store are not valid, the token file cannot be read, or the application is not running.
pub async fn sidecar(starting: StartContext) -> Result<StartedService, Failure> {
    let settings = &starting.settings;
    let candidate = name("candidate_id", settings.candidate_id.as_ref())?;
    let election = name("election", settings.election.as_ref())?;
    let (backend, nodes) = connect(settings, election.as_ref()).await?;
    let status = remote::status(
        Arc::clone(&backend),
        |it| it.cluster(),
        starting.drain.clone(),
    );

    let app = AppMonitor::start(settings)?;
    let ttl = match nodes {
        None if !settings.is_set("session_ttl_ms") => store::TTL,
        _ => settings.session_ttl_ms.duration(),
    };
    let unwatched = election.clone().filter(|_| app.needs_stream());
    let unwatched = unwatched.map(|election| UnwatchedCampaign {
        election,
        is_proven: app.is_proven(),
    });
    let sidecar = Sidecar::start(backend, app, candidate.clone(), starting.drain.clone());
    let api = &sidecar.api.clone().with_unwatched(unwatched);
    let mut router = api.router()?;
    if let Some(election) = election {
        let Some(candidate) = candidate else {
            return Err(Failure::config(
                "candidate_id is required with election: set QUORATE_CANDIDATE_ID (--candidate-id) to the application's name",
            ));
        };
        router = router.merge(compat::router(api, &election));
        if settings.compat_4040 {
            compat::listen(settings, api, &election, &starting.drain).await?;
        }
        sidecar.campaign(election, candidate, ttl);
    } else if settings.compat_4040 {
        return Err(Failure::config(
            "compat_4040 answers for one election: set QUORATE_ELECTION (--election) to its name",
        ));
    }
    let mut started = StartedService::new(router, &[grpc::SERVICE], Some(api.dashboard()));
    started.status = status;
    started.stop = Box::pin(async move { sidecar.stop().await });
    Ok(match nodes {
        Some(nodes) => started.with_cluster(nodes),
        None => started,
    })
}

/// Returns the service behind the sidecar, and the administration of its cluster unless it is a store.
async fn connect(
    settings: &Settings,
    election: Option<&Name>,
) -> Result<(Arc<dyn ElectionService>, Option<Cluster>), Failure> {
    let invalid = |error: Error| Failure::config(error.detail);
    let Some(store) = super::store_of(settings)? else {
        let config = settings.cluster()?;
        let client = Client::new(&config).map_err(invalid)?;
        return Ok((
            Arc::new(client),
            Some(Cluster::new(&config).map_err(invalid)?),
        ));
    };
    let service = StoreService::new(store).needing(election.cloned());
    let first_contact = async {
        let Some(election) = election.cloned() else {
            return service.cluster().await.map(drop);
        };
        let (caller, query) = (
            with_timeout(FIRST_CONTACT_TIMEOUT),
            Query::Election { election },
        );
        service.query(&caller, query).await.map(drop)
    };
    // A missing kubeconfig or an invalid name stays so. Any other failure only makes the sidecar unready.
    match tokio::time::timeout(FIRST_CONTACT_TIMEOUT, first_contact).await {
        Ok(Err(error)) if error.code == Code::InvalidArgument => Err(invalid(error)),
        _ => Ok((Arc::new(service), None)),
    }
}
