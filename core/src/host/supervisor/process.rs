//! The code that runs in the process of a supervisor.

use super::attached;
use super::container::{self, Container, ContainerEnd};
use super::control_group::ControlGroup;
use super::inbox::{self, Event};
use super::{
    EXIT_SIGNALED, EXIT_USAGE, Exit, Isolation, POOL, SUBCOMMAND, children, end_children,
    has_children,
};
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
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

/// The maximum time between two checks of the deadline. Timers stop while the host is suspended, but leases continue to
/// expire.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// A supervisor of a pool ends with a command that runs for longer, because the cost of its own start then hardly matters.
const SHORT_MAX: Duration = Duration::from_secs(1);

/// Replaces [`SUBCOMMAND`] in a supervisor that has started again with all signals blocked.
const RESTARTED: &str = "__exec-restarted";

/// Runs as a supervisor if the program was started as one. Call it first in `main`, and return its exit code.
pub fn run_if_supervisor() -> Option<ExitCode> {
    let mut args = std::env::args_os().skip(1);
    (args.next()? == SUBCOMMAND).then(|| main(args))
}

/// Like [`run_if_supervisor`], for a program whose async runtime has already started threads and opened files.
///
/// A signal that one of those threads accepts would end the supervisor. The program therefore replaces itself once more with all
/// signals blocked, which each new thread inherits.
pub fn run_if_supervisor_beside_threads() -> Option<ExitCode> {
    let mut args = std::env::args_os().skip(1);
    let first = args.next()?;
    let error = if first == SUBCOMMAND {
        restart_with_blocked_signals(args)
    } else if first == RESTARTED {
        match SigSet::empty().thread_set_mask() {
            Ok(()) => return Some(supervise(args, is_inherited)),
            Err(error) => error.into(),
        }
    } else {
        return None;
    };
    Some(cannot_supervise(&error))
}

/// Returns only if it fails.
fn restart_with_blocked_signals(args: impl Iterator<Item = OsString>) -> io::Error {
    let own = SigSet::all()
        .thread_block()
        .map_err(io::Error::from)
        .and_then(|()| super::Helper::own());
    match own {
        Ok(own) => Command::new(own.program).arg(RESTARTED).args(args).exec(),
        Err(error) => error,
    }
}

/// Whether this process is known to have received an open file from its parent. It has opened its own with `O_CLOEXEC`. Only Linux
/// shows that flag for a bare number.
fn is_inherited(file: i32) -> bool {
    let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{file}")).unwrap_or_default();
    let flags = info.lines().find_map(|line| line.strip_prefix("flags:"));
    let flags = flags.and_then(|octal| u32::from_str_radix(octal.trim(), 8).ok());
    flags.is_some_and(|flags| flags & rustix::fs::OFlags::CLOEXEC.bits() == 0)
}

fn cannot_supervise(error: &io::Error) -> ExitCode {
    let _ = writeln!(io::stderr(), "cannot supervise the command: {error}");
    ExitCode::from(70)
}

/// Runs as a supervisor. The arguments are the deadline, the isolation, `--`, the command, and its arguments.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    supervise(args, |_| true)
}

/// `may_close` selects the open files that an isolation closes.
fn supervise(mut args: impl Iterator<Item = OsString>, may_close: fn(i32) -> bool) -> ExitCode {
    let first = args.next().unwrap_or_default();
    let deadline = first.to_str().and_then(|text| text.parse().ok());
    let isolation = args.next().and_then(|text| Isolation::parse(&text));
    let container = args.next().filter(|it| it != "--").and_then(|engine| {
        let name = args.next()?.into_string().ok()?;
        args.next().map(|_| Container { engine, name })
    });
    let argv = Vec::from_iter(args);
    let supervised = match (deadline, isolation) {
        (None, Some(isolation)) if first == POOL => prepare(isolation, may_close)
            .and_then(|()| Supervisor::new(isolation, None, true))
            .and_then(Supervisor::serve),
        (Some(deadline), Some(isolation)) if !argv.is_empty() => {
            let supervisor = prepare(isolation, may_close)
                .and_then(|()| Supervisor::new(isolation, container.clone(), false));
            supervisor.and_then(|mut supervisor| {
                let command = supervisor.command(&argv);
                supervisor.run(command, MonoInstant(deadline)).map(drop)
            })
        }
        _ => {
            let _ = writeln!(io::stderr(), "usage: DEADLINE ISOLATION -- COMMAND…");
            return ExitCode::from(EXIT_USAGE);
        }
    };
    match supervised {
        Ok(()) if is_end_pending(None) == Some(true) => ExitCode::from(EXIT_SIGNALED),
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            end_children(children);
            if let Some(container) = container {
                container.remove();
            }
            cannot_supervise(&error)
        }
    }
}

