//! `quorate election exec`: a command that runs only while this process leads.
//!
//! A supervisor kills the command's process group before the lease ends, even if this process is paused or killed.

use crate::connect;
use crate::errors::{Exit, Failure, Outcome};
use crate::parse;
use crate::runtime::cannot_start;
use clap::Args;
use quorate_core::output::{self, Destination};
use quorate_core::runtime::settings::ClientFlags;
use quorate_core::runtime::{Pattern, Settings, Shutdown, telemetry};
use quorate_core::supervisor::{self, Helper, Isolation, Supervised, script};
use quorate_core::types::{MonoInstant, Name};
use quorate_leader_election::{Election, Guard, store};
use std::ffi::OsString;
use std::future::IntoFuture as _;
use std::io;
use std::time::Duration;

/// The process group is killed this long before the lease ends.
const SLACK: Duration = Duration::from_millis(100);

/// Run a command only while leading, and pass on its exit code
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate election exec planner -- ./planner
  quorate election exec backup --once --ttl 5s --kill-grace 1s --candidate host-7 -- \\
    sh -c 'backup --token $ELECTION_FENCING_TOKEN'

The command starts when this process is elected. Its environment contains ELECTION_NAME, ELECTION_CANDIDATE and
ELECTION_FENCING_TOKEN; send the token with everything that it writes. Before the lease ends, or when leadership is
transferred, its process group receives SIGTERM, and SIGKILL after --kill-grace, but always before another candidate can
be elected. If leadership is revoked (`quorate election revoke`) or taken by force, it receives both at once. Then this
process campaigns again, or exits 75 with --once. If the command exits by itself, or because this process is stopped, this
process exits with the same code, or with 128 plus the number of the signal that ended the command.

The command has no stdin, and no shell unless it names one. Candidates run it one after another, so it does not make a cron
job on several hosts run only once. `quorate schedule` does that.")]
pub(super) struct Exec {
    /// The election
    election: Name,
    /// The command and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    /// Name of this process as a candidate; by default the host name, the process ID and a random number
    #[arg(long, value_name = "ID")]
    candidate: Option<Name>,
    /// Candidates with a higher priority are elected first
    #[arg(long, value_name = "N", default_value_t = 0)]
    priority: u32,
    /// Text that is shown with the candidate, for example an address
    #[arg(long, value_name = "TEXT", default_value = "")]
    metadata: String,
    /// Duration of the lease; if this host fails, another candidate is elected after this time
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse::time)]
    ttl: Duration,
    /// Time between SIGTERM and SIGKILL; less than a third of the lease
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parse::time)]
    kill_grace: Duration,
    /// Exit 75 when leadership is lost instead of campaigning again
    #[arg(long)]
    once: bool,
}

/// The reason why the command no longer runs.
enum ExecOutcome {
    /// It exited with this code, or with 128 plus the number of the signal that killed it.
    Exited(i32),
    /// This process has received a signal to shut down.
    Shutdown,
    /// Another candidate takes over.
    Transferred,
    /// Leadership is lost.
    Lost,
}

impl Exec {
    pub(super) fn run(self, client: &ClientFlags) -> Outcome {
        if self.kill_grace * 3 >= self.ttl {
            return Err(Failure::usage(
                "--kill-grace must be less than a third of --ttl, so that the command ends before the lease",
            ));
        }
        // `lead` stops the command when only `kill_grace + SLACK * 2` of the lease remains. A renewal is due when two thirds
        // remain, and its response needs time to arrive before that.
        if (self.kill_grace + SLACK * 2) * 5 > self.ttl * 3 {
            return Err(Failure::usage(
                "--kill-grace plus 200ms must be at most 60% of --ttl, or the command would be stopped before each renewal",
            ));
        }
        // Logging is set up so that the user sees each change of leadership, and why a campaign waits.
        let settings = Settings::load(Pattern::LeaderElection, &client.values)?;
        telemetry::init(&settings, Destination::Stderr, "quorate-election-exec")?;
        supervisor::adopt_orphans().map_err(cannot_start)?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .map_err(cannot_start)?;
        let ended = runtime.block_on(async {
            let shutdown = Shutdown::on_signals().map_err(cannot_start)?;
            let mut election = connect::election(client)?.ttl(self.ttl);
            if let Some(id) = &self.candidate {
                election = election.candidate(id.as_str())?;
            }
            let has_store = connect::has_store(client);
            let ended = self.campaign(&election, has_store, &shutdown).await;
            election.shutdown().await;
            ended
        })?;
        match ended {
            ExecOutcome::Exited(0) | ExecOutcome::Shutdown => Ok(()),
            // Any exit code of the command is passed on.
            ExecOutcome::Exited(code) => output::exit(code),
            ExecOutcome::Lost | ExecOutcome::Transferred => {
                Destination::Stderr.line("quorate: leadership was lost");
                Err(Failure::silent(Exit::Temporary))
            }
        }
    }

