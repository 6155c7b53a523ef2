//! Compares the cache with a list in the order of the last use. Guards P26 for entries, kept inputs and declared files.

use super::super::cache::{FILE_BYTES, completion, input, key, lookup, spec};
use super::super::pipelines::PIPELINE;
use super::super::*;
use proptest::prelude::*;
use serde_json::json;

const KEYS: usize = 6;
const ENTRIES_MAX: usize = 5;
/// The number of files that fit into the size of the cache.
const FILES_MAX: usize = 10;
/// The retention of final jobs and runs. All steps together are shorter, except for [`Step::Pass`].
const PASS_MS: u64 = 10_000;
const RETENTION_MS: u64 = 3 * PASS_MS;
/// The files from 1 to this number are inputs.
const INPUTS: usize = 4;

#[derive(Clone, Debug)]
pub(super) enum Step {
    /// Starts a run with this input, and completes its job with this key.
    Run(usize, CacheAction, usize),
    /// Only starts it. The next `Run` continues it, instead of starting one.
    Start(usize),
    Pass,
    Evict,
    Clean,
    Restore,
}

pub(super) fn steps() -> impl Strategy<Value = Vec<Step>> {
    let action = prop_oneof![
        4 => Just(CacheAction::Store),
        4 => Just(CacheAction::Reuse),
        2 => Just(CacheAction::Restore),
        1 => proptest::sample::select(vec![CacheAction::Bypass, CacheAction::Unpinned]),
    ];
    let step = prop_oneof![
        20 => (1..=INPUTS, action, 0..KEYS).prop_map(|(input, action, key)| Step::Run(input, action, key)),
        3 => (1..=INPUTS).prop_map(Step::Start),
        5 => Just(Step::Pass),
        1 => Just(Step::Evict),
        1 => Just(Step::Clean),
        3 => Just(Step::Restore),
    ];
    prop::collection::vec(step, 1..40)
}

/// Returns a query for each key that the steps use.
pub(super) fn lookups() -> impl Iterator<Item = Query> {
    (0..KEYS).map(lookup)
}

struct Entry {
    /// `None` for an input.
    key: Option<usize>,
    files: Vec<usize>,
    used: LogTime,
    is_evicted: bool,
}

struct World {
    rig: Rig,
    entries: Vec<Entry>,
    /// The unfinished run, and its input.
    running: Option<(RunId, usize)>,
    /// The files of the final jobs and runs.
    retained: Vec<usize>,
    next_file: usize,
}

impl World {
    fn put(&mut self, key: Option<usize>, files: Vec<usize>) {
        self.entries
            .retain(|it| it.files != files && (key.is_none() || it.key != key));
        if self.entries.len() == ENTRIES_MAX {
            self.entries.remove(0);
        }
        let used = self.rig.now;
        self.entries.push(Entry {
            key,
            files,
            used,
            is_evicted: false,
        });
    }

    /// Returns the first file of the entry with a key.
    fn find(&self, key: usize, is_evicted: bool) -> Option<usize> {
        let entry = self.entries.iter().find(|it| it.key == Some(key))?;
        (entry.is_evicted == is_evicted).then(|| entry.files[0])
    }

