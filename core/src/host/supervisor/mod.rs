//! Runs a command that ends with all its processes at a deadline, or when this process exits. A command that depends on
//! a lease therefore cannot outlive the lease, even if this process is paused or killed.
//!
//! ```text
//! this process ──socket──▶ supervisor: `quorate __exec DEADLINE ISOLATION -- COMMAND…` ──▶ COMMAND and its children
//! ```
//!
//! The supervisor is another process of this program. It kills the command when the deadline passes or the socket
//! closes. The kernel's parent-death signal is no alternative, because it reaches only the command itself and depends
//! on a thread of this process.
//!
//! A command can start processes that leave its process group and lose their parent (daemons). Linux then makes the
//! supervisor their parent (`PR_SET_CHILD_SUBREAPER`), so it finds and kills them too. Where this process may create control
//! groups, each supervisor has one for its command. If the command kills its supervisor, this process kills the remaining processes of the
//! command, provided that it has called [`adopt_orphans`].
//!
//! The socket is the supervisor's standard input and transmits lines of text: later deadlines or `term` in one
//! direction, and `pid N`, `error N`, `exit N`, `signal N` or `killed N` in the other. `killed` replaces `signal` if the
//! supervisor itself has killed the command. The command uses the standard output and error of the supervisor.
//!
//! The supervisor blocks all signals, and is alone in its process group. If it receives one that ends a process, the sender has
//! therefore chosen all processes of a service, and the command has received it too. The supervisor reports this with its exit
//! code. A new line on the socket would break a running process whose program an upgrade has replaced.
//!
//! If the command is the client of a container engine, the engine and the name of the container precede `--`. The supervisor then
//! also removes the container, and reports `container N` before the exit.
//!
//! The supervisors of a worker can run several commands, one after the other; see `pool.rs`. `attached.rs` has what a command
//! needs that gets the input and the signals of this process.

mod attached;
pub mod container;
mod control_group;
mod inbox;
pub mod pool;
mod process;
pub mod script;

pub use process::run_if_supervisor_beside_threads;
pub use process::{main, run_if_supervisor};

use crate::clock;
use crate::lock;
use crate::system::{self, is_end_pending};
use crate::types::MonoInstant;
use container::{Container, ContainerEnd};
use control_group::ControlGroup;
use futures::StreamExt as _;
use rustix::io::Errno;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, kill_process, kill_process_group, waitid,
    waitpid,
};
use std::ffi::{OsStr, OsString};
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use tokio::io::{AsyncWriteExt as _, Interest};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio_util::codec::{FramedRead, LinesCodec};

/// The hidden subcommand that starts a supervisor.
pub const SUBCOMMAND: &str = "__exec";

/// The argument that replaces the deadline for a supervisor of a pool.
const POOL: &str = "pool";

/// The interval at which the supervisor receives the current deadline.
const EXTEND_INTERVAL: Duration = Duration::from_millis(100);
/// The time that a supervisor has to report the end of its command after the deadline. Then it is killed, because the
/// command may have paused it.
const OVERDUE_MAX: Duration = Duration::from_secs(3);
/// The time for which killed processes are awaited. The kernel can delay their end, for example during disk errors.
const END_MAX: Duration = Duration::from_secs(2);
/// The interval at which to check whether the killed processes have ended.
const END_INTERVAL: Duration = Duration::from_millis(1);
/// The maximum length of a line from the supervisor. The limit is needed because a command can open the file descriptors of its
/// supervisor, and write to them.
const REPORT_BYTES_MAX: usize = 64;
/// The exit code of a supervisor that does not understand its arguments.
const EXIT_USAGE: u8 = 2;
/// The exit code of a supervisor that has received SIGTERM, SIGINT or SIGHUP (EX_TEMPFAIL of sysexits.h).
const EXIT_SIGNALED: u8 = 75;

/// The command that starts a supervisor: a program and its first arguments.
#[derive(Clone, Debug)]
pub struct Helper {
    /// The program.
    pub program: PathBuf,
    /// The arguments before the deadline.
    pub args: Vec<OsString>,
}

