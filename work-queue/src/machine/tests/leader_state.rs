//! Tests of the leader's state on a virtual clock: the lease rule, stalls, unlisted leases and idle sessions.

use super::*;

const D: u64 = 10_000;
/// Expiry timer of a lease, d(1+ρ), in milliseconds.
const EXPIRY_MS: u64 = D * 101 / 100;

/// A machine and the state of its leader.
struct TestLeader {
    rig: Rig,
    state: QueueLeaderState,
    ms: u64,
}

fn at(ms: u64) -> MonoInstant {
    MonoInstant(ms * 1_000_000)
}

impl TestLeader {
    /// Returns a leader with one job, leased at time 0.
    fn with_lease(stall_ms: u64) -> (Self, SessionId, LeaseId) {
        let mut rig = Rig::new();
        let settings = Settings {
            lease_ms: D,
            stall_ms,
            ..Settings::default()
        };
        rig.run(Command::Configure {
            queue: name("q"),
            settings: settings.into(),
        })
        .unwrap();
        rig.enqueue(vec![job("a")]);
        let state = QueueLeaderState::new(&rig.machine, at(0));
        let mut leader = Self { rig, state, ms: 0 };
        let (session, lease) = leader.grant(0);
        (leader, session, lease)
    }

    fn grant(&mut self, heartbeat: u64) -> (SessionId, LeaseId) {
        let request = LeaseRequest {
            heartbeat,
            ..request(None, 1)
        };
        let (session, leases) = self.run(Command::lease(request)).leased().unwrap();
        (session, leases[0].id)
    }

    fn run(&mut self, command: Command) -> Reply {
        self.rig.events.clear();
        let reply = self.rig.run(command).unwrap();
        for event in &self.rig.events {
            self.state
                .event_applied(&self.rig.machine, event, at(self.ms));
        }
        reply
    }

    fn due_at(&mut self, ms: u64) -> Vec<Command> {
        assert!(ms >= self.ms);
        self.ms = ms;
        let mut out = Vec::new();
        self.state
            .take_due_commands(&self.rig.machine, at(ms), &mut out);
        out
    }

    fn renew(&mut self, renewal: Renewal) -> Renewed {
        self.state
            .renewal_received(&self.rig.machine, &renewal, at(self.ms));
        self.state
            .renewal_confirmed(&self.rig.machine, renewal, at(self.ms))
            .unwrap()
    }
}

fn heartbeat(session: SessionId, number: u64, leases: &[LeaseId]) -> Renewal {
    Renewal {
        session,
        number,
        leases: leases.to_vec(),
        progress: Vec::new(),
        progress_only: false,
    }
}

fn silent(lease: LeaseId) -> Vec<Command> {
    vec![Command::ExpireLeases {
        leases: vec![(lease, 0)],
        cause: ExpireCause::Silent,
    }]
}

#[test]
fn a_lease_without_heartbeats_expires_after_its_expiry_timeout() {
    let (mut leader, session, lease) = TestLeader::with_lease(0);
    assert_eq!(leader.state.next_due(), Some(at(EXPIRY_MS)));
    leader.ms = 4_000;
    assert_eq!(leader.renew(heartbeat(session, 1, &[lease])).live, [lease]);
    assert_eq!(leader.due_at(4_000 + EXPIRY_MS - 1), []);
    assert_eq!(leader.due_at(4_000 + EXPIRY_MS), silent(lease));
    assert_eq!(leader.due_at(99_000), [], "once");
    let late = leader.renew(heartbeat(session, 2, &[lease]));
    assert_eq!(
        (late.live.len(), late.ended),
        (0, vec![lease]),
        "its end is proposed"
    );
}

#[test]
fn a_pending_renewal_defers_the_expiry() {
    let (mut leader, session, lease) = TestLeader::with_lease(0);
    let renewal = heartbeat(session, 1, &[lease]);
    leader
        .state
        .renewal_received(&leader.rig.machine, &renewal, at(9_000));
    assert_eq!(leader.due_at(50_000), []);
}

