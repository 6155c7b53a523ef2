//! Tests runs with `--local`, without any other process.

use super::{stage, with};
use crate::chain::wait;
use crate::support::{quorate, until};
use quorate_harness::{clean_command, temp_dir};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use tempfile::TempDir;

/// A directory with the pipeline `p.yaml`.
pub(super) struct Project(TempDir);

/// A command that is killed if the test fails.
pub(super) struct Running(Option<Child>);

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take() {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}

impl Running {
    fn pid(&self) -> Pid {
        Pid::from_child(self.0.as_ref().unwrap())
    }

    pub(super) fn wait(mut self) -> i32 {
        wait(self.0.take().unwrap())
    }
}

impl Project {
    pub(super) fn new(stages: &[Value]) -> Self {
        let project = Self(temp_dir(None, "quorate local%").unwrap());
        project.define(stages);
        project
    }

    pub(super) fn define(&self, stages: &[Value]) {
        self.write("p.yaml", &json!({"stages": stages}).to_string());
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        std::fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        std::fs::write(self.path(name), text).unwrap();
    }

    pub(super) fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// Starts `quorate` with the words of `line`. Its output goes to `LOG.out` and `LOG.err`.
    pub(super) fn start(&self, log: &str, line: &str) -> Running {
        let file = |end| std::fs::File::create(self.path(&format!("{log}.{end}"))).unwrap();
        let mut command = clean_command(&quorate());
        command
            .args(line.split(' '))
            .current_dir(self.path(""))
            .env("DIR", self.path(""))
            .stdin(Stdio::null())
            .stdout(file("out"))
            .stderr(file("err"));
        Running(Some(command.spawn().unwrap()))
    }

    /// Runs a command that must end with this exit code, and returns its stdout and stderr.
    #[track_caller]
    pub(super) fn ends(&self, code: i32, line: &str) -> (String, String) {
        let found = self.start("last", line).wait();
        assert_eq!(found, code, "{line}: {}", self.read("last.err"));
        (self.read("last.out"), self.read("last.err"))
    }
}

/// Returns the arguments of the command in a message that begins with `quorate START`.
#[track_caller]
pub(super) fn hint<'a>(message: &'a str, start: &str) -> &'a str {
    let mut commands = message
        .split('`')
        .filter_map(|it| it.strip_prefix("quorate "));
    let found = commands.find(|it| it.starts_with(start));
    found.unwrap_or_else(|| panic!("no hint with {start}: {message}"))
}

/// Whether a process has a socket of TCP or UDP.
fn has_port(pid: Pid) -> bool {
    let process = format!("/proc/{}", pid.as_raw_nonzero());
    let table = |name| std::fs::read_to_string(format!("{process}/net/{name}")).unwrap_or_default();
    let tables = ["tcp", "tcp6", "udp", "udp6"].map(table).concat();
    let inodes = tables.lines().filter_map(|it| it.split_whitespace().nth(9));
    let sockets = Vec::from_iter(inodes.map(|it| PathBuf::from(format!("socket:[{it}]"))));
    let files = std::fs::read_dir(format!("{process}/fd")).unwrap();
    let mut targets = files.filter_map(|file| file.ok()?.path().read_link().ok());
    targets.any(|target| sockets.contains(&target))
}

/// Item 2 hangs until the file `go` exists.
fn hanging() -> Value {
    let script = r#"echo $n >> "$DIR/ran"; test $n != 2 || test -e "$DIR/go" || sleep 600; echo $n > "$result""#;
    with(
        stage("a", "map", &[], script),
        "job",
        json!({"max_attempts": 1}),
    )
}

const RUN: &str = "pipeline run p.yaml 1 2 3 --local --slots 1 --env DIR";

#[test]
fn the_same_command_continues_after_ctrl_c_and_after_a_kill() {
    let project = Project::new(&[hanging()]);
    let first = project.start("first", RUN);
    until("item 2 runs", || project.read("ran") == "1\n2\n");
    assert!(!has_port(first.pid()));
    for second in [RUN, "pipeline retry p --local"] {
        let (_, error) = project.ends(75, second);
        let pid = first.pid().as_raw_nonzero();
        let expected = format!(".quorate is in use by another process (pid {pid})");
        assert!(error.contains(&expected), "{error}");
    }
    kill_process(first.pid(), Signal::INT).unwrap();
    assert_eq!(first.wait(), 75, "{}", project.read("first.err"));
    hint(&project.read("first.err"), "pipeline cancel");

    let second = project.start("second", RUN);
    until("item 2 runs again", || {
        project.read("ran").matches('2').count() == 2
    });
    drop(second);
    let (jobs, _) = project.ends(0, "jobs list p--a --state leased --local -o json");
    let jobs: Value = serde_json::from_str(&jobs).unwrap();
    assert_eq!(jobs["items"], json!([]), "the old lease has ended");

    project.write("go", "");
    project.ends(0, RUN);
    let (runs, _) = project.ends(0, "pipeline runs p --local");
    assert_eq!(runs.lines().count(), 2, "{runs}");
    let (results, _) = project.ends(0, "pipeline results p --lines --local");
    assert_eq!(results, "1\n2\n3\n");
    project.ends(0, RUN);
    let ran = project.read("ran");
    assert_eq!(['1', '2', '3'].map(|n| ran.matches(n).count()), [1, 3, 1]);
}

