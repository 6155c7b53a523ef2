//! Tests that the commands for failed jobs explain a loss, an empty selection, and jobs that have moved.

use super::on_call::{fail, jobs, run, suggested};
use crate::support::Dev;
use std::time::Duration;

/// Starts a server on which one job of each queue has moved to `letters`.
fn with_letters(queues: &[&str]) -> Dev {
    let dev = Dev::start();
    for queue in queues {
        run(&dev, 0, &format!("queue set {queue} --dead-letter letters"));
        fail(&dev, queue, &["declined"], false);
    }
    dev
}

#[test]
fn a_shorter_retention_counts_the_dead_jobs_that_it_deletes() {
    let dev = Dev::start();
    fail(&dev, "q", &["a", "b"], false);
    let error = run(&dev, 2, "queue set q --retention-dead 0").1;
    assert!(
        error.contains("--retention-dead") && error.contains("10s to 365days"),
        "{error}"
    );
    let new = run(&dev, 0, "queue set new --retention-completed 1h");
    assert!(new.0.contains("dead 14d") && new.1.is_empty(), "{new:?}");
    let notice = run(&dev, 0, "queue set q --retention 1h").1;
    assert!(
        notice.contains("default of 14 days") && !notice.contains("loses"),
        "{notice}"
    );

    // This is the shortest retention.
    std::thread::sleep(Duration::from_secs(10));
    fail(&dev, "q", &["young"], false);
    let notice = run(&dev, 0, "queue set q --retention 10s").1;
    assert!(
        notice.contains(&dev.api) && notice.contains("loses 2 dead jobs of q"),
        "{notice}"
    );
    assert!(!notice.contains("default"), "{notice}");
}

#[test]
fn a_cause_shows_its_pattern_and_a_wrong_id_is_explained() {
    let dev = Dev::start();
    fail(&dev, "q", &["port 1 down", "port 2 down"], false);
    let causes = run(&dev, 0, "queue causes q").0;
    assert!(
        suggested(&causes, "error").ends_with(" port # down"),
        "{causes}"
    );
    assert!(
        suggested(&causes, "example").ends_with(" port 2 down"),
        "{causes}"
    );

    let id = suggested(&causes, "--cause").trim_start_matches("--cause");
    let pasted = format!("{} ", id.to_uppercase());
    assert_eq!(
        dev.json(&["queue", "retry", "q", "--dry-run", "--cause", &pasted])["count"],
        2
    );
    for command in ["queue retry", "queue cancel", "jobs list"] {
        let notice = run(&dev, 0, &format!("{command} q --cause 0123456789ab")).1;
        assert!(notice.contains("q has no cause 0123456789ab"), "{notice}");
        assert_eq!(
            run(&dev, 0, &format!("{command} q --cause {id} --label a=b")).1,
            ""
        );
        assert!(
            run(&dev, 2, &format!("{command} q --cause down"))
                .1
                .contains("--error-contains")
        );
    }
}

#[test]
fn a_job_is_found_by_a_text_that_its_payload_escapes() {
    let dev = Dev::start();
    run(&dev, 0, r#"submit q {"name":"M\u00fcller"}"#);
    assert!(run(&dev, 0, "jobs list q").0.contains("Müller"));
    let error = run(&dev, 2, "jobs get A-24321").1;
    assert!(
        error.contains("jobs list QUEUE --payload-contains=A-24321"),
        "{error}"
    );
}

#[test]
fn moved_jobs_and_waiting_letters_are_named_as_such() {
    let dev = with_letters(&["mail"]);
    let listed = run(&dev, 0, "jobs list mail").0;
    assert!(listed.contains(" moved to j1"), "{listed}");
    for command in ["queue delete letters", "queue delete letters --yes"] {
        let error = run(&dev, 1, command).1;
        assert!(
            error.contains("`quorate queue retry letters --to-origin`"),
            "{error}"
        );
    }
    let notice = run(&dev, 0, "queue cancel mail --state dead").1;
    run(
        &dev,
        0,
        &format!("{} --yes", suggested(&notice, "queue cancel")),
    );
    assert_eq!(jobs(&dev, "letters", "cancelled"), 1);
}

#[test]
fn letters_without_an_origin_get_the_command_that_moves_them() {
    let dev = with_letters(&["mail", "refunds"]);
    let (result, notice) = run(&dev, 0, "queue retry mail --to-origin");
    assert!(
        !result.contains("moved") && notice.contains("not a dead-letter queue"),
        "{result}{notice}"
    );

    run(&dev, 0, "queue set new");
    // With the second deletion, `letters` ceases to be a dead-letter queue.
    for (moved, origin) in [(1, "mail"), (2, "refunds")] {
        run(&dev, 0, &format!("queue delete {origin} --yes"));
        let notice = run(&dev, 1, "queue retry letters --to-origin --dry-run").1;
        assert_eq!(
            notice.matches("no longer exists, so").count(),
            1,
            "{notice}"
        );
        let command = suggested(&notice, "queue retry").replace("QUEUE --dry-run", "new");
        run(&dev, 0, &command);
        assert_eq!(jobs(&dev, "new", "ready"), moved);
    }
}
