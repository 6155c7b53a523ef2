//! Tests what a user learns about a failed job: the report of a run, `jobs log`, `pipeline shell` and `--keep-going`.

use super::local::{Project, hint};
use super::{Bench, stage, with};
use crate::support::{Dev, quorate, until};
use quorate_harness::clean_command;
use serde_json::{Value, json};
use std::io::Write as _;
use std::process::{Command, Stdio};

/// Fails as its input says. The cause is not in the last line.
const THUMB: &str = r#"
case $(cat "$WORK_INPUT") in
  typo) seq 2000 >&2; printf '\033[31mno such encoder\033[0m\nconversion failed\n' >&2; exit 1;;
  broken) echo "cannot read $WORK_INPUT" >&2; exit 65;;
  slow) sleep 600;;
esac
echo "made $WORK_INPUT_STEM"; cp "$WORK_INPUT" "$WORK_OUTPUT_DIR/"
"#;

/// A map and a join, with the default attempts.
const PIPELINE: &str = r#"
[[stages]]
name = "thumb"
publish = true
params = { size = "1" }
shell = "sh thumb.sh"

[[stages]]
name = "index"
kind = "join"
from = ["thumb"]
shell = 'test -z "${FAIL:-}" || exit 65; ls "$WORK_INPUT_DIR" > "$WORK_OUTPUT_DIR/index"'
"#;

const RUN: &str = "pipeline run p.toml in/* --local --to out";

fn photos(contents: &[&str]) -> Project {
    let project = Project::new(&[]);
    project.write("p.toml", PIPELINE);
    project.write("thumb.sh", THUMB);
    for (number, content) in contents.iter().enumerate() {
        project.write(&format!("in/{number}.jpg"), content);
    }
    project
}

/// Runs `pipeline shell` with a script as its stdin, and returns its exit code and its stdout.
fn shell(mut command: Command, script: &str) -> (Option<i32>, String) {
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    command.stderr(Stdio::null());
    let mut child = command.spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(script.as_bytes()).unwrap();
    drop(stdin);
    let output = child.wait_with_output().unwrap();
    (output.status.code(), crate::support::text(&output.stdout))
}

fn local_shell(project: &Project, line: &str, script: &str) -> (Option<i32>, String) {
    let mut command = clean_command(&quorate());
    command.args(line.split(' ')).current_dir(project.path(""));
    command
        .env("QUORATE", quorate())
        .env("PROJECT", project.path(""));
    shell(command, script)
}

fn jobs(project: &Project, queue: &str) -> Vec<Value> {
    let (list, _) = project.ends(0, &format!("jobs list {queue} --local -o json"));
    let list: Value = serde_json::from_str(&list).unwrap();
    list["items"].as_array().unwrap().clone()
}

#[test]
fn a_first_failure_is_shown_once_and_can_be_examined_during_the_run() {
    let project = photos(&["typo", "typo", "typo", "broken", "good", "slow"]);
    let running = project.start("run", &format!("{RUN} --slots 1 --param size=7"));
    until("the equal failures are counted", || {
        project
            .read("run.err")
            .contains("3 jobs failed in the same way")
    });
    let said = project.read("run.err");
    assert!(
        said.contains("for in/0.jpg of stage thumb failed"),
        "{said}"
    );
    assert_eq!(said.matches("  | no such encoder\n").count(), 1, "{said}");
    assert_eq!(said.matches("  | cannot read /").count(), 1, "{said}");
    assert!(!said.contains('\x1b') && !said.contains("| 1900"), "{said}");

    let (_, report) = said.split_once("for in/0.jpg").unwrap();
    let (log, _) = project.ends(0, hint(report, "jobs log"));
    assert!(log.starts_with("1\n2\n") && log.ends_with("conversion failed\n"));
    let listed = jobs(&project, "p--thumb");
    let good = listed[4]["id"].as_str().unwrap();
    until("the last job has ended", || {
        project
            .ends(0, &format!("jobs get {good} --local"))
            .0
            .contains("completed")
    });
    let (log, _) = project.ends(0, &format!("jobs log {good} --local"));
    assert_eq!(log, "made 4\n");
    project.ends(1, &format!("jobs log {good} --attempt 2 --local"));
    for reading in ["pipeline get p", "pipeline runs p", "why p"] {
        project.ends(0, &format!("{reading} --local"));
    }
    for changing in ["pipeline clean", "blobs gc", "pipeline results p --to out"] {
        project.ends(75, &format!("{changing} --local"));
    }

    let line = format!("{} --env EXTRA=x", hint(report, "pipeline shell"));
    let script = r#"echo $WORK_INPUT_STEM $WORK_PARAM_SIZE $EXTRA $PROJECT; eval "$WORK_COMMAND" 2>/dev/null"#;
    let ended = local_shell(&project, &line, script);
    assert_eq!(ended, (Some(1), "0 7 x\n".to_owned()));

    // The socket of a killed run stays.
    drop(running);
    assert!(project.path(".quorate/socket").exists());
    assert_eq!(jobs(&project, "p--thumb").len(), 6);
}

