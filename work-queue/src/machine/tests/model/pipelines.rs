//! Compares the runs of random pipelines with a naive model. Guards P24 and P25.
//!
//! The model is a function from the input of a run to the items of each stage. It knows no jobs, attempts or rounds. The machine
//! must arrive at the same items, whatever the order of leases, failures, repeated requests and restored snapshots.

use super::super::environment::environment;
use super::super::pipelines::{PIPELINE, item, text_of};
use super::super::*;
use proptest::prelude::*;
use quorate_core::hash;
use quorate_core::types::number_of;
use std::collections::{BTreeMap, BTreeSet};

/// The path of an item, its text, and the value of its label `k`.
type Entry = (Vec<u32>, String, Option<String>);

/// A stage and the path of an item in it.
type Place = (usize, Vec<u32>);

#[derive(Clone, Debug)]
pub(super) enum Step {
    Feed(usize),
    Lease,
    /// The other steps concern one of the leases so far, live or not. This one emits a part of the job's items.
    Emit(usize, usize),
    Complete(usize),
    Fail(usize, bool),
    Expire(usize),
    Skip(usize),
    Retry,
    /// Resumes the run with another version, from the stage with this index if there is one.
    Resume(usize),
    Cancel,
    Restore,
}

pub(super) type Case = (PipelineSpec, usize, Vec<Step>);

/// The kind of a stage, a choice between its two forms, and one or two earlier stages as sources.
type Choice = (usize, bool, [u8; 2]);

fn choices() -> impl Strategy<Value = Vec<Choice>> {
    prop::collection::vec((0..10_usize, any::<bool>(), any::<[u8; 2]>()), 1..7)
}

pub(super) fn case() -> impl Strategy<Value = Case> {
    case_of(choices().prop_map(|stages| spec(&stages, &[])))
}

/// Adds several roots, joins by input, and stages that publish their items.
pub(super) fn case_of_level_3() -> impl Strategy<Value = Case> {
    let stages = (choices(), any::<[u8; 6]>());
    case_of(stages.prop_map(|(stages, features)| spec(&stages, &features)))
}

fn case_of(specs: impl Strategy<Value = PipelineSpec>) -> impl Strategy<Value = Case> {
    let lease = || 0..4_usize;
    let step = prop_oneof![
        20 => (0..5_usize).prop_map(Step::Feed),
        60 => Just(Step::Lease),
        20 => (lease(), 0..4_usize).prop_map(|(lease, len)| Step::Emit(lease, len)),
        60 => lease().prop_map(Step::Complete),
        20 => (lease(), any::<bool>()).prop_map(|(lease, retry)| Step::Fail(lease, retry)),
        10 => lease().prop_map(Step::Expire),
        10 => lease().prop_map(Step::Skip),
        5 => Just(Step::Retry),
        6 => (0..8_usize).prop_map(Step::Resume),
        1 => Just(Step::Cancel),
        5 => Just(Step::Restore),
    ];
    let steps = prop::collection::vec(step, 0..100);
    (specs, 0..6_usize, steps)
}

/// Whether the items of the stage `earlier` can reach another stage.
fn precedes(spec: &PipelineSpec, earlier: usize, stage: usize) -> bool {
    spec.sources(stage)
        .any(|it| it == earlier || precedes(spec, earlier, it))
}

