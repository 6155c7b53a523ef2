//! Tests `quorate work` and `quorate workers`.

use crate::support::{Dev, TIMEOUT, poll, text, until, wait_for};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde_json::json;
use std::process::Stdio;
use std::time::Instant;

#[test]
fn the_output_of_a_command_can_be_the_log_of_its_worker() {
    let dev = Dev::start();
    let _worker = dev.worker(
        "worker",
        &["q", "--stdout", "log", "--", "seq", "70001", "70002"],
    );
    dev.ends(0, &["submit", "q", "x", "--batch", "--watch"]);
    let log = std::fs::read_to_string(dev.path("worker")).unwrap();
    assert!(log.contains("70001\n70002\n"), "{log}");
}

#[test]
fn a_command_ends_with_its_lease_when_its_worker_is_paused() {
    // Proves that no two workers execute a job at the same time, even if the first one is paused for longer than its
    // lease.
    let dev = Dev::start();
    let pid = dev.path("pid");
    let script = format!("echo $$ > {}; exec sleep 1000", pid.display());
    let command = ["--lease", "2s", "--", "sh", "-c", &script];
    let mut worker = dev
        .command(&[&["work", "q"], &command[..]].concat())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    dev.ends(0, &["submit", "q", "{}"]);
    let command = || {
        let text = std::fs::read_to_string(&pid).unwrap_or_default();
        Pid::from_raw(text.trim().parse().unwrap_or(0))
    };
    let command = wait_for("the command runs", command);
    let paused = Pid::from_child(&worker);
    kill_process(paused, Signal::STOP).unwrap();
    until("the command ends", || test_kill_process(command).is_err());
    kill_process(paused, Signal::CONT).unwrap();
    worker.kill().unwrap();
    worker.wait().unwrap();
}

#[test]
fn a_command_that_hangs_is_stopped_at_its_time_limit_and_its_slot_runs_the_next_job() {
    let dev = Dev::start();
    // With this lease, neither an ordinary heartbeat nor an expiry occurs during the test.
    let set = ["--lease", "1h", "--timeout", "1s", "--max-attempts", "1"];
    dev.json(&[&["queue", "set", "q"], &set[..]].concat());
    let submit = |args: &[&str]| {
        let submitted = dev.json(&[&["submit", "q"], args].concat());
        format!("/v1/jobs/{}", submitted["jobs"][0]["id"].as_str().unwrap())
    };
    let (hangs, next) = (submit(&["hangs"]), submit(&["next", "--timeout", "0"]));
    let script =
        r#"if grep -q next "$WORK_ITEM_FILE"; then exec sleep 1.5; fi; echo $$; exec sleep 1000"#;
    let _worker = dev.worker("worker", &["q", "--slots", "1", "--", "sh", "-c", script]);
    until("the next job is completed", || {
        dev.get(&next)["state"] == "completed"
    });
    let job = dev.get(&hangs);
    let attempt = &job["attempts"][0];
    assert_eq!(
        json!([job["state"], attempt["outcome"], attempt["error"]]),
        json!(["dead", "failed", "timeout"])
    );
    let pid = attempt["log_tail"]
        .as_str()
        .unwrap()
        .trim()
        .parse()
        .unwrap();
    assert!(test_kill_process(Pid::from_raw(pid).unwrap()).is_err());
}

#[test]
fn a_command_that_kills_its_supervisor_ends_with_its_daemons() {
    let dev = Dev::start();
    dev.json(&["queue", "set", "q", "--max-attempts", "1"]);
    let pid = dev.path("pid");
    let script = format!(
        "setsid sh -c 'echo $$ > {0}; exec sleep 1000' & while ! test -s {0}; do sleep 0.01; done
        kill -9 $PPID; sleep 1000",
        pid.display()
    );
    let _worker = dev.worker("kills", &["q", "--", "sh", "-c", &script]);
    let submitted = dev.json(&["submit", "q", "x"]);
    let job = submitted["jobs"][0]["id"].as_str().unwrap();
    dev.ends(1, &["jobs", "watch", job]);
    let daemon = std::fs::read_to_string(pid).unwrap().trim().parse();
    assert!(test_kill_process(Pid::from_raw(daemon.unwrap()).unwrap()).is_err());
}

#[test]
fn a_broken_worker_is_quarantined_and_the_commands_show_why() {
    let dev = Dev::start();
    let run = |words: &str| dev.json(&Vec::from_iter(words.split(' ')));
    let queue = run(
        "queue set q --quarantine 1 --quarantine-for 1h --backoff-initial 100ms --backoff-max 100ms --max-attempts 1000 --rate 50 --burst 200 --concurrency 2",
    );
    assert_eq!(
        queue["quarantine"],
        json!({ "failures": 1, "duration_ms": 3_600_000 })
    );
    let queue = run("queue set q --concurrency off --fairness weighted --rate 100");
    assert_eq!(queue["rate"]["burst"], 200);
    assert_eq!(
        (&queue["concurrency"]["max"], &queue["rate"]["per_second"]),
        (&json!(null), &json!(100.0))
    );
    run("submit q a --requires gpu=1 --requires codec=av1 --fairness-key of-{item} --weight 2");
    let job = run("jobs list q")["items"][0].take();
    assert_eq!(
        (&job["fairness_key"], &job["requires"]),
        (&json!("of-a"), &json!({ "codec": ["av1"], "gpu": 1 }))
    );
    assert!(
        text(&dev.ends(0, &["why", "q"]).stdout).contains("no worker provides codec=av1 gpu=1")
    );

    let start = |name, command| {
        dev.worker(
            name,
            &[
                "q",
                "--name",
                name,
                "--provides",
                "gpu=1",
                "--provides",
                "codec=av1,h264",
                "--",
                command,
            ],
        )
    };
    let _bad = start("bad", "false");
    let deadline = Instant::now() + TIMEOUT;
    while run("jobs list q")["items"][0]["failures"] == 0 {
        assert!(Instant::now() < deadline, "the job does not fail");
    }
    let _good = start("good", "true");
    dev.ends(0, &["jobs", "watch", job["id"].as_str().unwrap()]);
    assert!(text(&dev.ends(0, &["workers", "list"]).stdout).contains("quarantined"));
    assert!(
        text(&dev.ends(0, &["workers", "get", "bad"]).stdout)
            .contains("other workers completed 1 job")
    );
    let log = || std::fs::read_to_string(dev.path("bad")).unwrap();
    poll(TIMEOUT, || {
        log().find("other workers completed 1 job").ok_or_else(log)
    });
    assert_eq!(run("workers release q bad")["queues"][0]["state"], "active");
    assert_eq!(
        run("workers quarantine q good")["queues"][0]["state"],
        "quarantined"
    );
}
