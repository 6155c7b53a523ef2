//! The code that runs in the process of a supervisor.

use super::container::{self, Container, ContainerEnd};
use super::control_group::ControlGroup;
use super::{EXIT_SIGNALED, Exit, Isolation, SUBCOMMAND, children, end_children};
use crate::clock;
use crate::system::{self, is_end_pending};
use crate::types::MonoInstant;
use nix::sys::signal::SigSet;
use rustix::fs::Mode;
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, kill_process, kill_process_group, umask,
    waitid, waitpid,
};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::process::{ExitCode, Stdio};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// The maximum time between two checks of the deadline. Timers stop while the host is suspended, but leases continue to
/// expire.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Runs as a supervisor if the program was started as one. Call it first in `main`, and return its exit code.
pub fn run_if_supervisor() -> Option<ExitCode> {
    let mut args = std::env::args_os().skip(1);
    (args.next()? == SUBCOMMAND).then(|| main(args))
}

/// Runs as a supervisor. The arguments are the deadline, the isolation, `--`, the command, and its arguments.
pub fn main(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let deadline = args.next().and_then(|text| text.to_str()?.parse().ok());
    let isolation = args.next().and_then(|text| Isolation::parse(&text));
    let container = args.next().filter(|it| it != "--").and_then(|engine| {
        let name = args.next()?.into_string().ok()?;
        args.next().map(|_| Container { engine, name })
    });
    let (Some(deadline), Some(isolation), Some(command)) = (deadline, isolation, args.next())
    else {
        let _ = writeln!(io::stderr(), "usage: DEADLINE ISOLATION -- COMMAND…");
        return ExitCode::from(2);
    };
    let mut command = std::process::Command::new(command);
    command.args(args);
    let supervised = prepare(&mut command, isolation)
        .and_then(|()| supervise(MonoInstant(deadline), &mut command, container.as_ref()));
    match supervised {
        Ok(()) if is_end_pending(None) == Some(true) => ExitCode::from(EXIT_SIGNALED),
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            end_children(children);
            if let Some(container) = container {
                container.remove();
            }
            let _ = writeln!(io::stderr(), "cannot supervise the command: {error}");
            ExitCode::from(70)
        }
    }
}

/// Adopts the processes that the command leaves, and applies the isolation.
fn prepare(command: &mut std::process::Command, isolation: Isolation) -> io::Result<()> {
    system::adopt_orphans()?;
    if isolation != Isolation::Shared {
        umask(Mode::RWXG | Mode::RWXO);
        // The list includes the descriptor of the directory itself. That one is already closed when the loop runs, so errors are
        // ignored.
        let open: Vec<i32> = std::fs::read_dir(system::OPEN_FILES)?
            .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
            .collect();
        for inherited in open.into_iter().filter(|fd| *fd > 2) {
            let _ = nix::unistd::close(inherited);
        }
    }
    if let Isolation::User { uid, gid } = isolation {
        system::prepare_other_user()?;
        command.uid(uid).gid(gid);
    }
    Ok(())
}

enum Event {
    Extended(MonoInstant),
    Terminate,
    /// The socket is closed or contains an invalid line.
    Closed,
    /// The command has exited. It is still a zombie.
    Exited(Exit),
}

