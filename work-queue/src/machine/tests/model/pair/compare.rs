//! Compares what queries and events show of the machine with the state of the model.

use super::super::naive::ModelQueue;
use super::super::outages::DEAD_RETENTION_MS;
use super::*;

impl Pair {
    /// Checks that the events of the first queue lead to the states of its jobs (P18).
    pub(super) fn check_events(&mut self) {
        let (after, mut states) = self
            .followed
            .take()
            .map_or((None, BTreeMap::new()), |(after, states)| {
                (Some(after), states)
            });
        let query = Query::Events {
            subject: Subject::Queue(queue_name(0)),
            after,
            wait_ms: 0,
        };
        let expects_reset = std::mem::take(&mut self.is_restored) && after.is_some();
        let Ok((events, Some(next))) = self.rig.ask(query).and_then(Answer::events) else {
            return;
        };
        assert!(after <= Some(next), "revisions only grow");
        let has_reset = events.iter().any(|event| event.kind == EventKind::Reset);
        assert_eq!(has_reset, expects_reset);
        let jobs = || self.model.jobs.iter().filter(|job| job.queue == 0);
        for event in events {
            match event.kind {
                EventKind::Start | EventKind::Reset => {
                    states = jobs().map(|job| (job.id, job.state)).collect();
                }
                EventKind::Job(job) => {
                    assert_ne!(states.insert(job.job, job.state), Some(job.state));
                }
            }
        }
        assert!(jobs().all(|job| states.get(&job.id) == Some(&job.state)));
        self.followed = Some((next, states));
    }

    /// Compares the results of all queries.
    pub(super) fn check(&mut self) {
        let leader = QueueLeaderState::new(&self.rig.machine, MonoInstant(0));
        let level = QueueStateMachine::LEVEL;
        let ask = |query| self.rig.machine.query(&leader, self.rig.now, level, query);
        for number in 0..=SPARE {
            let query = Query::Queue {
                queue: queue_name(number),
            };
            let Some(row) = self.model.queues.get(&number) else {
                assert_eq!(code(ask(query)), Code::NotFound);
                continue;
            };
            let Ok(Answer::Queue(view)) = ask(query) else {
                panic!("queue {number}")
            };
            let ages = self.model.ages_dead_jobs(number);
            let settings = Settings {
                dead_retention_ms: ages.then_some(DEAD_RETENTION_MS),
                ..row.settings.clone()
            };
            assert_eq!(
                (&view.settings, view.paused, view.draining),
                (&settings, row.paused, row.draining)
            );
            assert_eq!(view.moved_to.is_some(), row.has_moved);
            let jobs = || self.model.jobs.iter().filter(|job| job.queue == number);
            let count = |state| jobs().filter(|job| job.state == state).count() as u64;
            let c = view.counts;
            assert_eq!(
                [c.ready, c.delayed, c.blocked, c.leased],
                [State::Ready, State::Delayed, State::Blocked, State::Leased].map(count)
            );
            assert_eq!(
                [c.completed, c.dead, c.cancelled],
                [State::Completed, State::Dead, State::Cancelled].map(count)
            );
            assert!(c.waiting() == 0 || !view.waiting.is_empty());
            let page = Query::Jobs {
                queue: queue_name(number),
                state: None,
                label: None,
                after: None,
                limit: 1_000,
            };
            let Ok(Answer::Jobs(page, None)) = ask(page) else {
                panic!("a page")
            };
            let mut ids: Vec<_> = jobs().map(|job| job.id).collect();
            ids.sort();
            assert_eq!(page.iter().map(|view| view.id).collect::<Vec<_>>(), ids);
            // With both, the position is an estimate.
            let is_exact = row.settings.ageing_ms == 0 || row.settings.order == Order::Fifo;
            let order = self
                .model
                .order(number, |job| !job.new.sharing().is_keyed());
            for view in &page {
                let job = jobs().find(|job| job.id == view.id).unwrap();
                compare(view, job);
                let ahead = order.iter().position(|other| other.id == job.id);
                compare_rules(&view.waiting, job, row, ahead.filter(|_| is_exact));
                if job.state == State::Ready {
                    let names = |rule| view.waiting.iter().any(|waiting| waiting.rule == rule);
                    assert_eq!(
                        (names(Rule::Concurrency), names(Rule::Rate)),
                        self.model.is_limited(job)
                    );
                    let lacks = self.model.lacks_worker(job);
                    assert_eq!(names(Rule::Resources), lacks == Some(Rule::Resources));
                    assert_eq!(
                        names(Rule::Quarantine),
                        lacks == Some(Rule::Quarantine) || self.model.has_restricted_worker(job)
                    );
                    self.compare_turns(&page, job, row.settings.fairness);
                }
            }
            for (worker, record) in &row.shares.workers {
                let worker = ask(Query::Worker {
                    worker: text(&worker.to_string()),
                });
                let mut queues = worker.and_then(Answer::worker).unwrap().queues.into_iter();
                let shown = queues.find(|one| one.queue == queue_name(number)).unwrap();
                assert_eq!(
                    (shown.state, shown.until),
                    (record.state, record.until.map(LogTime))
                );
            }
        }
        for id in &self.batches {
            match (
                ask(Query::Batch { batch: *id }),
                self.model.batches.iter().find(|batch| batch.id == *id),
            ) {
                (Ok(Answer::Batch(view)), Some(batch)) => {
                    assert_eq!(
                        (view.state, view.expected, view.join),
                        (batch.state, batch.expected, batch.fired)
                    );
                    let wait = self.rig.machine.watch_key(&Query::WaitBatch {
                        batch: *id,
                        counts: Some(view.counts),
                        wait_ms: 1,
                    });
                    assert_eq!(wait.is_none(), batch.state.is_final());
                }
                (Err(error), None) => assert_eq!(error.code, Code::NotFound),
                other => panic!("{other:?}"),
            }
        }
        let open = self.rig.machine.sessions.iter().map(|(id, _)| *id);
        let mut expected = self.model.sessions.clone();
        expected.sort();
        assert!(open.eq(expected));
        self.check_promises();
    }