/// Determines what a command inherits from this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// The environment, the user, and files that were opened for child processes.
    Shared,
    /// Only the user. The files that the command creates are not accessible to other users.
    Isolated,
    /// Nothing. The command runs as this user and group, which requires the permission to change them.
    User {
        /// The user ID.
        uid: u32,
        /// The group ID. The command is in no other group.
        gid: u32,
    },
}

impl Isolation {
    /// Parses the argument of a supervisor.
    fn parse(text: &OsStr) -> Option<Self> {
        match text.to_str()? {
            "shared" => Some(Self::Shared),
            "isolated" => Some(Self::Isolated),
            user => {
                let (uid, gid) = user.split_once(':')?;
                let (uid, gid) = (uid.parse().ok()?, gid.parse().ok()?);
                Some(Self::User { uid, gid })
            }
        }
    }

    fn to_argument(self) -> String {
        match self {
            Self::Shared => "shared".to_owned(),
            Self::Isolated => "isolated".to_owned(),
            Self::User { uid, gid } => format!("{uid}:{gid}"),
        }
    }
}

/// The exit status of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The command exited with this code.
    Code(i32),
    /// The command was killed by this signal.
    Signal(i32),
}

impl Helper {
    /// Uses the running program, whose `main` must call [`run_if_supervisor`].
    ///
    /// # Errors
    /// The path of the program is unknown.
    pub fn own() -> io::Result<Self> {
        let path = std::env::current_exe()?;
        // Linux appends this suffix when the file is replaced, for example by an upgrade.
        let replaced = path.to_str().and_then(|it| it.strip_suffix(" (deleted)"));
        let replaced = replaced.map(PathBuf::from);
        Ok(Self {
            program: replaced.unwrap_or(path),
            args: vec![SUBCOMMAND.into()],
        })
    }

    /// Prepares a command that may run until `deadline`, a reading of CLOCK_BOOTTIME. The caller can add a directory,
    /// an environment, and files for the output.
    pub fn command(
        &self,
        command: &[OsString],
        deadline: MonoInstant,
        isolation: Isolation,
    ) -> tokio::process::Command {
        self.command_in(None, command, deadline, isolation)
    }

    /// Like [`Helper::command`], for a command that may create a container.
    pub fn command_in(
        &self,
        container: Option<&Container>,
        command: &[OsString],
        deadline: MonoInstant,
        isolation: Isolation,
    ) -> tokio::process::Command {
        let mut helper = tokio::process::Command::new(&self.program);
        helper
            .args(&self.args)
            .arg(deadline.0.to_string())
            .arg(isolation.to_argument())
            .args(
                container
                    .iter()
                    .flat_map(|it| [it.engine.as_os_str(), it.name.as_ref()]),
            )
            .arg("--")
            .args(command);
        if isolation != Isolation::Shared {
            helper.env_clear();
        }
        helper
    }
}

/// The running supervisors of this process, if it adopts orphans.
static SUPERVISORS: Mutex<Option<Vec<Pid>>> = Mutex::new(None);

/// Makes this process adopt and kill the remaining processes of any command that kills its supervisor. Call this only in a
/// program that starts no processes except supervisors from then on, because all its other new children are killed too.
///
/// # Errors
/// The system does not support `PR_SET_CHILD_SUBREAPER`.
pub fn adopt_orphans() -> io::Result<()> {
    system::adopt_orphans()?;
    // Existing children belong to no command. They are listed like supervisors, so that they are not killed.
    lock(&SUPERVISORS).get_or_insert_with(children);
    Ok(())
}

/// Ends the processes that this process has adopted.
fn end_orphans() {
    end_children(|| {
        let supervisors = lock(&SUPERVISORS);
        let Some(supervisors) = &*supervisors else {
            return Vec::new();
        };
        let mut children = children();
        children.retain(|child| !supervisors.contains(child));
        children
    });
}