#[test]
fn a_shell_has_the_current_script_records_nothing_and_blocks_no_run() {
    let project = photos(&["broken", "good"]);
    let (_, said) = project.ends(1, RUN);
    assert!(said.contains("--keep-going") && said.contains("--exclude PATTERN"));
    let before = jobs(&project, "p--thumb");

    project.write("thumb.sh", r#"cat "$WORK_INPUT""#);
    let line = format!(
        "{} --env QUORATE --env PROJECT",
        hint(&said, "pipeline shell")
    );
    let script = r#"(cd "$PROJECT" && "$QUORATE" blobs gc --local >&2) && eval "$WORK_COMMAND""#;
    let ended = local_shell(&project, &line, script);
    assert_eq!(ended, (Some(0), "broken".to_owned()));
    assert_eq!(
        jobs(&project, "p--thumb")[0]["attempts"],
        before[0]["attempts"]
    );
    assert_eq!(
        project.path(".quorate/shell").read_dir().unwrap().count(),
        0
    );

    let (_, said) = project.ends(1, &format!("{RUN} --env FAIL=1"));
    let script = r#"ls "$WORK_INPUT_DIR"; wc -l < "$WORK_MANIFEST_FILE" | tr -d ' '"#;
    let (code, listed) = local_shell(&project, hint(&said, "pipeline shell"), script);
    assert_eq!((code, listed.lines().last()), (Some(0), Some("2")));
}

#[test]
fn keep_going_builds_the_index_and_names_the_dead_jobs() {
    let mut contents = vec!["broken"; 12];
    contents.push("good");
    let project = photos(&contents);
    let run = format!("{RUN} --keep-going");
    let (_, said) = project.ends(1, &run);
    assert_eq!(project.read("out/index"), "000000-12.jpg\n");
    let (_, list) = said.split_once("completed without 12 dead jobs").unwrap();
    assert_eq!(list.matches("cannot read").count(), 1, "{said}");
    assert_eq!(list.matches(" for in/").count(), 12, "{said}");
    assert!(
        project
            .ends(0, hint(list, "jobs log"))
            .0
            .contains("cannot read")
    );

    project.write("thumb.sh", r#"cp "$WORK_INPUT" "$WORK_OUTPUT_DIR/""#);
    project.ends(0, &run);
    assert_eq!(project.read("out/index").lines().count(), 13);
}

#[test]
fn on_a_cluster_a_run_keeps_going_and_its_dead_job_can_be_examined() {
    let script = r#"test $n != 2 || { seq 2000; exit 1; }; echo $n > $result"#;
    let check = with(
        stage("check", "map", &[], script),
        "job",
        json!({"max_attempts": 1}),
    );
    let count = stage(
        "count",
        "join",
        &["check"],
        r#"wc -l < "$WORK_ITEM_FILE" > $result"#,
    );
    let bench = Bench::new(Dev::start(), &[check, count]);
    let _worker = bench.work(&[]);
    let run = [
        "pipeline",
        "run",
        "p.yaml",
        "1",
        "2",
        "3",
        "--watch",
        "--keep-going",
    ];
    let (_, said) = bench.ends(1, &run);
    assert!(
        said.contains("  | 2000\n") && said.contains("without 1 dead job"),
        "{said}"
    );
    assert_eq!(bench.results(), ["2"]);

    let log: Vec<&str> = hint(&said, "jobs log").split(' ').collect();
    assert_eq!(bench.ends(0, &log).0.lines().count(), 2_000);
    // This client has no blob store.
    let tail = bench.dev.ends(78, &[&log[..], &["-o", "json"]].concat());
    let tail: serde_json::Value = serde_json::from_slice(&tail.stdout).unwrap();
    assert!(tail["log"].as_str().unwrap().ends_with("\n2000\n"));
    assert_eq!(tail["truncated"], true);

    let open: Vec<&str> = hint(&said, "pipeline shell").split(' ').collect();
    let command = bench.command(&[&open[..], &["--work-dir", "shell"]].concat());
    let ended = shell(command, r#"cat "$WORK_ITEM_FILE"; exit 3"#);
    assert_eq!(ended, (Some(3), "2".to_owned()));
}