fn supervise(
    mut deadline: MonoInstant,
    command: &mut std::process::Command,
    container: Option<&Container>,
) -> io::Result<()> {
    let mut socket = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut control_group = container.is_none().then(ControlGroup::enter).flatten();
    let child = if deadline > clock::boottime() {
        command.process_group(0).stdin(Stdio::null()).spawn()
    } else {
        Err(Errno::TIMEDOUT.into())
    };
    // Only SIGKILL can end the supervisor now. The command does not inherit the signal mask, because it has already started.
    let _ = SigSet::all().thread_block();
    control_group = control_group.filter(ControlGroup::leave);
    let mut child = match child {
        Ok(child) => child,
        Err(error) => {
            let _ = writeln!(socket, "error {}", error.raw_os_error().unwrap_or(0));
            return Ok(());
        }
    };
    let group = Pid::from_child(&child);
    // If the parent has ended, the reader below detects it.
    let _ = writeln!(socket, "pid {}", group.as_raw_nonzero());

    let (events, received) = channel();
    let lines = BufReader::new(socket.try_clone()?);
    let reader = events.clone();
    std::thread::Builder::new().spawn(move || {
        for line in lines.lines().map_while(Result::ok) {
            let event = match line.parse() {
                Ok(deadline) => Event::Extended(MonoInstant(deadline)),
                Err(_) if line == "term" => Event::Terminate,
                Err(_) => break,
            };
            let _ = reader.send(event);
        }
        let _ = reader.send(Event::Closed);
    })?;
    std::thread::Builder::new().spawn(move || {
        if let Ok(exit) = await_exit(group) {
            let _ = events.send(Event::Exited(exit));
        }
    })?;

    let kill = || {
        if let Some(control_group) = &control_group {
            control_group.kill();
        }
        // The command may have joined another process group.
        let _ = kill_process(group, Signal::KILL);
        // Fails if all processes of the group have ended.
        let _ = kill_process_group(group, Signal::KILL);
    };
    let mut killed_since = None;
    let exit = loop {
        let mut left = deadline
            .saturating_duration_since(clock::boottime())
            .min(CHECK_INTERVAL);
        if left.is_zero() {
            let since = killed_since.get_or_insert_with(Instant::now);
            match container.filter(|_| since.elapsed() < container::RETRY_MAX) {
                // The client ends with its container. If it were killed earlier, the engine could still create that container.
                Some(container) => _ = container.kill(),
                None => kill(),
            }
            left = CHECK_INTERVAL;
        }
        match received.recv_timeout(left) {
            Ok(Event::Extended(later)) if killed_since.is_none() => deadline = deadline.max(later),
            Ok(Event::Terminate) => {
                let _ = kill_process_group(group, Signal::TERM);
                let _ = kill_process_group(group, Signal::CONT);
            }
            Ok(Event::Closed) => deadline = MonoInstant(0),
            Ok(Event::Exited(exit)) => break exit,
            Ok(Event::Extended(_)) | Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Err(Errno::CHILD.into()),
        }
    };
    let has_killed = killed_since.is_some();
    if let Some(container) = container {
        let end = match exit {
            _ if has_killed => ContainerEnd::Exited,
            Exit::Code(code) => container.end(code),
            Exit::Signal(_) => ContainerEnd::EngineFailed,
        };
        let end = if container.remove() {
            end
        } else {
            ContainerEnd::EngineFailed
        };
        let _ = writeln!(socket, "container {}", end as i32);
    }
    // Processes that the command has started end with it. They are killed before the command is reaped, because an unrelated
    // process can reuse the group ID after that.
    kill();
    child.wait()?;
    end_children(children);
    let (word, number) = match exit {
        _ if has_killed && container.is_some() => ("killed", Signal::KILL.as_raw()),
        Exit::Code(code) => ("exit", code),
        Exit::Signal(signal) if has_killed && signal == Signal::KILL.as_raw() => ("killed", signal),
        Exit::Signal(signal) => ("signal", signal),
    };
    let _ = writeln!(socket, "{word} {number}");
    Ok(())
}

/// Waits until the command exits. Reaps the orphans that end earlier.
fn await_exit(command: Pid) -> io::Result<Exit> {
    let exited = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    loop {
        match waitid(WaitId::All, exited) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        // macOS can also report a process that is only stopped.
        let status = waitid(WaitId::Pid(command), exited | WaitIdOptions::NOHANG)?;
        if let Some(status) = status.filter(|status| !status.stopped()) {
            return Ok(match status.exit_status() {
                Some(code) => Exit::Code(code),
                None => Exit::Signal(status.terminating_signal().unwrap_or(0)),
            });
        }
        let mut reaped = false;
        for orphan in children().into_iter().filter(|child| *child != command) {
            reaped |= matches!(waitpid(Some(orphan), WaitOptions::NOHANG), Ok(Some(_)));
        }
        if !reaped {
            // The child that has exited may be invisible in `/proc` if it belongs to another user. The sleep prevents a busy
            // loop.
            std::thread::sleep(CHECK_INTERVAL);
        }
    }
}