#[test]
fn a_renewal_of_another_session_defers_and_renews_nothing() {
    let (mut leader, _, lease) = TestLeader::with_lease(0);
    let Reply::Session(other) = leader.run(Command::OpenSession {
        provides: Default::default(),
        worker: text("other"),
        queue: None,
    }) else {
        panic!()
    };
    let renewal = heartbeat(other, 1, &[lease]);
    leader
        .state
        .renewal_received(&leader.rig.machine, &renewal, at(9_000));
    assert_eq!(leader.due_at(EXPIRY_MS), silent(lease));
    let renewed = leader
        .state
        .renewal_confirmed(&leader.rig.machine, renewal, at(9_000))
        .unwrap();
    assert_eq!((renewed.live.len(), renewed.ended), (0, vec![lease]));
    let unknown =
        leader
            .state
            .renewal_confirmed(&leader.rig.machine, heartbeat(SessionId(1), 1, &[]), at(0));
    assert_eq!(code(unknown), Code::SessionExpired);
}

#[test]
fn a_new_leader_restarts_every_timer() {
    let (mut leader, session, lease) = TestLeader::with_lease(0);
    leader.state = QueueLeaderState::new(&leader.rig.machine, at(70_000));
    leader.ms = 70_000;
    assert_eq!(leader.due_at(70_000 + EXPIRY_MS - 1), []);
    assert_eq!(leader.due_at(70_000 + EXPIRY_MS), silent(lease));
    leader
        .rig
        .run(Command::CancelJob {
            job: leader.rig.machine.leases[&lease],
        })
        .unwrap();
    leader.state = QueueLeaderState::new(&leader.rig.machine, at(90_000));
    leader.ms = 90_000;
    let renewed = leader.renew(heartbeat(session, 1, &[lease]));
    assert_eq!(
        (renewed.live.len(), renewed.cancelled),
        (0, vec![lease]),
        "still revoking"
    );
    assert_eq!(leader.due_at(90_000 + EXPIRY_MS - 1), []);
    assert_eq!(
        leader.due_at(90_000 + EXPIRY_MS),
        [Command::ExpireLeases {
            leases: vec![(lease, 0)],
            cause: ExpireCause::Revoked,
        }]
    );
}

#[test]
fn a_cancelled_lease_is_not_renewed_and_ends_one_full_duration_later() {
    let (mut leader, session, lease) = TestLeader::with_lease(0);
    leader.ms = 5_000;
    let job = leader.rig.machine.leases[&lease];
    leader.run(Command::CancelJob { job });
    let renewed = leader.renew(heartbeat(session, 1, &[lease]));
    assert_eq!(
        (renewed.ended, renewed.cancelled),
        (vec![lease], vec![lease])
    );
    assert_eq!(leader.due_at(5_000 + EXPIRY_MS - 1), []);
    let due = leader.due_at(5_000 + EXPIRY_MS);
    assert_eq!(due.len(), 1);
    leader.run(due[0].clone());
    assert_eq!(leader.rig.view(job).state, State::Cancelled);
    let renewed = leader.renew(heartbeat(session, 2, &[lease]));
    assert_eq!(renewed.cancelled, [lease], "also after its end");
}

#[test]
fn an_extension_restarts_the_timer_even_if_an_expiry_is_in_flight() {
    let (mut leader, session, lease) = TestLeader::with_lease(0);
    let due = leader.due_at(EXPIRY_MS);
    leader.run(Command::Extend {
        lease,
        session: None,
        lease_ms: 2 * D,
    });
    assert_eq!(leader.run(due[0].clone()), Reply::Count(0), "void");
    assert_eq!(leader.renew(heartbeat(session, 1, &[lease])).live, [lease]);
    let end = EXPIRY_MS + 2 * EXPIRY_MS;
    assert_eq!(leader.due_at(end - 1), []);
    assert_eq!(
        leader.due_at(end),
        [Command::ExpireLeases {
            leases: vec![(lease, 1)],
            cause: ExpireCause::Silent,
        }]
    );
}