/// A running command. All its processes are killed on drop.
#[derive(Debug)]
pub struct Supervised {
    supervisor: tokio::process::Child,
    pid: Option<Pid>,
    reports: FramedRead<OwnedReadHalf, LinesCodec>,
    /// The supervisor kills the command when this closes.
    control: Option<OwnedWriteHalf>,
    /// The process group of the command. The supervisor, `pid`, is not in it.
    group: Option<Pid>,
    exit: Option<Exit>,
    was_killed: bool,
    was_signaled: bool,
    /// Whether the supervisor belongs to a pool.
    may_stay: bool,
    /// Whether the supervisor has no command, and waits for one.
    is_idle: bool,
    /// The last deadline that was sent to the supervisor. Initially, this is the start time.
    deadline: MonoInstant,
    container: Option<Container>,
    container_end: Option<ContainerEnd>,
    attached: attached::Reports,
}

impl Supervised {
    /// Starts a command that [`Helper::command`] has prepared.
    ///
    /// # Errors
    /// The supervisor or the command cannot be started.
    pub async fn start(command: tokio::process::Command) -> io::Result<Self> {
        Self::start_in(None, command).await
    }

    /// Starts a command that [`Helper::command_in`] has prepared for the same container.
    pub async fn start_in(
        container: Option<Container>,
        command: tokio::process::Command,
    ) -> io::Result<Self> {
        let mut new = Self::spawn(container, command)?;
        new.started().await?;
        Ok(new)
    }

    fn spawn(
        container: Option<Container>,
        mut command: tokio::process::Command,
    ) -> io::Result<Self> {
        // The standard library needs this function to start a process in another directory without a fork. It refers to the
        // function weakly, so a static program contains it only with this reference.
        #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
        std::hint::black_box(nix::libc::posix_spawn_file_actions_addchdir_np as *const ());
        let (socket, stdin) = std::os::unix::net::UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        let (reports, control) = UnixStream::from_std(socket)?.into_split();
        command
            // The signals of a terminal must not reach the group.
            .process_group(0)
            .stdin(OwnedFd::from(stdin));
        let (supervisor, pid) = {
            let mut supervisors = lock(&SUPERVISORS);
            let supervisor = command.spawn()?;
            let pid = supervisor.id();
            let pid = pid.and_then(|pid| Pid::from_raw(pid.cast_signed()));
            if let Some(supervisors) = &mut *supervisors {
                supervisors.extend(pid);
            }
            (supervisor, pid)
        };
        // This closes the copies of the socket and the output in this process.
        drop(command);
        Ok(Self {
            supervisor,
            pid,
            reports: FramedRead::new(reports, LinesCodec::new_with_max_length(REPORT_BYTES_MAX)),
            control: Some(control),
            group: None,
            exit: None,
            was_killed: false,
            was_signaled: false,
            may_stay: false,
            is_idle: false,
            deadline: clock::boottime(),
            container,
            container_end: None,
            attached: attached::Reports::default(),
        })
    }

    /// Sends a message to the supervisor, with at most two open files.
    async fn send_with_files(
        &mut self,
        message: &[u8],
        files: &[BorrowedFd<'_>],
    ) -> io::Result<()> {
        let control = self.control.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        let socket: &UnixStream = control.as_ref();
        let sent = socket.async_io(Interest::WRITABLE, || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
            let mut added = SendAncillaryBuffer::new(&mut space);
            added.push(SendAncillaryMessage::ScmRights(files));
            let parts = [IoSlice::new(message)];
            Ok(sendmsg(socket, &parts, &mut added, SendFlags::empty())?)
        });
        let sent = sent.await?;
        control.write_all(&message[sent..]).await
    }

    /// Waits until the supervisor has started the command.
    async fn started(&mut self) -> io::Result<()> {
        match self.next_report().await? {
            ("pid", pid) => self.group = Pid::from_raw(pid),
            (_, error) => return Err(io::Error::from_raw_os_error(error)),
        }
        Ok(())
    }