    /// Campaigns and runs the command while leading. Returns when the command exits by itself, at a shutdown, or with `--once`
    /// when the first leadership ends.
    async fn campaign(
        &self,
        election: &Election,
        has_store: bool,
        shutdown: &Shutdown,
    ) -> Outcome<ExecOutcome> {
        // A campaign waits during an outage, so a wrong address must be detected first.
        let first_contact = async {
            match has_store {
                true => store::first_contact(election, self.election.as_str()).await,
                false => election.get(self.election.as_str()).await.map(drop),
            }
        };
        tokio::select! {
            contact = first_contact => contact?,
            () = shutdown.wait() => return Ok(ExecOutcome::Shutdown),
        }
        loop {
            tracing::info!(election = %self.election, "campaigning");
            let campaign = election
                .campaign(self.election.as_str())
                .priority(self.priority)
                .metadata(&self.metadata);
            let guard = tokio::select! {
                guard = campaign.into_future() => guard?,
                () = shutdown.wait() => return Ok(ExecOutcome::Shutdown),
            };
            tracing::info!(
                election = %self.election,
                candidate = %guard.candidate(),
                fencing_token = %guard.token(),
                "elected; starting the command"
            );
            let ended = self.lead(&guard, shutdown).await?;
            match ended {
                ExecOutcome::Exited(_) | ExecOutcome::Shutdown => {
                    // If this fails, leadership ends with the lease.
                    let _ = guard.resign().await;
                    return Ok(ended);
                }
                ExecOutcome::Transferred => {
                    tracing::info!(election = %self.election, "leadership is being transferred; the command has ended");
                    guard.hand_over().await;
                }
                ExecOutcome::Lost => {
                    tracing::warn!(election = %self.election, "leadership was lost; the command has ended");
                    drop(guard);
                }
            }
            if self.once {
                return Ok(ExecOutcome::Lost);
            }
        }
    }

    /// Runs the command while leading. When this returns, no process of its group is left.
    async fn lead(&self, guard: &Guard, shutdown: &Shutdown) -> Outcome<ExecOutcome> {
        let deadline = || {
            let slack = u64::try_from(SLACK.as_nanos()).unwrap_or(u64::MAX);
            MonoInstant(guard.valid_until().0.saturating_sub(slack))
        };
        let mut command = match self.start(guard, deadline()).await {
            Ok(command) => command,
            // The supervisor starts no command after the deadline.
            Err(error) if error.kind() == io::ErrorKind::TimedOut => return Ok(ExecOutcome::Lost),
            Err(error) => {
                let program = self.command[0].to_string_lossy();
                Destination::Stderr.line(format_args!("quorate: {program}: {error}"));
                // As in a shell, 127 means that the command was not found, and 126 that it could not be executed.
                let missing = error.kind() == io::ErrorKind::NotFound;
                return Ok(ExecOutcome::Exited(if missing { 127 } else { 126 }));
            }
        };
        let margin = self.kill_grace + SLACK * 2;
        let ended = loop {
            let left = guard.valid_for().saturating_sub(margin);
            if left.is_zero() {
                break ExecOutcome::Lost;
            }
            tokio::select! {
                exit = command.wait(deadline) => return match exit {
                    // The supervisor has killed the command while this process was paused or its host was suspended.
                    Ok(_) if command.was_killed() => Ok(ExecOutcome::Lost),
                    exit => exited(exit),
                },
                // The next iteration checks whether the lease has been renewed in the meantime.
                () = tokio::time::sleep(left) => {}
                () = shutdown.wait() => break ExecOutcome::Shutdown,
                () = guard.lost() => break ExecOutcome::Lost,
                transfer = guard.draining() => {
                    break transfer.map_or(ExecOutcome::Lost, |_| ExecOutcome::Transferred);
                }
            }
        };
        let grace = match ended {
            ExecOutcome::Lost => self.kill_grace.min(guard.valid_for().saturating_sub(SLACK)),
            _ => self.kill_grace,
        };
        command.terminate().await;
        let exit = match tokio::time::timeout(grace, command.wait(deadline)).await {
            Ok(exit) => exit,
            Err(_) => {
                command.kill();
                command.wait(deadline).await
            }
        };
        let exited = exited(exit)?;
        Ok(match ended {
            ExecOutcome::Shutdown => exited,
            ended => ended,
        })
    }

    async fn start(&self, guard: &Guard, deadline: MonoInstant) -> io::Result<Supervised> {
        let program = &self.command[0];
        script::check(program)?;
        let mut command = Helper::own()?.command(&self.command, deadline, Isolation::Shared);
        command
            .env("ELECTION_NAME", guard.election().as_str())
            .env("ELECTION_CANDIDATE", guard.candidate().as_str())
            .env("ELECTION_FENCING_TOKEN", guard.token().to_string());
        let started = Supervised::start(command).await;
        started.map_err(|error| script::explain(program, error))
    }
}

fn exited(exit: io::Result<supervisor::Exit>) -> Outcome<ExecOutcome> {
    match exit {
        Ok(supervisor::Exit::Code(code)) => Ok(ExecOutcome::Exited(code)),
        Ok(supervisor::Exit::Signal(signal)) => Ok(ExecOutcome::Exited(128 + signal)),
        Err(error) => Err(Failure::temporary(error)),
    }
}