/// Returns a valid pipeline. `features` selects those of machine level 3 for each stage, or is empty.
fn spec(choices: &[Choice], features: &[u8]) -> PipelineSpec {
    use StageKind::*;
    let stage_name = |index: usize| name(&format!("s{index}"));
    let mut spec = PipelineSpec::default();
    for (index, (kind, _, sources)) in choices.iter().enumerate() {
        let kinds = [
            Map, Map, Map, Copier, Filter, Splitter, Sharder, Merger, Join, Reduce,
        ];
        let mut stage = Stage::new(stage_name(index), kinds[*kind]);
        let sources = sources
            .iter()
            .filter_map(|it| usize::from(*it).checked_rem(index));
        stage.from = sources.map(stage_name).collect();
        stage.from.dedup();
        spec.stages.push(stage);
    }
    for (index, feature) in features.iter().enumerate().take(choices.len()) {
        spec.edition = Some(2);
        if feature % 5 == 1 {
            spec.stages[index].from.clear();
        }
        let mut earlier = (0..index).filter(|it| precedes(&spec, *it, index));
        let is_combined =
            earlier.any(|it| spec.stages[it].kind.combines() && spec.stages[it].by.is_none());
        let stage = &mut spec.stages[index];
        stage.publish = feature % 3 == 1;
        if usize::from(feature % 7) <= index && !is_combined {
            (stage.kind, stage.by) = (Join, Some(JoinBy::Input));
        }
    }
    for (index, (_, is_inline, _)) in choices.iter().enumerate() {
        let next = Vec::from_iter(spec.consumers(index).map(|(next, _)| stage_name(next)));
        let stage = &mut spec.stages[index];
        match stage.kind {
            Splitter if next.is_empty() => stage.kind = Copier,
            Splitter => {
                stage.routes = (0..)
                    .map(|route: u8| route.to_string())
                    .zip(next.clone())
                    .collect();
                stage.routes.insert("*".into(), next[0].clone());
            }
            Filter if *is_inline => stage.values = vec!["0".into()],
            Sharder => stage.shards = Some(2),
            Reduce => stage.group = Some(2 + u32::from(*is_inline)),
            _ => {}
        }
        if stage.kind.filters_or_routes() && *is_inline {
            stage.label = Some("k".into());
        } else if !is_inline || stage.has_jobs() {
            stage.queue = Some(name("q"));
        }
    }
    spec.check(&name(PIPELINE)).unwrap();
    spec
}

/// Returns a number from 0 to 3 on which the work of a stage on a text depends.
fn choice(stage: &Stage, text: &str) -> usize {
    (hash::of_text(stage.name.as_str().bytes().chain(text.bytes())) % 4) as usize
}

/// Returns the texts and labels that a job emits. With the choice 0, its result is its item instead. With 1, it has none.
fn emitted(stage: &Stage, text: &str) -> Vec<(String, Option<String>)> {
    let count = Some(choice(stage, text)).filter(|count| *count > 1 && stage.kind.emits());
    let label = |index: usize| (index < 2).then(|| index.to_string());
    Vec::from_iter((0..count.unwrap_or(0)).map(|index| (format!("{text}{index}"), label(index))))
}

fn input(count: usize) -> Vec<Entry> {
    let entry =
        |(index, text): (u32, char)| (vec![index], text.into(), Some((index % 3).to_string()));
    (0..).zip('a'..).take(count).map(entry).collect()
}

fn to_item(text: &str, label: Option<&str>) -> Item {
    item(text, label.map(|label| ("k", label)).as_slice())
}

fn to_entry(view: &ItemView) -> Entry {
    let label = view.item.label("k").map(String::from);
    (view.path.clone(), text_of(&view.item.payload), label)
}

/// Divides sorted items by their input.
fn by_input(items: &[Entry]) -> impl Iterator<Item = &[Entry]> {
    items.chunk_by(|one, other| one.0[0] == other.0[0])
}

/// Returns the unit of work of a join by input.
fn joined(items: &[Entry]) -> Entry {
    let (path, _, label) = &items[0];
    let is_shared = items.iter().all(|it| it.2 == *label);
    let text = String::from_iter(items.iter().map(|it| &*it.1));
    (vec![path[0]], text, label.clone().filter(|_| is_shared))
}

