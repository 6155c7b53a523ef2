//! A client that starts runs of a pipeline and works on their jobs. It checks P24 and P25.
//!
//! It sends no idempotency keys and no heartbeats, and forgets a job whose request is lost. Only the indexes of items and the
//! expiry of leases then keep a run correct.

use super::planner::name;
use super::*;
use quorate_work_queue::machine::{
    Completion, Failure, Item, ItemView, JobId, JoinBy, NewRun, PipelineSpec, RunEnvironment,
    RunId, RunState, RunView, Stage, StageKind,
};

/// The name of the pipeline, and of the queue that all its stages share.
const PIPELINE: &str = "pipeline";

/// The input of each run, and the text that its join and its reduce stage must produce.
const INPUT: [&str; 2] = ["ab", "cde"];
const OUTPUT: &str = "AbCdE";
/// The texts that the two joins by input must produce for each input.
const WORDS: [&str; 2] = ["Ab", "CdE"];
const PAIRS: [&str; 2] = ["Abab", "CdEcde"];

/// Returns the pipeline. It splits words into letters, converts every second letter to upper case, and combines them twice.
///
/// Edition 2 also joins and publishes each word, and then joins it with its original, which comes from a second root.
fn spec(is_edition_2: bool) -> PipelineSpec {
    let stage = |own: &str, kind, from: &[&str]| {
        let mut stage = Stage::new(name(own), kind);
        stage.from = from.iter().map(|from| name(from)).collect();
        if kind == StageKind::Splitter {
            stage.label = Some("route".into());
            stage.routes = [("upper".into(), name("upper")), ("*".into(), name("merge"))].into();
        } else if stage.has_jobs() {
            (stage.queue, stage.job.max_attempts) = (Some(name(PIPELINE)), Some(2));
        }
        stage
    };
    let mut spec = PipelineSpec::new(vec![
        stage("letters", StageKind::Map, &[]),
        stage("route", StageKind::Splitter, &["letters"]),
        stage("upper", StageKind::Map, &["route"]),
        stage("merge", StageKind::Merger, &["upper", "route"]),
        stage("join", StageKind::Join, &["merge"]),
        stage("reduce", StageKind::Reduce, &["merge"]),
    ]);
    if is_edition_2 {
        let original = stage("original", StageKind::Map, &[]);
        let mut word = stage("word", StageKind::Join, &["merge"]);
        let mut pair = stage("pair", StageKind::Join, &["word", "original"]);
        (word.by, word.publish, pair.by) = (Some(JoinBy::Input), true, Some(JoinBy::Input));
        spec.stages.extend([original, word, pair]);
        spec.edition = Some(2);
    }
    spec
}

/// Returns the text that a job must receive, if it belongs to a join.
fn joined_text(lease: &Lease) -> Option<&'static str> {
    let stage = lease.stage.as_ref()?;
    match (stage.name.as_str(), &stage.path[..]) {
        ("word", &[input]) => WORDS.get(input as usize).copied(),
        ("pair", &[input]) => PAIRS.get(input as usize).copied(),
        _ => (stage.kind == StageKind::Join).then_some(OUTPUT),
    }
}

fn item(text: &[u8], route: &str) -> Item {
    let mut item = Item::default();
    item.payload = text.to_vec().into();
    item.labels = vec![("route".into(), route.into())];
    item
}

/// Returns an environment that names the run with this key.
fn environment(key: u64) -> RunEnvironment {
    let scripts = [("letters.sh".to_owned(), format!("{key:064x}"))];
    RunEnvironment {
        scripts: [("letters".to_owned(), scripts.into())].into(),
        variables: [("TZ".to_owned(), "UTC".to_owned())].into(),
    }
}

fn concatenated(items: &[ItemView]) -> String {
    String::from_iter(
        items
            .iter()
            .map(|it| String::from_utf8_lossy(&it.item.payload)),
    )
}