#[test]
fn a_lease_that_two_numbered_heartbeats_do_not_list_is_released_without_counting_an_attempt() {
    let (mut leader, session, lease) = TestLeader::with_lease(0);
    leader.ms = 100;
    leader.renew(heartbeat(session, 1, &[]));
    leader.renew(heartbeat(session, 2, &[lease]));
    leader.renew(heartbeat(session, 3, &[]));
    leader.renew(heartbeat(session, 3, &[]));
    leader.renew(heartbeat(session, 2, &[]));
    let report = Renewal {
        progress_only: true,
        ..heartbeat(session, 4, &[])
    };
    leader.renew(report);
    assert_eq!(
        leader.due_at(200),
        [],
        "repeated, late and incomplete heartbeats prove nothing"
    );
    leader.renew(heartbeat(session, 5, &[]));
    let due = leader.due_at(200);
    assert_eq!(
        due,
        [Command::ExpireLeases {
            leases: vec![(lease, 0)],
            cause: ExpireCause::Unlisted,
        }]
    );
    assert_eq!(
        leader.renew(heartbeat(session, 6, &[lease])).ended,
        [lease],
        "its end is proposed"
    );
    let job = leader.rig.machine.leases[&lease];
    leader.run(due[0].clone());
    let view = leader.rig.view(job);
    assert_eq!(
        (view.state, view.losses, view.failures),
        (State::Ready, 0, 0)
    );
    assert_eq!(view.attempts[0].outcome, Some(AttemptOutcome::Unclaimed));
}

#[test]
fn heartbeats_that_were_sent_before_the_request_do_not_count() {
    let (mut leader, _, _) = TestLeader::with_lease(0);
    leader.rig.enqueue(vec![job("b")]);
    let (session, lease) = leader.grant(7);
    leader.renew(heartbeat(session, 6, &[]));
    leader.renew(heartbeat(session, 7, &[]));
    leader.renew(heartbeat(session, 8, &[]));
    assert_eq!(leader.due_at(0), []);
    leader.renew(heartbeat(session, 9, &[]));
    assert_eq!(
        leader.due_at(0),
        [Command::ExpireLeases {
            leases: vec![(lease, 0)],
            cause: ExpireCause::Unlisted,
        }]
    );
}

#[test]
fn a_lease_that_unnumbered_heartbeats_do_not_list_expires_without_counting_an_attempt() {
    let (mut leader, session, lease) = TestLeader::with_lease(0);
    for _ in 0..5 {
        leader.renew(heartbeat(session, 0, &[]));
    }
    assert_eq!(leader.due_at(EXPIRY_MS - 1), []);
    assert_eq!(
        leader.due_at(EXPIRY_MS),
        [Command::ExpireLeases {
            leases: vec![(lease, 0)],
            cause: ExpireCause::Unlisted,
        }]
    );
}

#[test]
fn progress_that_does_not_change_is_a_stall_and_progress_that_does_is_not() {
    let (mut leader, session, lease) = TestLeader::with_lease(3_000);
    let report = |done: f64| Renewal {
        progress: vec![(
            lease,
            Progress {
                done,
                ..Progress::default()
            },
        )],
        ..heartbeat(session, 0, &[lease])
    };
    for (ms, done) in [(1_000, 1.0), (3_500, 2.0), (6_000, 2.0)] {
        assert_eq!(leader.due_at(ms), []);
        leader.renew(report(done));
    }
    let job = leader.rig.machine.leases[&lease];
    let view = leader
        .rig
        .machine
        .query(&leader.state, leader.rig.now, 1, Query::Job { job });
    assert!(
        matches!(view, Ok(Answer::Job(view)) if view.progress.as_ref().is_some_and(|p| p.done == 2.0))
    );
    assert_eq!(leader.due_at(6_499), []);
    let due = leader.due_at(6_500);
    assert_eq!(
        due,
        [Command::RevokeLeases {
            leases: vec![lease],
            cause: RevokeCause::Stalled
        }]
    );
    assert_eq!(leader.due_at(6_600), [], "once");
    leader.run(due[0].clone());
    assert_eq!(leader.due_at(6_600 + EXPIRY_MS - 1), []);
    let due = leader.due_at(6_600 + EXPIRY_MS);
    leader.run(due[0].clone());
    assert_eq!(
        leader.rig.view(job).attempts[0].outcome,
        Some(AttemptOutcome::Stalled)
    );
}