/// The model. Returns the items that each stage receives and passes on, in order. `skipped` has the number of items that each
/// skipped job had emitted.
fn model(
    spec: &PipelineSpec,
    count: usize,
    skipped: &BTreeMap<Place, usize>,
) -> Vec<[Vec<Entry>; 2]> {
    let mut stages = Vec::<[Vec<Entry>; 2]>::new();
    for (index, stage) in spec.stages.iter().enumerate() {
        let mut received = if stage.from.is_empty() {
            input(count)
        } else {
            Vec::new()
        };
        for (position, from) in (0..).zip(&stage.from) {
            let source = spec.stages.iter().position(|it| it.name == *from).unwrap();
            for (mut path, text, label) in stages[source][1].clone() {
                let splitter = &spec.stages[source];
                let route = match splitter.label {
                    Some(_) => label.clone().unwrap_or_default(),
                    None => choice(splitter, &text).to_string(),
                };
                let target = splitter.routes.get(&route).or(splitter.routes.get("*"));
                path.extend((stage.from.len() > 1).then_some(position));
                received.extend(
                    target
                        .is_none_or(|it| *it == stage.name)
                        .then_some((path, text, label)),
                );
            }
        }
        received.sort();
        let all = String::from_iter(received.iter().map(|entry| &*entry.1));
        let units = match stage.kind {
            StageKind::Join if stage.by.is_some() => by_input(&received).map(joined).collect(),
            StageKind::Join => vec![(Vec::new(), all.clone(), None)],
            _ => received.clone(),
        };
        let work = |(path, text, label): Entry| -> Vec<Entry> {
            let cut = skipped.get(&(index, path.clone())).copied();
            let produced = match (stage.kind, choice(stage, &text)) {
                (StageKind::Filter, _)
                    if stage.label.is_some() && label.as_deref() != Some("0") =>
                {
                    Vec::new()
                }
                (StageKind::Filter, 1) if stage.label.is_none() => Vec::new(),
                (kind, _) if kind.filters_or_routes() || stage.queue.is_none() => {
                    return Vec::from_iter(cut.is_none().then_some((path, text, label)));
                }
                (_, 0) => vec![(format!("({text})"), None)],
                _ => emitted(stage, &text),
            };
            let produced = (0..).zip(produced).take(cut.unwrap_or(usize::MAX));
            let child = |(at, (text, own)): (u32, (String, Option<String>))| {
                ([&path[..], &[at]].concat(), text, own.or(label.clone()))
            };
            produced.map(child).collect()
        };
        let mut passed = match stage.kind {
            StageKind::Reduce => {
                Vec::from_iter(received.first().map(|it| (vec![0], all, it.2.clone())))
            }
            _ => units.into_iter().flat_map(work).collect(),
        };
        passed.sort();
        stages.push([received, passed]);
    }
    stages
}

/// A run on the machine, and what its workers have seen.
struct Driver {
    rig: Rig,
    spec: PipelineSpec,
    input: Vec<Entry>,
    run: RunId,
    /// All leases, each with the text of its item or items.
    leases: Vec<(Lease, String)>,
    /// The job for each item, and the items that it has received. Reduce jobs are not listed.
    jobs: BTreeMap<Place, (JobId, Vec<Entry>)>,
    skipped: BTreeMap<Place, usize>,
    /// The leases that have sent items.
    senders: BTreeSet<LeaseId>,
}

impl Driver {
    fn place(&self, lease: &Lease) -> Place {
        let info = lease.stage.as_ref().unwrap();
        let index = self.spec.stages.iter().position(|it| it.name == info.name);
        (index.unwrap(), info.path.clone())
    }

    /// Returns a lease, counted from the last one.
    fn nth(&self, back: usize) -> Option<(Lease, String, Stage)> {
        let (lease, text) = self.leases.iter().nth_back(back)?.clone();
        let stage = self.spec.stages[self.place(&lease).0].clone();
        Some((lease, text, stage))
    }