/// Checks the completed runs in the final state, and that the acknowledged runs are completed.
pub(crate) fn check_runs(ledger: &mut Ledger, ask: impl Fn(Query) -> Result<Answer, Error>) {
    let completed = runs(&ask)
        .into_iter()
        .filter(|run| run.state == RunState::Completed);
    let completed = Vec::from_iter(completed);
    for id in Vec::from_iter(ledger.runs.values().copied()) {
        if completed.iter().all(|run| run.id != id) {
            ledger.report_violation(
                "P24",
                format!("{id} is missing or not completed at the end"),
            );
        }
    }
    for run in completed {
        let counts = Vec::from_iter(run.stages.iter().map(|it| [it.items_in, it.items_out]));
        if counts[..4] != [[2, 5], [5, 5], [3, 3], [5, 5]] {
            ledger.report_violation(
                "P24",
                format!("the stages of {} have the items {counts:?}", run.id),
            );
        }
        let query = Query::RunResults {
            pipeline: name(PIPELINE),
            run: run.id,
            from: None,
            limit: 0,
        };
        let results = concatenated(&ask(query).and_then(Answer::items).unwrap_or_default().0);
        let mut expected = OUTPUT.repeat(2);
        if run.stages.iter().any(|it| it.name.as_str() == "word") {
            expected.extend(WORDS.into_iter().chain(PAIRS));
        }
        if results != expected {
            ledger.report_violation("P25", format!("{} has the results {results}", run.id));
        }
    }
}

/// Returns all runs.
pub(crate) fn runs(ask: impl Fn(Query) -> Result<Answer, Error>) -> Vec<RunView> {
    let query = Query::Runs {
        pipeline: name(PIPELINE),
        after: None,
        limit: 1_000,
    };
    ask(query).and_then(Answer::runs).unwrap_or_default().0
}

/// The purpose of a request whose response has not arrived.
#[derive(Debug)]
enum Pending {
    Put,
    /// The start of the run with this key.
    Start(u64),
    Look,
    Lease,
    /// The emitted items of a job, and whether they are all.
    Emit(Box<Lease>, bool),
    /// Other items than an earlier attempt has emitted.
    EmitOthers(Box<Lease>),
    Items(Box<Lease>),
    Other,
}

/// Drives one run at a time to its end.
#[derive(Debug, Default)]
pub(crate) struct Pipeliner {
    is_defined: bool,
    wants_edition_2: bool,
    /// Whether its runs get an environment, until the cluster turns out to lack machine level 5.
    wants_level_5: bool,
    /// The key of the current run, and whether its start was requested.
    key: u64,
    is_requested: bool,
    session: Option<SessionId>,
    pending: BTreeMap<u64, Pending>,
    number: u64,
    /// The job of each item of a map, and of each join.
    jobs: BTreeMap<(RunId, Name, Vec<u32>), JobId>,
}

