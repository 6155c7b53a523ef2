//! The time while the command runs: the reasons to stop it, its signals, and its pauses.

use super::descendants::{Descendants, Paused};
use super::grace::{self, Grace, KILL_MARGIN, Limit, SLACK};
use super::signals::{self, Effect};
use super::{End, Surroundings};
use nix::sys::signal::Signal;
use quorate_core::output::Destination;
use quorate_core::runtime::Exit as ProcessExit;
use quorate_core::supervisor::{Exit, Helper, Isolation, Supervised, script};
use quorate_core::types::MonoInstant;
use quorate_leader_election::Guard;
use std::ffi::OsString;
use std::io;
use std::os::fd::AsFd;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval between two looks at the input, and at whether the command is paused.
const INTERVAL: Duration = Duration::from_millis(100);
/// A command that is paused for this time causes a warning.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How a command has ended.
pub(super) enum CommandEnd {
    /// It has exited by itself with this code, or with 128 plus the number of a signal.
    Exited(i32),
    /// This process must end at once.
    Final(End),
    /// Another candidate takes over.
    Transferred,
    /// Leadership is lost.
    Lost,
}

/// The reason why the command must stop. A later variant takes precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    Lost,
    Transferred,
    /// This process is stopped.
    Stopped,
    /// It has received a second signal to stop.
    Hurried,
    /// It has received a signal that ends it at once.
    Killed(Signal),
}

/// A stop that has begun with SIGTERM.
#[derive(Clone, Copy, Debug)]
struct Stop {
    cause: Cause,
    limit: Limit,
    kill_at: Instant,
}

/// A running command.
pub(super) struct Leading<'a> {
    command: Supervised,
    guard: &'a Guard,
    grace: Grace,
    surroundings: &'a mut Surroundings,
    stop: Option<Stop>,
    is_killed: bool,
    /// Whether SIGTERM or SIGINT has begun a stop, so that the next one kills.
    is_warned: bool,
    /// Whether Ctrl-C has stopped the command, or SIGINT has been passed on.
    is_interrupted: bool,
    /// While the command is paused, when that has begun and whether it has been logged.
    pause: Option<(Instant, bool)>,
    descendants: Descendants,
}

impl<'a> Leading<'a> {
    /// Starts the command under a supervisor.
    pub(super) async fn start(
        arguments: &[OsString],
        guard: &'a Guard,
        grace: Grace,
        surroundings: &'a mut Surroundings,
    ) -> io::Result<Self> {
        let program = &arguments[0];
        script::check(program)?;
        let mut command = Helper::own()?.command(arguments, deadline(guard), Isolation::Shared);
        command
            .env("ELECTION_NAME", guard.election().as_str())
            .env("ELECTION_CANDIDATE", guard.candidate().as_str())
            .env("ELECTION_FENCING_TOKEN", guard.token().to_string());
        let input = surroundings.input.for_command();
        let started = Supervised::start_attached(command, input.as_ref().map(AsFd::as_fd)).await;
        let mut new = Self {
            command: started.map_err(|error| script::explain(program, error))?,
            guard,
            grace,
            surroundings,
            stop: None,
            is_killed: false,
            is_warned: false,
            is_interrupted: false,
            pause: None,
            descendants: Descendants::default(),
        };
        if new.surroundings.input.is_interactive() {
            new.lend_terminal();
        }
        Ok(new)
    }

    /// Runs the command while leading. When this returns, none of its processes is left. It fails if the supervisor is killed.
    pub(super) async fn finish(mut self) -> io::Result<CommandEnd> {
        let exit = self.watch().await;
        self.surroundings.input.warn_if_unfinished();
        let terminal = &mut self.surroundings.terminal;
        let had_terminal = terminal.is_lent();
        if !matches!(exit, Ok(Exit::Code(_))) {
            terminal.restore_modes();
        }
        terminal.take_back();
        let exit = exit?;
        self.log_kills_of_supervisor();
        let code = match exit {
            // The first process has ended well, but another one has not finished.
            Exit::Code(0) if self.is_killed => 128 + Signal::SIGKILL as i32,
            Exit::Code(code) => code,
            Exit::Signal(signal) => 128 + signal,
        };
        let is_interrupt = exit == Exit::Signal(Signal::SIGINT as i32);
        Ok(match self.stop.map(|stop| stop.cause) {
            Some(Cause::Killed(signal)) => CommandEnd::Final(End::Signal(signal)),
            Some(Cause::Hurried) => {
                CommandEnd::Final(End::Code(ProcessExit::Temporary.code().into()))
            }
            // A shell continues its script after Ctrl-C unless its child ends by SIGINT.
            Some(Cause::Stopped) if self.is_interrupted && matches!(exit, Exit::Signal(_)) => {
                CommandEnd::Final(End::Signal(Signal::SIGINT))
            }
            Some(Cause::Stopped) => CommandEnd::Final(End::Code(code)),
            _ if is_interrupt && had_terminal => CommandEnd::Final(End::Interrupt),
            _ if is_interrupt && self.is_interrupted => {
                CommandEnd::Final(End::Signal(Signal::SIGINT))
            }
            Some(Cause::Transferred) => CommandEnd::Transferred,
            Some(Cause::Lost) => CommandEnd::Lost,
            // The supervisor has killed the command while this process was paused or its host was suspended.
            None if self.command.was_killed() => CommandEnd::Lost,
            None => CommandEnd::Exited(code),
        })
    }

