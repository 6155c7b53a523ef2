//! Ends the container of a command such as `docker run`. That command is only a client, so killing it would leave the container
//! running.

use std::ffi::OsString;
use std::io::Read as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

/// The time limit of one call of the engine.
const CALL_MAX: Duration = Duration::from_secs(20);
/// The time for which a removal is repeated, during a restart of the engine or the creation of the container.
pub(super) const RETRY_MAX: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// More than all calls for the end of one container can take.
pub(super) const END_MAX: Duration = Duration::from_secs(150);
/// More than the engine prints about one container.
const OUTPUT_BYTES_MAX: u64 = 4096;

/// The container that a supervised command creates.
#[derive(Clone, Debug)]
pub struct Container {
    /// The program of Docker or Podman.
    pub engine: OsString,
    /// A name that no other container has or begins with.
    pub name: String,
}

/// What the exit code of the engine's client means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerEnd {
    /// It is that of the command.
    Exited,
    /// The kernel has killed a process of the container for lack of memory.
    OutOfMemory,
    /// Nothing. The container has not started, or the client has lost it. It may still exist.
    EngineFailed,
}

impl ContainerEnd {
    pub(super) fn from_report(number: i32) -> Self {
        let mut known = [Self::Exited, Self::OutOfMemory].into_iter();
        known
            .find(|it| *it as i32 == number)
            .unwrap_or(Self::EngineFailed)
    }
}

impl Container {
    /// Kills and removes the container. Returns whether the engine has confirmed that.
    pub(super) fn kill(&self) -> bool {
        let removed = self.call(&["rm", "--force", "--volumes", &self.name]);
        removed.is_some_and(|(has_succeeded, _)| has_succeeded)
    }

    /// Removes the container after the end of its client. Returns whether it is gone.
    pub(super) fn remove(&self) -> bool {
        let (give_up, filter) = (
            Instant::now() + RETRY_MAX,
            format!("--filter=name={}", self.name),
        );
        let none = Some((true, String::new()));
        while !self.kill() && self.call(&["ps", "--all", "--quiet", &filter]) != none {
            if Instant::now() > give_up {
                return false;
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
        true
    }

    /// Asks the engine how the container has ended. The client reports its own failures with codes that a command can have too.
    pub(super) fn end(&self, exit_code: i32) -> ContainerEnd {
        let format = "--format={{.State.Status}} {{.State.ExitCode}} {{.State.OOMKilled}}";
        let (_, state) = self
            .call(&["container", "inspect", format, &self.name])
            .unwrap_or_default();
        match Vec::from_iter(state.split_whitespace())[..] {
            [_, _, "true"] => ContainerEnd::OutOfMemory,
            ["exited" | "stopped", code, _] if code.parse() == Ok(exit_code) => {
                ContainerEnd::Exited
            }
            _ => ContainerEnd::EngineFailed,
        }
    }

    /// Returns whether a call is known to have succeeded, and its output. Another thread may reap the process first.
    fn call(&self, args: &[&str]) -> Option<(bool, String)> {
        let mut command = Command::new(&self.engine);
        // The directory of the attempt may be gone.
        command.args(args).current_dir("/").process_group(0);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut child = command.spawn().ok()?;
        let (stdout, (sender, received)) = (child.stdout.take()?, channel());
        // Without the thread, the channel closes.
        let _ = std::thread::Builder::new().spawn(move || {
            let mut text = String::new();
            let _ = stdout.take(OUTPUT_BYTES_MAX).read_to_string(&mut text);
            let _ = sender.send(text);
        });
        let output = received.recv_timeout(CALL_MAX).ok();
        if output.is_none() && matches!(child.try_wait(), Ok(None)) {
            let _ = child.kill();
        }
        let has_succeeded = child.wait().is_ok_and(|status| status.success());
        Some((has_succeeded, output?))
    }
}
