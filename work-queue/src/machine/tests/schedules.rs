//! Tests what the model does not cover of schedules: time zones, invalid input, and commands that are out of date.
#![cfg(feature = "node")]

use super::*;

fn put(cron: &str, timezone: &str) -> Command {
    let schedule = Schedule {
        timezone: text(timezone),
        ..Schedule::new(cron, name("q"), job("x"))
    };
    Command::PutSchedule {
        name: name("s"),
        schedule: Box::new(schedule),
    }
}

fn view(rig: &Rig) -> ScheduleView {
    rig.ask(Query::Schedule { name: name("s") })
        .and_then(Answer::schedule)
        .unwrap()
}

fn time(text: &str) -> LogTime {
    let since = humantime::parse_rfc3339(text)
        .unwrap()
        .duration_since(std::time::UNIX_EPOCH);
    LogTime(since.unwrap().as_millis().try_into().unwrap())
}

#[test]
fn a_fixed_time_has_one_tick_on_the_days_on_which_the_clocks_change() {
    for (now, next) in [
        (
            "2027-03-27T12:00:00Z",
            ["2027-03-28T01:00:00Z", "2027-03-29T00:30:00Z"],
        ),
        (
            "2027-10-30T12:00:00Z",
            ["2027-10-31T00:30:00Z", "2027-11-01T01:30:00Z"],
        ),
    ] {
        let mut rig = Rig::new();
        rig.now = time(now);
        rig.run(put("30 2 * * *", "Europe/Berlin")).unwrap();
        assert_eq!(view(&rig).next[..2], next.map(time));
    }
}

#[test]
fn impossible_expressions_and_unknown_time_zones_are_rejected() {
    for (cron, timezone, field) in [
        ("0 0 30 2 *", "UTC", "cron: no date"),
        ("61 * * * *", "UTC", "cron"),
        ("*/0 * * * *", "UTC", "cron"),
        ("* * *", "UTC", "cron"),
        ("0 0 0 1 1 * 2030", "UTC", "cron"),
        ("@reboot", "UTC", "cron"),
        ("ä ö ü ß é", "UTC", "cron"),
        ("@daily", "Mars/Olympus", "timezone"),
        ("@daily", "Etc/Unknown", "timezone"),
        ("@daily", "../../etc/passwd", "timezone"),
    ] {
        let error = crate::check::command(&mut put(cron, timezone)).unwrap_err();
        assert!(
            error.detail.starts_with(field),
            "{cron} {timezone}: {error}"
        );
    }
}

#[test]
fn a_tick_has_no_effect_twice_or_after_its_schedule_has_changed() {
    let proposed = |rig: &mut Rig| {
        rig.pass(1_000);
        let mut due = Vec::new();
        QueueLeaderState::new(&rig.machine, MonoInstant(0)).take_due_commands(
            &rig.machine,
            MonoInstant(0),
            &mut due,
        );
        due.pop().unwrap()
    };
    let mut rig = Rig::new();
    rig.run(put("* * * * * *", "UTC")).unwrap();
    rig.tick();
    let tick = proposed(&mut rig);
    rig.run(tick.clone()).unwrap();
    rig.run(tick).unwrap();
    let tick = proposed(&mut rig);
    rig.run(put("@daily", "UTC")).unwrap();
    rig.run(tick).unwrap();
    assert_eq!(rig.queue().counts.ready, 1);
}

#[test]
fn the_advice_for_a_job_that_never_fits_applies_to_a_schedule_and_to_a_join() {
    let mut rig = Rig::new();
    let settings = Box::new(Settings {
        max_bytes: 1,
        ..Settings::default()
    });
    let queue = name("q");
    rig.run(Command::Configure { queue, settings }).unwrap();
    rig.run(Command::PutSchedule {
        name: name("s"),
        schedule: Box::new(Schedule::new("* * * * * *", name("q"), job("large"))),
    })
    .unwrap();
    rig.pass(1_000);
    rig.tick();
    let advice = "; raise max_bytes, or store large payloads as blobs";
    let reason = view(&rig).waiting.remove(0).detail;
    assert!(reason.ends_with(advice), "{reason}");
    let created = rig.run(Command::CreateBatch {
        queue: name("q"),
        join: Some((name("q"), job("large"))),
        on_dead: OnDead::Hold,
        key: None,
    });
    let error = created.unwrap_err();
    assert!(error.detail.ends_with(advice), "{error}");
}