    /// Checks that of the fairness keys that compete for the same workers, all but one wait for their turn, and that a job waits
    /// for no turn without another key.
    fn compare_turns(&self, page: &[JobView], job: &ModelJob, fairness: Fairness) {
        let waits = |job: &ModelJob| {
            let view = page.iter().find(|view| view.id == job.id).unwrap();
            view.waiting.iter().any(|it| it.rule == Rule::Fairness)
        };
        let is_other = |other: &&ModelJob| {
            fairness == Fairness::Weighted
                && other.new.priority == job.new.priority
                && other.new.sharing().fairness_key != job.new.sharing().fairness_key
        };
        let ready = self.model.order(job.queue, |_| true);
        assert!(!waits(job) || ready.iter().any(is_other));
        let rivals = self.model.rivals(job);
        if rivals.iter().any(|rival| rival.id == job.id) && !waits(job) {
            assert!(rivals.into_iter().filter(is_other).all(waits));
        }
    }

    /// Checks guarantees independently of the model.
    fn check_promises(&mut self) {
        self.rig.events.clear();
        for (id, job) in self.rig.machine.jobs.iter() {
            if job.state == State::Completed {
                self.completed.insert(id);
            }
            assert!(
                job.state == State::Completed || !self.completed.contains(&id),
                "a completed job stays completed (P5, P6)"
            );
        }
        let jobs = self.rig.machine.jobs.iter();
        let mut joins: Vec<_> = jobs.filter_map(|(_, job)| job.joins()).collect();
        joins.sort();
        let all = joins.len();
        joins.dedup();
        assert_eq!(joins.len(), all, "a batch has one join (P8)");
    }
}

fn compare(view: &JobView, job: &ModelJob) {
    assert_eq!(view.state, job.state, "{view:?} {job:?}");
    assert_eq!(
        (view.failures, view.losses, view.releases),
        (job.failures, job.losses, job.releases)
    );
    assert_eq!((&view.job, &view.result), (&job.new, &job.result));
    assert_eq!(
        view.ready_at,
        (job.state == State::Delayed).then_some(LogTime(job.at))
    );
    assert_eq!(
        view.cancel_requested,
        job.state == State::Leased && job.cancel
    );
    let shown = view
        .attempts
        .iter()
        .map(|attempt| (attempt.lease, attempt.outcome));
    assert_eq!(view.attempt_count as usize, job.attempt_count());
    let skip = job.tries.len().saturating_sub(limits::ATTEMPTS_KEPT_MAX);
    assert!(shown.eq(job.tries[skip..].iter().map(|t| (t.lease, t.outcome))));
    assert_eq!(view.origin.as_ref().map(|origin| origin.job), job.origin);
    assert_eq!(view.moved_to.is_some(), job.has_moved);
}

/// Checks that each rule that holds a job back is named.
fn compare_rules(waiting: &[Waiting], job: &ModelJob, queue: &ModelQueue, ahead: Option<usize>) {
    let of = |rule| waiting.iter().filter(move |waiting| waiting.rule == rule);
    let waits = !job.state.is_final() && job.state != State::Leased;
    assert_eq!(waiting.len() > of(Rule::Batch).count(), waits);
    assert_eq!(
        of(Rule::Paused).count() == 1,
        waits && queue.paused && !queue.has_moved
    );
    assert_eq!(of(Rule::Moved).count() == 1, waits && queue.has_moved);
    assert_eq!(
        of(Rule::Dependency).count(),
        if waits { job.unmet.len() } else { 0 }
    );
    assert!(job.state != State::Delayed || of(Rule::Delayed).count() == 1);
    if let Some(ahead) = ahead.filter(|ahead| *ahead < 20) {
        let shown = of(Rule::Position).map(|position| {
            position
                .detail
                .split(' ')
                .nth(1)
                .unwrap()
                .parse::<usize>()
                .unwrap()
        });
        assert_eq!(shown.sum::<usize>(), ahead);
    }
}
