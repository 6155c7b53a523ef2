//! Tests the commands that configure and control queues.

use crate::support::{Dev, text};
use serde_json::json;

#[test]
fn an_operator_pauses_redrives_purges_and_deletes() {
    let dev = Dev::start();
    let set = dev.json(&[
        "queue",
        "set",
        "q",
        "--max-attempts",
        "1",
        "--lease",
        "5s",
        "--max-bytes",
        "1MiB",
    ]);
    assert_eq!(
        (&set["max_attempts"], &set["lease_ms"], &set["max_bytes"]),
        (&json!(1), &json!(5_000), &json!(1 << 20))
    );
    let kept = dev.json(&["queue", "set", "q", "--stall", "1m"]);
    assert_eq!(
        (&kept["max_attempts"], &kept["stall_ms"]),
        (&json!(1), &json!(60_000)),
        "what is not named stays"
    );

    let id = dev.json(&["submit", "q", "x"])["jobs"][0]["id"]
        .as_str()
        .unwrap()
        .to_owned();
    let worker = dev.worker("fails", &["q", "--", "false"]);
    dev.ends(1, &["jobs", "watch", &id]);
    assert_eq!(
        dev.json(&["jobs", "get", &id])["attempts"][0]["exit_code"],
        json!(1)
    );
    drop(worker);

    assert_eq!(dev.json(&["queue", "pause", "q"])["paused"], json!(true));
    assert_eq!(
        dev.json(&["queue", "redrive", "q", "--error-contains", "code 1"])["count"],
        json!(1)
    );
    assert_eq!(dev.json(&["why", "q"])["items"][0]["rule"], json!("paused"));
    let asked = text(&dev.ends(2, &["queue", "purge", "q"]).stderr);
    assert!(
        asked.contains("--yes"),
        "without a terminal nothing is asked: {asked}"
    );
    assert_eq!(
        dev.json(&["queue", "purge", "q", "--yes"])["counts"]["cancelled"],
        json!(1)
    );
    assert_eq!(dev.json(&["queue", "resume", "q"])["paused"], json!(false));
    dev.ends(0, &["queue", "delete", "q", "--yes"]);
    dev.ends(1, &["queue", "get", "q"]);
}

#[test]
fn an_operator_cancels_the_jobs_that_match_a_filter() {
    let dev = Dev::start();
    for label in ["team=a", "team=b", "team=a"] {
        dev.json(&["submit", "q", "x", "--label", label]);
    }
    let cancel = |flag| dev.json(&["queue", "cancel", "q", "--label", "team=a", flag]);
    let ready = || dev.json(&["queue", "get", "q"])["counts"]["ready"].clone();
    assert_eq!(cancel("--dry-run")["count"], json!(2));
    let asked = text(&dev.ends(2, &["queue", "cancel", "q"]).stderr);
    assert!(asked.contains("Cancel 3 jobs of q?"), "{asked}");
    assert_eq!(ready(), json!(3));
    assert_eq!(cancel("--yes")["count"], json!(2));
    assert_eq!(cancel("--yes")["count"], json!(0));
    assert_eq!(ready(), json!(1));
}
