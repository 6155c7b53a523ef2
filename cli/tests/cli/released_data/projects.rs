//! Continues the local pipelines of the releases with the real binary. No finished job may run again.
//!
//! Each test works in a copy that is like a fresh clone: it has another path, other inodes and other times, and no empty directory.

use super::{CORPUS, assert_contains, clock_at, command_with_recorded_keys, copy};
use crate::support::{expect_exit, text};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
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
    fn copy(release: &str, name: &str) -> Self {
        let source = Path::new(CORPUS).join(release).join(name);
        let recorded = fs::read(source.with_extension("json")).unwrap();
        let project = Self {
            home: tempfile::tempdir().unwrap(),
            recorded: serde_json::from_slice(&recorded).unwrap(),
            clock: None,
        };
        copy(&source, &project.path(""));
        project
    }

    /// Lets the commands run this many days after the recording.
    fn after_days(mut self, days: u64) -> Self {
        let recorded_ms = self.recorded["time_ms"].as_u64().unwrap();
        self.clock = Some(clock_at(recorded_ms + days * DAY_MS));
        self
    }

    /// Returns the project of edition 2 of each release that has one.
    fn of_edition_2(days: u64) -> impl Iterator<Item = Self> {
        let releases = ["0.1.2", "0.1.3"].into_iter();
        releases.map(move |release| Self::copy(release, "edition-2").after_days(days))
    }

    /// Returns the project whose results exceed its cache. Its inputs get their recorded time, because a stage has `keep_times`.
    fn with_small_cache() -> Self {
        let project = Self::copy("0.1.3", "small-cache").after_days(0);
        let seconds = project.recorded["input_time"].as_u64().unwrap();
        let time = UNIX_EPOCH + Duration::from_secs(seconds);
        for input in fs::read_dir(project.path("in")).unwrap() {
            let file = File::open(input.unwrap().path()).unwrap();
            file.set_modified(time).unwrap();
        }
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

    /// Repeats the command of the killed run, which must complete that run with the jobs and files that the release needed.
    ///
    /// The runs of `words` were killed with a completed, a dead, a running and a waiting job in their second stage.
    fn continue_run(&self, step: &Value, pipeline: &str) {
        let effects = self.run(0, step, &[]);
        assert_eq!(effects.calls, step["calls"], "{}", effects.stderr);
        self.assert_has_files(step);
        let get = self.command(&["pipeline", "get", pipeline, "--local", "-o", "json"]);
        let run = serde_json::from_slice(&expect_exit(0, get).stdout).unwrap();
        assert_contains(&run, &step["run"], "run");
    }
}

impl Effects {
    #[track_caller]
    fn assert_reports(&self, line: &str) {
        assert!(self.stderr.contains(line), "{}", self.stderr);
    }
}

#[test]
fn a_run_of_edition_1_continues() {
    for release in ["0.1.1", "0.1.2", "0.1.3"] {
        let project = Project::copy(release, "local");
        let mut step = project.recorded.clone();
        // The release has put the index before the name of this result.
        step["files"] = json!({"out/words": step["files"]["out/000000-words"]});
        project.continue_run(&step, "words");
    }
}

/// After ten years, the cache has expired, but the run still has the results of its own jobs.
#[test]
fn a_run_of_edition_2_continues_at_any_time() {
    for days in [0, 3_650] {
        for project in Project::of_edition_2(days) {
            project.continue_run(&project.recorded["words"], "words");
        }
    }
}

#[test]
fn a_run_that_replaces_the_killed_one_takes_its_completed_job_from_the_cache() {
    for project in Project::of_edition_2(0) {
        let changed = project.read("words.toml").replace("echo all", "echo new");
        fs::write(project.path("words.toml"), changed).unwrap();

        let effects = project.run(0, &project.recorded["words"], &[]);
        // The first stage has no cache.
        let calls = ["dead", "interrupted", "new", "split", "split", "waiting"];
        assert_eq!(effects.calls, json!(calls));
        project.assert_has_files(&project.recorded["words"]);
    }
}

/// After 29 days, the completed run and its jobs are gone, and only the cache has their results.
#[test]
fn the_cache_has_each_result_until_its_retention_ends() {
    for project in Project::of_edition_2(29) {
        let texts = &project.recorded["texts"];
        let effects = project.run(0, texts, &[]);
        assert_eq!(effects.calls, json!([]));
        effects.assert_reports("out: 0 files written, 6 unchanged\n");

        fs::remove_dir_all(project.path("out")).unwrap();
        assert_eq!(project.run(0, texts, &[]).calls, json!([]));
        project.assert_has_files(texts);
    }
}

/// Only the record allows a command to replace or remove a file. It does not expire with the cache.
#[test]
fn the_record_of_the_results_tells_own_files_from_edited_ones_after_ten_years() {
    for project in Project::of_edition_2(3_650) {
        fs::write(project.path("data/prefix.txt"), "Hello\n").unwrap();
        fs::write(project.path("out/words/two.txt"), "edited\n").unwrap();
        fs::remove_dir_all(project.path("in/texts/old")).unwrap();

        let effects = project.run(1, &project.recorded["texts"], &["--prune"]);
        effects.assert_reports("out: 2 files written, 1 unchanged, 2 removed, 1 blocked\n");
        assert_eq!(project.read("out/words/one.txt"), "Hello ONE!\n");
        assert_eq!(project.read("out/words/two.txt"), "edited\n");
        assert!(!project.path("out/old").exists());
    }
}

/// The killed run has two inputs whose results are only in the directory of `--to`.
#[test]
fn a_run_whose_results_exceed_the_cache_continues() {
    let project = Project::with_small_cache();
    let dates = &project.recorded["dates"];
    project.continue_run(dates, "dates");
    assert_eq!(project.run(0, dates, &[]).calls, json!([]));
}

/// The record of 0.1.3 lacks the variables of a result, so only `--prune` removes one.
#[test]
fn a_recorded_result_with_a_former_name_stays_until_it_is_pruned() {
    let project = Project::with_small_cache();
    let renamed = project.read("dates.toml").replace("STEM.$", "STEM.new.$");
    fs::write(project.path("dates.toml"), renamed).unwrap();

    let dates = &project.recorded["dates"];
    let effects = project.run(0, dates, &[]);
    effects.assert_reports("out: 3 files written, 2 old and kept\n");
    assert_eq!(project.read("out/one.new.txt"), "ONE 2015-06-01\n");
    let effects = project.run(0, dates, &["--prune"]);
    effects.assert_reports("3 unchanged, 2 removed\n");
    assert!(!project.path("out/one.txt").exists());
}
