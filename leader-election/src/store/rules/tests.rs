//! Cases with a fixed schedule. `simulate --pattern stores` tests the rules with random ones.

use super::*;
use crate::machine::{Campaign, ChangeKind, Command, Query, Renewal, Reply, SessionId};
use quorate_core::types::Principal;

/// A process with one session of a second, and a store that responds at once and announces nothing.
struct Bench {
    rules: Elections,
    now_ms: u64,
    records: BTreeMap<Name, Stored>,
    versions: u64,
    writes: u64,
    session: Option<SessionId>,
    changes: Vec<Arc<Change>>,
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn reading(ms: u64) -> ClockReading {
    ClockReading {
        mono: MonoInstant(ms * 1_000_000),
        wall_ms: 1_800_000_000_000 + ms,
    }
}

fn held_by_other(token: FencingToken) -> Record {
    let claim = Claim::Held(Holder {
        candidate: name("other"),
        process: 2,
        ttl_ms: 1_000,
        metadata: "".into(),
        since: LogTime(0),
        revoked: None,
    });
    Record { token, claim }
}

impl Bench {
    fn new() -> Self {
        Self {
            rules: Elections::new(reading(0), 1, Duration::from_secs(2)),
            now_ms: 0,
            records: BTreeMap::new(),
            versions: 0,
            writes: 0,
            session: None,
            changes: Vec::new(),
        }
    }

    fn put(&mut self, election: &Name, record: Record) -> Stored {
        self.versions += 1;
        let stored = Stored {
            record,
            version: self.versions.to_string().into(),
            context: "".into(),
        };
        self.records.insert(election.clone(), stored.clone());
        stored
    }

    fn step(&mut self, input: Input) {
        for output in self.rules.step(reading(self.now_ms), input).0 {
            match output {
                Output::Send { election, swap, .. } => {
                    let mut stored = self.records.get(&election).cloned();
                    if let Some((expected, record)) = swap {
                        self.writes += 1;
                        stored = (expected == stored).then(|| self.put(&election, record));
                    }
                    let result = Ok(stored);
                    self.step(Input::Finished { election, result });
                }
                Output::Respond(_, Ok(Response::Executed(executed))) => {
                    if let Reply::Campaigned(campaigned) = executed.reply {
                        self.session = Some(campaigned.session);
                    }
                }
                Output::Change(change) => self.changes.push(change),
                Output::Respond(..) | Output::Watch(..) => {}
            }
        }
    }

    fn request(&mut self, request: Request) {
        let (id, timeout) = (0, Duration::from_secs(5));
        self.step(Input::Request {
            id,
            request,
            timeout,
        });
    }

    fn execute(&mut self, command: Command) {
        self.request(Request::Execute(Principal::anonymous(), None, command));
    }

    fn campaign(&mut self, election: &Name) {
        self.execute(Command::Campaign(Campaign {
            election: election.clone(),
            candidate: name("own"),
            session: self.session,
            ttl_ms: 1_000,
            priority: 0,
            metadata: "".into(),
        }));
    }

    fn read(&mut self, election: &Name) {
        let election = election.clone();
        self.request(Request::Query(Query::Election { election }));
    }

    fn wait_and_renew(&mut self) {
        self.now_ms += 300;
        self.request(Request::Renew(Renewal {
            sessions: Vec::from_iter(self.session),
            elections: Vec::new(),
        }));
    }
}

#[test]
fn a_follower_does_not_write_if_the_lease_is_shorter_than_the_interval_of_polls() {
    let (mut bench, election) = (Bench::new(), name("a"));
    bench.put(&election, held_by_other(FencingToken(7)));
    bench.campaign(&election);
    for _ in 0..20 {
        bench.put(&election, held_by_other(FencingToken(7)));
        bench.wait_and_renew();
    }
    assert_eq!(bench.writes, 0);
    (0..8).for_each(|_| bench.wait_and_renew());
    assert!(bench.records[&election].record.token > FencingToken(7));
}

/// Two processes that acquire different elections in the same millisecond get the same token.
#[test]
fn a_revoked_leadership_ends_although_its_token_has_ended_in_another_election() {
    let (mut bench, own, other) = (Bench::new(), name("a"), name("b"));
    bench.put(&own, Record::default());
    bench.campaign(&own);
    let token = bench.records[&own].record.token;
    bench.put(&other, held_by_other(token));
    bench.campaign(&other);
    bench.execute(Command::Revoke {
        election: own.clone(),
        token: Some(token),
        reason: "".into(),
    });
    let claim = Claim::Vacant;
    bench.put(&other, Record { token, claim });
    bench.campaign(&other);
    (0..4).for_each(|_| bench.wait_and_renew());
    let mut changes = bench.changes.iter();
    assert!(changes.any(|it| it.election == own && it.what == ChangeKind::Ended));
}

#[test]
fn a_session_is_closed_only_when_the_lease_that_it_has_just_left_is_released() {
    let (mut bench, election) = (Bench::new(), name("a"));
    bench.put(&election, Record::default());
    bench.campaign(&election);
    let session = bench.session.unwrap();
    let leave = Command::Leave {
        election: election.clone(),
        candidate: name("own"),
        session,
        candidacy: None,
    };
    let inputs = (1..).zip([leave, Command::CloseSession { session }]);
    let inputs = inputs.map(|(id, command)| Input::Request {
        id,
        request: Request::Execute(Principal::anonymous(), None, command),
        timeout: Duration::from_secs(5),
    });
    let responses = |outputs: Vec<Output>| {
        let is_success = |it: &&Output| matches!(it, Output::Respond(_, Ok(_)));
        outputs.iter().filter(is_success).count()
    };
    for input in inputs {
        assert_eq!(responses(bench.rules.step(reading(0), input).0), 0);
    }
    let result = Ok(Some(bench.put(&election, Record::default())));
    let released = Input::Finished { election, result };
    assert_eq!(responses(bench.rules.step(reading(0), released).0), 2);
}

#[test]
fn a_vacant_record_from_a_backup_is_acquired_only_after_a_ttl() {
    let ahead_of_the_clock = FencingToken(1 << 52);
    for before in [None, Some(ahead_of_the_clock)] {
        let (mut bench, election) = (Bench::new(), name("a"));
        if let Some(token) = before {
            bench.put(&election, held_by_other(token));
        }
        bench.read(&election);
        bench.put(&election, Record::default());
        bench.campaign(&election);
        (0..3).for_each(|_| bench.wait_and_renew());
        assert_eq!(bench.writes, 0);
        bench.wait_and_renew();
        let record = &bench.records[&election].record;
        assert!(matches!(record.claim, Claim::Held(_)) && Some(record.token) > before);
    }
}

/// Its successor, or its own application, may still act.
#[test]
fn a_process_does_not_vacate_its_own_record_from_a_backup() {
    for has_successor in [false, true] {
        let (mut bench, election) = (Bench::new(), name("a"));
        bench.put(&election, Record::default());
        bench.campaign(&election);
        let backup = bench.records.remove(&election).unwrap();
        let token = FencingToken(backup.record.token.0 + u64::from(has_successor));
        if has_successor {
            bench.put(&election, held_by_other(token));
        }
        bench.read(&election);
        bench.records.insert(election.clone(), backup);
        bench.read(&election);
        let claim = Claim::Unknown { ttl_ms: 1_000 };
        assert_eq!(bench.records[&election].record, Record { token, claim });
    }
}