/// Adopts the processes that the command leaves, and applies the isolation.
fn prepare(isolation: Isolation, may_close: fn(i32) -> bool) -> io::Result<()> {
    system::adopt_orphans()?;
    if isolation != Isolation::Shared {
        umask(Mode::RWXG | Mode::RWXO);
        // The list includes the descriptor of the directory itself. That one is already closed when the loop runs, so errors are
        // ignored.
        let open: Vec<i32> = std::fs::read_dir(system::OPEN_FILES)?
            .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
            .collect();
        for inherited in open.into_iter().filter(|fd| *fd > 2 && may_close(*fd)) {
            let _ = nix::unistd::close(inherited);
        }
    }
    if let Isolation::User { .. } = isolation {
        system::prepare_other_user()?;
    }
    Ok(())
}

struct Supervisor {
    isolation: Isolation,
    container: Option<Container>,
    socket: File,
    events: Sender<Event>,
    received: Receiver<Event>,
    /// Passes each command to the thread that waits for its exit. The first command starts that thread.
    awaited: Option<Sender<Pid>>,
    /// This process stays in it as long as `may_stay` is set, so that a command begins there.
    control_group: Option<ControlGroup>,
    /// Whether this process can run a further command.
    may_stay: bool,
    /// The signals that were blocked at the start, which commands inherit.
    mask: SigSet,
    /// Whether the command is [`attached`].
    is_attached: bool,
    /// The input of the command, until it starts.
    input: Option<OwnedFd>,
}

impl Supervisor {
    fn new(isolation: Isolation, container: Option<Container>, may_stay: bool) -> io::Result<Self> {
        let socket = File::from(io::stdin().as_fd().try_clone_to_owned()?);
        let is_attached = attached::is_selected();
        let input = attached::receive_input(&socket)?;
        // The parent of an attached command blocks the signals that it waits for.
        let mask = if is_attached {
            SigSet::empty()
        } else {
            SigSet::thread_get_mask()?
        };
        let (events, received) = channel();
        let control_group = container.is_none().then(ControlGroup::enter).flatten();
        // The thread inherits that all signals are blocked.
        SigSet::all().thread_block()?;
        inbox::listen(socket.try_clone()?, may_stay, events.clone())?;
        mask.thread_set_mask()?;
        Ok(Self {
            isolation,
            container,
            socket,
            events,
            received,
            awaited: None,
            control_group,
            may_stay,
            mask,
            is_attached,
            input,
        })
    }

    /// Runs the commands of a pool.
    fn serve(mut self) -> io::Result<()> {
        self.report("idle", 0);
        loop {
            let (launch, deadline, [stdout, stderr]) = match self.received.recv() {
                Ok(Event::Start(launch, deadline, files)) => (launch, deadline, files),
                Ok(Event::Closed) | Err(_) => return Ok(()),
                // It was meant for the previous command.
                Ok(_) => continue,
            };
            // The user of the command may lack the permission to do this itself.
            if let Err(error) = std::env::set_current_dir(launch.dir) {
                self.report_error(&error);
                return Ok(());
            }
            let mut command = self.command(&launch.argv);
            command.envs(launch.env).stdout(stdout).stderr(stderr);
            if !self.run(command, deadline)? || is_end_pending(None) == Some(true) {
                return Ok(());
            }
            std::env::set_current_dir("/")?;
            // Any other signal that was sent meanwhile takes effect before the report.
            self.mask.thread_set_mask()?;
            self.report("idle", 0);
        }
    }

    fn command(&mut self, argv: &[OsString]) -> Command {
        let mut command = Command::new(argv.first().cloned().unwrap_or_default());
        command.args(argv.iter().skip(1));
        let input = self.input.take().map_or_else(Stdio::null, Stdio::from);
        command.process_group(0).stdin(input);
        if self.is_attached {
            command.env_remove(attached::VARIABLE);
        }
        if let Isolation::User { uid, gid } = self.isolation {
            command.uid(uid).gid(gid);
        }
        command
    }

    fn report(&self, word: &str, number: i32) {
        // If the parent has ended, the inbox detects it.
        let _ = (&self.socket).write_all(format!("{word} {number}\n").as_bytes());
    }

    /// Reports that the command cannot be started, after which the parent may kill this process and its control group.
    fn report_error(&mut self, error: &io::Error) {
        self.retire();
        let code = error.raw_os_error();
        self.report("error", code.unwrap_or(Errno::INVAL.raw_os_error()));
    }

    /// Runs a command, ends its processes, and reports its exit. Returns whether a further one may follow.
    fn run(&mut self, mut command: Command, deadline: MonoInstant) -> io::Result<bool> {
        let child = match deadline > clock::boottime() {
            true => command.spawn(),
            false => Err(Errno::TIMEDOUT.into()),
        };
        // Only SIGKILL can end the supervisor now. The command does not inherit the signal mask, because it has already started.
        let _ = SigSet::all().thread_block();
        // This closes the copies of its output.
        drop(command);
        let child = match child {
            Ok(child) => child,
            Err(error) => {
                self.report_error(&error);
                return Ok(false);
            }
        };
        let group = Pid::from_child(&child);
        self.report("pid", group.as_raw_nonzero().get());
        self.await_in_background(group)?;
        let (exit, has_killed) = self.watch(group, deadline)?;
        self.finish(child, exit, has_killed)?;
        Ok(self.may_stay)
    }