    /// Waits for the exit of the command. Until then, the command may run until the time that `deadline` returns, which
    /// is called several times per second. This method is cancel-safe. When it returns, all processes of the command
    /// have ended.
    ///
    /// # Errors
    /// The supervisor was killed.
    pub async fn wait(&mut self, deadline: impl Fn() -> MonoInstant) -> io::Result<Exit> {
        let mut extend = tokio::time::interval(EXTEND_INTERVAL);
        let exit = loop {
            if let Some(exit) = self.exit {
                break exit;
            }
            tokio::select! {
                report = self.next_report() => match report {
                    Ok(("exit", code)) => self.exit = Some(Exit::Code(code)),
                    Ok(("container", end)) => self.container_end = Some(ContainerEnd::from_report(end)),
                    Ok(("stopped", signal)) => self.attached.stopped_by = signal.try_into().ok(),
                    Ok(("left", count)) => self.attached.processes_left = count,
                    Ok((word, signal)) => {
                        self.exit = Some(Exit::Signal(signal));
                        self.was_killed = word == "killed";
                    }
                    Err(error) => {
                        // If the supervisor has sent an invalid line, it is still running and must be killed.
                        let _ = self.supervisor.start_kill();
                        self.supervisor.wait().await?;
                        let _ = tokio::task::spawn_blocking(self.end_without_supervisor()).await;
                        return Err(error);
                    }
                },
                _ = extend.tick() => self.extend(deadline()),
            }
        };
        if self.may_stay && !self.is_idle {
            self.is_idle = self.stays().await;
        }
        if !self.is_idle {
            let status = self.supervisor.wait().await?;
            self.was_signaled = status.code() == Some(EXIT_SIGNALED.into());
        }
        Ok(exit)
    }

    /// Whether the command has ended because its deadline passed, or because of [`Supervised::kill`]. Call it after
    /// [`Supervised::wait`].
    pub fn was_killed(&self) -> bool {
        self.was_killed
    }

    /// Whether SIGTERM, SIGINT or SIGHUP was sent to all processes, so that the exit of the command says nothing about its
    /// work. Call it after [`Supervised::wait`].
    pub fn was_signaled(&self) -> bool {
        self.was_signaled
    }

    /// Returns a function that checks whether the supervisor has received such a signal, or returns `None` after its end.
    pub fn signal_check(&self) -> impl Fn() -> Option<bool> + Send + Sync + use<> {
        let process = self.pid;
        move || is_end_pending(Some(process?))
    }

    /// Returns how the container has ended. Call it after [`Supervised::wait`].
    pub fn container_end(&self) -> Option<ContainerEnd> {
        self.container_end
    }

    /// Returns the process ID of the supervisor, from which all processes of the command descend.
    pub fn id(&self) -> Option<u32> {
        self.supervisor.id()
    }

    /// Transmits a later deadline. Kills a supervisor that does not enforce the present one.
    fn extend(&mut self, deadline: MonoInstant) {
        if let Some(control) = &self.control
            && deadline > self.deadline
        {
            let line = format!("{}\n", deadline.0);
            // If this fails, the next extension repeats it.
            if control.try_write(line.as_bytes()).is_ok() {
                self.deadline = deadline;
            }
        }
        let overdue_max = self
            .container
            .as_ref()
            .map_or(OVERDUE_MAX, |_| container::END_MAX);
        if clock::boottime().saturating_duration_since(self.deadline) > overdue_max {
            // Fails if the supervisor has exited.
            let _ = self.supervisor.start_kill();
        }
    }

    /// Asks the process group to terminate. Paused processes are resumed, so that they receive the signal.
    pub async fn terminate(&mut self) {
        if let Some(control) = &mut self.control {
            // Fails if the supervisor has ended, which `wait` reports.
            let _ = control.write_all(b"term\n").await;
        }
    }

    /// Kills all processes of the command.
    pub fn kill(&mut self) {
        self.control = None;
        self.deadline = self.deadline.min(clock::boottime());
    }

    /// Kills all processes of the command, and blocks until they have ended, for at most 2 s. Use it where awaiting is impossible,
    /// such as in a destructor. It returns at once if the command has paused or killed its supervisor.
    pub fn kill_blocking(&mut self) {
        self.kill();
        let give_up = Instant::now()
            + self
                .container
                .as_ref()
                .map_or(END_MAX, |_| container::RETRY_MAX);
        while self.is_running() && Instant::now() < give_up {
            std::thread::sleep(END_INTERVAL);
        }
    }

