//! Monitors the application of the sidecar, and asks it to *drain*, which means to finish its work as leader.
//!
//! The sidecar renews the application's sessions only while it has *proof* that the application is alive. There are three kinds
//! of proof:
//!
//! | Proof | While it holds | When it is lost |
//! | --- | --- | --- |
//! | its process (`app_pid`) | sessions are renewed | the process has exited: its sessions end at once |
//! | its health URL | sessions are renewed | it may hang: renewals stop, its leaderships are revoked |
//! | an open stream of events | sessions are renewed | it may still run: renewals stop, leases expire |
//!
//! If a process and a health URL are configured, both must hold. Streams count only if neither is configured, and only
//! without a roles file, because the stream of one client would renew the sessions of all. Without any of the three, the
//! application renews its sessions itself.
//!
//! Before leadership is transferred, the application is asked to drain: by an HTTP request, to which it responds with
//! 2xx when it no longer acts as leader, or by a signal, after which it exits.

use http::header::CONTENT_TYPE;
use http::{Method, Request, Uri};
use http_body_util::Full;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use quorate_core::clock;
use quorate_core::error::root_cause;
use quorate_core::lock;
use quorate_core::runtime::settings::HttpUrl;
use quorate_core::runtime::{Failure, Settings};
use quorate_core::system::ExitWatch;
use quorate_core::types::{FencingToken, MonoInstant, Name};
use rustix::process::{Pid, Signal, kill_process};
use std::collections::{BTreeSet, VecDeque};
use std::fmt::Display;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

/// Time between two health checks.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The application is considered unhealthy after this number of failed checks in a row.
const FAILURES_MAX: u32 = 3;
/// The maximum number of different reasons that are logged until a health check succeeds.
const LOGGED_MAX: usize = 8;

/// The known state of the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AppLiveness {
    /// It is alive.
    Proven,
    /// There is currently no proof that it is alive.
    Unproven,
    /// Its health check failed: it may hang.
    Failing,
    /// The sidecar is shutting down. The only state that can follow is `Gone`.
    Stopping,
    /// The application's process has exited.
    Gone,
}

/// How the application is asked to drain.
#[derive(Debug)]
enum DrainMethod {
    Call(Uri),
    Signal(Pid, Signal),
    Simulated(DrainRequests),
}

/// The requests to a simulated application, which confirms each one when it has drained.
pub(super) type DrainRequests = mpsc::Sender<oneshot::Sender<()>>;

/// Watches the application.
#[derive(Debug)]
pub(super) struct AppMonitor {
    liveness: watch::Sender<AppLiveness>,
    /// Whether the application is alive, so that its sessions are renewed.
    is_proven: watch::Sender<bool>,
    /// The number of event streams that the application has open. `None` if streams are no proof.
    streams: Option<Mutex<usize>>,
    drain: Option<DrainMethod>,
    /// The health URL, if the application exits before the sidecar shuts down.
    closed_at_exit: Option<Uri>,
    http: Client<HttpConnector, Full<VecDeque<u8>>>,
}

impl AppMonitor {
    fn new(drain: Option<DrainMethod>) -> Self {
        Self {
            liveness: watch::Sender::new(AppLiveness::Unproven),
            is_proven: watch::Sender::new(false),
            streams: None,
            drain,
            closed_at_exit: None,
            http: Client::builder(TokioExecutor::new()).build_http(),
        }
    }

    /// Returns a monitor whose caller sets the liveness.
    pub(super) fn simulated(drain: Option<DrainRequests>) -> Arc<Self> {
        Arc::new(Self::new(drain.map(DrainMethod::Simulated)))
    }