    fn whole_entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| !entry.is_evicted)
    }

    fn pass(&mut self, ms: u64) {
        self.rig.pass(ms);
        self.rig.drain();
        let now = self.rig.now;
        self.entries
            .retain(|it| now.saturating_ms_since(it.used) < RETENTION_MS);
    }

    fn start(&mut self, file: usize) {
        if self.running.is_none() {
            let (run, _) = self.rig.start(NewRun::new(vec![input(file)])).unwrap();
            self.running = Some((run, file));
            self.put(None, vec![file]);
        }
    }

    fn complete(&mut self, action: CacheAction, key: usize) {
        // No two entries have the same time.
        self.pass(1);
        let (lease, new, is_reuse) = (
            self.rig.lease_one(),
            self.next_file,
            action == CacheAction::Reuse,
        );
        self.next_file += 3;
        let settlement = Settlement::Complete(completion(action, key, new));
        self.rig.settle(lease.id, settlement.clone()).unwrap();
        self.rig.drain();
        // Neither a repetition nor another completion changes anything.
        self.rig.settle(lease.id, settlement).unwrap();
        let other = Settlement::Complete(completion(CacheAction::Store, key, 0));
        assert_eq!(code(self.rig.settle(lease.id, other)), Code::AlreadySettled);

        let first = if is_reuse {
            self.find(key, false)
        } else {
            Some(new)
        };
        let Some(first) = first else {
            assert_eq!(self.rig.view(lease.job).state, State::Ready);
            return;
        };
        let (run, input) = self.running.take().unwrap();
        let (result, done) = (
            self.rig.results(run).remove(0).item,
            completion(CacheAction::Store, key, first),
        );
        assert_eq!((result.payload, result.inputs), (done.result, done.outputs));
        let is_restored = action == CacheAction::Restore;
        assert_eq!(
            self.rig.run_view(run).stages[0].cached,
            u64::from(is_reuse || is_restored)
        );
        if is_restored && let Some(index) = self.entries.iter().position(|it| it.key == Some(key)) {
            let entry = self.entries.remove(index);
            let used = self.rig.now;
            self.entries.push(Entry { used, ..entry });
        }
        self.retained.extend([input, first, first + 1]);
        if matches!(action, CacheAction::Store | CacheAction::Reuse) {
            self.put(Some(key), Vec::from_iter(first..first + 3));
        }
        while self.whole_entries().map(|it| it.files.len()).sum::<usize>() > FILES_MAX {
            match self.entries.iter().position(|it| it.key.is_none()) {
                Some(input) => drop(self.entries.remove(input)),
                None => {
                    self.entries
                        .iter_mut()
                        .find(|it| !it.is_evicted)
                        .unwrap()
                        .is_evicted = true;
                }
            }
        }
    }

    fn step(&mut self, step: &Step) {
        self.pass(1);
        match *step {
            Step::Run(file, action, key) => {
                self.start(file);
                self.complete(action, key);
            }
            Step::Start(file) => self.start(file),
            Step::Pass => {
                self.pass(PASS_MS);
                self.retained.clear();
            }
            Step::Evict => {
                let count = self.entries.len().min(2);
                self.entries.drain(..count);
                assert_eq!(
                    self.rig.run(Command::EvictCache { max: 2 }),
                    Ok(Reply::Count(count as u64))
                );
            }
            Step::Clean => {
                self.rig.clean();
                self.entries.clear();
                self.retained.clear();
            }
            Step::Restore => self.restore(),
        }
        self.compare();
    }

    fn restore(&mut self) {
        let (copy, old) = (self.rig.restored(100), &self.rig.machine);
        assert_eq!(
            (copy.memory_bytes(), copy.next_deadline()),
            (old.memory_bytes(), old.next_deadline())
        );
        assert_eq!(copy.folders.references, old.folders.references);
        assert_eq!(
            (&copy.cache.writers, &copy.cache.orphans),
            (&old.cache.writers, &old.cache.orphans)
        );
        self.rig.machine = copy;
    }

    fn compare(&self) {
        assert_eq!(self.rig.machine.cache.rows.len(), self.entries.len());
        for number in 0..KEYS {
            let [entry, evicted] = [false, true].map(|is_evicted| {
                let first = self.find(number, is_evicted);
                first.map(|first| completion(CacheAction::Store, number, first))
            });
            let is_miss = entry.is_none() && evicted.is_none();
            let mut keys = self.entries.iter().filter_map(|it| it.key.map(key));
            let other = keys.rfind(|it| is_miss && it.item == key(number).item);
            let other_recipe = other.map(|it| it.recipe);
            assert_eq!(
                self.rig.cached(number),
                CacheLookup {
                    entry,
                    other_recipe,
                    evicted
                }
            );
        }
        for file in 0..self.next_file {
            let is_used = file == 0
                || self.running.is_some_and(|it| it.1 == file)
                || self.retained.contains(&file)
                || self.whole_entries().any(|it| it.files.contains(&file))
                // An evicted entry keeps its record.
                || self.entries.iter().any(|it| it.files.get(2) == Some(&file));
            assert_eq!(self.rig.uses_file(file), is_used, "file {file}");
        }
    }
}

/// Runs the steps on a new rig, and returns that rig.
pub(super) fn check_on(mut rig: Rig, steps: &[Step]) -> Rig {
    // Sweeps then take several log entries.
    rig.machine.capacity.steps = 2;
    rig.machine.capacity.cache_entries = ENTRIES_MAX;
    rig.configure_queue("q", json!({"retention_ms": PASS_MS}));
    rig.put_pipeline(PipelineSpec {
        retention_ms: Some(PASS_MS),
        cache_retention_ms: Some(RETENTION_MS),
        // The rows count too.
        cache_max_bytes: Some(FILES_MAX as u64 * FILE_BYTES + FILE_BYTES / 2),
        ..spec()
    });
    let mut world = World {
        rig,
        entries: Vec::new(),
        running: None,
        retained: Vec::new(),
        next_file: INPUTS + 1,
    };
    steps.iter().for_each(|step| world.step(step));
    world.step(&Step::Run(1, CacheAction::Store, 0));

    // A deletion removes the entries at once, and the declared file with the last run.
    let pipeline = name(PIPELINE);
    world.rig.run(Command::DeletePipeline { pipeline }).unwrap();
    world.restore();
    world.rig.drain();
    world.entries.clear();
    world.compare();
    world.pass(PASS_MS);
    world.restore();
    assert!(world.rig.machine.folders.references.is_empty());
    world.rig
}

proptest! {
    #![proptest_config(ProptestConfig { cases: if cfg!(debug_assertions) { 60 } else { 3_000 }, ..ProptestConfig::default() })]

    #[test]
    fn the_cache_has_the_entries_and_files_of_the_naive_model(steps in steps()) {
        check_on(Rig::new(), &steps);
    }
}
