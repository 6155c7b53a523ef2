//! Runs ffmpeg and ffprobe and classifies their failures.
//!
//! The queue needs to know the cause. If the input is invalid, no other worker can succeed, and the job becomes a dead
//! letter. If this host is the cause (full disk, no ffmpeg, killed), another attempt can succeed.

use super::tether;
use quorate_core::supervisor::script;
use std::borrow::Cow;
use std::ffi::OsString;
use std::io::{BufRead as _, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::thread::JoinHandle;

/// Lines of ffmpeg's output that an error message contains.
const STDERR_LINES_MAX: usize = 12;
/// Maximum length of one such line.
const STDERR_LINE_CHARS_MAX: usize = 300;
/// The oldest release with every option used here (`-fps_mode`).
const OLDEST: (u32, u32) = (5, 1);
/// The exit code of an ffmpeg that has handled SIGTERM or SIGINT.
const EXIT_INTERRUPTED: i32 = 255;

/// A failed run of ffmpeg or ffprobe.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The input is invalid. No attempt can succeed.
    #[error("{0}")]
    Unreadable(String),
    /// This host is the cause. Another attempt may succeed.
    #[error("{0}")]
    Machine(String),
}

impl Failure {
    /// Returns a failure of the input.
    pub fn unreadable(reason: impl Into<String>) -> Self {
        Self::Unreadable(reason.into())
    }

    /// Returns a failure of this host.
    pub fn machine(reason: impl Into<String>) -> Self {
        Self::Machine(reason.into())
    }
}

/// The paths of the tools.
#[derive(Clone, Debug)]
pub struct Tools {
    ffmpeg: PathBuf,
    ffprobe: PathBuf,
    tether: Option<PathBuf>,
    progress: Option<PathBuf>,
    scratch: Option<PathBuf>,
}

impl Tools {
    /// Finds ffmpeg and ffprobe on the `PATH` and checks that they are new enough.
    pub fn find() -> Result<Self, Failure> {
        let tools = Self::locate()?;
        tools.version()?;
        Ok(tools)
    }

    /// Finds ffmpeg and ffprobe on the `PATH` without starting them.
    pub fn locate() -> Result<Self, Failure> {
        Ok(Self::at(on_path("ffmpeg")?, on_path("ffprobe")?))
    }

    /// Returns the tools with these paths without a check.
    pub fn at(ffmpeg: PathBuf, ffprobe: PathBuf) -> Self {
        Self {
            ffmpeg,
            ffprobe,
            tether: None,
            progress: None,
            scratch: None,
        }
    }

    /// The same tools, tied to this process through the `transcode` binary at this path.
    #[must_use]
    pub fn tethered(mut self, transcode: PathBuf) -> Self {
        self.tether = Some(transcode);
        self
    }

    /// The same tools, which write their progress to this file of the worker agent.
    #[must_use]
    pub fn reporting_to(mut self, file: Option<PathBuf>) -> Self {
        self.progress = file;
        self
    }

    /// The same tools, whose checks keep their temporary files in this directory.
    pub(crate) fn with_scratch(mut self, dir: &Path) -> Self {
        self.scratch = Some(dir.to_owned());
        self
    }

    /// Creates a temporary directory for a check.
    pub(crate) fn scratch(&self) -> Result<tempfile::TempDir, Failure> {
        match &self.scratch {
            Some(dir) => tempfile::tempdir_in(dir).map_err(cannot("create a directory in", dir)),
            None => scratch(),
        }
    }

    /// Reports progress that ffmpeg does not report itself.
    pub fn report(&self, done: usize, unit: &str) {
        if let Some(file) = &self.progress {
            // The work does not depend on it.
            let _best_effort = std::fs::write(file, format!("{done} {unit}\n"));
        }
    }