    /// Starts to watch the application that the settings name.
    ///
    /// # Errors
    /// The process does not exist, or the settings for campaigning or draining are not consistent.
    pub(super) fn start(settings: &Settings) -> Result<Arc<Self>, Failure> {
        let process = settings.app_pid.map(open).transpose()?;
        let health = settings.app_health_url.as_ref().map(uri);
        let is_watched = process.is_some() || health.is_some();
        let has_roles = settings.roles_file.is_some();
        if has_roles && !is_watched && settings.election.is_some() {
            return Err(Failure::config(
                "with a roles file, the sidecar campaigns only for an application that it watches: set QUORATE_APP_PID (--app-pid) or QUORATE_APP_HEALTH_URL (--app-health-url)",
            ));
        }
        if settings.app_exits_first && health.is_none() {
            return Err(Failure::config(
                "app_exits_first needs app_health_url, whose closed port confirms the exit",
            ));
        }
        let limit = settings.app_health_timeout_ms.duration();
        if limit.is_zero() {
            return Err(Failure::config("app_health_timeout_ms must be at least 1"));
        }
        let app = Arc::new(Self {
            streams: (!is_watched && !has_roles).then(Mutex::default),
            closed_at_exit: health.clone().filter(|_| settings.app_exits_first),
            ..Self::new(drain_method(settings)?)
        });
        if process.is_some() && health.is_none() {
            app.set(AppLiveness::Proven);
        }
        if let Some(process) = process {
            let app = Arc::clone(&app);
            // This needs a thread, because it blocks.
            std::thread::Builder::new()
                .name("app-pid".to_owned())
                .spawn(move || match process.wait() {
                    Ok(()) => app.set(AppLiveness::Gone),
                    Err(error) => tracing::error!(%error, "the application is no longer watched"),
                })
                .map_err(|error| {
                    Failure::unavailable(format!(
                        "cannot start the thread that watches the application: {error}"
                    ))
                })?;
        }
        if let Some(health) = health {
            tokio::spawn(Arc::clone(&app).check(health, limit));
        }
        Ok(app)
    }

    pub(super) fn liveness(&self) -> watch::Receiver<AppLiveness> {
        self.liveness.subscribe()
    }

    /// Returns whether the application is alive, so that its sessions are renewed.
    pub(super) fn is_proven(&self) -> watch::Receiver<bool> {
        self.is_proven.subscribe()
    }

    /// Whether an open event stream is the only possible proof.
    pub(super) fn needs_stream(&self) -> bool {
        self.streams.is_some()
    }

    /// Whether the sidecar is shutting down, or the application has exited.
    pub(super) fn is_ending(&self) -> bool {
        matches!(
            *self.liveness.borrow(),
            AppLiveness::Stopping | AppLiveness::Gone
        )
    }

    pub(super) fn set(&self, next: AppLiveness) {
        self.liveness.send_if_modified(|liveness| {
            let is_final = match *liveness {
                // A process that has exited does not return.
                AppLiveness::Gone => true,
                AppLiveness::Stopping => next != AppLiveness::Gone,
                _ => false,
            };
            if is_final || *liveness == next {
                return false;
            }
            // An application that waits with long polls changes between these two with each request.
            let is_routine = |it| matches!(it, AppLiveness::Proven | AppLiveness::Unproven);
            if is_routine(*liveness) && is_routine(next) {
                tracing::debug!(application = ?next, "the liveness of the application changed");
            } else {
                tracing::info!(application = ?next, "the liveness of the application changed");
            }
            *liveness = next;
            self.is_proven.send_replace(next == AppLiveness::Proven);
            true
        });
    }

    /// Counts an open stream of the application until the returned value is dropped.
    pub(super) fn stream(self: &Arc<Self>) -> OpenStream {
        self.count_streams(1);
        OpenStream(Arc::clone(self))
    }

    fn count_streams(&self, by: isize) {
        if let Some(streams) = &self.streams {
            let mut open = lock(streams);
            *open = open.saturating_add_signed(by);
            self.set(if *open > 0 {
                AppLiveness::Proven
            } else {
                AppLiveness::Unproven
            });
        }
    }

