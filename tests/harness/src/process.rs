//! A server as a child process that can be killed and restarted. Its processor time and memory are read from `/proc`
//! (proc(5)).

use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Clock ticks per second in `/proc/PID/stat`: USER_HZ, which is 100 on every Linux architecture that we build for.
const TICKS_PER_SECOND: f64 = 100.0;
/// Bytes of the log that an error message quotes.
const LOG_QUOTED_BYTES: usize = 2_000;

/// A server process. It is killed with SIGKILL on drop.
#[derive(Debug)]
pub struct Server {
    name: String,
    command: Command,
    log: PathBuf,
    child: Option<Child>,
    /// Processor time of earlier runs of this server.
    spent: Duration,
    /// The highest resident memory of these runs, in bytes.
    earlier_peak_bytes: u64,
}

/// Resources that a process uses.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    /// User and system time since the first start, in seconds.
    pub cpu_seconds: f64,
    /// Resident memory, in bytes.
    pub rss_bytes: u64,
    /// Bytes that its current run has written to disks, in whole pages.
    pub written_bytes: u64,
}

/// Returns a command that inherits only `PATH`, and no settings of the caller's shell.
pub fn clean_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    command
        .env_clear()
        .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command
}

impl Server {
    /// Starts a command and appends its output to the file `log`.
    ///
    /// # Errors
    /// The log cannot be opened or the program cannot be started.
    pub fn start(name: &str, mut command: Command, log: PathBuf) -> io::Result<Self> {
        let output = fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(&log)?;
        command
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output);
        let mut server = Self {
            name: name.to_owned(),
            command,
            log,
            child: None,
            spent: Duration::ZERO,
            earlier_peak_bytes: 0,
        };
        server.restart()?;
        Ok(server)
    }

    /// Starts the command again after [`Server::kill`].
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn restart(&mut self) -> io::Result<()> {
        assert!(self.child.is_none(), "the server is already running");
        let child = self.command.spawn().map_err(|error| {
            let program = self.command.get_program().display();
            io::Error::new(error.kind(), format!("cannot start {program}: {error}"))
        })?;
        self.child = Some(child);
        Ok(())
    }

    /// Returns the server's name in reports.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Kills the process with SIGKILL.
    ///
    /// # Errors
    /// The process cannot be killed.
    pub fn kill(&mut self) -> io::Result<()> {
        let spent = Duration::from_secs_f64(self.usage().cpu_seconds);
        self.earlier_peak_bytes = self.peak_rss_bytes();
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
            self.spent = spent;
        }
        Ok(())
    }

    /// Sends SIGTERM, and does not wait for the exit.
    pub fn terminate(&mut self) -> io::Result<()> {
        // The ID of a process that was already reaped may belong to another one.
        self.check()?;
        if let Some(child) = &self.child {
            kill_process(Pid::from_child(child), Signal::TERM)?;
        }
        Ok(())
    }

    /// Checks that the process has not exited by itself.
    ///
    /// # Errors
    /// The process has exited. The error contains the end of the log.
    pub fn check(&mut self) -> io::Result<()> {
        let ended = match &mut self.child {
            Some(child) => child.try_wait()?,
            None => return Ok(()),
        };
        match ended {
            None => Ok(()),
            Some(status) => Err(io::Error::other(format!(
                "{} exited unexpectedly ({status}); its log ends with:\n{}",
                self.name,
                self.log_tail()
            ))),
        }
    }

    /// Returns the log.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns the end of the log.
    pub fn log_tail(&self) -> String {
        let text = fs::read(&self.log).unwrap_or_default();
        let from = text.len().saturating_sub(LOG_QUOTED_BYTES);
        String::from_utf8_lossy(&text[from..]).into_owned()
    }

    /// Returns the resources that the server uses, with the processor time of all its runs. They are zero if `/proc`
    /// does not contain them.
    pub fn usage(&self) -> Usage {
        let running = self.child.as_ref().map(|child| usage_of(child.id()));
        let mut usage = running.unwrap_or_default();
        usage.cpu_seconds += self.spent.as_secs_f64();
        usage
    }

    /// Returns the highest resident memory of all runs of the server, in bytes.
    pub fn peak_rss_bytes(&self) -> u64 {
        let running = self.child.as_ref();
        let running = running.and_then(|child| memory(child.id(), "VmHWM:"));
        running.unwrap_or(0).max(self.earlier_peak_bytes)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Err(error) = self.kill() {
            let _ = writeln!(io::stderr(), "cannot kill {}: {error}", self.name);
        }
    }
}

impl Usage {
    /// Returns the resources that the calling process uses.
    pub fn own() -> Self {
        usage_of(std::process::id())
    }
}

fn usage_of(pid: u32) -> Usage {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let io = fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
    let written = io.lines().find_map(|it| it.strip_prefix("write_bytes: "));
    Usage {
        cpu_seconds: cpu_ticks(&stat).unwrap_or(0.0) / TICKS_PER_SECOND,
        rss_bytes: memory(pid, "VmRSS:").unwrap_or(0),
        written_bytes: written.and_then(|it| it.parse().ok()).unwrap_or(0),
    }
}

/// Returns the bytes of a line of `/proc/PID/status`.
pub fn memory(pid: u32, line: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let value = status.lines().find_map(|text| text.strip_prefix(line))?;
    let kib: u64 = value.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib << 10)
}

/// Returns user and system ticks, which are fields 14 and 15 of stat. Field 2, the name, may contain spaces and
/// brackets, so the fields are counted from the last bracket.
fn cpu_ticks(stat: &str) -> Option<f64> {
    let after = &stat[stat.rfind(')')? + 1..];
    let mut fields = after.split_ascii_whitespace().skip(11);
    let user: f64 = fields.next()?.parse().ok()?;
    let system: f64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_read_past_a_name_with_spaces_and_brackets() {
        let stat = "7 (a ) b) S 1 7 7 0 -1 4194560 88 0 0 0 150 25 0 0 20 0 1 0 99 1 1";
        assert_eq!(cpu_ticks(stat), Some(175.0));
        assert_eq!(cpu_ticks(""), None);
        assert!(Usage::own().rss_bytes > 1 << 20);
    }

    #[test]
    fn a_dropped_server_is_killed_and_one_that_exits_leaves_its_log_in_the_error() {
        let dir = tempfile::tempdir().unwrap();
        let start = |args: &[&str]| {
            let mut command = clean_command(Path::new("sh"));
            command.args(args);
            Server::start("s", command, dir.path().join("log")).unwrap()
        };
        let mut server = start(&["-c", "echo disk on fire >&2; exit 3"]);
        let error = loop {
            if let Err(error) = server.check() {
                break error.to_string();
            }
            std::thread::sleep(Duration::from_millis(5));
        };
        assert!(
            error.contains("disk on fire") && error.contains('3'),
            "{error}"
        );

        let server = start(&["-c", "exec sleep 1000"]);
        let pid = server.child.as_ref().unwrap().id();
        assert!(Path::new(&format!("/proc/{pid}")).exists());
        drop(server);
        assert!(!Path::new(&format!("/proc/{pid}")).exists());
    }
}
