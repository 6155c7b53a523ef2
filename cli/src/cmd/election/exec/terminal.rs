//! The controlling terminal, which this process lends to the command.
//!
//! The command has its own process group, so that it can be stopped as a whole. The kernel pauses any group but the *foreground*
//! one that reads the terminal or changes its modes, for example to ask for a password. So this process makes the command the
//! foreground group, as a shell does. It can do that from the background too, because it blocks SIGTTOU.

use rustix::io::Errno;
use rustix::process::{Pid, getpgrp, test_kill_process_group};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp};
use std::fs::File;

/// The controlling terminal of this process. Without one, the methods do nothing.
pub(super) struct Terminal {
    file: Option<File>,
    loan: Option<Loan>,
}

/// The group that has got the terminal, and the modes before that.
struct Loan {
    group: Pid,
    modes: Termios,
}

impl Terminal {
    pub(super) fn open() -> Self {
        Self {
            file: File::open("/dev/tty").ok(),
            loan: None,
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
        self.loan.is_some()
    }

    /// Makes `group` the foreground group, if this process has the terminal. Returns whether `group` has it now.
    pub(super) fn lend(&mut self, group: Pid) -> bool {
        let Some(file) = &self.file else {
            return false;
        };
        if self.is_foreground() {
            let modes = tcgetattr(file).ok();
            let modes = modes.filter(|_| tcsetpgrp(file, group).is_ok());
            self.loan = modes.map(|modes| Loan { group, modes });
        }
        tcgetpgrp(file) == Ok(group)
    }

    /// Makes this process the foreground group again, if it has lent the terminal.
    pub(super) fn take_back(&mut self) {
        if let Some((file, _)) = self.current_loan() {
            // Fails if the terminal has closed.
            let _ = tcsetpgrp(file, getpgrp());
        }
        self.loan = None;
    }

    /// Undoes what the command has changed while it had the terminal, such as turning off the echo.
    pub(super) fn restore_modes(&self) {
        if let Some((file, loan)) = self.current_loan() {
            let _ = tcsetattr(file, OptionalActions::Now, &loan.modes);
        }
    }

    /// Returns the loan, unless the shell has taken the terminal meanwhile. The command may have passed it to a group that has ended.
    fn current_loan(&self) -> Option<(&File, &Loan)> {
        let file = self.file.as_ref()?;
        let loan = self.loan.as_ref()?;
        let foreground = tcgetpgrp(file).ok()?;
        let has_ended = test_kill_process_group(foreground) == Err(Errno::SRCH);
        (foreground == loan.group || has_ended).then_some((file, loan))
    }
}
