//! Proves the limits of the rules and their handling of repeated commands, with a store that responds at once.

use crate::contract::name;
use quorate_core::machine::OpKey;
use quorate_core::store::Stored;
use quorate_core::types::{ClockReading, MonoInstant, Name, Principal};
use quorate_core::{Code, Error};
use quorate_leader_election::machine::{Campaign, Command, Query};
use quorate_leader_election::store::rules::{
    ELECTIONS_MAX, Elections, Input, Output, Request, Response,
};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

const NOW: ClockReading = ClockReading {
    mono: MonoInstant(1),
    wall_ms: 1_800_000_000_000,
};

struct Process {
    rules: Elections,
    records: BTreeMap<Name, Stored>,
}

impl Process {
    fn new() -> Self {
        Self {
            rules: Elections::new(NOW, 1, Duration::from_secs(1)),
            records: BTreeMap::new(),
        }
    }

    fn ask(&mut self, request: Request) -> Result<Response, Error> {
        let mut inputs = VecDeque::from([Input::Request {
            id: 1,
            request,
            timeout: Duration::from_secs(1),
        }]);
        let mut response = None;
        while let Some(input) = inputs.pop_front() {
            for output in self.rules.step(NOW, input).0 {
                match output {
                    Output::Send { election, swap, .. } => {
                        if let Some((_, record)) = swap {
                            let stored = Stored {
                                record,
                                version: "1".into(),
                                context: "".into(),
                            };
                            self.records.insert(election.clone(), stored);
                        }
                        let result = Ok(self.records.get(&election).cloned());
                        inputs.push_back(Input::Finished { election, result });
                    }
                    Output::Respond(_, result) => response = Some(result),
                    Output::Watch(..) | Output::Change(_) => {}
                }
            }
        }
        response.unwrap()
    }
}

fn campaign(election: &str, key: Option<OpKey>) -> Request {
    let campaign = Command::Campaign(Campaign {
        election: name(election),
        candidate: name("a"),
        session: None,
        ttl_ms: 10_000,
        priority: 0,
        metadata: "".into(),
    });
    Request::Execute(Principal::anonymous(), key, campaign)
}

#[test]
fn a_repeated_command_gets_its_first_reply() {
    let mut process = Process::new();
    let mut send =
        |key, body| match process.ask(campaign("e", Some(OpKey::Idempotency { key, body }))) {
            Ok(Response::Executed(executed)) => Ok((executed.reply, executed.replayed)),
            other => Err(other.unwrap_err().code),
        };
    let (reply, is_replayed) = send(1, 1).unwrap();
    assert!(!is_replayed);
    assert_eq!(send(1, 1), Ok((reply, true)));
    assert_eq!(send(1, 2), Err(Code::IdempotencyMismatch));
    assert_eq!(send(2, 1), Err(Code::CandidateTaken));
}

#[test]
fn the_limit_counts_the_elections_with_candidates_and_not_those_that_were_read() {
    let mut process = Process::new();
    for number in 0..ELECTIONS_MAX {
        let election = name(&format!("read-{number}"));
        let read = Request::Query(Query::Election { election });
        process.ask(read).unwrap();
        let joined = process.ask(campaign(&format!("joined-{number}"), None));
        joined.unwrap();
    }
    let refused = process.ask(campaign("more", None)).unwrap_err();
    assert_eq!(refused.code, Code::OverQuota);
}
