//! An *attached* command is one for which this process stands in, as `quorate election exec` does. It can get the input and the
//! signals of this process.
//!
//! Its supervisor also reports `stopped N` when signal N pauses it, `stopped 0` when it continues, and `left N` before the exit if
//! it has to kill N other processes. The command starts without blocked signals.

use super::{Supervised, children, inbox};
use nix::sys::signal::{Signal, kill, killpg};
use rustix::process::{Pid, WaitId, WaitIdOptions, WaitOptions, getpgid, waitid, waitpid};
use std::fs::File;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::time::Duration;

/// The variable that a supervisor gets, and hides from its command.
pub(super) const VARIABLE: &str = "__QUORATE_ATTACHED";
/// Its value if the first message on the socket carries the input of the command.
const WITH_INPUT: &str = "input";

/// The time for which the process group may outlast a command that has exited by itself. A `tee` behind it needs a moment to write
/// the last lines.
pub(super) const LINGER_MAX: Duration = Duration::from_millis(500);

/// What the supervisor of an attached command has reported.
#[derive(Debug, Default)]
pub(super) struct Reports {
    pub(super) stopped_by: Option<Signal>,
    pub(super) processes_left: i32,
}

impl Supervised {
    /// Starts a command that [`Helper::command`](super::Helper::command) has prepared as an attached one.
    ///
    /// # Errors
    /// The supervisor or the command cannot be started.
    pub async fn start_attached(
        mut command: tokio::process::Command,
        input: Option<BorrowedFd<'_>>,
    ) -> io::Result<Self> {
        command.env(VARIABLE, input.map_or("", |_| WITH_INPUT));
        let mut new = Self::spawn(None, command)?;
        if let Some(input) = input {
            new.send_with_files(b"\n", &[input]).await?;
        }
        new.started().await?;
        Ok(new)
    }

    /// Returns the process group of the command, whose ID is that of its first process.
    pub fn group(&self) -> Option<Pid> {
        self.group.filter(|_| self.exit.is_none())
    }

    /// Sends a signal to the first process of the command.
    pub fn signal(&self, signal: Signal) {
        if let Some(process) = self.group() {
            // Fails if it has ended, which `wait` reports.
            let _ = kill(to_nix(process), signal);
        }
    }

    /// Sends a signal to the process group of the command, as a terminal does.
    pub fn signal_group(&self, signal: Signal) {
        if let Some(group) = self.group() {
            let _ = killpg(to_nix(group), signal);
        }
    }

    /// Continues the command if it is paused.
    pub fn resume(&mut self) {
        self.attached.stopped_by = None;
        self.signal_group(Signal::SIGCONT);
    }

    /// Returns the signal that has paused the command, as far as [`Supervised::wait`] has seen.
    pub fn stopped_by(&self) -> Option<Signal> {
        self.attached.stopped_by
    }

    /// Whether processes were killed that had outlasted the first one. Call it after [`Supervised::wait`].
    pub fn has_left_processes(&self) -> bool {
        self.attached.processes_left > 0
    }
}

fn to_nix(process: Pid) -> nix::unistd::Pid {
    nix::unistd::Pid::from_raw(process.as_raw_nonzero().get())
}

/// In a supervisor, returns whether its command is attached.
pub(super) fn is_selected() -> bool {
    std::env::var_os(VARIABLE).is_some()
}

/// In a supervisor, receives the input of its command, if it gets one.
pub(super) fn receive_input(socket: &File) -> io::Result<Option<OwnedFd>> {
    if std::env::var_os(VARIABLE).is_none_or(|value| value != WITH_INPUT) {
        return Ok(None);
    }
    inbox::receive_file(socket.try_clone()?).map(Some)
}

/// Returns the signal that has paused the command since the last call, or 0 if it has continued.
pub(super) fn stop_change(command: Pid) -> Option<i32> {
    let changes = WaitIdOptions::STOPPED | WaitIdOptions::CONTINUED | WaitIdOptions::NOHANG;
    let status = waitid(WaitId::Pid(command), changes).ok()??;
    Some(status.stopping_signal().unwrap_or(0))
}

/// Returns the running children of the supervisor after the exit of the command, and reaps the others.
pub(super) fn survivors(command: Pid) -> Vec<Pid> {
    let is_running = |child: Pid| matches!(waitpid(Some(child), WaitOptions::NOHANG), Ok(None));
    let mut survivors = children();
    survivors.retain(|&child| child != command && is_running(child));
    survivors
}

/// Whether a process of the group of a command that has exited is still running.
pub(super) fn group_survives(command: Pid) -> bool {
    let is_member = |child: Pid| getpgid(Some(child)) == Ok(command);
    // A process that ends during the first search can pass its children to the supervisor, which only the second one finds.
    (0..2).any(|_| survivors(command).into_iter().any(is_member))
}