    fn step(&mut self, step: &Step) {
        let (pipeline, run) = (name(PIPELINE), self.run);
        match *step {
            Step::Feed(len) => {
                let fed = self.rig.run_view(run).items as usize;
                let (first, end) = (fed / 2, self.input.len().min(fed + len));
                let items = self.input[first..end]
                    .iter()
                    .map(|it| to_item(&it.1, it.2.as_deref()));
                let (first, items, close) = (
                    first.try_into().unwrap(),
                    items.collect(),
                    end == self.input.len(),
                );
                let fed = self.rig.run(Command::FeedRun {
                    pipeline,
                    run,
                    first,
                    items,
                    close,
                });
                assert_eq!(
                    fed.is_err(),
                    self.rig.run_view(run).state == RunState::Cancelled
                );
            }
            Step::Lease => drop(self.lease()),
            Step::Emit(back, len) => {
                self.emit_others(back);
                self.emit(back, len);
            }
            Step::Complete(back) => self.complete(back),
            Step::Fail(back, retry) => {
                if let Some((lease, ..)) = self.nth(back) {
                    let failure = Failure {
                        retry,
                        delay_ms: Some(0),
                        uncounted: false,
                        ..Failure::declined("e")
                    };
                    drop(self.rig.settle(lease.id, Settlement::Fail(failure)));
                }
            }
            Step::Expire(back) => {
                if let Some((lease, ..)) = self.nth(back) {
                    self.rig.expire(lease.id, ExpireCause::Silent);
                }
            }
            Step::Skip(back) => {
                if let Some((lease, _, stage)) = self.nth(back)
                    && stage.kind != StageKind::Reduce
                    && self.rig.run(Command::SkipChild { job: lease.job }).is_ok()
                    // A job that was skipped before its stage was repeated can be skipped again, without an effect.
                    && self.jobs.get(&self.place(&lease)).is_some_and(|it| it.0 == lease.job)
                {
                    let emitted = self.rig.view(lease.job).stage.unwrap().emitted;
                    self.skipped.insert(self.place(&lease), emitted as usize);
                }
            }
            Step::Retry => drop(self.rig.run(Command::RetryRun { pipeline, run })),
            Step::Resume(from) => self.resume(from),
            Step::Cancel => drop(self.rig.run(Command::CancelRun { pipeline, run })),
            Step::Restore => self.restore(),
        }
        self.check_joins();
    }

    /// Checks that a join by input has one job for each input whose items have all arrived, and none for the others.
    fn check_joins(&self) {
        let (spec, machine) = (&self.spec, &self.rig.machine);
        let run = machine.pipelines.run(self.run);
        if run.is_cancelled || spec.stages.iter().all(|it| it.by.is_none()) {
            return;
        }
        let model = model(spec, run.fed as usize, &self.skipped);
        for join in (0..spec.stages.len()).filter(|it| spec.stages[*it].by.is_some()) {
            let mut expected = Vec::from_iter(by_input(&model[join][0]).map(|it| it[0].0[0]));
            let mut found = Vec::new();
            for (id, job) in machine.jobs.iter() {
                let Some(link) = job.stage() else { continue };
                if link.stage == join && number_of(id.0) > run.stages[join].repeated {
                    found.push(link.path[0]);
                } else if job.run_key(id).is_some() && precedes(spec, link.stage, join) {
                    expected.retain(|input| *input != link.path[0]);
                }
            }
            found.sort_unstable();
            assert_eq!(found, expected, "the inputs with a job in stage {join}");
        }
    }

    fn resume(&mut self, from: usize) {
        let (pipeline, run) = (name(PIPELINE), self.run);
        let rows = |rig: &Rig| rig.machine.pipelines.run(run).stages.clone();
        let mut next = self.spec.clone();
        next.retention_ms = Some(limits::RUN_RETENTION_MS - self.leases.len() as u64);
        self.rig.put_pipeline(next);
        let before = rows(&self.rig);
        let resumed = self.rig.run(Command::ResumeRun {
            pipeline,
            run,
            from: self.spec.stages.get(from).map(|it| it.name.clone()),
            key: Some(text(&format!("key-{from}"))),
            environment: (from < 4).then(|| environment("s0", 'b')),
        });
        let after = rows(&self.rig);
        let is_kept = |place: &Place| before[place.0].repeated == after[place.0].repeated;
        self.jobs.retain(|place, _| is_kept(place));
        self.skipped.retain(|place, _| is_kept(place));
        match resumed {
            // A repeated stage has no completed job.
            Ok(_) => assert!(after.get(from).is_none_or(|it| it.counts.completed == 0)),
            Err(error) if error.code == Code::AlreadySettled => {}
            Err(error) => {
                let mut roots = self.spec.stages.iter().filter(|it| it.from.is_empty());
                assert!(
                    roots.any(|it| it.kind == StageKind::Reduce || !it.has_jobs()),
                    "{error}"
                );
            }
        }
    }

