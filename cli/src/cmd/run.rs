//! `quorate run`: runs an application together with its sidecar and its adapters, for hosts without an orchestrator that does so.
//!
//! ```text
//! start:  sidecar listens → is ready → application starts
//! stop:   signal → application → exits → sidecar drains → exit with the application's code
//! ```

use super::container::{Pattern, outcome_of};
use crate::adapter::{self, Adapters, Logs};
use crate::errors::{Exit, Failure, Outcome};
use crate::runtime::cannot_start;
use clap::Args;
use quorate_core::output::{self, Destination};
use quorate_core::runtime::settings::RunFlags;
use quorate_core::runtime::{self, Settings, Shutdown, StartContext, telemetry};
use quorate_core::signals::EndSignals;
use quorate_core::supervisor::script;
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsString;
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The settings that have an effect without a sidecar.
const ADAPTER_SETTINGS: &[&str] = &[
    "adapters_file",
    "allowed_hosts",
    "config",
    "log",
    "log_format",
    "ops_listen",
    "shutdown_grace_ms",
];

/// Start your application together with its sidecar or adapters
///
/// They start and stop in order, and this command exits with the code of the application. To run a pipeline, use `quorate
/// pipeline run`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate run work-queue --servers http://queue-1:7072,http://queue-2:7072 -- \\
    ./application --its-own flags
  quorate run scatter-gather --upstream http://127.0.0.1:8080 -- ./leaf --port 8080
  quorate run --adapters-file adapters.toml -- nginx -g 'daemon off;'

The application starts when the cluster responds, or after --wait. Its environment contains the sidecar's address in
QUORATE_SERVERS and no other QUORATE_ variable: credentials stay with the sidecar. The sidecar of scatter-gather is a gate
in front of the application, which then is a leaf and needs no address. The signals TERM, INT, HUP, QUIT, USR1 and USR2 are
forwarded to the application. When it exits, the sidecar drains, and this command exits with the same code, or with 128
plus the number of the signal that killed the application. For two patterns, run one command inside the other.

With --adapters-file, the output of the application becomes JSON lines, and the ops port (7174 without a pattern) serves
/app/metrics and /app/healthz. `quorate adapt --help` shows such a file.")]
pub(crate) struct Run {
    /// The pattern of the sidecar; without one, the application has only its adapters
    #[arg(value_enum)]
    pattern: Option<Pattern>,
    /// The application and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    /// How long the application waits for the cluster
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = crate::parse::time)]
    wait: Duration,
    #[command(flatten)]
    flags: RunFlags,
}

/// The sidecar in this process.
struct Sidecar {
    shutdown: Shutdown,
    running: JoinHandle<Exit>,
    exit: Option<Exit>,
    /// Receives the address and the status of the sidecar when it has started.
    started: oneshot::Receiver<SocketAddr>,
    /// Cancelled when its API accepts requests, or when it has ended.
    serving: CancellationToken,
}

impl Run {
    pub(crate) fn run(self) -> Outcome {
        let pattern = self.pattern.map(|pattern| pattern.program().pattern);
        let load = match self.pattern {
            None | Some(Pattern::ScatterGather) => Settings::load_without_context,
            Some(_) => Settings::load,
        };
        let settings = load(
            pattern.unwrap_or(runtime::Pattern::Adapter),
            &self.flags.values,
        )?;
        let mut flags = self.flags.values.keys();
        let needs_sidecar = flags.any(|name| !ADAPTER_SETTINGS.contains(name));
        if pattern.is_none() && (needs_sidecar || settings.adapters_file.is_none()) {
            return Err(Failure::usage(
                "name the pattern of the sidecar, or pass --adapters-file without the options of a sidecar",
            ));
        }
        let service = pattern.map_or("quorate-adapter".to_owned(), |it| {
            format!("quorate-{it}-sidecar")
        });
        // Stdout belongs to the application.
        telemetry::init(&settings, Destination::Stderr, &service)?;
        let code = tokio::runtime::Runtime::new()
            .map_err(cannot_start)?
            .block_on(self.supervise(settings))?;
        match code {
            0 => Ok(()),
            code => output::exit(code),
        }
    }

    async fn supervise(self, settings: Settings) -> Outcome<i32> {
        let grace = settings.shutdown_grace_ms.duration();
        let scheme = settings.listener_tls().map_or("http", |_| "https");
        let mut signals = EndSignals::new().map_err(cannot_start)?;
        let adapters = Adapters::start(&settings).await?;
        let Some(pattern) = self.pattern else {
            if adapters.has_routes() || settings.is_set("ops_listen") {
                adapters.serve("run", &settings, &Shutdown::manual())?;
            }
            return self.application(&adapters, grace, &mut signals, None).await;
        };
        let mut sidecar = Sidecar::start(pattern, settings, &adapters);
        let ready = async {
            let address = (&mut sidecar.started).await.ok()?;
            let ready = sidecar.serving.cancelled();
            if tokio::time::timeout(self.wait, ready).await.is_err() {
                tracing::warn!(
                    "the sidecar is not ready; starting the application without waiting for it"
                );
            }
            Some(address)
        };
        let address = tokio::select! {
            address = ready => address,
            _ = signals.next() => None,
        };
        let Some(address) = address else {
            // A signal has arrived, or the sidecar has failed and logged the reason.
            return outcome_of(sidecar.stop().await).map(|()| 0);
        };
        let running = Some((url(scheme, address), &mut sidecar));
        let code = self
            .application(&adapters, grace, &mut signals, running)
            .await;
        let exit = sidecar.stop().await;
        match code? {
            0 if exit != Exit::Ok => Err(Failure::silent(exit)),
            code => Ok(code),
        }
    }