#[test]
fn a_tick_waits_while_its_queue_is_draining() {
    let mut rig = Rig::new();
    rig.run(put("* * * * * *", "UTC")).unwrap();
    let id = rig.enqueue(vec![job("a")])[0];
    rig.run(Command::Drain { queue: name("q") }).unwrap();
    rig.pass(1_000);
    rig.tick();
    assert_eq!(view(&rig).waiting[0].rule, Rule::Quota);
    rig.run(Command::CancelJob { job: id }).unwrap();
    rig.pass(1_000);
    rig.tick();
    assert_eq!((rig.queue().counts.ready, view(&rig).waiting), (2, vec![]));
}

#[test]
fn a_restore_repeats_no_tick_and_the_schedule_continues() {
    let mut rig = Rig::new();
    rig.run(put("* * * * * *", "UTC")).unwrap();
    rig.pass(1_000);
    rig.tick();
    rig.entry(QueueStateMachine::end_sessions);
    rig.machine = rig.restored(100);
    rig.tick();
    assert_eq!(rig.queue().counts.ready, 1);
    rig.pass(1_000);
    rig.tick();
    assert_eq!(rig.queue().counts.ready, 2);
}

#[test]
fn a_tick_for_which_there_is_no_memory_runs_later() {
    let mut rig = Rig::new();
    rig.run(put("@hourly", "UTC")).unwrap();
    rig.tick();
    rig.pass(3_600_000);
    let mut due = Vec::new();
    QueueLeaderState::new(&rig.machine, MonoInstant(0)).take_due_commands(
        &rig.machine,
        MonoInstant(0),
        &mut due,
    );
    let mut tick = due.pop().unwrap();
    QueueStateMachine::postpone(&mut tick, rig.now);
    rig.run(tick).unwrap();
    assert_eq!(rig.machine.jobs.len(), 0);
    rig.pass(1_000);
    rig.tick();
    assert_eq!(rig.queue().counts.ready, 1);
}

#[test]
fn a_paused_schedule_waits_since_it_was_first_paused() {
    let mut rig = Rig::new();
    rig.run(put("@daily", "UTC")).unwrap();
    rig.pass(5_000);
    let paused_at = rig.now;
    for cron in ["@daily", "@daily", "@hourly"] {
        let schedule = Schedule {
            paused: true,
            ..Schedule::new(cron, name("q"), job("x"))
        };
        rig.run(Command::PutSchedule {
            name: name("s"),
            schedule: Box::new(schedule),
        })
        .unwrap();
        rig.pass(5_000);
        assert_eq!(view(&rig).waiting[0].since, paused_at);
    }
}

/// Proves that the labels which a tick adds to its job count toward the quotas (P19).
#[test]
fn a_tick_waits_if_its_job_fits_only_without_its_labels() {
    for (max_bytes, max_bytes_per_key) in [(20, None), (1_000, Some(20))] {
        let mut rig = Rig::new();
        let settings = Box::new(Settings {
            max_bytes,
            max_bytes_per_key,
            ..Settings::default()
        });
        let queue = name("q");
        rig.run(Command::Configure { queue, settings }).unwrap();
        let mut job = job("x");
        job.sharing_mut().fairness_key = Some(text("k"));
        rig.run(Command::PutSchedule {
            name: name("s"),
            schedule: Box::new(Schedule::new("* * * * * *", name("q"), job)),
        })
        .unwrap();
        rig.pass(1_000);
        rig.tick();
        assert_eq!(rig.queue().counts.ready, 0);
        assert_eq!(view(&rig).waiting[0].rule, Rule::Quota);
    }
}