    /// Sends a request to the application. Returns the reason unless it responds with 2xx.
    async fn call(&self, method: Method, uri: &Uri, body: String) -> Result<(), String> {
        let request = Request::builder()
            .method(method)
            .uri(uri)
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(VecDeque::from(body.into_bytes())))
            .map_err(|error| error.to_string())?;
        let response = self.http.request(request).await;
        // The query string and the headers are not logged. They can contain secrets, and a client can turn this line on with
        // `PUT /v1/log`.
        let status = response.map(|response| response.status());
        tracing::debug!(?status, path = uri.path(), "the application responded");
        match status {
            Ok(status) if status.is_success() => Ok(()),
            Ok(status) => Err(format!("the status is {status}")),
            Err(error) => Err(root_cause(&error)),
        }
    }

    async fn check_once(&self, health: &Uri, limit: Duration) -> Result<(), String> {
        let call = self.call(Method::GET, health, String::new());
        timeout(limit, call).await.unwrap_or_else(|_| {
            Err(format!(
                "no response within {} ms; if the application needs longer, raise QUORATE_APP_HEALTH_TIMEOUT_MS",
                limit.as_millis()
            ))
        })
    }

    /// Checks the health URL until the sidecar stops. A longer `limit` only delays the replacement of a hung application. It cannot
    /// cause two leaders, because the application acts on its lease, and not on this proof.
    async fn check(self: Arc<Self>, health: Uri, limit: Duration) {
        let mut failures = 0;
        let mut logged = BTreeSet::new();
        let mut tick = tokio::time::interval(CHECK_EVERY);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while !self.is_ending() {
            tick.tick().await;
            let Err(reason) = self.check_once(&health, limit).await else {
                failures = 0;
                logged.clear();
                self.set(AppLiveness::Proven);
                // Without a pause, the checks would occupy a slow application all the time.
                tick.reset();
                continue;
            };
            failures += 1;
            if failures >= FAILURES_MAX {
                self.set(AppLiveness::Failing);
                if logged.len() < LOGGED_MAX && logged.insert(reason.clone()) {
                    tracing::warn!(%reason, path = health.path(), "the health check fails, so the application cannot lead");
                }
            }
        }
    }

    /// Begins the shutdown of the sidecar. Kubernetes stops a native sidecar after the application, but also when its own liveness
    /// probe fails. The closed port tells the two apart.
    pub(super) async fn begin_stop(&self) {
        self.set(AppLiveness::Stopping);
        let Some(health) = &self.closed_at_exit else {
            return;
        };
        let host = health.host().unwrap_or_default().trim_matches(['[', ']']);
        let connect = TcpStream::connect((host, health.port_u16().unwrap_or(80)));
        if let Ok(Err(error)) = timeout(CHECK_EVERY, connect).await
            && error.kind() == std::io::ErrorKind::ConnectionRefused
        {
            self.set(AppLiveness::Gone);
        }
    }

    /// Asks the application to stop acting as leader. Returns whether it has stopped within this time.
    pub(super) async fn drain(
        &self,
        election: &Name,
        token: FencingToken,
        within: Duration,
    ) -> bool {
        let drained = async {
            match &self.drain {
                None => false,
                Some(DrainMethod::Call(uri)) => {
                    let body = serde_json::json!({
                        "election": election.as_str(),
                        "fencing_token": token.0,
                        "drain_ms": crate::millis(within),
                    });
                    let called = self.call(Method::POST, uri, body.to_string()).await;
                    if let Err(reason) = &called {
                        tracing::warn!(%reason, path = uri.path(), "the drain request failed");
                    }
                    called.is_ok()
                }
                Some(DrainMethod::Signal(pid, signal)) => {
                    if let Err(error) = kill_process(*pid, *signal) {
                        tracing::warn!(%error, "failed to send the drain signal to the application");
                    }
                    self.gone().await;
                    true
                }
                Some(DrainMethod::Simulated(requests)) => {
                    let (confirm, confirmed) = oneshot::channel();
                    requests.send(confirm).await.is_ok() && confirmed.await.is_ok()
                }
            }
        };
        let is_drained = timeout(within, drained).await.unwrap_or(false);
        if !is_drained && self.drain.is_some() {
            tracing::warn!(%election, "the application did not confirm that it has drained");
        }
        is_drained
    }

    async fn gone(&self) {
        // This cannot fail, because the sender is a field of `self`.
        let mut liveness = self.liveness();
        let _ = liveness.wait_for(|it| *it == AppLiveness::Gone).await;
    }

    /// Waits until this time has passed or the application has exited.
    pub(super) async fn gone_or(&self, until: MonoInstant) {
        let left = || until.saturating_duration_since(clock::boottime());
        // The loop compares with CLOCK_BOOTTIME, the clock of leases. Timers use another clock, which stops while the host is
        // suspended.
        while !left().is_zero() && timeout(left(), self.gone()).await.is_err() {}
    }
}