impl Pipeliner {
    /// Two of seven seeds use edition 2, and one of them level 5. The known seeds of the bugs that need neither are among the others.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            wants_edition_2: matches!(seed % 7, 4 | 5),
            wants_level_5: seed % 7 == 5,
            ..Self::default()
        }
    }

    pub(super) fn signal(&mut self, signal: Signal, effects: &mut Effects<'_>) {
        let Signal::Answer(number, result) = signal else {
            return self.tick(effects);
        };
        let reply = match result {
            CallResult::Executed(reply) => reply.map(|(reply, _)| reply),
            CallResult::Answered(Ok(answer)) => return self.answered(number, answer, effects),
            _ => return,
        };
        match (self.pending.remove(&number), reply) {
            (Some(Pending::Put), Ok(_)) => self.is_defined = true,
            (Some(Pending::Start(key)), Ok(Reply::Run(run, _))) => {
                let first = *effects.ledger.runs.entry(key).or_insert(run);
                if first != run {
                    effects
                        .ledger
                        .report_violation("P14", format!("{run} has the key of {first}"));
                }
            }
            (
                Some(Pending::Lease),
                Ok(Reply::Settled {
                    leased: Some((session, leases)),
                    ..
                }),
            ) => {
                self.session = Some(session);
                for lease in leases {
                    self.work(Box::new(lease), effects);
                }
            }
            (Some(Pending::Lease), Err(error)) if error.code == Code::SessionExpired => {
                self.session = None;
            }
            (Some(Pending::Start(_)), Err(error)) if error.code == Code::LevelNotActive => {
                self.wants_level_5 = false;
            }
            (Some(Pending::EmitOthers(lease)), Ok(_)) => {
                let what = format!("two attempts of {} have emitted different items", lease.job);
                effects.ledger.report_violation("P24", what);
            }
            (Some(Pending::EmitOthers(lease)), Err(_)) => self.emit(lease, 1, effects),
            (Some(Pending::Emit(lease, true)), Ok(_)) => {
                self.settle(&lease, String::new(), effects);
            }
            (Some(Pending::Emit(lease, false)), Ok(_)) => self.emit(lease, usize::MAX, effects),
            _ => {}
        }
    }

    fn call(&mut self, pending: Pending, call: Call, effects: &mut Effects<'_>) {
        self.number += 1;
        self.pending.insert(self.number, pending);
        effects.calls.push((self.number, call));
    }

    fn execute(&mut self, pending: Pending, command: Command, effects: &mut Effects<'_>) {
        self.call(
            pending,
            Call::Execute {
                command,
                key: None,
                wait_ms: 0,
            },
            effects,
        );
    }

    fn tick(&mut self, effects: &mut Effects<'_>) {
        if effects.winding_down && !self.is_requested {
            return;
        }
        effects.timers.push((effects.rng.range(30, 90), 0));
        let pipeline = name(PIPELINE);
        if !self.is_defined {
            return self.execute(
                Pending::Put,
                Command::PutPipeline {
                    pipeline,
                    spec: spec(self.wants_edition_2).into(),
                },
                effects,
            );
        }
        let Some(&run) = effects.ledger.runs.get(&self.key) else {
            let mut run = Box::new(NewRun::new(vec![item(INPUT[0].as_bytes(), "")]));
            (run.key, run.open, self.is_requested) =
                (Some(self.key.to_string().into()), true, true);
            run.environment = self.wants_level_5.then(|| environment(self.key));
            return self.execute(
                Pending::Start(self.key),
                Command::StartRun { pipeline, run },
                effects,
            );
        };
        self.call(
            Pending::Look,
            Call::Query(Query::run(pipeline.clone(), run)),
            effects,
        );
        let request = LeaseRequest {
            queue: pipeline,
            worker: PIPELINE.into(),
            session: self.session,
            max: 4,
            lease_ms: Some(LEASE_MS),
            heartbeat: 0,
            provides: Default::default(),
            temporary_ms: None,
        };
        self.execute(Pending::Lease, Command::lease(request), effects);
    }

    fn answered(&mut self, number: u64, answer: Answer, effects: &mut Effects<'_>) {
        match (self.pending.remove(&number), answer) {
            (Some(Pending::Items(lease)), Answer::Items(items, _)) => {
                let text = concatenated(&items);
                if joined_text(&lease).is_some_and(|expected| text != expected) {
                    effects.ledger.report_violation(
                        "P25",
                        format!("join job {} has received {text}", lease.job),
                    );
                }
                self.settle(&lease, text, effects);
            }
            (_, Answer::Run(view)) if effects.ledger.runs.get(&self.key) == Some(&view.id) => {
                if view
                    .environment
                    .as_ref()
                    .is_some_and(|own| *own != environment(self.key))
                {
                    let what = format!("{} has the environment of another run", view.id);
                    effects.ledger.report_violation("P24", what);
                }
                let view = *view;
                let (pipeline, run) = (view.pipeline, view.id);
                let environment = view.environment;
                let command = match view.state {
                    RunState::Open => {
                        let items = INPUT.map(|word| item(word.as_bytes(), "")).into();
                        Command::FeedRun {
                            pipeline,
                            run,
                            first: 0,
                            items,
                            close: true,
                        }
                    }
                    RunState::Held if environment.is_some() => Command::ResumeRun {
                        pipeline,
                        run,
                        from: None,
                        key: None,
                        environment,
                    },
                    RunState::Held => Command::RetryRun { pipeline, run },
                    RunState::Running => return,
                    _ => return (self.key, self.is_requested) = (self.key + 1, false),
                };
                self.execute(Pending::Other, command, effects);
            }
            _ => {}
        }
    }

    fn work(&mut self, lease: Box<Lease>, effects: &mut Effects<'_>) {
        let Some(stage) = lease.stage.clone() else {
            return effects
                .ledger
                .report_violation("P24", format!("{} has no stage", lease.job));
        };
        let is_join = stage.kind == StageKind::Join;
        let place = (
            stage.run,
            stage.name.clone(),
            if stage.name.as_str() == "join" {
                Vec::new()
            } else {
                stage.path
            },
        );
        if stage.kind != StageKind::Reduce
            && *self.jobs.entry(place).or_insert(lease.job) != lease.job
        {
            let what = format!("{} repeats another job of stage {}", lease.job, stage.name);
            effects
                .ledger
                .report_violation(if is_join { "P25" } else { "P24" }, what);
            // A second result of a join by input has the path of the first, which stops the state machine.
            if self.wants_edition_2 {
                return;
            }
        }
        match stage.name.as_str() {
            "letters" if stage.environment > 0 && stage.emitted > 0 => {
                let command = Command::Emit {
                    lease: lease.id,
                    session: None,
                    first: 0,
                    items: vec![item(b"?", ""); lease.payload.len()],
                };
                self.execute(Pending::EmitOthers(lease), command, effects);
            }
            "letters" => self.emit(lease, 1, effects),
            "original" => self.settle(
                &lease,
                String::from_utf8_lossy(&lease.payload).into_owned(),
                effects,
            ),
            "upper" => self.settle(
                &lease,
                String::from_utf8_lossy(&lease.payload).to_uppercase(),
                effects,
            ),
            _ => {
                let query = Query::JobItems {
                    job: lease.job,
                    from: None,
                    limit: 0,
                };
                self.call(Pending::Items(lease), Call::Query(query), effects);
            }
        }
    }

    /// Emits the first letters of a word. A later attempt, and the second request of an attempt, repeat some of them.
    fn emit(&mut self, lease: Box<Lease>, len: usize, effects: &mut Effects<'_>) {
        let letters = lease
            .payload
            .chunks(1)
            .zip(["upper", "lower"].into_iter().cycle());
        let items = letters
            .take(len)
            .map(|(letter, route)| item(letter, route))
            .collect();
        let command = Command::Emit {
            lease: lease.id,
            session: None,
            first: 0,
            items,
        };
        self.execute(Pending::Emit(lease, len == usize::MAX), command, effects);
    }

    /// Completes a job, or sometimes fails it.
    fn settle(&mut self, lease: &Lease, result: String, effects: &mut Effects<'_>) {
        let settlement = match effects.rng.chance(150) {
            true => Settlement::Fail(Failure {
                retry: effects.rng.chance(500),
                delay_ms: Some(0),
                ..Failure::new("simulated")
            }),
            false => Settlement::Complete(Completion {
                result: result.into(),
                ..Completion::default()
            }),
        };
        let settle = vec![Settle {
            lease: lease.id,
            session: None,
            settlement,
        }];
        self.execute(
            Pending::Other,
            Command::Settle { settle, then: None },
            effects,
        );
    }
}
