//! `--all-contexts`.

use super::{Home, column};
use crate::nodes::Nodes;
use crate::support::{Dev, TIMEOUT, expect_exit, free_address, poll, until};
use serde_json::{Value, json};
use std::net::TcpListener;
use std::process::Command;

/// Returns the findings of the doctor that concern several contexts.
fn across(report: &Value) -> Value {
    let findings = report["findings"].as_array().unwrap().iter();
    let findings = findings.filter(|it| it["contexts"][1].is_string());
    findings
        .map(|it| json!([it["check"], it["subject"], it["contexts"]]))
        .collect()
}

#[test]
fn a_cluster_that_fails_gets_a_row_and_hides_no_other() {
    let (dev, silent) = (Dev::start(), TcpListener::bind("127.0.0.1:0").unwrap());
    let silent = silent.local_addr().unwrap().to_string();
    dev.ends(0, &["submit", "q", "1"]);
    let home = Home::with(&[
        ("broken", "ftp://x"),
        ("down", &free_address().to_string()),
        ("elections", &dev.election),
        ("queues", &format!("{silent},{}", dev.api)),
        ("silent", &silent),
    ]);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let rows = &home.json(1, "cluster status --all-contexts --timeout 5s")["items"];
            assert_eq!(column(rows, "leader"), json!([null, null, 1, 1, null]));
            assert_eq!(rows[3]["versions"], json!([env!("CARGO_PKG_VERSION")]));
            assert!(rows[4]["error"].as_str().unwrap().contains(&silent));
        });
        scope.spawn(|| {
            let list = home.json(1, "queue list --all-contexts");
            assert_eq!(column(&list["items"], "name"), json!(["q"]));
            assert_eq!(
                column(&list["errors"], "context"),
                json!(["broken", "down", "silent"])
            );
        });
        scope.spawn(|| home.ends(1, "queue list --all-contexts", "silent   (failed)"));
        let report = home.ends(1, "doctor --all-contexts", "[settings] broken: ");
        for expected in [
            "[servers] down: ",
            "[servers] silent: ",
            "`quorate --context queues cluster add",
        ] {
            assert!(report.contains(expected), "{report}");
        }
    });
}

#[test]
fn the_doctor_finds_double_schedules_and_distant_workers() {
    let (east, west) = (Dev::start(), Dev::start());
    let home = Home::with(&[
        ("east", &east.api),
        ("east2", &east.api),
        ("west", &west.api),
    ]);
    for context in ["east", "west"] {
        for (name, queue) in [("twice", "s"), ("paused", "s"), ("unrelated", context)] {
            home.ends(
                0,
                &format!("--context {context} schedule set {name} --cron @yearly --queue {queue}"),
                "",
            );
        }
    }
    for line in [
        "schedule pause paused",
        "submit distant 1",
        "submit unserved 1",
        "submit both 1 --delay 1h",
    ] {
        home.ends(0, &format!("--context east {line}"), "");
    }
    for queue in ["distant", "both"] {
        west.ends(0, &["queue", "set", queue]);
    }
    let _workers = [
        "distant --context west",
        "both --context west",
        "both --context east",
    ]
    .map(|it| home.start(&format!("work {it} --work-dir work -- true")));
    until("the workers are listed", || {
        let list = home.json(0, "queue list --all-contexts");
        list["items"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["workers"] == 1)
            .count()
            == 4
    });
    let expected = json!([
        ["duplicate_schedule", "schedule twice", ["east", "west"]],
        ["workers_elsewhere", "queue distant", ["east", "west"]],
    ]);
    assert_eq!(across(&home.json(1, "doctor --all-contexts")), expected);

    home.ends(1, "doctor --all-contexts", "queue move distant");
    west.ends(0, &["queue", "pause", "distant"]);
    let advice = home.ends(1, "doctor --all-contexts", "paused there");
    assert!(!advice.contains("queue move"), "{advice}");

    // The cluster does not know the queue of this worker, because it does not exist there.
    let _early = home.start("work unserved --context west --work-dir work -- true");
    until("it has connected", || {
        west.get("/v1/workers")["items"][2].is_object()
    });
    home.ends(
        1,
        "doctor --all-contexts",
        "queue unserved: it has 1 waiting job and no worker in east, but west has workers that",
    );
}

#[test]
fn a_copy_is_a_second_cluster_and_a_learner_is_not() {
    let (mut original, mut copy) = (Nodes::new("work-queue", 1), Nodes::new("work-queue", 1));
    let id = original.start_all(&[]);
    original.running.clear();
    let mut cp = Command::new("cp");
    cp.args(["-a", &original.data_dir(1), &copy.data_dir(1)]);
    expect_exit(0, cp);
    original.start_all(&[]);
    copy.start_all(&[]);

    let (first, api, peer) = (original.api(1), free_address().to_string(), free_address());
    let home = Home::with(&[("a", &first), ("copy", &copy.api(1)), ("standby", &api)]);
    let learner = home.start(&format!(
        "serve work-queue --node-id 2 --data-dir data --listen {api} --peer-listen {peer} --ops-listen 127.0.0.1:0 --join {first}"
    ));
    for line in [
        &format!("cluster add {peer} --learner --context a"),
        "cluster status --all-contexts",
    ] {
        until(line, || {
            home.command(line).output().unwrap().status.success()
        });
    }
    let rows = &home.json(0, "cluster status --all-contexts")["items"];
    assert!(rows[0]["learners"][0]["lag_ms"].is_u64(), "{rows}");
    let subject = format!("cluster {}", id.as_str().unwrap());
    let expected = json!([["duplicate_cluster_id", subject, ["a", "copy"]]]);
    assert_eq!(across(&home.json(1, "doctor --all-contexts")), expected);
    drop(learner);
    // A node reuses the last responses of its peers for a moment, so the first table can still show the learner as ready.
    poll(TIMEOUT, || {
        let table = home.ends(1, "cluster status --all-contexts", "standby: ");
        let shows_loss = table.contains("degraded") && table.contains("down\n");
        shows_loss.then_some(()).ok_or(table)
    });
}
