//! Proves that the queues that matter keep their own series, and that each event is reported once.

use super::temporary::{configure, enqueue};
use super::*;
use std::collections::BTreeMap;

/// Returns a leader with the empty queues `a` and `b`, which have both seats.
fn with_idle_queues() -> Rig {
    let mut rig = Rig::new();
    rig.machine.set_counting(true);
    for queue in ["a", "b"] {
        rig.run(configure(queue, |_| ())).unwrap();
    }
    assert_eq!(enqueued(&rig), "a=0 b=0");
    rig
}

/// Returns the rows of a scrape with two seats by their labels.
fn scrape(rig: &Rig) -> BTreeMap<String, QueueStatistics> {
    let rows = rig.machine.statistics(Some(rig.now), 2).queues;
    let label = |row: &QueueStatistics| row.name.as_ref().map_or("*", Name::as_str).to_owned();
    rows.into_iter().map(|row| (label(&row), row)).collect()
}

/// Returns the counters of enqueued jobs in a scrape.
fn enqueued(rig: &Rig) -> String {
    let rows = scrape(rig).into_iter();
    let series = rows.map(|(label, row)| format!("{label}={}", row.activity.enqueued));
    series.collect::<Vec<_>>().join(" ")
}

fn add_job(rig: &mut Rig, queue: &str) {
    rig.run(enqueue(queue, job("x"))).unwrap();
}

#[test]
fn a_busy_queue_replaces_an_idle_one_and_no_event_changes_its_series() {
    let mut rig = with_idle_queues();
    rig.run(configure("c", |_| ())).unwrap();
    assert_eq!(enqueued(&rig), "*=0 a=0 b=0");
    add_job(&mut rig, "c");
    assert_eq!(enqueued(&rig), "*=1 a=0 c=0");
    for queue in ["a", "b", "c"] {
        add_job(&mut rig, queue);
    }
    assert_eq!(enqueued(&rig), "*=2 a=1 c=1");
    let statistics = rig.machine.statistics(Some(rig.now), 2);
    assert_eq!(statistics.aggregated_active, 1);

    // An overdue queue replaces one that is paused, which later continues its counter.
    rig.run(Command::Pause { queue: name("c") }).unwrap();
    rig.now = rig.now.saturating_add_ms(60_000);
    assert_eq!(enqueued(&rig), "*=2 a=1 b=0");
    add_job(&mut rig, "c");
    assert_eq!(enqueued(&rig), "*=3 a=1 b=0");
    rig.run(Command::Resume { queue: name("c") }).unwrap();
    rig.run(Command::Pause { queue: name("a") }).unwrap();
    rig.now = rig.now.saturating_add_ms(3_600_000);
    assert_eq!(enqueued(&rig), "*=3 b=0 c=1");
    assert_eq!(rig.machine.flows(3)[&name("c")].enqueued, 3);

    // The sum has the jobs of the paused queue, but their age must not look like a backlog.
    let sum = scrape(&rig)["*"].backlog.clone().unwrap();
    assert_eq!(sum.jobs.ready, 1);
    assert!(sum.oldest_age_ms.is_empty());
}

#[test]
fn a_follower_reports_no_events_of_its_leader() {
    let mut rig = with_idle_queues();
    rig.machine.set_counting(false);
    for queue in ["a", "b", "c"] {
        add_job(&mut rig, queue);
    }
    assert_eq!(enqueued(&rig), "*=0 a=0 b=0");
}

#[test]
fn jobs_in_a_moved_queue_are_reported_with_and_without_a_seat() {
    let mut rig = with_idle_queues();
    for queue in ["a", "b", "c"] {
        add_job(&mut rig, queue);
    }
    assert_eq!(enqueued(&rig), "*=1 a=1 b=1");
    let mark = Command::MarkMoved {
        queue: name("c"),
        to: "west".into(),
    };
    rig.run(mark).unwrap();
    let own = scrape(&rig)["c"].backlog.clone().unwrap();
    assert_eq!(own.waiting, [Rule::Moved, Rule::Paused]);

    let rules_of_sum = |rig: &Rig| {
        let sum = rig.machine.statistics(Some(rig.now), 0).queues.remove(0);
        sum.backlog.unwrap().waiting
    };
    assert_eq!(rules_of_sum(&rig), [Rule::Moved]);
    // A move that still cancels jobs is no reason for an alert.
    rig.run(Command::Purge { queue: name("c") }).unwrap();
    add_job(&mut rig, "c");
    assert_eq!(rules_of_sum(&rig), []);
    let to_b = configure("a", |settings| settings.dead_letter = Some(name("b")));
    rig.run(to_b).unwrap();
    assert_eq!(rules_of_sum(&rig), [Rule::DeadLetters, Rule::Moved]);
}