pub(super) struct OpenStream(Arc<AppMonitor>);

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.0.count_streams(-1);
    }
}

fn drain_method(settings: &Settings) -> Result<Option<DrainMethod>, Failure> {
    match (&settings.app_drain_url, &settings.app_drain_signal) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err(Failure::config(
            "app_drain_url, app_drain_signal: both are set; use one of them",
        )),
        (Some(url), None) => Ok(Some(DrainMethod::Call(uri(url)))),
        (None, Some(name)) => {
            let pid = settings.app_pid.and_then(|pid| i32::try_from(pid).ok());
            let pid = pid.and_then(Pid::from_raw).ok_or_else(|| {
                Failure::config("app_drain_signal needs app_pid, the process that receives it")
            })?;
            let signal = match name.strip_prefix("SIG").unwrap_or(name) {
                "TERM" => Signal::TERM,
                "INT" => Signal::INT,
                "HUP" => Signal::HUP,
                "USR1" => Signal::USR1,
                "USR2" => Signal::USR2,
                _ => {
                    return Err(Failure::config(format!(
                        "app_drain_signal: {name:?} is not TERM, INT, HUP, USR1 or USR2"
                    )));
                }
            };
            Ok(Some(DrainMethod::Signal(pid, signal)))
        }
    }
}

fn uri(url: &HttpUrl) -> Uri {
    url.0.parse().expect("the settings contain only valid URLs")
}

fn open(pid: u32) -> Result<ExitWatch, Failure> {
    let failure = |reason: &dyn Display| {
        Failure::config(format!(
            "app_pid {pid} cannot be watched: {reason}; use the application's process ID as this container sees it (in Kubernetes with shareProcessNamespace)"
        ))
    };
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    let pid = pid.ok_or_else(|| failure(&"it is not a process ID"))?;
    ExitWatch::open(pid).map_err(|error| failure(&error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::routing::get;
    use quorate_core::runtime::Pattern;
    use quorate_core::runtime::settings::FlagValues;

    #[tokio::test]
    async fn a_health_check_waits_for_its_timeout_and_names_the_reason_of_a_failure() {
        let slow = || tokio::time::sleep(Duration::from_millis(1_200));
        let routes = axum::Router::new()
            .route("/slow", get(slow))
            .route("/hung", get(std::future::pending::<()>));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move { axum::serve(listener, routes).await });
        let url = format!("http://{address}/slow");
        let start = |ms: &str| {
            let variables = [
                ("QUORATE_APP_HEALTH_URL", url.as_str()),
                ("QUORATE_APP_HEALTH_TIMEOUT_MS", ms),
            ];
            let settings =
                Settings::load_from(Pattern::LeaderElection, &FlagValues::new(), &variables);
            AppMonitor::start(&settings.unwrap())
        };
        assert!(start("0").is_err());
        let app = start("60000").unwrap();
        let mut liveness = app.liveness();
        liveness.changed().await.unwrap();
        assert_eq!(*liveness.borrow(), AppLiveness::Proven);

        for (path, ms, expected) in [("hung", 1, "TIMEOUT_MS"), ("missing", 60_000, "404")] {
            let health: Uri = format!("http://{address}/{path}").parse().unwrap();
            let checked = app.check_once(&health, Duration::from_millis(ms)).await;
            let reason = checked.unwrap_err();
            assert!(reason.contains(expected), "{reason}");
        }
    }
}