/// Proves that a job which makes progress does not stall if `stall_ms` is turned off and its lease is extended.
#[test]
fn an_extension_after_stall_ms_was_turned_off_causes_no_stall() {
    let (mut leader, session, lease) = TestLeader::with_lease(3_000);
    leader.run(Command::Configure {
        queue: name("q"),
        settings: Settings::default().into(),
    });
    leader.run(Command::Extend {
        lease,
        session: None,
        lease_ms: D,
    });
    leader.ms = 2_000;
    leader.renew(Renewal {
        progress: vec![(lease, Progress::default())],
        ..heartbeat(session, 1, &[lease])
    });
    assert_eq!(leader.due_at(3_000), []);
}

#[test]
fn a_delayed_heartbeat_does_not_count_as_progress() {
    let (mut leader, session, lease) = TestLeader::with_lease(3_000);
    let report = |number: u32| Renewal {
        progress: vec![(
            lease,
            Progress {
                done: f64::from(number),
                ..Progress::default()
            },
        )],
        ..heartbeat(session, number.into(), &[lease])
    };
    for (ms, number) in [(1_000, 1), (2_000, 2), (4_000, 1)] {
        assert_eq!(leader.due_at(ms), []);
        leader.renew(report(number));
    }
    assert_eq!(
        leader.state.progress(lease).unwrap().done.to_bits(),
        2_f64.to_bits()
    );
    assert_eq!(leader.due_at(5_000).len(), 1, "it has stalled");
}

/// Over REST, a progress report names only its lease. A heartbeat without a session is rejected.
#[test]
fn a_progress_report_may_omit_its_session() {
    let (mut leader, _, lease) = TestLeader::with_lease(0);
    let report = Renewal {
        progress: vec![(
            lease,
            Progress {
                done: 1.0,
                ..Progress::default()
            },
        )],
        progress_only: true,
        ..heartbeat(SessionId::NONE, 0, &[lease])
    };
    let renewed = leader.renew(report.clone());
    assert_eq!(renewed.live, [lease], "it renews the lease");
    assert!(
        leader
            .state
            .progress(lease)
            .is_some_and(|progress| progress.done == 1.0)
    );
    assert_eq!(leader.due_at(EXPIRY_MS - 1), []);

    let job = leader.rig.machine.leases[&lease];
    leader.run(Command::CancelJob { job });
    assert_eq!(leader.renew(report).cancelled, [lease]);
}

#[test]
fn a_session_without_heartbeats_is_removed_unless_it_holds_a_lease() {
    let (mut leader, session, lease) = TestLeader::with_lease(0);
    let idle = SESSION_IDLE_MS;
    let forget = |leader: &mut TestLeader, ms| {
        let due = leader.due_at(ms);
        due.into_iter()
            .find(|command| matches!(command, Command::ForgetSessions { .. }))
    };
    assert_eq!(forget(&mut leader, idle), None, "it holds a lease");
    leader.rig.settle(lease, complete("x")).unwrap();
    leader
        .state
        .event_applied(&leader.rig.machine, &Event::Lease(lease), at(idle));
    leader.ms = idle + 1_000;
    leader.renew(heartbeat(session, 1, &[]));
    assert_eq!(forget(&mut leader, 2 * idle + 999), None);
    let due = forget(&mut leader, 2 * idle + 1_000);
    assert_eq!(
        due,
        Some(Command::ForgetSessions {
            sessions: vec![session]
        })
    );
    assert_eq!(leader.run(due.unwrap()), Reply::Count(1));
    assert_eq!(leader.state.next_due(), None);
}
