//! Runs as process 1 of a container whose command starts other programs (`work`, `run`).
//!
//! Process 1 adopts all orphans of the container, which stay zombies until it waits for them, and the kernel drops signals that
//! it does not handle. As process 1, the program therefore starts itself again as a child, forwards signals to that child,
//! reaps all processes, and exits with the child's exit code. Servers start no programs and do not need this.

use crate::errors::Exit;
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, wait};
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use tokio::signal::unix::{SignalKind, signal};

/// Commands that start programs.
const SPAWNING_COMMANDS: &[&str] = &["work", "run"];

/// Signals to forward.
const FORWARDED: [Signal; 6] = [
    Signal::TERM,
    Signal::INT,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
];

/// If this is process 1 and its command starts programs, runs the command in a child and returns the child's exit code.
/// Otherwise, returns `None`. Call it at the start of `main`.
pub(crate) fn intercept() -> Option<ExitCode> {
    let spawns =
        std::env::args_os().any(|argument| SPAWNING_COMMANDS.iter().any(|it| argument == **it));
    if std::process::id() != 1 || !spawns {
        return None;
    }
    let runtime = crate::runtime::on_this_thread();
    Some(match runtime.and_then(|runtime| runtime.block_on(run())) {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            let _ = writeln!(
                std::io::stderr(),
                "quorate: cannot run as process 1 of this container: {error}"
            );
            Exit::Unavailable.into()
        }
    })
}

async fn run() -> std::io::Result<u8> {
    // The signal handlers are installed before the child starts, so that no signal is missed.
    let mut exited = signal(SignalKind::child())?;
    let (received, mut to_forward) = tokio::sync::mpsc::unbounded_channel();
    for number in FORWARDED {
        let mut arrived = signal(SignalKind::from_raw(number.as_raw()))?;
        let received = received.clone();
        tokio::spawn(async move {
            while arrived.recv().await.is_some() && received.send(number).is_ok() {}
        });
    }
    let mut arguments = std::env::args_os();
    let child = Command::new("/proc/self/exe")
        // The help and the errors show this name.
        .arg0(arguments.next().unwrap_or_default())
        .args(arguments)
        .spawn()?;
    let child = Pid::from_child(&child);
    loop {
        // One signal may report several processes that have exited.
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if pid == child => return Ok(code(status)),
                Ok(Some(_)) => {}
                Ok(None) | Err(rustix::io::Errno::CHILD) => break,
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        tokio::select! {
            _ = exited.recv() => {}
            Some(number) = to_forward.recv() => {
                // The child may have exited. The next iteration notices it.
                let _ = kill_process(child, number);
            }
        }
    }
}

/// Returns the exit code that a shell would return.
fn code(status: WaitStatus) -> u8 {
    let code = match (status.exit_status(), status.terminating_signal()) {
        (Some(code), _) => code,
        (None, Some(signal)) => 128 + signal,
        (None, None) => 1,
    };
    u8::try_from(code).unwrap_or(u8::MAX)
}
