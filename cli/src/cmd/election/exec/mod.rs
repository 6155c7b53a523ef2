//! `quorate election exec`: a command that runs only while this process leads.
//!
//! A supervisor kills the command's process group before the lease ends, even if this process is paused or killed.
//!
//! `waiting` is the time before the command, and `leading` the time while it runs. `grace` has the times between SIGTERM and
//! SIGKILL. `signals`, `terminal`, `descendants` and `input` undo what a wrapper would change for the command.

mod descendants;
mod grace;
mod input;
mod leading;
mod signals;
mod terminal;
mod waiting;

use crate::connect;
use crate::errors::{Failure, Outcome};
use crate::parse;
use crate::runtime::cannot_start;
use clap::Args;
use grace::Grace;
use input::Input;
use leading::{CommandEnd, Leading};
use nix::sys::signal::Signal;
use quorate_core::output::{self, Destination};
use quorate_core::runtime::settings::ClientFlags;
use quorate_core::runtime::{Exit, Pattern, Settings, telemetry};
use quorate_core::types::Name;
use quorate_core::{supervisor, system};
use quorate_leader_election::Guard;
use signals::Signals;
use std::ffi::OsString;
use std::io;
use std::time::Duration;
use terminal::Terminal;
use tokio::time::{Instant, sleep_until};
use waiting::Candidate;

/// The exit code if `--wait` has passed while another process leads (`EX_CANTCREAT` of sysexits.h).
const EXIT_GAVE_UP: i32 = 73;

/// Run a command only while leading, and pass on its exit code
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  # A daemon on one host. The others take over if it fails.
  quorate election exec planner --forward-signals -- ./planner
  # One run for each tick, with this line in the crontab of each host.
  0 3 * * * quorate election exec report --wait 0s --hold 5m --log warn -- ./report
  # A migration. Each host runs it in turn, so it must skip the steps that are done.
  quorate election exec migrate --wait 10m --stdin --forward-signals -- \\
    psql -v ON_ERROR_STOP=1 < migration.sql && ./deploy
  quorate election exec backup --once --ttl 5s --candidate host-7 -- \\
    sh -c 'backup --token $ELECTION_FENCING_TOKEN'

The command starts when this process is elected, without a shell. Its environment contains ELECTION_NAME, ELECTION_CANDIDATE \
and ELECTION_FENCING_TOKEN; send the token with everything that it writes. To stop it, its process group receives SIGTERM, and \
later SIGKILL, always before another candidate can be elected. After `quorate election revoke`, it receives both at once. If \
leadership is lost or transferred, this process campaigns again, and starts the command anew.

For cron, set PATH, and QUORATE_SERVERS or QUORATE_STORE, in the crontab. --hold must exceed the difference between the clocks, \
and be shorter than the time between two ticks; a store adds a third of --ttl and a second to it. A tick is \
lost if its host fails. `quorate schedule` is better if a run must be \
retried, or must wait until a host is available.

Exit codes:
  that of the command, or 128 plus the signal that ended it
  69  the servers were unavailable, and the command has not started
  73  --wait has passed while another process leads
  75  leadership was lost while the command ran (with --once), or nobody was elected