    /// Whether the supervisor has neither ended nor been paused.
    fn is_running(&self) -> bool {
        let changed = WaitIdOptions::EXITED
            | WaitIdOptions::STOPPED
            | WaitIdOptions::NOHANG
            | WaitIdOptions::NOWAIT;
        // The ID is `None` once the supervisor is reaped.
        let pid = self.supervisor.id().and(self.pid);
        pid.is_some_and(|pid| matches!(waitid(WaitId::Pid(pid), changed), Ok(None)))
    }

    /// Kills the command after the end of its supervisor. Returns a function that waits for the end of its processes.
    fn end_without_supervisor(&self) -> impl FnOnce() + Send + use<> {
        let control_group = self.pid.and_then(ControlGroup::of);
        if let Some(control_group) = &control_group {
            control_group.kill();
        }
        if let Some(group) = self.group {
            // Fails if all processes of the group have ended.
            let _ = kill_process_group(group, Signal::KILL);
        }
        let container = self.container.clone();
        move || {
            if let Some(container) = container {
                container.remove();
            }
            end_orphans();
            // Dropping the control group removes it, which works only now that it is empty.
            drop(control_group);
        }
    }

    /// Reads a line with a word and a number.
    async fn next_report(&mut self) -> io::Result<(&'static str, i32)> {
        let line = self.reports.next().await;
        let line =
            line.ok_or_else(|| io::Error::other("the supervisor of the command was killed"))?;
        let line = line.map_err(io::Error::other)?;
        let report = line.split_once(' ').and_then(|(word, number)| {
            let known = [
                "pid",
                "error",
                "exit",
                "signal",
                "killed",
                "container",
                "idle",
                "stopped",
                "left",
            ];
            let word = known.into_iter().find(|known| *known == word)?;
            Some((word, number.parse().ok()?))
        });
        report.ok_or_else(|| {
            io::Error::other(format!("unexpected message of the supervisor: {line:?}"))
        })
    }
}

impl Drop for Supervised {
    fn drop(&mut self) {
        if self.container.is_some() {
            match self.supervisor.try_wait() {
                // It must be left to remove the container, and no command in a container can pause it.
                Ok(None) => return,
                Ok(Some(status)) if status.success() => self.exit = Some(Exit::Code(0)),
                _ => {}
            }
        }
        let adopts_orphans = match (&mut *lock(&SUPERVISORS), self.pid) {
            (Some(supervisors), Some(pid)) => {
                supervisors.retain(|supervisor| *supervisor != pid);
                true
            }
            _ => false,
        };
        if self.exit.is_some() && self.clean_up_if_ended() {
            return;
        }
        if self.exit.is_some() && !self.is_idle {
            return;
        }
        // The command may have paused its supervisor. Resuming the supervisor is unreliable, because the command can pause it
        // again. If this process can clean up the orphans, it kills the supervisor instead.
        if adopts_orphans {
            let _ = self.supervisor.start_kill();
        }
        match (self.supervisor.try_wait(), self.pid) {
            // The supervisor kills the command when the socket closes.
            (Ok(None), Some(pid)) if !adopts_orphans => {
                let _ = kill_process(pid, Signal::CONT);
            }
            _ => {
                let end = std::thread::Builder::new().spawn(self.end_without_supervisor());
                // Starting the thread fails if the command has used up the limit on processes.
                if end.is_err() {
                    self.end_without_supervisor()();
                }
            }
        }
    }
}

/// Kills and reaps the processes that `remaining` returns, until there are none. The kernel makes the children of a
/// killed process children of this one.
fn end_children(remaining: impl Fn() -> Vec<Pid>) {
    let give_up = Instant::now() + END_MAX;
    while Instant::now() < give_up {
        let remaining = remaining();
        if remaining.is_empty() {
            return;
        }
        for child in remaining {
            // Fails for a process that has acquired other permissions, for example with sudo.
            let _ = kill_process(child, Signal::KILL);
            let _ = waitpid(Some(child), WaitOptions::NOHANG);
        }
        std::thread::sleep(END_INTERVAL);
    }
}

/// Returns the children of this process.
fn children() -> Vec<Pid> {
    match has_children() {
        true => system::children(),
        false => Vec::new(),
    }
}

/// Whether this process has a child, which may be a zombie.
fn has_children() -> bool {
    let any = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    !matches!(waitid(WaitId::All, any), Err(Errno::CHILD))
}