#[test]
fn a_log_shows_the_run_and_its_progress_and_a_killed_run_with_a_key_must_be_cancelled() {
    let project = Project::new(&[hanging()]);
    let first = project.start("first", &format!("{RUN} --key monday"));
    until("the progress is logged", || {
        project.read("first.err").contains("of p: running, a 1/3")
    });
    drop(first);
    let log = project.read("first.err");
    let id = log.split(' ').next().unwrap();

    project.define(&[stage("b", "map", &[], "true")]);
    let other = "pipeline run p.yaml 4 --local";
    let (_, error) = project.ends(1, other);
    let cancel = hint(&error, "pipeline cancel");
    assert_eq!(cancel, format!("pipeline cancel p {id} --local"));
    let (shown, _) = project.ends(0, "pipeline get p --local");
    assert!(shown.contains(id), "a refused run hides it: {shown}");
    project.ends(0, cancel);
    // The killed worker has listed another command for this stage.
    project.define(&[stage("a", "map", &[], "true")]);
    project.ends(0, other);
}

#[test]
fn a_held_run_exits_with_hints_that_work() {
    let check = r#"if grep -q bad "$WORK_INPUT_DIR"/* && ! test -e "$DIR/ok-$(ls "$WORK_INPUT_DIR")"; then echo "no header" >&2; exit 65; fi
        cp "$WORK_INPUT_DIR"/* "$out""#;
    let project = Project::new(&[
        stage("copy", "map", &[], r#"cp "$WORK_INPUT_DIR"/* "$out""#),
        stage("check", "map", &["copy"], check),
    ]);
    for (name, text) in [("a", "bad a"), ("b", "good"), ("c", "bad c")] {
        project.write(&format!("in/{name}"), text);
    }
    let run = "pipeline run p.yaml in/* --local --env DIR --to out";
    let (_, error) = project.ends(1, run);
    assert!(error.contains("for in/c of stage check is dead"), "{error}");
    assert!(error.contains("no header"), "{error}");
    assert_eq!(project.read("out/b"), "good");

    let (job, _) = project.ends(0, hint(&error, "jobs get"));
    let (skipped, kept) = if job.contains("in/a") {
        ("a", "c")
    } else {
        ("c", "a")
    };
    project.ends(0, hint(&error, "jobs skip"));
    project.write(&format!("ok-{kept}"), "");
    project.ends(0, "pipeline retry p --local");
    project.ends(0, run);
    assert_eq!(project.read("out/b"), "good");
    assert_eq!(project.read(&format!("out/{kept}")), format!("bad {kept}"));
    assert!(!project.path(&format!("out/{skipped}")).exists());
    let (why, _) = project.ends(0, "why p --local");
    assert!(why.contains("0 unfinished runs"), "{why}");
}

#[test]
fn commands_that_cannot_work_locally_are_refused() {
    let project = Project::new(&[json!({"name": "a", "queue": "q"})]);
    for (code, line, reason) in [
        (78, "pipeline results p --local", "has no local runs"),
        (78, "pipeline run p.yaml 1 --local", "set command or http"),
        (2, "pipeline run p 1 --local", "pass the file"),
        (2, "pipeline run p.yaml 1 --slots 2", "--local"),
        (2, "pipeline run p.yaml 1 --exit-when-held", "--watch"),
        (2, "pipeline get p --local --blobs file:///b", "--blobs"),
        (2, "pipeline watch p --local", "repeat that command"),
    ] {
        let (_, error) = project.ends(code, line);
        assert!(error.contains(reason), "{line}: {error}");
    }
    assert!(!project.path(".quorate").exists());
    project.define(&[json!({"name": "a", "command": ["no-such-program"]})]);
    let (_, error) = project.ends(78, "pipeline run p.yaml 1 --local");
    assert!(error.contains("no-such-program"), "{error}");
}

#[test]
fn after_a_correction_resume_runs_only_two_jobs_and_the_results_have_their_names() {
    let stages = |check: &str| {
        let logged = |name, from: &[&str], script: &str| {
            let script = format!(r#"echo {name} >> "$DIR/jobs"; cd "$WORK_INPUT_DIR"; {script}"#);
            stage(name, "map", from, &script)
        };
        [
            logged("clean", &[], r#"cp * "$out""#),
            logged("check", &["clean"], &format!(r#"{check}; cp * "$out""#)),
            logged("pack", &["check"], r#"f=$(ls); cp $f "$out/$f.gz""#),
        ]
    };
    let project = Project::new(&stages("grep -vq 2026/day-0421 * || exit 65"));
    let names = ["2025/day-0421", "2026/day-0420", "2026/day-0421"];
    for name in names {
        project.write(&format!("in/{name}.csv"), name);
    }
    let run = "pipeline run p.yaml in/**/*.csv --local --env DIR --to out --keep-paths";
    let (_, error) = project.ends(1, run);
    let dead = "for in/2026/day-0421.csv of stage check is dead";
    assert!(error.contains(dead), "{error}");

    project.define(&stages("true"));
    project.write("jobs", "");
    project.ends(0, &format!("{run} --resume"));
    assert_eq!(project.read("jobs"), "check\npack\n");
    for name in names {
        assert_eq!(project.read(&format!("out/{name}.csv.gz")), name);
    }
    let (_, error) = project.ends(2, &format!("{run} --from chek"));
    assert!(error.contains("choose from clean, check, pack"), "{error}");
}

#[test]
fn a_file_in_the_place_of_the_results_is_reported_with_advice() {
    let project = Project::new(&[stage("a", "map", &[], "true")]);
    project.write("taken", "kept");
    let (_, error) = project.ends(78, "pipeline run p.yaml 1 --local --to taken");
    assert!(error.contains("name a writable directory"), "{error}");
    assert_eq!(project.read("taken"), "kept");
}
