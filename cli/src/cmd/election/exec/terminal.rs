//! The controlling terminal, which this process lends to the command.
//!
//! The command has its own process group, so that it can be stopped as a whole. The kernel pauses any group but the *foreground*
//! one that reads the terminal or changes its modes, for example to ask for a password. So this process makes the command the
//! foreground group, as a shell does. It can do that from the background too, because it blocks SIGTTOU.

use rustix::process::{Pid, getpgrp};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp};
use std::fs::File;

/// The controlling terminal of this process. Without one, the methods do nothing.
pub(super) struct Terminal {
    file: Option<File>,
    /// While the terminal is lent, the modes that it had before.
    modes: Option<Termios>,
}

impl Terminal {
    pub(super) fn open() -> Self {
        Self {
            file: File::open("/dev/tty").ok(),
            modes: None,
        }
    }

    /// Whether this process had a terminal, which has hung up.
    pub(super) fn has_closed(&self) -> bool {
        let file = self.file.as_ref();
        file.is_some_and(|file| tcgetpgrp(file).is_err())
    }

    /// Whether the keys of the terminal send their signals to this process.
    pub(super) fn is_foreground(&self) -> bool {
        let file = self.file.as_ref();
        file.is_some_and(|file| tcgetpgrp(file) == Ok(getpgrp()))
    }

    pub(super) fn is_lent(&self) -> bool {
        self.modes.is_some()
    }

    /// Makes `group` the foreground group, if this process has the terminal. Returns whether it is lent now.
    pub(super) fn lend(&mut self, group: Pid) -> bool {
        if let Some(file) = self.file.as_ref().filter(|_| self.is_foreground()) {
            let modes = tcgetattr(file).ok();
            self.modes = modes.filter(|_| tcsetpgrp(file, group).is_ok());
        }
        self.is_lent()
    }

    /// Makes this process the foreground group again, if it has lent the terminal.
    pub(super) fn take_back(&mut self) {
        if let (Some(file), Some(_)) = (&self.file, self.modes.take()) {
            // Fails if the terminal has closed.
            let _ = tcsetpgrp(file, getpgrp());
        }
    }

    /// Undoes what the command has changed while it had the terminal, such as turning off the echo.
    pub(super) fn restore_modes(&self) {
        if let (Some(file), Some(modes)) = (&self.file, &self.modes) {
            let _ = tcsetattr(file, OptionalActions::Now, modes);
        }
    }
}