A signal that arrives before the command starts ends this process, as it would end the command.")]
pub(super) struct Exec {
    /// The election
    election: Name,
    /// The command and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    /// Exit 73 if another process still leads after this time; 0s is like flock -n. It does not limit the command. Implies --once
    #[arg(long, value_name = "TIME", value_parser = parse::time, help_heading = "A job that ends")]
    wait: Option<Duration>,
    /// Lead for at least this time, so that a host that starts later does not repeat a short job. This process stays that long.
    /// Implies --once
    #[arg(long, value_name = "TIME", value_parser = parse::time, help_heading = "A job that ends")]
    hold: Option<Duration>,
    /// Exit 75 when leadership is lost instead of campaigning again
    #[arg(long, help_heading = "A job that ends")]
    once: bool,
    /// Give the command the standard input, which may be the terminal; otherwise it has none. Implies --once
    #[arg(long, help_heading = "The command")]
    stdin: bool,
    /// Pass SIGHUP, SIGINT, SIGQUIT, SIGUSR1, SIGUSR2, SIGALRM and SIGWINCH on, for example for a reload. Otherwise, SIGHUP and
    /// SIGINT stop the command, as SIGTERM does
    #[arg(long, help_heading = "The command")]
    forward_signals: bool,
    /// Time between SIGTERM and SIGKILL while the lease can be renewed; by default 25s if this process is stopped, and the
    /// --drain of a transfer
    #[arg(long, value_name = "TIME", value_parser = parse::time, help_heading = "The command")]
    stop_grace: Option<Duration>,
    // The parser must not fill in the default, because a given value also limits a planned stop.
    #[arg(
        help = "Time between SIGTERM and SIGKILL if the lease ends; if given, also the default of --stop-grace. It must be less \
                than a third of --ttl, so with a --ttl of up to 6s its default is a fifth of that [default: 2s]"
    )]
    #[arg(long, value_name = "TIME", value_parser = parse::time, help_heading = "The command")]
    kill_grace: Option<Duration>,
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
}

/// How this process ends.
enum End {
    Code(i32),
    /// By this signal, so that a shell stops its script.
    Signal(Signal),
    /// By a Ctrl-C that only the command has received, because it had the terminal.
    Interrupt,
    /// Leadership has ended while the command ran.
    Lost,
}

/// What this process has that the command would have without it.
struct Surroundings {
    signals: Signals,
    terminal: Terminal,
    input: Input,
}

impl Exec {
    pub(super) fn run(self, client: &ClientFlags) -> Outcome {
        let grace = Grace::new(self.ttl, self.kill_grace, self.stop_grace)?;
        // This precedes the first thread.
        let signals = Signals::listen(self.forward_signals).map_err(cannot_start)?;
        // Logging is set up so that the user sees each change of leadership, and why a campaign waits.
        let settings = Settings::load(Pattern::LeaderElection, &client.values)?;
        telemetry::init(&settings, Destination::Stderr, "quorate-election-exec")?;
        supervisor::adopt_orphans().map_err(cannot_start)?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .map_err(cannot_start)?;
        let mut surroundings = Surroundings {
            signals,
            terminal: Terminal::open(),
            input: Input::new(self.stdin),
        };
        surroundings.input.warn_if_unread();
        self.warn_if_hold_only_delays();
        let end = runtime.block_on(async {
            let (mut election, store) = connect::election_and_store(client)?;
            election = election.ttl(self.ttl);
            if let Some(id) = &self.candidate {
                election = election.candidate(id.as_str())?;
            }
            let candidate = Candidate::new(&self, election.clone(), store);
            let end = self.take_turns(&candidate, grace, &mut surroundings).await;
            surroundings.clean_up(election.shutdown()).await;
            end
        })?;
        match end {
            End::Code(0) => Ok(()),
            // Any exit code of the command is passed on.
            End::Code(code) => output::exit(code),
            End::Signal(signal) => signals::end_by(signal),
            End::Interrupt => {
                signals::send_to_own_group(Signal::SIGINT);
                signals::end_by(Signal::SIGINT)
            }
            End::Lost => {
                Destination::Stderr.line("quorate: leadership was lost");
                Err(Failure::silent(Exit::Temporary))
            }
        }
    }

    /// Whether the command starts at most once. A job must not be repeated, and its input would be partly consumed.
    fn runs_once(&self) -> bool {
        self.once || self.stdin || self.wait.is_some() || self.hold.is_some()
    }

    fn warn_if_hold_only_delays(&self) {
        if self.hold.is_some() && self.wait.is_none() {
            tracing::warn!(
                "with --hold alone, the other candidates still run their commands afterwards; add --wait 0s for one run"
            );
        }
    }

