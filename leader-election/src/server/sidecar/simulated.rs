//! A sidecar whose application is simulated. Calls replace the process, the health URL and the drain URL of that application.

use super::app_monitor::{AppLiveness, AppMonitor, DrainRequests};
use super::{Sidecar, compat};
use crate::service::ElectionService;
use quorate_core::error::Error;
use quorate_core::types::Name;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

impl Sidecar {
    /// Starts a sidecar that campaigns for a healthy application, and returns it with its routes.
    ///
    /// # Errors
    /// The errors of [`crate::api::Api::router`].
    pub fn simulated(
        backend: Arc<dyn ElectionService>,
        (election, candidate): (Name, Name),
        ttl: Duration,
        drain: Option<DrainRequests>,
    ) -> Result<(Self, axum::Router), Error> {
        let app = AppMonitor::simulated(drain);
        let sidecar = Self::start(
            backend,
            app,
            Some(candidate.clone()),
            CancellationToken::new(),
        );
        let router = sidecar.api.router()?;
        let router = router.merge(compat::router(&sidecar.api, &election));
        sidecar.report_health(true);
        sidecar.campaign(election, candidate, ttl);
        Ok((sidecar, router))
    }

    /// Reports the result of the application's health check.
    pub fn report_health(&self, is_healthy: bool) {
        self.service.app.set(match is_healthy {
            true => AppLiveness::Proven,
            false => AppLiveness::Failing,
        });
    }

    /// Reports that the application has exited.
    pub fn report_exit(&self) {
        self.service.app.set(AppLiveness::Gone);
    }
}
