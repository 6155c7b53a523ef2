//! Supervisors that run one command after another.
//!
//! To start a supervisor, and to move it into a control group and out again, costs several times as much as a short command. A
//! supervisor that is started with `pool ISOLATION` therefore reports `idle 0`, and waits for a [`Launch`]. It does so again after
//! each command that has ended soon and by itself, and has left no process. In any other case, it ends with its command.

pub use super::inbox::Launch;

use super::control_group::ControlGroup;
use super::inbox::START;
use super::{EXTEND_INTERVAL, Helper, Isolation, POOL, Supervised};
use crate::types::MonoInstant;
use crate::{codec, lock};
use rustix::process::{Signal, kill_process};
use std::io;
use std::ops::{Deref, DerefMut};
use std::os::fd::{AsFd as _, OwnedFd};
use std::process::Stdio;
use std::sync::{Arc, Mutex};

/// The idle supervisors for one kind of command. They are no more than the commands that have run at the same time.
#[derive(Debug)]
pub struct Pool {
    helper: Helper,
    isolation: Isolation,
    idle: Mutex<Vec<Supervised>>,
}

impl Pool {
    /// Creates a pool, which starts its supervisors when they are needed. Commands inherit no variable of this process.
    pub fn new(helper: Helper, isolation: Isolation) -> Arc<Self> {
        Arc::new(Self {
            helper,
            isolation,
            idle: Mutex::default(),
        })
    }

    /// Starts a command with this standard output and error. It is killed at `deadline`, unless `wait` extends that time.
    ///
    /// # Errors
    /// The supervisor or the command cannot be started.
    pub async fn start(
        self: &Arc<Self>,
        launch: Launch,
        deadline: MonoInstant,
        files: [OwnedFd; 2],
    ) -> io::Result<Lent> {
        let Some(mut supervised) = self.take().await else {
            // This supervisor has the variables of the command, and writes the cause of its failure to that output.
            let mut command = self.helper.command(&launch.argv, deadline, self.isolation);
            let [stdout, stderr] = files;
            command.current_dir(launch.dir).env_clear().envs(launch.env);
            command.stdout(stdout).stderr(stderr);
            return Ok(self.lend(Supervised::start(command).await?));
        };
        supervised.launch(&launch, deadline, files).await?;
        Ok(self.lend(supervised))
    }

    /// Wraps a running command, so that its supervisor enters this pool if it becomes idle.
    pub fn lend(self: &Arc<Self>, command: Supervised) -> Lent {
        Lent(Some(command), Arc::clone(self))
    }

    /// Returns an idle supervisor, unless none can be started.
    async fn take(&self) -> Option<Supervised> {
        // A signal can have ended or paused a supervisor meanwhile.
        let mut idle = std::iter::from_fn(|| lock(&self.idle).pop());
        if let Some(supervised) = idle.find(Supervised::is_running) {
            return Some(supervised);
        }
        let mut command = tokio::process::Command::new(&self.helper.program);
        command.args(&self.helper.args);
        command.arg(POOL).arg(self.isolation.to_argument());
        command.env_clear().stdout(Stdio::null());
        let mut new = Supervised::spawn(None, command).ok()?;
        new.is_idle = matches!(new.next_report().await, Ok(("idle", _)));
        if !new.is_idle {
            new.kill();
            let _ = new.supervisor.wait().await;
            return None;
        }
        Some(new)
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        let mut idle = lock(&self.idle);
        idle.iter_mut().for_each(Supervised::kill);
        idle.iter_mut().for_each(Supervised::kill_blocking);
    }
}

impl Supervised {
    async fn launch(
        &mut self,
        launch: &Launch,
        deadline: MonoInstant,
        files: [OwnedFd; 2],
    ) -> io::Result<()> {
        (self.exit, self.is_idle, self.may_stay) = (None, false, true);
        self.deadline = deadline;
        let content = codec::encode(&(launch, deadline.0));
        let message = [format!("{START}{}\n", content.len()).as_bytes(), &content].concat();
        let files = files.each_ref().map(OwnedFd::as_fd);
        self.send_with_files(&message, &files).await?;
        self.started().await
    }

    /// After the exit of a command, waits until the supervisor is idle or closes its socket. This method is cancel-safe.
    pub(super) async fn stays(&mut self) -> bool {
        // The ID may soon belong to another process.
        self.group = None;
        loop {
            if let Ok(report) = tokio::time::timeout(EXTEND_INTERVAL, self.next_report()).await {
                return matches!(report, Ok(("idle", _)));
            }
            // A signal that was blocked during the command may have paused it.
            if let Some(pid) = self.supervisor.id().and(self.pid) {
                let _ = kill_process(pid, Signal::CONT);
            }
        }
    }

    /// Returns whether the supervisor has ended. A signal between two commands ends it before it can remove its control group.
    pub(super) fn clean_up_if_ended(&mut self) -> bool {
        let Ok(Some(status)) = self.supervisor.try_wait() else {
            return false;
        };
        if status.code().is_none() {
            drop(self.pid.and_then(ControlGroup::of));
        }
        true
    }
}

/// A command of a [`Pool`]. On drop, all its processes are killed, which blocks until they have ended.
#[derive(Debug)]
pub struct Lent(Option<Supervised>, Arc<Pool>);

impl Deref for Lent {
    type Target = Supervised;

    fn deref(&self) -> &Supervised {
        self.0.as_ref().expect("only the destructor takes it")
    }
}

impl DerefMut for Lent {
    fn deref_mut(&mut self) -> &mut Supervised {
        self.0.as_mut().expect("only the destructor takes it")
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        match self.0.take() {
            Some(it) if it.is_idle && it.control.is_some() => lock(&self.1.idle).push(it),
            Some(mut it) => it.kill_blocking(),
            None => {}
        }
    }
}
