//! Tests `quorate submit`.

use crate::support::{Dev, run, text};
use serde_json::json;
use std::io::Write;
use std::process::Stdio;

#[test]
fn a_new_queue_is_reported_once() {
    let dev = Dev::start();
    let is_reported = |queue: &str| {
        let output = dev.ends(0, &["submit", queue, "x"]);
        text(&output.stderr).contains(&format!("created queue {queue}"))
    };
    // The note is left out if the server responds slowly.
    assert!(["a", "b", "c", "d"].into_iter().any(is_reported));
    assert!(!is_reported("a"));
}

#[test]
fn repeated_lines_of_stdin_enqueue_no_duplicates() {
    let dev = Dev::start();
    let args = [
        "submit",
        "lines",
        "--lines",
        "--template",
        r#"{"n":"{item}"}"#,
        "--dedupe",
        "{item}",
    ];
    for (lines, fresh) in [("1\n2\n\n3\n", 3), ("2\n3\n4", 1)] {
        let mut child = dev
            .command(&args)
            .args(["-o", "json"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        child
            .stdin
            .take()
            .unwrap()
            .write_all(lines.as_bytes())
            .unwrap();
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success());
        let submitted: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        let jobs = submitted["jobs"].as_array().unwrap();
        assert_eq!(jobs.len(), 3);
        assert_eq!(
            jobs.iter()
                .filter(|job| job["duplicate"] == json!(false))
                .count(),
            fresh
        );
    }
    assert_eq!(
        dev.json(&["queue", "get", "lines"])["counts"]["ready"],
        json!(4)
    );
}

#[test]
fn submit_does_not_retry_while_its_queue_is_draining() {
    let dev = Dev::start();
    dev.ends(0, &["submit", "q", "x"]);
    dev.ends(0, &["queue", "drain", "q"]);
    let applied = || dev.get("/v1/cluster")["members"][0]["applied"].as_u64();
    let before = applied().unwrap();
    let error = text(&dev.ends(75, &["submit", "q", "y"]).stderr);
    assert!(error.contains("queue q is draining"), "{error}");
    // The client opens a stream and enqueues. Retries would add about 20 log entries.
    assert!(applied().unwrap() - before < 6);
}

#[test]
fn submit_points_to_the_command_that_watches_a_single_job() {
    let output = run(&["submit", "mail", "x", "--watch"]);
    assert!(
        text(&output.stderr).contains("quorate jobs watch"),
        "{output:?}"
    );
}