    async fn watch(&mut self) -> io::Result<Exit> {
        let guard = self.guard;
        loop {
            self.surroundings.input.warn_if_unread();
            self.check_pause();
            let next_check = self.enforce_limits().await.min(INTERVAL);
            tokio::select! {
                biased;
                (signal, effect) = self.surroundings.signals.next() => self.handle(signal, effect).await,
                exit = self.command.wait(|| deadline(guard)) => return exit,
                () = guard.lost(), if !self.is_killed => {}
                Some(drain) = guard.draining(), if self.stop.is_none() => {
                    self.begin_stop(Cause::Transferred, self.grace.of_transfer(drain)).await;
                }
                () = sleep(next_check) => {}
            }
        }
    }

    /// Stops or kills the command if that is due. Returns the time until it is due next.
    async fn enforce_limits(&mut self) -> Duration {
        let until_margin = self.guard.valid_for().saturating_sub(self.grace.margin());
        if self.stop.is_none() && until_margin.is_zero() {
            self.begin_stop(Cause::Lost, self.grace.of_loss()).await;
        }
        let Some(stop) = self.stop else {
            return until_margin;
        };
        let of_grace = stop.kill_at.saturating_duration_since(Instant::now());
        let of_lease = self.guard.valid_for().saturating_sub(KILL_MARGIN);
        if !of_grace.is_zero() && !of_lease.is_zero() {
            return of_grace.min(of_lease);
        }
        self.kill(&self.reason_to_kill(stop, of_grace.is_zero()));
        INTERVAL
    }

    fn reason_to_kill(&self, stop: Stop, has_grace_passed: bool) -> String {
        let Limit { time, option } = stop.limit;
        let is_revoked = self.guard.valid_until() == MonoInstant(0);
        if has_grace_passed {
            let time = grace::text(time);
            format!("it is still running {time} after SIGTERM; {option} changes this time")
        } else if is_revoked {
            "leadership has ended; a command gets time only within the --drain of `quorate election transfer`".to_owned()
        } else {
            "its lease was not renewed in time; a longer --ttl and --kill-grace give it more time"
                .to_owned()
        }
    }

    /// Sends SIGTERM once. A further reason can only bring the SIGKILL forward.
    async fn begin_stop(&mut self, cause: Cause, limit: Limit) {
        let new = Stop {
            cause,
            limit,
            kill_at: Instant::now() + limit.time,
        };
        match self.stop {
            Some(old) => {
                let earlier = if new.kill_at < old.kill_at { new } else { old };
                let cause = cause.max(old.cause);
                self.stop = Some(Stop { cause, ..earlier });
            }
            None => {
                self.stop = Some(new);
                self.command.terminate().await;
            }
        }
    }

    fn kill(&mut self, reason: &str) {
        if !self.is_killed {
            self.is_killed = true;
            self.command.kill();
            tracing::warn!(election = %self.guard.election(), "sent SIGKILL to the command, because {reason}");
        }
    }

    fn log_kills_of_supervisor(&self) {
        let election = self.guard.election();
        if self.command.was_killed() && !self.is_killed {
            tracing::warn!(%election, "the command got SIGKILL, because its lease ended while this process was paused; a longer --ttl allows longer pauses");
        }
        if self.command.has_left_processes() {
            tracing::warn!(%election, "sent SIGKILL to processes that the command left behind, because they would outlive the lease; let it wait for them, or run them in the foreground");
        }
    }

    async fn handle(&mut self, signal: Signal, effect: Effect) {
        match effect {
            // SIGHUP can arrive several times, and together with the first SIGTERM.
            Effect::Stop if self.is_warned && signal != Signal::SIGHUP => {
                self.begin_stop(Cause::Hurried, self.grace.of_stop()).await;
                self.kill(&format!(
                    "a second signal, {signal}, has cut --stop-grace short"
                ));
            }
            Effect::Stop => {
                self.is_warned |= signal != Signal::SIGHUP;
                self.is_interrupted |=
                    signal == Signal::SIGINT && self.surroundings.terminal.is_foreground();
                self.log_stop(signal);
                self.begin_stop(Cause::Stopped, self.grace.of_stop()).await;
            }
            Effect::Kill => {
                let cause = Cause::Killed(signal);
                self.begin_stop(cause, self.grace.of_stop()).await;
                self.kill(&format!(
                    "{signal} ends this process; --forward-signals passes it on instead"
                ));
            }
            Effect::Forward => self.forward(signal),
            // Another program of the pipeline, such as a pager, needs the terminal.
            Effect::Suspend
                if signal != Signal::SIGTSTP && self.surroundings.terminal.is_lent() =>
            {
                self.surroundings.terminal.take_back();
                signals::send_to_own_group(Signal::SIGCONT);
            }
            Effect::Suspend => self.suspend(signal).await,
            Effect::None => {}
        }
    }