    /// Leases a job, and records its items. Returns whether there was one.
    fn lease(&mut self) -> bool {
        let provides = Resources::new().labels(Stage::SHARD, ["0", "1"]);
        let reply = self.rig.run(Command::lease(LeaseRequest {
            provides,
            ..request(None, 1)
        }));
        let Some(lease) = reply.unwrap().leased().unwrap().1.pop() else {
            return false;
        };
        assert!(!self.rig.run_view(self.run).state.is_final());
        let (place, kind) = (self.place(&lease), lease.stage.as_ref().unwrap().kind);
        let items = match kind.combines() {
            true => self.rig.job_items(lease.job).iter().map(to_entry).collect(),
            false => {
                let label = lease.labels.iter().find(|(key, _)| &**key == "k");
                vec![(
                    place.1.clone(),
                    text_of(&lease.payload),
                    label.map(|it| it.1.to_string()),
                )]
            }
        };
        let text = String::from_iter(items.iter().map(|entry| &*entry.1));
        if kind != StageKind::Reduce {
            let job = (lease.job, items);
            assert_eq!(
                *self.jobs.entry(place).or_insert(job.clone()),
                job,
                "one job for an item"
            );
        }
        self.leases.push((lease, text));
        true
    }

    /// Emits the first items of a job. Each attempt begins at index 0.
    fn emit(&mut self, back: usize, len: usize) {
        if let Some((lease, text, stage)) = self.nth(back) {
            let items = emitted(&stage, &text).into_iter().take(len);
            let items = items.map(|(text, label)| to_item(&text, label.as_deref()));
            self.senders.extend((len > 0).then_some(lease.id));
            drop(self.rig.emit(lease.id, 0, items.collect()));
        }
    }

    /// Begins an attempt with other items than the job has emitted, which the machine must reject.
    fn emit_others(&mut self, back: usize) {
        let Some((lease, ..)) = self.nth(back) else {
            return;
        };
        let emitted = lease.stage.as_ref().unwrap().emitted as usize;
        if emitted > 0 && !self.senders.contains(&lease.id) {
            let others = vec![to_item("other", None); emitted + 1];
            self.rig.emit(lease.id, 0, others).unwrap_err();
        }
    }

    fn complete(&mut self, back: usize) {
        self.emit(back, usize::MAX);
        let Some((lease, text, stage)) = self.nth(back) else {
            return;
        };
        let choice = choice(&stage, &text);
        let (result, drop, routes) = match stage.kind {
            StageKind::Reduce => (text, false, Vec::new()),
            StageKind::Splitter => (String::new(), false, vec![choice.to_string().into()]),
            _ => (format!("({text})"), choice == 1, Vec::new()),
        };
        let done = Completion {
            result: result.into(),
            handover: Handover { drop, routes }.boxed(),
            ..Completion::default()
        };
        let settled = self.rig.settle(lease.id, Settlement::Complete(done));
        assert!(
            settled
                .err()
                .is_none_or(|error| error.code != Code::InvalidArgument)
        );
    }

    /// Continues with a machine that is restored from a snapshot, and has the same derived data.
    fn restore(&mut self) {
        let (copy, old) = (self.rig.restored(100), &self.rig.machine);
        assert_eq!(
            (copy.digest(1), copy.memory_bytes()),
            (old.digest(1), old.memory_bytes())
        );
        assert_eq!(
            (&copy.index, &copy.alarms, &copy.sweeps),
            (&old.index, &old.alarms, &old.sweeps)
        );
        let [new, old] = [&copy, old].map(|it| &it.pipelines);
        assert_eq!(
            (&new.jobs, &new.keys, &new.by_pipeline),
            (&old.jobs, &old.keys, &old.by_pipeline)
        );
        assert_eq!(new.by_input, old.by_input);
        self.rig.machine = copy;
    }