    /// Campaigns and runs the command while leading, until it exits by itself, a signal ends this process, or it must not
    /// start again.
    async fn take_turns(
        &self,
        candidate: &Candidate<'_>,
        grace: Grace,
        surroundings: &mut Surroundings,
    ) -> Outcome<End> {
        let inherited = system::children();
        let mut elected = surroundings.unless_ended(candidate.first_campaign()).await;
        loop {
            let guard = match elected {
                Ok(guard) => guard?,
                Err(signal) => {
                    tracing::info!(election = %self.election, %signal, "interrupted while waiting; the command does not start");
                    signals::kill_own_helpers(&inherited);
                    return Ok(End::Signal(signal));
                }
            };
            let Some(guard) = guard else {
                return Ok(End::Code(EXIT_GAVE_UP));
            };
            let hold_until = Instant::now() + candidate.hold();
            if let Some(end) = self.lead(guard, grace, hold_until, surroundings).await? {
                return Ok(end);
            }
            if self.runs_once() {
                return Ok(End::Lost);
            }
            let campaign = async { candidate.campaign().await.map(Some) };
            elected = surroundings.unless_ended(campaign).await;
        }
    }

    /// Runs the command, and gives up leadership. Returns `None` if the leadership has ended first.
    async fn lead(
        &self,
        guard: Guard,
        grace: Grace,
        hold_until: Instant,
        surroundings: &mut Surroundings,
    ) -> Outcome<Option<End>> {
        tracing::info!(
            election = %self.election,
            candidate = %guard.candidate(),
            fencing_token = %guard.token(),
            "elected; starting the command{}",
            surroundings.input.note()
        );
        let command_end = match Leading::start(&self.command, &guard, grace, surroundings).await {
            Ok(leading) => leading.finish().await.map_err(Failure::temporary)?,
            // The supervisor starts no command after the deadline.
            Err(error) if error.kind() == io::ErrorKind::TimedOut => CommandEnd::Lost,
            Err(error) => CommandEnd::Final(self.cannot_run(&error)),
        };
        let end = match command_end {
            CommandEnd::Exited(code) => {
                self.lead_until(hold_until, &guard, surroundings).await;
                End::Code(code)
            }
            CommandEnd::Final(end) => end,
            CommandEnd::Transferred => {
                tracing::info!(election = %self.election, "leadership is being transferred; the command has ended");
                let handed_over = surroundings.unless_ended(guard.hand_over()).await;
                return Ok(handed_over.err().map(End::Signal));
            }
            CommandEnd::Lost => {
                tracing::warn!(election = %self.election, "leadership was lost; the command has ended");
                return Ok(None);
            }
        };
        // If this fails, leadership ends with the lease.
        surroundings.clean_up(guard.resign()).await;
        Ok(Some(end))
    }

    fn cannot_run(&self, error: &io::Error) -> End {
        let program = self.command[0].to_string_lossy();
        Destination::Stderr.line(format_args!("quorate: {program}: {error}"));
        // As in a shell, 127 means that the command was not found, and 126 that it could not be executed.
        let is_missing = error.kind() == io::ErrorKind::NotFound;
        End::Code(if is_missing { 127 } else { 126 })
    }

    /// Leads for the rest of `--hold`. A signal or a transfer ends that early.
    async fn lead_until(&self, until: Instant, guard: &Guard, surroundings: &mut Surroundings) {
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return;
        }
        tracing::info!(election = %self.election, "the command has ended; leading for {} more, because of --hold", grace::text(left));
        // A lease that has only run out can still be renewed, so `Guard::lost` would give up too early.
        let hold = async {
            tokio::select! {
                () = sleep_until(until) => {}
                _ = guard.draining() => {
                    tracing::warn!(election = %self.election, "leadership ends before --hold has passed");
                }
            }
        };
        let _ = surroundings.unless_ended(hold).await;
    }
}

impl Surroundings {
    /// Runs `work` while there is no command. Returns the signal instead if one arrives that ends this process.
    async fn unless_ended<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Signal> {
        tokio::select! {
            biased;
            signal = self.signals.next_end(&self.terminal) => Err(signal),
            done = Box::pin(work) => Ok(done),
        }
    }

    /// Runs a step of the end of this process. A further signal skips it, except SIGHUP, which a closing terminal repeats.
    async fn clean_up(&mut self, step: impl Future) {
        let mut step = Box::pin(step);
        while matches!(self.unless_ended(&mut step).await, Err(Signal::SIGHUP)) {}
    }
}