    /// Runs the application, with the URL of its sidecar if it has one. Returns its exit code.
    async fn application(
        &self,
        adapters: &Adapters,
        grace: Duration,
        signals: &mut EndSignals,
        sidecar: Option<(String, &mut Sidecar)>,
    ) -> Outcome<i32> {
        let (url, mut sidecar) = sidecar.unzip();
        let handle = |kind| signal(kind).map_err(cannot_start);
        let mut quit = handle(SignalKind::quit())?;
        let mut user1 = handle(SignalKind::user_defined1())?;
        let mut user2 = handle(SignalKind::user_defined2())?;
        let mut child = self.spawn(url, adapters.has_logs)?;
        let logs = Logs::new(1);
        if let Some((stdout, stderr)) = child.stdout.take().zip(child.stderr.take()) {
            logs.read("stdout", stdout);
            logs.read("stderr", stderr);
        }
        let mut deadline: Option<Instant> = None;
        loop {
            let expired = async {
                match deadline {
                    Some(deadline) => tokio::time::sleep_until(deadline).await,
                    None => std::future::pending().await,
                }
            };
            let sidecar_exited = async { Some(sidecar.as_mut()?.exited().await) };
            tokio::select! {
                exited = child.wait() => {
                    logs.finish(grace).await;
                    return exited.map(code).map_err(|error| {
                        Failure::temporary(format!("cannot wait for the application: {error}"))
                    });
                }
                number = signals.next() => {
                    send(&child, number);
                    if number != Signal::HUP {
                        deadline.get_or_insert_with(|| Instant::now() + grace);
                    }
                }
                _ = quit.recv() => send(&child, Signal::QUIT),
                _ = user1.recv() => send(&child, Signal::USR1),
                _ = user2.recv() => send(&child, Signal::USR2),
                Some(_) = sidecar_exited, if deadline.is_none() => {
                    tracing::error!("the sidecar has exited; stopping the application");
                    send(&child, Signal::TERM);
                    deadline = Some(Instant::now() + grace);
                }
                () = expired => {
                    tracing::warn!("the application did not exit within the grace period; killing it");
                    // This fails if the application has just exited.
                    let _ = child.start_kill();
                    deadline = None;
                }
            }
        }
    }

    fn spawn(&self, url: Option<String>, has_logs: bool) -> Outcome<Child> {
        let Some((program, arguments)) = self.command.split_first() else {
            return Err(Failure::usage("no command: put it after --"));
        };
        let mut command = Command::new(program);
        command.args(arguments);
        adapter::remove_settings(&mut command);
        if has_logs {
            command.stdout(Stdio::piped()).stderr(Stdio::piped());
        }
        // In scatter/gather, the application is a leaf and the sidecar is its gate. A leaf never calls its gate, so it needs no
        // address.
        if let Some(url) = url
            && self.pattern != Some(Pattern::ScatterGather)
        {
            command.env("QUORATE_SERVERS", url);
        }
        let started = script::check(program).and_then(|()| command.spawn());
        started.map_err(|error| {
            let error = script::explain(program, error);
            let program = program.to_string_lossy();
            Failure::usage(format!("cannot start {program}: {error}"))
        })
    }
}

/// Returns the URL at which the application reaches the sidecar.
fn url(scheme: &str, mut address: SocketAddr) -> String {
    if address.ip().is_unspecified() {
        address.set_ip(std::net::Ipv4Addr::LOCALHOST.into());
    }
    format!("{scheme}://{address}")
}

impl Sidecar {
    fn start(pattern: Pattern, settings: Settings, adapters: &Arc<Adapters>) -> Self {
        let program = pattern.program();
        let shutdown = Shutdown::manual();
        let (report, started) = oneshot::channel();
        let start = move |starting: StartContext| async move {
            let address = starting.api;
            let service = (program.sidecar.start)(starting).await?;
            // If a signal has arrived meanwhile, the receiver is gone.
            let _ = report.send(address);
            Ok(service)
        };
        let spec = adapters.attach(program.spec(program.sidecar.name));
        let serving = CancellationToken::new();
        let ended = serving.clone().drop_guard();
        let running =
            runtime::run_and_notify(spec, settings, shutdown.clone(), serving.clone(), start);
        Self {
            running: tokio::spawn(async move {
                let _ended = ended;
                running.await
            }),
            serving,
            shutdown,
            exit: None,
            started,
        }
    }

    async fn exited(&mut self) -> Exit {
        if let Some(exit) = self.exit {
            return exit;
        }
        let exit = (&mut self.running).await;
        *self.exit.insert(exit.unwrap_or(Exit::Unavailable))
    }

    async fn stop(mut self) -> Exit {
        self.shutdown.trigger();
        self.exited().await
    }
}

fn send(child: &Child, number: Signal) {
    let pid = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
    if let Some(pid) = pid {
        // The application may have exited just now.
        let _ = kill_process(pid, number);
    }
}

/// Returns the exit code that a shell would return.
fn code(status: ExitStatus) -> i32 {
    let signal = status.signal().map(|signal| 128 + signal);
    status.code().or(signal).unwrap_or(1)
}
