//! Tests the history of events when it overflows or is lost, and the queries that wait.

use super::*;

fn events(rig: &Rig, subject: &Subject, after: Option<Position>) -> (Vec<EventKind>, Position) {
    let query = Query::Events {
        subject: subject.clone(),
        after,
        wait_ms: 0,
    };
    let (events, next) = rig.ask(query).and_then(Answer::events).unwrap();
    let kinds = events.iter().map(|event| event.kind);
    (kinds.collect(), next.unwrap())
}

fn states(events: &[EventKind]) -> Vec<Option<State>> {
    let state = |kind: &EventKind| match kind {
        EventKind::Job(job) => Some(job.state),
        _ => None,
    };
    events.iter().map(state).collect()
}

/// Fills the history with the events of another queue.
fn overflow(rig: &mut Rig) {
    let jobs = vec![NewJob::default(); limits::EVENTS_KEPT_MAX];
    rig.run(Command::Enqueue {
        queue: name("busy"),
        jobs,
    })
    .unwrap();
}

#[test]
fn a_reset_is_sent_exactly_if_events_of_the_subject_are_missing() {
    let mut rig = Rig::new();
    let id = rig.enqueue(vec![job("a")])[0];
    let subjects = [Subject::Queue(name("q")), Subject::Job(id)];
    let [(start, of_queue), (present, of_job)] = subjects
        .each_ref()
        .map(|subject| events(&rig, subject, None));
    assert_eq!(
        (start, states(&present)),
        (vec![EventKind::Start], vec![Some(State::Ready)])
    );
    let read = |rig: &Rig| {
        [(0, of_queue), (1, of_job)]
            .map(|(n, after)| states(&events(rig, &subjects[n], Some(after)).0))
    };
    overflow(&mut rig);
    assert_eq!(read(&rig), [[], []]);
    rig.lease_one();
    assert_eq!(read(&rig), [[Some(State::Leased)]; 2]);
    overflow(&mut rig);
    assert_eq!(read(&rig), [vec![None], vec![None, Some(State::Leased)]]);
}

#[test]
fn a_position_before_a_restore_or_from_the_future_causes_a_reset() {
    let mut rig = Rig::new();
    rig.enqueue(vec![job("a")]);
    let queue = Subject::Queue(name("q"));
    let (_, before) = events(&rig, &queue, None);
    rig.lease_one();
    let (_, last) = events(&rig, &queue, Some(before));
    rig.machine = rig.restored(100);
    assert_eq!(events(&rig, &queue, Some(last)).0, []);
    for after in [before, Position(u64::MAX)] {
        assert_eq!(events(&rig, &queue, Some(after)).0, [EventKind::Reset]);
    }
}

#[test]
fn a_long_history_is_read_in_pages() {
    let mut rig = Rig::new();
    rig.enqueue(vec![job("a")]);
    let queue = Subject::Queue(name("q"));
    let (_, start) = events(&rig, &queue, None);
    rig.enqueue(vec![job("a"); 1_001]);
    let (first, next) = events(&rig, &queue, Some(start));
    assert_eq!(
        (first.len(), events(&rig, &queue, Some(next)).0.len()),
        (1_000, 1)
    );
}

#[test]
fn each_waiting_query_is_woken_by_the_change_that_it_waits_for() {
    let mut rig = Rig::new();
    let create = Command::CreateBatch {
        queue: name("q"),
        join: None,
        on_dead: OnDead::Hold,
        key: None,
    };
    let (batch, _) = rig.run(create).and_then(Reply::batch).unwrap();
    let job = rig.enqueue(vec![NewJob {
        batch: Some((batch, 0)),
        ..job("a")
    }])[0];
    let wait_ms = 1;
    let follow = |subject| Query::Events {
        after: Some(events(&rig, &subject, None).1),
        subject,
        wait_ms,
    };
    let queries = [
        Query::WaitJob { job, wait_ms },
        Query::WaitBatch {
            batch,
            counts: Some(rig.batch(batch).counts),
            wait_ms,
        },
        follow(Subject::Queue(name("q"))),
        follow(Subject::Job(job)),
    ];
    let keys = queries
        .each_ref()
        .map(|query| rig.machine.watch_key(query).unwrap());
    rig.pass(1);
    assert_eq!(rig.machine.changed_keys().count(), 0);
    rig.run(Command::CancelJob { job }).unwrap();
    for (query, key) in queries.iter().zip(keys) {
        assert!(
            rig.machine.changed_keys().any(|changed| changed == key),
            "{query:?}"
        );
        assert_eq!(rig.machine.watch_key(query), None);
    }
}

#[test]
fn the_events_of_a_job_end_with_its_last_state_even_if_the_client_has_seen_it() {
    let mut rig = Rig::new();
    let job = rig.enqueue(vec![job("a")])[0];
    let (_, ready) = events(&rig, &Subject::Job(job), None);
    rig.run(Command::CancelJob { job }).unwrap();
    let query = |after| Query::Events {
        subject: Subject::Job(job),
        after: Some(after),
        wait_ms: 1,
    };
    let read = |after| rig.ask(query(after)).and_then(Answer::events).unwrap();
    let (last, next) = read(ready);
    assert_eq!((last.len(), next), (1, None));
    assert_eq!(read(last[0].position), (Vec::new(), None));
    assert_eq!(rig.machine.watch_key(&query(last[0].position)), None);
}

#[test]
fn a_position_of_a_deleted_queue_causes_a_reset_in_its_successor() {
    let mut rig = Rig::new();
    let id = rig.enqueue(vec![job("a")])[0];
    let (subject, queue) = (Subject::Queue(name("q")), name("q"));
    let (_, before) = events(&rig, &subject, None);
    rig.run(Command::CancelJob { job: id }).unwrap();
    rig.run(Command::DeleteQueue { queue }).unwrap();
    rig.enqueue(vec![job("b")]);
    assert_eq!(events(&rig, &subject, Some(before)).0, [EventKind::Reset]);
}

#[test]
fn the_events_of_a_dead_job_end_only_if_it_has_moved() {
    for dead_letter in [None, Some(name("letters"))] {
        let (mut rig, moves) = (Rig::new(), dead_letter.is_some());
        let settings = Settings {
            dead_letter,
            ..Settings::default()
        };
        rig.run(Command::Configure {
            queue: name("q"),
            settings: settings.into(),
        })
        .unwrap();
        let job = rig.enqueue(vec![job("a")])[0];
        let lease = rig.lease_one();
        let (_, leased) = events(&rig, &Subject::Job(job), None);
        rig.settle(lease.id, Settlement::Fail(Failure::dead("no disk")))
            .unwrap();
        for after in [None, Some(leased)] {
            let query = Query::Events {
                subject: Subject::Job(job),
                after,
                wait_ms: 0,
            };
            let (last, next) = rig.ask(query).and_then(Answer::events).unwrap();
            assert_eq!((last.len(), next.is_none()), (1, moves));
        }
    }
}
