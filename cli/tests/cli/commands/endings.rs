//! Tests that a watch ends when nothing can progress, and exits with 0 only if all work is done.

use crate::chain::wait;
use crate::support::{Dev, until};
use std::fs::File;
use std::process::{Child, Stdio};

/// Starts a command whose stderr is the file `stderr`.
fn start(dev: &Dev, line: &str, stdout: Stdio) -> Child {
    let mut command = dev.command(&[]);
    command.args(line.split(' ')).stdout(stdout);
    command.stderr(File::create(dev.path("stderr")).unwrap());
    command.spawn().unwrap()
}

/// Returns the stderr of a command that must end in time, with this exit code.
#[track_caller]
fn ends(dev: &Dev, code: i32, line: &str) -> String {
    let found = wait(start(dev, line, Stdio::null()));
    let stderr = std::fs::read_to_string(dev.path("stderr")).unwrap();
    assert_eq!(found, code, "{line}: {stderr}");
    stderr
}

/// Returns the ID of the first job, and that of the batch if there is one.
fn submit(dev: &Dev, line: &str) -> (String, String) {
    let words: Vec<&str> = ["submit"].into_iter().chain(line.split(' ')).collect();
    let submitted = dev.json(&words);
    let job = submitted["jobs"][0]["id"].as_str().unwrap();
    let batch = submitted["batch"].as_str().unwrap_or_default();
    (job.to_owned(), batch.to_owned())
}

#[test]
fn the_watch_of_a_batch_ends_when_only_dead_jobs_are_left_and_names_them() {
    let dev = Dev::start();
    let script = r#"grep -q bad "$WORK_ITEM_FILE" && exit 65; sleep 0.3"#;
    let _worker = dev.worker("worker", &["q", "--", "sh", "-c", script]);
    let report = ends(&dev, 1, "submit q bad good good --batch --watch");

    let batch = dev.json(&["batch", "list"])["items"][0].take();
    assert_eq!(batch["counts"]["completed"], 2, "{batch}");
    let dead = dev.json(&["jobs", "list", "q", "--state", "dead"])["items"][0].take();
    let dead = dead["id"].as_str().unwrap();
    assert!(report.contains(dead), "{report}");

    let watch = format!("batch watch {}", batch["id"].as_str().unwrap());
    assert!(ends(&dev, 1, &watch).contains(dead));
    dev.ends(0, &["jobs", "skip", dead]);
    ends(&dev, 0, &watch);
}

#[test]
fn a_batch_with_a_cancelled_job_is_no_success() {
    let dev = Dev::start();
    let (job, batch) = submit(&dev, "q 1 --batch");
    dev.ends(0, &["jobs", "cancel", &job]);
    let report = ends(&dev, 1, &format!("batch watch {batch}"));
    assert!(report.contains("without 1 cancelled job"), "{report}");
}

#[test]
fn a_watch_ends_when_all_that_is_left_depends_on_a_dead_job() {
    let dev = Dev::start();
    let (build, _) = submit(&dev, "build 1 --max-attempts 1");
    let (test, _) = submit(&dev, &format!("test 1 --depends-on {build}"));
    let (job, batch) = submit(&dev, &format!("publish 1 2 --batch --depends-on {test}"));
    let watch = start(&dev, &format!("jobs watch {job}"), Stdio::null());
    until("the watch waits for a living dependency", || {
        let stderr = std::fs::read_to_string(dev.path("stderr")).unwrap();
        stderr.contains("waits: ")
    });

    let _worker = dev.worker("worker", &["build", "--", "false"]);
    assert_eq!(wait(watch), 1);
    for line in [
        &format!("jobs watch {job}"),
        &format!("batch watch {batch}"),
        "queue get publish --watch",
        "queue drain publish --watch",
    ] {
        let report = ends(&dev, 1, line);
        assert!(report.contains(&format!("retry of {build}")), "{report}");
    }
}

#[test]
fn a_reader_that_leaves_is_no_failure_and_hides_none() {
    let dev = Dev::start();
    let (job, _) = submit(&dev, "q 1");
    let outputs = format!("jobs outputs {job} --to {}", dev.path("out").display());
    for (line, code) in [
        ("jobs list q", 0),
        (&outputs, 1),
        (&format!("jobs watch {job} -o json"), 75),
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        assert_eq!(wait(start(&dev, line, writer.into())), code, "{line}");
    }
}
