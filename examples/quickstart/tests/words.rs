//! Proves that the program in the README of `quorate-runner` works as that page says, and supervises its own commands.
#![allow(clippy::unwrap_used, reason = "tests")]

use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const README: &str = include_str!("../../../runner/README.md");

fn block(opening: &str) -> &'static str {
    let (_, rest) = README.split_once(opening).unwrap();
    rest.split_once("```").unwrap().0
}

/// A directory with the files of the README, and with the program, which has no `quorate-exec` next to it.
struct Project(tempfile::TempDir);

impl Project {
    fn new() -> Self {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        // A copy could still be open for writing in a process that another test is starting.
        fs::hard_link(env!("CARGO_BIN_EXE_words"), dir.path().join("words")).unwrap();
        let mut setup = Command::new("sh");
        setup
            .args(["-ec", block("```sh setup\n")])
            .current_dir(dir.path());
        assert!(setup.status().unwrap().success());
        Self(dir)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn command(&self) -> Command {
        let mut command = Command::new(self.path("words"));
        command.current_dir(self.0.path());
        command
    }

    /// Returns the last line of a successful run.
    fn run(&self) -> String {
        let output = self.command().output().unwrap();
        assert!(
            output.status.success() && output.stderr.is_empty(),
            "{output:?}"
        );
        let text = String::from_utf8(output.stdout).unwrap();
        text.lines().last().unwrap().to_owned()
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name))
            .unwrap()
            .trim()
            .to_owned()
    }
}

fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < Duration::from_secs(60), "{what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn is_running(pid: &str) -> bool {
    let status = fs::read_to_string(Path::new("/proc").join(pid).join("status"));
    status.is_ok_and(|status| !status.contains("(zombie)"))
}

#[test]
fn the_readme_has_the_tested_program() {
    assert!(include_str!("../src/words.rs").ends_with(block("```rust,no_run\n")));
}

#[test]
fn a_second_run_repeats_only_the_changed_input() {
    let project = Project::new();
    assert_eq!(project.run(), "2 executed, 0 cached");
    assert_eq!(
        [project.read("out/a.count"), project.read("out/b.count")],
        ["2", "1"]
    );
    fs::write(project.path("in/b.txt"), "three four five").unwrap();
    assert_eq!(project.run(), "1 executed, 1 cached");
    assert_eq!(
        [project.read("out/a.count"), project.read("out/b.count")],
        ["2", "3"]
    );
}

/// The threads of `#[tokio::main]` exist before `init`. If one of them accepted the signal, the supervisor would end, and nothing
/// would end the command after the program is killed.
#[test]
#[cfg(target_os = "linux")]
fn a_supervisor_with_a_runtime_ignores_signals_and_ends_its_command() {
    let project = Project::new();
    fs::remove_file(project.path("in/b.txt")).unwrap();
    let notes = project.path("notes");
    let script = format!(
        "[ -e {notes} ] || {{ echo $$ $PPID $(grep SigBlk /proc/self/status) > {notes}; exec sleep 100; }}; wc",
        notes = notes.display()
    );
    fs::write(
        project.path("words.toml"),
        project.read("words.toml").replace("wc", &script),
    )
    .unwrap();

    let mut program = project.command().stdout(Stdio::null()).spawn().unwrap();
    wait_until("the command starts", || {
        fs::read(&notes).is_ok_and(|text| text.ends_with(b"\n"))
    });
    let notes = project.read("notes");
    let [command, supervisor, _, blocked] = notes.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{notes}");
    };
    let supervisor = Pid::from_raw(supervisor.parse().unwrap()).unwrap();
    // The supervisor blocks its signals just after it has started the command.
    let status =
        || fs::read_to_string(format!("/proc/{}/status", supervisor.as_raw_nonzero())).unwrap();
    wait_until("the supervisor blocks signals", || {
        status().contains("SigBlk:\tffff")
    });
    kill_process(supervisor, Signal::USR1).unwrap();
    program.kill().unwrap();
    program.wait().unwrap();

    wait_until("the command ends", || !is_running(command));
    assert_eq!(
        blocked, "0000000000000000",
        "the command has blocked signals"
    );
    assert_eq!(project.run(), "1 executed, 0 cached");
}
