//! Continues the local pipelines of the releases with the real binary. No finished job may run again.
//!
//! Each test works in a copy that is like a fresh clone: it has another path, other inodes and other times, and no empty directory.

use super::{CORPUS, assert_contains, clock_at, command_with_recorded_keys, copy};
use crate::support::{expect_exit, text};
use serde_json::{Value, json};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const DAY_MS: u64 = 86_400_000;

/// A copy of a recorded directory with pipelines and their `.quorate/`.
struct Project {
    home: TempDir,
    /// The commands of the recording, and what the release did for them.
    recorded: Value,
    /// The variable that sets the clock of the commands. Without it, they have the real one.
    clock: Option<(&'static str, String)>,
}

/// What a command has done.
struct Effects {
    /// The sorted calls of its jobs.
    calls: Value,
    stderr: String,
}

impl Project {
    fn copy(path: &str) -> Self {
        let source = Path::new(CORPUS).join(path);
        let recorded = fs::read(source.with_extension("json")).unwrap();
        let project = Self {
            home: tempfile::tempdir().unwrap(),
            recorded: serde_json::from_slice(&recorded).unwrap(),
            clock: None,
        };
        copy(&source, &project.path(""));
        // A worker refuses a directory that others can write to, and git does not keep the mode.
        let private = Permissions::from_mode(0o700);
        fs::set_permissions(project.path(".quorate/work"), private).unwrap();
        project
    }

    /// Returns the project of edition 2, whose commands run this many days after the recording.
    fn of_edition_2(days: u64) -> Self {
        let mut project = Self::copy("0.1.2/edition-2");
        let recorded_ms = project.recorded["time_ms"].as_u64().unwrap();
        project.clock = Some(clock_at(recorded_ms + days * DAY_MS));
        project
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join("another place").join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    fn command(&self, args: &[&str]) -> std::process::Command {
        let mut command = command_with_recorded_keys(self.home.path(), args);
        command.current_dir(self.path("")).envs(self.clock.clone());
        // The pipeline of 0.1.1 finds the file of its calls in this variable.
        command.env("CALLS", self.home.path().join("calls"));
        command
    }

    /// Runs the command of a recorded step with additional arguments, and checks its exit code.
    fn run(&self, code: i32, step: &Value, additional: &[&str]) -> Effects {
        let calls = self.home.path().join("calls");
        fs::write(&calls, "").unwrap();
        let arguments = step["arguments"].as_array().unwrap();
        let mut command = self.command(&[]);
        command.args(arguments.iter().map(|word| word.as_str().unwrap()));
        command.args(additional);
        let output = expect_exit(code, command);

        let calls = fs::read_to_string(calls).unwrap();
        let mut calls: Vec<&str> = calls.lines().collect();
        calls.sort_unstable();
        Effects {
            calls: json!(calls),
            stderr: text(&output.stderr),
        }
    }

    fn assert_has_files(&self, step: &Value) {
        for (name, content) in step["files"].as_object().unwrap() {
            assert_eq!(self.read(name), content.as_str().unwrap(), "{name}");
        }
    }

    /// Repeats the command of the killed run, which must have the effects that it had with the release. Returns the run.
    ///
    /// The run was killed with a completed, a dead, a running and a waiting job in its second stage.
    fn continue_run(&self, step: &Value) -> Value {
        let effects = self.run(0, step, &[]);
        assert_eq!(effects.calls, step["calls"], "{}", effects.stderr);
        self.assert_has_files(step);
        let get = self.command(&["pipeline", "get", "words", "--local", "-o", "json"]);
        serde_json::from_slice(&expect_exit(0, get).stdout).unwrap()
    }
}

impl Effects {
    #[track_caller]
    fn assert_reports(&self, line: &str) {
        assert!(self.stderr.contains(line), "{}", self.stderr);
    }
}

#[test]
fn a_run_of_0_1_1_continues() {
    let project = Project::copy("0.1.1/local");
    let mut run = project.continue_run(&project.recorded);
    // The key gains a hash of `--env`, so that a command with other values does not get these results.
    let (key, _) = run["key"].as_str().unwrap().split_once("-env").unwrap();
    run["key"] = json!(key);
    assert_contains(&run, &project.recorded["run"], "run");
}

#[test]
fn a_run_of_0_1_2_without_an_edition_continues() {
    let project = Project::copy("0.1.2/local");
    let run = project.continue_run(&project.recorded);
    assert_contains(&run, &project.recorded["run"], "run");
}

/// After ten years, the cache has expired, but the run still has the results of its own jobs.
#[test]
fn a_run_of_edition_2_continues_at_any_time() {
    for days in [0, 3_650] {
        let project = Project::of_edition_2(days);
        let words = &project.recorded["words"];
        let run = project.continue_run(words);
        assert_contains(&run, &words["run"], "run");
    }
}

#[test]
fn a_run_that_replaces_the_killed_one_takes_its_completed_job_from_the_cache() {
    let project = Project::of_edition_2(0);
    let changed = project.read("words.toml").replace("echo all", "echo new");
    fs::write(project.path("words.toml"), changed).unwrap();

    let effects = project.run(0, &project.recorded["words"], &[]);
    // The first stage has no cache.
    let calls = ["dead", "interrupted", "new", "split", "split", "waiting"];
    assert_eq!(effects.calls, json!(calls));
    project.assert_has_files(&project.recorded["words"]);
}

/// After 29 days, the completed run and its jobs are gone, and only the cache has their results.
#[test]
fn the_cache_has_each_result_until_its_retention_ends() {
    let project = Project::of_edition_2(29);
    let texts = &project.recorded["texts"];
    let effects = project.run(0, texts, &[]);
    assert_eq!(effects.calls, json!([]));
    effects.assert_reports("out: 0 files written, 6 unchanged\n");

    fs::remove_dir_all(project.path("out")).unwrap();
    assert_eq!(project.run(0, texts, &[]).calls, json!([]));
    project.assert_has_files(texts);
}

/// Only the record allows a command to replace or remove a file. It does not expire with the cache.
#[test]
fn the_record_of_the_results_tells_own_files_from_edited_ones_after_ten_years() {
    let project = Project::of_edition_2(3_650);
    fs::write(project.path("data/prefix.txt"), "Hello\n").unwrap();
    fs::write(project.path("out/words/two.txt"), "edited\n").unwrap();
    fs::remove_dir_all(project.path("in/texts/old")).unwrap();

    let effects = project.run(1, &project.recorded["texts"], &["--prune"]);
    effects.assert_reports("out: 2 files written, 1 unchanged, 2 removed, 1 blocked\n");
    assert_eq!(project.read("out/words/one.txt"), "Hello ONE!\n");
    assert_eq!(project.read("out/words/two.txt"), "edited\n");
    assert!(!project.path("out/old").exists());
}
