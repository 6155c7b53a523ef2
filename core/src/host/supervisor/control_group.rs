//! A control group (cgroup v2) that contains all processes of a command.
//!
//! The kernel kills them at once, even if they start new processes all the time or have acquired other permissions.

use rustix::process::{Pid, getpid};
use std::fs;
use std::path::{Path, PathBuf};

/// The mount points of cgroup v2: on a host that has only v2, and on one that also has v1.
const MOUNTS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];
const PROCESSES: &str = "cgroup.procs";
const KILL: &str = "cgroup.kill";

/// The control group of a supervisor's command, nested in the control group of this process. It is removed on drop.
pub(super) struct ControlGroup {
    parent: PathBuf,
    path: PathBuf,
    /// Whether this process is in the group.
    is_inside: bool,
}

impl ControlGroup {
    /// Returns the control group that the process `supervisor` has created, if it could.
    pub(super) fn of(supervisor: Pid) -> Option<Self> {
        let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
        let own = groups.lines().find_map(|line| line.strip_prefix("0::/"))?;
        let mut parents = MOUNTS.map(|mount| Path::new(mount).join(own)).into_iter();
        let parent = parents.find(|parent| parent.join(PROCESSES).exists())?;
        let path = parent.join(format!("quorate-{supervisor}"));
        Some(Self {
            parent,
            path,
            is_inside: false,
        })
    }

    /// Moves this process, a supervisor, to a new control group, to which its new child processes then belong. Returns
    /// `None` if the host does not permit this.
    pub(super) fn enter() -> Option<Self> {
        let mut group = Self::of(getpid())?;
        fs::create_dir(&group.path).ok()?;
        // Linux has had this file since version 5.14.
        let can_kill = group.path.join(KILL).exists();
        group.is_inside = can_kill && fs::write(group.path.join(PROCESSES), "0").is_ok();
        group.is_inside.then_some(group)
    }

    /// Moves this process back to the parent group, and returns whether that has succeeded. Its child processes stay in this
    /// group.
    pub(super) fn leave(&mut self) -> bool {
        self.is_inside = self.is_inside && fs::write(self.parent.join(PROCESSES), "0").is_err();
        !self.is_inside
    }

    pub(super) fn kill(&self) {
        // Fails if there is no such group.
        let _ = fs::write(self.path.join(KILL), "1");
    }
}

impl Drop for ControlGroup {
    fn drop(&mut self) {
        self.leave();
        let _ = fs::remove_dir(&self.path);
    }
}
