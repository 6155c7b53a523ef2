//! Tests the commands that configure and control queues.

use crate::chain::wait;
use crate::support::{Dev, text, until};
use serde_json::json;
use std::process::Stdio;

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
        "1.5MiB",
    ]);
    assert_eq!(
        (&set["max_attempts"], &set["lease_ms"], &set["max_bytes"]),
        (&json!(1), &json!(5_000), &json!(3 << 19))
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

#[test]
fn storing_a_schedule_again_keeps_its_pause() {
    let dev = Dev::start();
    let set = |cron| dev.json(&["schedule", "set", "s", "--queue", "q", "--cron", cron]);
    let put = |more: &str| {
        let body = format!(r#"{{"cron":"@daily","queue":"q","job":{{"payload":1}}{more}}}"#);
        let (status, _) =
            crate::support::send(dev.address, "PUT /v1/schedules/s", "", body.as_bytes());
        assert_eq!(status, 200);
        dev.get("/v1/schedules/s")["paused"].take()
    };
    assert_eq!(put(""), false);
    dev.json(&["schedule", "pause", "s"]);
    for cron in ["@daily", "@hourly"] {
        assert_eq!(set(cron)["paused"], true);
    }
    assert_eq!(put(""), true);
    assert_eq!(put(r#","paused":false"#), false);
    assert_eq!(put(r#","paused":true"#), true);
    assert_eq!(dev.json(&["schedule", "resume", "s"])["paused"], false);
    assert_eq!(set("@daily")["paused"], false);
}

#[test]
fn settings_and_pipelines_keep_the_pause_of_a_queue_and_a_quarantine() {
    let dev = Dev::start();
    let send = |request, body: &str| {
        let (status, _) = crate::support::send(dev.address, request, "", body.as_bytes());
        assert_eq!(status, 200, "{request}");
    };
    dev.json(&["submit", "q", "1"]);
    send("POST /v1/queues/q/leases", r#"{"worker":"w"}"#);
    send("POST /v1/queues/q/workers/w/quarantine", "{}");
    dev.json(&["queue", "pause", "q"]);
    send("POST /v1/queues/q/drain", "{}");
    dev.json(&["queue", "set", "q", "--quarantine", "3"]);
    send("PUT /v1/queues/q", "{}");
    send(
        "PUT /v1/pipelines/p",
        r#"{"stages":[{"name":"a","queue":"q"}]}"#,
    );
    let queue = dev.get("/v1/queues/q");
    assert!(
        queue["paused"] == true && queue["draining"] == true,
        "{queue}"
    );
    assert_eq!(
        dev.get("/v1/workers/w")["queues"][0]["state"],
        "quarantined"
    );
}

#[test]
fn a_watched_drain_reports_its_end_and_the_jobs_that_remain() {
    let dev = Dev::start();
    dev.ends(0, &["submit", "q", "x"]);
    let log_of_drain_ended_by = |ending: &[&str], code: i32| {
        let log = std::fs::File::create(dev.path("log")).unwrap();
        let mut drain = dev.command(&["queue", "drain", "q", "--watch"]);
        let drain = drain.stdout(Stdio::null()).stderr(log).spawn().unwrap();
        until("the queue drains", || {
            dev.get("/v1/queues/q")["draining"] == true
        });
        dev.ends(0, ending);
        assert_eq!(wait(drain), code);
        std::fs::read_to_string(dev.path("log")).unwrap()
    };
    let resumed = log_of_drain_ended_by(&["queue", "resume", "q"], 1);
    let expected = "The drain has ended. Queue q has 1 unfinished job,";
    assert!(resumed.contains(expected), "{resumed}");

    let emptied = log_of_drain_ended_by(&["queue", "purge", "q", "--yes"], 0);
    let expected = "The drain has ended. Queue q has 0 unfinished jobs,";
    assert!(emptied.contains(expected), "{emptied}");

    let watched = text(&dev.ends(0, &["queue", "get", "q", "--watch"]).stderr);
    assert!(!watched.contains("drain"), "{watched}");
}

/// Proves what docs/queues.md states about steps, days and weekdays.
#[test]
fn cron_expressions_have_the_documented_ticks() {
    let dev = Dev::start();
    let set = |cron| ["schedule", "set", "s", "--queue", "q", "--cron", cron];
    // Returns the part of each of the next ticks that begins at this index of its text.
    let next = |cron, at: usize| {
        let next = dev.json(&set(cron))["next"].take();
        let ticks = next.as_array().unwrap().iter();
        Vec::from_iter(ticks.map(|it| it.as_str().unwrap()[at..at + 2].parse::<u32>().unwrap()))
    };
    let (day, minute) = (8, 14);
    assert!(next("7/20 * * * *", minute).iter().all(|it| it % 20 == 7));
    assert!(next("0 0 13 * FRI", day).iter().any(|it| *it != 13));
    assert!(next("0 0 */31 * FRI", day).iter().any(|it| *it != 1));
    assert_eq!(next("0 0 13 * +FRI", day), [13; 5]);
    let refused = dev.command(&set("*/90 * * * *")).output().unwrap();
    assert!(crate::support::text(&refused.stderr).contains("the step 90 exceeds"));
}