    /// Makes the exit of a command an event. All signals must be blocked, because the thread inherits that.
    fn await_in_background(&mut self, command: Pid) -> io::Result<()> {
        let awaited = match &self.awaited {
            Some(awaited) => awaited,
            None => self.awaited.insert(start_waiter(self.events.clone())?),
        };
        awaited.send(command).map_err(io::Error::other)
    }

    /// Enforces the deadline until the command exits. Also returns whether that deadline has passed.
    fn watch(&mut self, group: Pid, mut deadline: MonoInstant) -> io::Result<(Exit, bool)> {
        let (start, mut killed_since) = (Instant::now(), None);
        let mut is_terminating = false;
        let mut exited: Option<(Exit, Instant)> = None;
        loop {
            if let Some((exit, at)) = exited {
                // A shell ends at once on SIGTERM, while the program that it has started still cleans up.
                let has_time = is_terminating || at.elapsed() < attached::LINGER_MAX;
                let may_linger = self.is_attached && has_time && killed_since.is_none();
                if !(may_linger && attached::group_survives(group)) {
                    return Ok((exit, killed_since.is_some()));
                }
            } else if self.is_attached
                && let Some(signal) = attached::stop_change(group)
            {
                self.report("stopped", signal);
            }
            let mut left = deadline
                .saturating_duration_since(clock::boottime())
                .min(CHECK_INTERVAL);
            if left.is_zero() {
                let since = killed_since.get_or_insert_with(Instant::now);
                let container = self.container.as_ref();
                match container.filter(|_| since.elapsed() < container::RETRY_MAX) {
                    // The client ends with its container. If it were killed earlier, the engine could still create that container.
                    Some(container) => _ = container.kill(),
                    None => {
                        kill_group(group);
                        self.kill_control_group();
                    }
                }
                left = CHECK_INTERVAL;
            } else if !self.may_stay || start.elapsed() > SHORT_MAX {
                self.retire();
            }
            match self.received.recv_timeout(left) {
                Ok(Event::Extended(later)) if killed_since.is_none() => {
                    deadline = deadline.max(later);
                }
                Ok(Event::Terminate) => {
                    is_terminating = true;
                    let _ = kill_process_group(group, Signal::TERM);
                    let _ = kill_process_group(group, Signal::CONT);
                }
                Ok(Event::Closed | Event::Start(..)) => deadline = MonoInstant(0),
                Ok(Event::Exited(exit)) => exited = Some((exit?, Instant::now())),
                Ok(Event::Extended(_)) | Err(_) => {}
            }
        }
    }

    /// Ends what a command has left, and then reports its exit.
    fn finish(&mut self, mut child: Child, exit: Exit, has_killed: bool) -> io::Result<()> {
        if let Some(container) = &self.container {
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
            self.report("container", end as i32);
        }
        if self.is_attached {
            let left = attached::survivors(Pid::from_child(&child)).len();
            if left > 0 && !has_killed {
                self.report("left", i32::try_from(left).unwrap_or(i32::MAX));
            }
        }
        // The group is killed before the command is reaped, because an unrelated process can reuse its ID after that.
        kill_group(Pid::from_child(&child));
        child.wait()?;
        // This process adopts orphans, so each remaining process of the command is its child, or descends from one.
        if !self.may_stay || has_children() {
            self.kill_control_group();
            end_children(children);
        }
        let kill = Signal::KILL.as_raw();
        match exit {
            _ if has_killed && self.container.is_some() => self.report("killed", kill),
            Exit::Code(code) => self.report("exit", code),
            Exit::Signal(signal) if has_killed && signal == kill => self.report("killed", kill),
            Exit::Signal(signal) => self.report("signal", signal),
        }
        Ok(())
    }

    /// Makes the current command the last one, and leaves its control group, which can take some milliseconds.
    fn retire(&mut self) {
        self.may_stay = false;
        self.control_group.take_if(|group| !group.leave());
    }

    fn kill_control_group(&mut self) {
        self.retire();
        if let Some(control_group) = &self.control_group {
            control_group.kill();
        }
    }
}

fn kill_group(command: Pid) {
    // The command may have joined another process group.
    let _ = kill_process(command, Signal::KILL);
    // Fails if all processes of the group have ended.
    let _ = kill_process_group(command, Signal::KILL);
}

/// Starts a thread that reports the exit of each command that it receives.
fn start_waiter(events: Sender<Event>) -> io::Result<Sender<Pid>> {
    let (sender, commands) = channel();
    std::thread::Builder::new().spawn(move || {
        for command in commands {
            // This fails only if the supervisor is ending.
            let _ = events.send(Event::Exited(await_exit(command)));
        }
    })?;
    Ok(sender)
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