    /// The version as ffmpeg prints it, for example `5.1.9-0+deb12u1`.
    pub fn version(&self) -> Result<String, Failure> {
        let out = Command::new(&self.ffmpeg)
            .arg("-version")
            .stdin(Stdio::null())
            .output()
            .map_err(|e| script::explain(self.ffmpeg.as_os_str(), e))
            .map_err(|e| Failure::machine(format!("cannot run {}: {e}", self.ffmpeg.display())))?;
        let text = String::from_utf8_lossy(&out.stdout);
        let version = text
            .split_whitespace()
            .nth(2)
            .unwrap_or("unknown")
            .to_owned();
        match release(&version) {
            Some(found) if found < OLDEST => Err(Failure::machine(format!(
                "{} is version {version}; install {}.{} or newer",
                self.ffmpeg.display(),
                OLDEST.0,
                OLDEST.1
            ))),
            // A snapshot build has no version number. It is newer than the required release.
            _ => Ok(version),
        }
    }

    /// An ffmpeg command that never reads the terminal and prints only errors.
    pub fn ffmpeg(&self) -> Command {
        let mut command = self.command(&self.ffmpeg);
        command.args(["-hide_banner", "-nostdin", "-y", "-v", "error"]);
        if let Some(file) = &self.progress {
            command.arg("-progress").arg(file);
        }
        command
    }

    /// An ffprobe command that prints only errors and `key=value|key=value` lines.
    pub fn ffprobe(&self) -> Command {
        let mut command = self.command(&self.ffprobe);
        // Each error is printed with its level, so that they can be counted.
        command.args(["-hide_banner", "-v", "repeat+level+warning"]);
        command.args(["-of", "compact=p=0:nk=0"]);
        command
    }

    fn command(&self, program: &Path) -> Command {
        match &self.tether {
            Some(transcode) => tether::command(transcode.as_os_str(), program),
            None => Command::new(program),
        }
    }
}

fn on_path(name: &str) -> Result<PathBuf, Failure> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        // Absolute, because some commands run in another directory.
        .filter_map(|dir| std::path::absolute(dir.join(name)).ok())
        .find(|file| file.is_file())
        .ok_or_else(|| {
            Failure::machine(format!(
                "{name} is not installed; on Debian and Ubuntu: apt-get install ffmpeg"
            ))
        })
}

/// `(5, 1)` of `5.1.9-0+deb12u1` and of `n5.1`.
fn release(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version
        .trim_start_matches('n')
        .split(|c: char| !c.is_ascii_digit());
    let major = numbers.next()?.parse().ok()?;
    let minor = numbers.next().and_then(|n| n.parse().ok()).unwrap_or(0);
    Some((major, minor))
}

/// Returns the absolute path of a file. ffmpeg reads some relative names as URLs or options.
pub fn absolute(file: &Path) -> Result<PathBuf, Failure> {
    std::path::absolute(file).map_err(|e| Failure::machine(format!("{}: {e}", file.display())))
}

/// Creates a temporary directory.
pub fn scratch() -> Result<tempfile::TempDir, Failure> {
    tempfile::tempdir().map_err(cannot("create a directory in", &std::env::temp_dir()))
}

/// Returns a function that turns an error of the file system into a failure of this host.
pub fn cannot(what: &str, file: &Path) -> impl FnOnce(std::io::Error) -> Failure {
    move |error| Failure::machine(format!("cannot {what} {}: {error}", file.display()))
}

/// Calls two functions at the same time, and returns their results.
pub fn both<A: Send, B>(first: impl FnOnce() -> A + Send, second: impl FnOnce() -> B) -> (A, B) {
    std::thread::scope(|scope| {
        let first = scope.spawn(first);
        let second = second();
        match first.join() {
            Ok(first) => (first, second),
            Err(panic) => std::panic::resume_unwind(panic),
        }
    })
}

/// Runs to the end and ignores the standard output.
pub fn run(mut command: Command) -> Result<(), Failure> {
    command.stdout(Stdio::null());
    stream(command, |_| Ok(())).map(drop)
}

/// Runs and passes each line of standard output to `line`. Returns the errors that a successful run printed.
pub fn lines(mut command: Command, mut line: impl FnMut(&str)) -> Result<Errors, Failure> {
    command.stdout(Stdio::piped());
    stream(command, |out| {
        let mut reader = BufReader::new(out);
        let mut bytes = Vec::new();
        while reader.read_until(b'\n', &mut bytes)? > 0 {
            line(text(&bytes).trim_end());
            bytes.clear();
        }
        Ok(())
    })
}

