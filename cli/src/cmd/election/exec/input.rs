//! The standard input, which the command gets only with `--stdin`.

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat};
use rustix::io::ioctl_fionread;
use std::io::{IsTerminal as _, Stdin, stdin, stdout};

/// The standard input of this process, which never reads it.
pub(super) struct Input {
    is_passed: bool,
    has_warned: bool,
}

impl Input {
    pub(super) fn new(is_passed: bool) -> Self {
        Self {
            is_passed,
            has_warned: false,
        }
    }

    /// Returns the input of the command, if it gets one.
    pub(super) fn for_command(&self) -> Option<Stdin> {
        self.is_passed.then(stdin)
    }

    /// Whether the command reads from a terminal and writes to it, so that no other program of a pipeline needs that terminal.
    pub(super) fn is_interactive(&self) -> bool {
        self.is_passed && stdin().is_terminal() && stdout().is_terminal()
    }

    /// Warns once if there is input that the command does not get. What is typed on a terminal may be meant for the shell.
    pub(super) fn warn_if_unread(&mut self) {
        if self.is_passed || self.has_warned || stdin().is_terminal() {
            return;
        }
        if ioctl_fionread(stdin()).is_ok_and(|bytes| bytes > 0) {
            self.has_warned = true;
            tracing::warn!(
                "the standard input has data, which the command does not get; add --stdin to pass it on, or < /dev/null"
            );
        }
    }

    /// Warns at the end of the command, also if data may still arrive, as from a slow program before this one in a pipeline.
    pub(super) fn warn_if_unfinished(&mut self) {
        self.warn_if_unread();
        if !self.is_passed && !self.has_warned && is_open_pipe() {
            self.has_warned = true;
            tracing::warn!(
                "the standard input is an open pipe, which the command did not get; add --stdin to pass it on, or < /dev/null"
            );
        }
    }

    /// Returns an addition to the log line of the start, if the user may expect to type.
    pub(super) fn note(&self) -> &'static str {
        if !self.is_passed && stdin().is_terminal() {
            " without the input, which --stdin passes on"
        } else {
            ""
        }
    }
}

/// Whether the input is a pipe that still has a writer.
fn is_open_pipe() -> bool {
    let input = stdin();
    let file_type = fstat(&input).map(|file| FileType::from_raw_mode(file.st_mode));
    let mut polled = [PollFd::new(&input, PollFlags::IN)];
    file_type == Ok(FileType::Fifo)
        && poll(&mut polled, Some(&Timespec::default())).is_ok()
        && !polled[0].revents().contains(PollFlags::HUP)
}