    /// Completes all jobs without further faults.
    fn finish(&mut self) {
        self.step(&Step::Feed(self.input.len()));
        (0..self.leases.len()).for_each(|back| self.complete(back));
        self.rig.drain();
        self.step(&Step::Retry);
        self.rig.pass(60_000);
        self.rig.drain();
        while self.lease() {
            self.complete(0);
            self.rig.drain();
        }
    }

    fn compare(&self) {
        let model = model(&self.spec, self.input.len(), &self.skipped);
        let view = self.rig.run_view(self.run);
        assert!(view.state.is_final(), "{view:?}");
        // A cancelled run has a part of the items, but a join has still received all of them.
        let is_whole = view.state == RunState::Completed;
        let results = self.rig.results(self.run);
        for (index, (stage, [received, passed])) in view.stages.iter().zip(&model).enumerate() {
            let jobs = self.jobs.iter().filter(|(place, _)| place.0 == index);
            let jobs = Vec::from_iter(jobs.map(|(_, (_, items))| items.clone()));
            let expected = match stage.kind {
                StageKind::Join if self.spec.stages[index].by.is_some() => {
                    by_input(received).map(<[Entry]>::to_vec).collect()
                }
                StageKind::Join => vec![received.clone()],
                kind if kind == StageKind::Reduce || stage.queue.is_none() => Vec::new(),
                _ => received.iter().map(|entry| vec![entry.clone()]).collect(),
            };
            assert!(
                jobs.iter().all(|job| expected.contains(job)),
                "{jobs:?} {expected:?}"
            );
            let own = results.iter().filter(|result| result.stage == stage.name);
            let own = Vec::from_iter(own.map(to_entry));
            assert!(
                own.iter().all(|result| passed.contains(result)),
                "{own:?} {passed:?}"
            );
            if is_whole {
                let is_last = self.spec.consumers(index).next().is_none();
                assert_eq!(jobs, expected);
                let has_results = is_last || self.spec.stages[index].publish;
                assert_eq!(own, if has_results { &passed[..] } else { &[] });
                let counts = [stage.items_in, stage.items_out];
                assert_eq!(counts, [received.len() as u64, passed.len() as u64]);
            }
        }
    }
}

pub(super) fn check(case: Case) {
    check_on(Rig::new(), case);
}

/// Runs a case on a new rig, and returns that rig.
pub(super) fn check_on(mut rig: Rig, (spec, count, steps): Case) -> Rig {
    // Sweeps then take several log entries.
    rig.machine.capacity.steps = 2;
    let new = NewRun {
        open: true,
        key: Some(text("key")),
        environment: Some(environment("s0", 'a')),
        ..NewRun::default()
    };
    rig.put_pipeline(spec.clone());
    let mut driver = Driver {
        run: rig.start(new).unwrap().0,
        rig,
        spec,
        input: input(count),
        leases: Vec::new(),
        jobs: BTreeMap::new(),
        skipped: BTreeMap::new(),
        senders: BTreeSet::new(),
    };
    steps.iter().for_each(|step| driver.step(step));
    driver.finish();
    driver.restore();
    driver.compare();

    // Nothing remains after the retention.
    let rig = &mut driver.rig;
    rig.run(Command::DeletePipeline {
        pipeline: name(PIPELINE),
    })
    .unwrap();
    rig.pass(limits::RUN_RETENTION_MS);
    rig.drain();
    let tables = &rig.machine.pipelines;
    let rows = [
        tables.versions.len(),
        tables.runs.len(),
        tables.items.len(),
        rig.machine.jobs.len(),
    ];
    assert_eq!(rows, [0; 4]);
    driver.restore();
    driver.rig
}

proptest! {
    #![proptest_config(ProptestConfig { cases: if cfg!(debug_assertions) { 200 } else { 5_000 }, ..ProptestConfig::default() })]

    #[test]
    fn a_run_has_the_items_of_the_naive_model(case in case()) {
        check(case);
    }

    #[test]
    fn a_run_of_level_3_has_the_items_of_the_naive_model(case in case_of_level_3()) {
        check(case);
    }
}