/// Reads text in UTF-8, or else in Latin-1, as the tags of old files usually are.
pub fn text(bytes: &[u8]) -> Cow<'_, str> {
    let latin_1 = |_| bytes.iter().copied().map(char::from).collect();
    str::from_utf8(bytes).map_or_else(latin_1, Cow::Borrowed)
}

/// The column of the display time in the format `framecrc`.
pub const TIME: usize = 2;
/// The column of the checksum.
pub const CHECKSUM: usize = 5;

/// Returns a column of a line in the format `framecrc`, unless the line is a comment.
pub fn column(line: &str, at: usize) -> Option<&str> {
    let columns = (!line.starts_with('#')).then(|| line.split(','));
    Some(columns?.nth(at)?.trim())
}

/// Runs and passes standard output to `block`, `size` bytes at a time. A shorter rest is ignored.
pub fn blocks(command: Command, size: usize, block: impl FnMut(&[u8])) -> Result<(), Failure> {
    blocks_and_errors(command, size, block).map(drop)
}

/// Runs like [`blocks`], and returns the errors that a successful run printed.
pub(crate) fn blocks_and_errors(
    mut command: Command,
    size: usize,
    mut block: impl FnMut(&[u8]),
) -> Result<Errors, Failure> {
    command.stdout(Stdio::piped());
    stream(command, |out| {
        let mut reader = BufReader::with_capacity(1 << 16, out);
        let mut buffer = vec![0; size];
        loop {
            match reader.read_exact(&mut buffer) {
                Ok(()) => block(&buffer),
                Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    })
}

fn stream(
    command: Command,
    read: impl FnOnce(ChildStdout) -> std::io::Result<()>,
) -> Result<Errors, Failure> {
    let ended = drive(command, read)?;
    ended.check()?;
    Ok(ended.errors)
}

/// The errors that ffmpeg or ffprobe printed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Errors {
    /// The number of lines.
    pub count: usize,
    /// The first lines without repetitions. They contain the cause.
    pub first: Vec<String>,
    /// The number of packets of which a part did not arrive, for example after a disturbance of a broadcast.
    pub incomplete_packets: usize,
    /// Whether the last line belongs to a warning.
    is_in_warning: bool,
}

impl Errors {
    fn add(&mut self, line: &str) {
        // Only the first line of a message has its level.
        let is_error = ["[error] ", "[fatal] "].iter().any(|it| line.contains(it));
        self.is_in_warning = line.contains("[warning] ") || self.is_in_warning && !is_error;
        if self.is_in_warning {
            self.incomplete_packets += usize::from(line.contains("Packet corrupt"));
            return;
        }
        let text = without_address(line.trim()).replace("[error] ", "");
        let text: String = text.chars().take(STDERR_LINE_CHARS_MAX).collect();
        if text.is_empty() {
            return;
        }
        self.count += 1;
        if !self.first.contains(&text) && self.first.len() < STDERR_LINES_MAX {
            self.first.push(text);
        }
    }
}

struct Ended {
    program: OsString,
    status: ExitStatus,
    errors: Errors,
}

impl Ended {
    fn check(&self) -> Result<(), Failure> {
        use std::os::unix::process::ExitStatusExt as _;
        if self.status.success() {
            return Ok(());
        }
        let said = match self.errors.count {
            0 => "it printed no error".to_owned(),
            _ => self.errors.first.join("; "),
        };
        let name = Path::new(&self.program).file_name().unwrap_or_default();
        let name = name.to_string_lossy();
        if let Some(signal) = self.status.signal() {
            return Err(Failure::machine(format!(
                "{name} was ended by signal {signal}: {said}"
            )));
        }
        let code = self.status.code().unwrap_or(-1);
        let text = format!("{name} failed with code {code}: {said}");
        // Newer versions exit with the number of their error, and some formats and codecs refuse an input with -1 (EPERM).
        let is_interrupted = code == EXIT_INTERRUPTED && !said.contains("Operation not permitted");
        match is_interrupted || blames_machine(&said) {
            true => Err(Failure::Machine(text)),
            false => Err(Failure::Unreadable(text)),
        }
    }
}

/// Whether an error of ffmpeg concerns this host and not the input.
fn blames_machine(said: &str) -> bool {
    [
        "No space left on device",
        "No such file or directory",
        "File too large",
        "Cannot allocate memory",
        "Input/output error",
        "Permission denied",
        "Read-only file system",
        "Too many open files",
        "Disk quota exceeded",
        "Resource temporarily unavailable",
        "Stale file handle",
        "Stale NFS file handle",
        "Host is down",
        "is not connected",
        "timed out",
        "Unknown encoder",
        "No such filter",
        "Unrecognized option",
        // A signal arrived while ffmpeg opened its files, or several signals arrived.
        "Immediate exit requested",
        "system signals, hard exiting",
        "cannot start",
        "the parent process has ended",
    ]
    .iter()
    .any(|words| said.contains(words))
}

fn drive(
    mut command: Command,
    read: impl FnOnce(ChildStdout) -> std::io::Result<()>,
) -> Result<Ended, Failure> {
    let program = tether::program(&command).to_owned();
    command.stdin(Stdio::null()).stderr(Stdio::piped());
    let mut child = Reaped(command.spawn().map_err(|error| {
        Failure::machine(format!(
            "cannot run {}: {error}",
            Path::new(&program).display()
        ))
    })?);
    let errors = collect(child.0.stderr.take());
    let result = match child.0.stdout.take() {
        Some(out) => read(out),
        None => Ok(()),
    };
    let status = child.0.wait();
    let errors = errors.map_or_else(Errors::default, |thread| thread.join().unwrap_or_default());
    result.map_err(|e| Failure::machine(format!("cannot read from ffmpeg: {e}")))?;
    let status = status.map_err(|e| Failure::machine(format!("cannot wait for ffmpeg: {e}")))?;
    Ok(Ended {
        program,
        status,
        errors,
    })
}

fn collect(stderr: Option<impl Read + Send + 'static>) -> Option<JoinHandle<Errors>> {
    let stderr = stderr?;
    Some(std::thread::spawn(move || {
        let mut errors = Errors::default();
        let mut reader = BufReader::new(stderr);
        let mut line = Vec::new();
        while reader.read_until(b'\n', &mut line).is_ok_and(|n| n > 0) {
            errors.add(&String::from_utf8_lossy(&line));
            line.clear();
        }
        errors
    }))
}

/// `[h264] no frame!` of `[h264 @ 0x55e8fdb79740] no frame!`
fn without_address(line: &str) -> String {
    match (line.split_once(" @ 0x"), line.split_once("] ")) {
        (Some((name, _)), Some((prefix, text))) if name.len() < prefix.len() => {
            format!("{name}] {text}")
        }
        _ => line.to_owned(),
    }
}

/// Kills the child when it is dropped.
struct Reaped(Child);

impl Drop for Reaped {
    fn drop(&mut self) {
        if let Ok(None) = self.0.try_wait() {
            // This fails only if the child has just ended.
            let _gone = self.0.kill();
            let _reaped = self.0.wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_release_of_distribution_builds_and_of_snapshots() {
        assert_eq!(release("5.1.9-0+deb12u1"), Some((5, 1)));
        assert_eq!(release("n7.0"), Some((7, 0)));
        assert_eq!(release("8"), Some((8, 0)));
        assert_eq!(release("N-109542-g1bf1146297"), None);
    }

    #[test]
    fn an_error_does_not_contain_the_address_of_an_object() {
        let line = "[h264 @ 0x55e8fdb79740] no frame!";
        assert_eq!(without_address(line), "[h264] no frame!");
        let line = "x.mp4: no such file @ 0x1";
        assert_eq!(without_address(line), line);
    }

    #[test]
    fn an_interrupted_run_does_not_blame_the_input() {
        let blames_input = |script: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            matches!(run(command).unwrap_err(), Failure::Unreadable(_))
        };
        assert!(!blames_input("exit 255"));
        assert!(!blames_input("echo Immediate exit requested >&2; exit 1"));
        assert!(blames_input("echo Operation not permitted >&2; exit 255"));
        assert!(blames_input("exit 1"));
    }

    #[test]
    fn distinguishes_a_full_disk_from_invalid_input() {
        assert!(blames_machine(
            "av_interleaved_write_frame(): No space left on device"
        ));
        assert!(!blames_machine("Invalid data found when processing input"));
    }
}
