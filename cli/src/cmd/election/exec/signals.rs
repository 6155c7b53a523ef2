//! The signals that this process receives in place of the command.
//!
//! All threads block them, and one waits for them. Handlers would replace the default actions, which this process needs to end or
//! suspend itself, and the command would not inherit that a signal is ignored.

use super::terminal::Terminal;
use nix::sys::signal::Signal::{
    self, SIGALRM, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU, SIGUSR1, SIGUSR2,
    SIGWINCH,
};
use nix::sys::signal::{SigSet, killpg, raise};
use quorate_core::signals::SPREAD_MAX;
use quorate_core::{output, system};
use rustix::process::{Pid, getpgid, getpgrp, kill_process};
use std::io;
use std::time::{Duration, Instant};
use tokio::sync::mpsc::{Receiver, Sender, channel};

const RECEIVED: [Signal; 11] = [
    SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2, SIGALRM, SIGWINCH, SIGTSTP, SIGTTIN,
    SIGTTOU,
];

/// A signal that is repeated within this time counts once. timeout(1) sends it to this process, and then to its group.
const COPY_MAX: Duration = Duration::from_millis(50);

/// What a signal does while the command runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// The command is asked to stop.
    Stop,
    /// The command is killed, and this process ends by the signal.
    Kill,
    /// The command receives the signal.
    Forward,
    /// This process is suspended with the command.
    Suspend,
    None,
}

/// The signals of this process.
pub(super) struct Signals {
    received: Receiver<Signal>,
    forwards: bool,
}

impl Signals {
    /// Receives the signals from now on. Call it before any other thread starts, because those inherit the blocking.
    pub(super) fn listen(forwards: bool) -> io::Result<Self> {
        let set = SigSet::from_iter(RECEIVED);
        set.thread_block()?;
        let (sender, received) = channel(RECEIVED.len());
        let thread = std::thread::Builder::new().name("quorate-signals".to_owned());
        thread.spawn(move || receive(set, &sender))?;
        Ok(Self { received, forwards })
    }

    /// Waits for the next signal. This method is cancel-safe.
    pub(super) async fn next(&mut self) -> (Signal, Effect) {
        match self.received.recv().await {
            Some(signal) => (signal, effect(signal, self.forwards, is_ignored(signal))),
            None => std::future::pending().await,
        }
    }

    /// While there is no command, waits for a signal that ends this process. A forwarded signal for a reload does not.
    pub(super) async fn next_end(&mut self, terminal: &Terminal) -> Signal {
        loop {
            let (signal, effect) = self.next().await;
            let is_end = match (effect, signal) {
                (Effect::Stop | Effect::Kill, _) | (Effect::Forward, SIGINT) => true,
                (Effect::Forward, SIGQUIT) => !is_ignored(signal),
                (Effect::Forward, SIGHUP) => terminal.has_closed() && !is_ignored(signal),
                (Effect::Suspend, _) => {
                    act_by_default(signal);
                    false
                }
                (Effect::Forward | Effect::None, _) => false,
            };
            if is_end {
                return signal;
            }
        }
    }
}

/// Passes on each signal that is not the copy of the previous one.
fn receive(set: SigSet, sender: &Sender<Signal>) {
    let mut last_end: Option<(Signal, Instant)> = None;
    while let Ok(signal) = set.wait() {
        if matches!(signal, SIGTERM | SIGINT) {
            let is_copy =
                last_end.is_some_and(|(last, at)| last == signal && is_copy(at.elapsed()));
            last_end = (!is_copy).then(|| (signal, Instant::now()));
            if is_copy {
                continue;
            }
        }
        if sender.blocking_send(signal).is_err() {
            return;
        }
    }
}

/// A parent such as `quorate run` forwards a signal that a service manager has also sent to this process.
fn is_copy(interval: Duration) -> bool {
    interval < COPY_MAX || (interval < SPREAD_MAX && system::is_child_of_own_program())
}

/// The kernel keeps a blocked signal even if it is ignored, as SIGHUP is after `nohup`.
fn is_ignored(signal: Signal) -> bool {
    rustix::process::Signal::from_named_raw(signal as i32).is_some_and(system::ignores)
}

fn effect(signal: Signal, forwards: bool, is_ignored: bool) -> Effect {
    match signal {
        SIGTERM => Effect::Stop,
        SIGTSTP | SIGTTIN | SIGTTOU if is_ignored => Effect::None,
        SIGTSTP | SIGTTIN | SIGTTOU => Effect::Suspend,
        // The command inherits that a signal is ignored, but may have a handler for it.
        _ if forwards => Effect::Forward,
        // A script starts its background jobs with SIGINT ignored, and still uses it to stop them.
        SIGINT => Effect::Stop,
        _ if is_ignored => Effect::None,
        SIGHUP => Effect::Stop,
        SIGWINCH => Effect::None,
        _ => Effect::Kill,
    }
}

/// Lets a signal have its default action. If that suspends this process, it returns when the process continues.
pub(super) fn act_by_default(signal: Signal) {
    // None of these calls fails for a valid signal.
    let set = SigSet::from(signal);
    let _ = raise(signal);
    let _ = set.thread_unblock();
    let _ = set.thread_block();
}

/// Sends a signal to the job of the shell to which this process belongs.
pub(super) fn send_to_own_group(signal: Signal) {
    // A process may always signal its own group.
    let _ = killpg(nix::unistd::getpgrp(), signal);
}

/// Kills the programs that this process has started in its own group, such as a credential plugin that waits for a login. They
/// have inherited the blocking, so Ctrl-C does not end them. `inherited` are the children that this process had at its start.
pub(super) fn kill_own_helpers(inherited: &[Pid]) {
    for child in system::children() {
        if !inherited.contains(&child) && getpgid(Some(child)) == Ok(getpgrp()) {
            // Fails if it has ended.
            let _ = kill_process(child, rustix::process::Signal::KILL);
        }
    }
}

/// Ends this process by a signal.
pub(super) fn end_by(signal: Signal) -> ! {
    output::flush();
    act_by_default(signal);
    // The signal is ignored, or this is process 1.
    std::process::exit(128 + signal as i32)
}

#[cfg(test)]
mod tests {
    use super::Effect::{Forward, Kill, None, Stop, Suspend};
    use super::*;

    #[test]
    fn the_effect_of_a_signal_depends_on_the_option_and_on_nohup() {
        // By default; if it is ignored; with --forward-signals.
        for (signal, expected) in [
            (SIGTERM, [Stop, Stop, Stop]),
            (SIGINT, [Stop, Stop, Forward]),
            (SIGHUP, [Stop, None, Forward]),
            (SIGQUIT, [Kill, None, Forward]),
            (SIGUSR1, [Kill, None, Forward]),
            (SIGWINCH, [None, None, Forward]),
            (SIGTSTP, [Suspend, None, Suspend]),
        ] {
            let cases = [(false, false), (false, true), (true, false)];
            let effects = cases.map(|(forwards, is_ignored)| effect(signal, forwards, is_ignored));
            assert_eq!(effects, expected, "{signal}");
        }
    }
}