    fn log_stop(&self, signal: Signal) {
        if self.stop.is_some() {
            return;
        }
        let time = grace::text(self.grace.of_stop().time);
        let advice = if signal == Signal::SIGHUP {
            "--forward-signals passes this signal on instead"
        } else {
            "a second signal kills it at once"
        };
        tracing::info!(election = %self.guard.election(), %signal, "stopping the command within {time}; {advice}");
    }

    fn forward(&mut self, signal: Signal) {
        self.is_interrupted |= signal == Signal::SIGINT;
        let is_of_terminal = matches!(signal, Signal::SIGINT | Signal::SIGQUIT | Signal::SIGWINCH);
        if is_of_terminal && self.surroundings.terminal.is_foreground() {
            self.command.signal_group(signal);
        } else {
            self.command.signal(signal);
        }
    }

    /// Pauses the command and this process, as Ctrl-Z does with a job. Returns after `fg` or `bg`.
    async fn suspend(&mut self, signal: Signal) {
        // The command cannot ignore this one.
        self.command.signal_group(Signal::SIGSTOP);
        self.surroundings.terminal.take_back();
        let left = grace::text(self.guard.valid_for().saturating_sub(self.grace.margin()));
        tracing::warn!(election = %self.guard.election(), "suspending; the lease is not renewed meanwhile, so the command is ended unless it continues within {left}");
        while Destination::Stderr.is_behind(0) {
            sleep(Duration::from_millis(1)).await;
        }
        signals::act_by_default(signal);
        // Otherwise, the command is killed before it does anything else.
        if self.guard.is_leader() {
            if self.surroundings.input.is_interactive() {
                self.lend_terminal();
            }
            self.command.resume();
        }
        self.pause = None;
        self.descendants = Descendants::default();
    }

    /// Lets the command continue with the terminal. Returns false if this process does not have it.
    fn lend_terminal(&mut self) -> bool {
        let terminal = &mut self.surroundings.terminal;
        let is_lent = self
            .command
            .group()
            .is_some_and(|group| terminal.lend(group));
        if is_lent {
            self.descendants = Descendants::default();
            self.command.resume();
        }
        is_lent
    }

    /// Gives a paused command what it waits for, or logs that it blocks the other candidates.
    fn check_pause(&mut self) {
        let (Some(supervisor), Some(own_group)) = (self.command.id(), self.command.group()) else {
            return;
        };
        let own_group = own_group.as_raw_nonzero().get();
        let first = self.command.stopped_by().map(|signal| Paused {
            group: own_group,
            signal,
        });
        let Some(Paused { group, signal }) = first.or_else(|| self.descendants.paused(supervisor))
        else {
            self.pause = None;
            return;
        };
        let is_of_terminal = matches!(signal, Signal::SIGTTIN | Signal::SIGTTOU);
        let needs_terminal = is_of_terminal && group == own_group;
        if needs_terminal && self.guard.is_leader() && self.lend_terminal() {
            return;
        }
        let (since, is_logged) = self.pause.get_or_insert((Instant::now(), false));
        // A report of SIGSTOP can be left over from `suspend`.
        let is_lasting = since.elapsed() >= PAUSE_MAX;
        let is_suspended = first.is_some() && (signal == Signal::SIGTSTP || is_lasting);
        if is_suspended && self.surroundings.terminal.is_lent() {
            // Only the command has received the Ctrl-Z. The shell waits until this job is paused too.
            self.surroundings.terminal.take_back();
            signals::send_to_own_group(Signal::SIGTSTP);
        } else if is_lasting && !*is_logged {
            *is_logged = true;
            let advice = if needs_terminal {
                "it needs the terminal, so bring this job to the foreground with `fg`"
            } else {
                "send SIGCONT to its process group, or stop this process"
            };
            tracing::warn!(election = %self.guard.election(), %signal, group, "the command is paused, and this process still leads; {advice}");
        }
    }
}

/// Returns the time at which the supervisor kills the command.
fn deadline(guard: &Guard) -> MonoInstant {
    let slack = u64::try_from(SLACK.as_nanos()).unwrap_or(u64::MAX);
    MonoInstant(guard.valid_until().0.saturating_sub(slack))
}
