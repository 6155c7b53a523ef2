//! The signals that end a process.

use crate::system::{ignores, is_child_of_own_program};
use rustix::process::Signal;
use std::future::pending;
use std::io;
use std::time::{Duration, Instant};
use tokio::signal::unix::{self, SignalKind, signal};

/// The longest time between the arrivals of one signal at the processes of a service. Service managers such as systemd send it
/// to one process after the other.
pub const SPREAD_MAX: Duration = Duration::from_secs(1);

/// Receives SIGTERM, SIGINT, and SIGHUP, which arrives when the terminal closes.
///
/// If the parent is another process of this program, it forwards signals. A SIGTERM or SIGINT that is sent to both processes
/// then arrives twice, and counts once.
#[derive(Debug)]
pub struct EndSignals {
    terminate: unix::Signal,
    interrupt: unix::Signal,
    /// Absent if the process was started by `nohup`. Then its children ignore the signal too.
    hangup: Option<unix::Signal>,
    /// Absent if the parent forwards no signals.
    copies: Option<Copies>,
}

impl EndSignals {
    /// Handles the signals from now on. Call this inside a tokio runtime.
    ///
    /// # Errors
    /// The signal handlers cannot be installed.
    pub fn new() -> io::Result<Self> {
        let hangup = (!ignores(Signal::HUP)).then(|| signal(SignalKind::hangup()));
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: hangup.transpose()?,
            copies: is_child_of_own_program().then(Copies::default),
        })
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> Signal {
        loop {
            let signal = self.receive().await;
            let copies = self.copies.as_mut();
            if !copies.is_some_and(|copies| copies.is_copy(signal, Instant::now())) {
                return signal;
            }
        }
    }

    async fn receive(&mut self) -> Signal {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => pending().await,
            }
        };
        tokio::select! {
            _ = self.terminate.recv() => Signal::TERM,
            _ = self.interrupt.recv() => Signal::INT,
            _ = hangup => Signal::HUP,
        }
    }
}

/// Recognizes the second arrival of a signal.
#[derive(Debug, Default)]
struct Copies {
    /// The last signal and its time, until its copy arrives.
    last: Option<(Signal, Instant)>,
}

impl Copies {
    fn is_copy(&mut self, signal: Signal, now: Instant) -> bool {
        // Applications reload their settings at each SIGHUP.
        if signal == Signal::HUP {
            return false;
        }
        let is_copy = (self.last).is_some_and(|(last, at)| last == signal && now - at < SPREAD_MAX);
        self.last = (!is_copy).then_some((signal, now));
        is_copy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_prompt_repetition_of_a_signal_is_a_copy() {
        let (mut copies, start) = (Copies::default(), Instant::now());
        for (at_ms, signal, is_copy) in [
            (0, Signal::TERM, false),
            (1, Signal::HUP, false),
            (2, Signal::HUP, false),
            (3, Signal::TERM, true),
            (4, Signal::TERM, false),
            (5, Signal::INT, false),
            (2_000, Signal::INT, false),
        ] {
            let now = start + Duration::from_millis(at_ms);
            assert_eq!(copies.is_copy(signal, now), is_copy, "{at_ms}");
        }
    }
}
