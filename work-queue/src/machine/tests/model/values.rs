//! Proves that a machine whose values are outside its rows responds exactly like one whose rows contain them. Both apply the
//! entries of the other model tests. The activation happens at any entry, and snapshots remove all values that they do not list.

use super::super::*;
use super::pair::Pair;
use super::steps::{Step, step};
use super::{cache, pipelines};
use proptest::prelude::*;
use quorate_core::value::slice::{MACHINE, SliceId, Tracking};
use quorate_core::value::{Block, Piece, Ranges, Recent, Unreadable, ValueSource};
use std::collections::BTreeMap;

/// The values in memory, and those of the last snapshot.
struct Source<'a>(&'a Recent, &'a Block);

impl ValueSource for Source<'_> {
    fn read(&mut self, address: u64) -> Result<&[u8], Unreadable> {
        let bytes = self.0.get(address).or(self.1.get(address));
        bytes.ok_or(Unreadable::Missing(address))
    }
}

/// A machine with values, and what its shell stores.
struct Stored {
    rig: Rig,
    live: Block,
    /// The slices that the next snapshot may keep, with their values.
    slices: Option<BTreeMap<SliceId, (Vec<u8>, Ranges)>>,
}

impl Stored {
    fn fill(&self, field: Field<'_>) {
        let values = &self.rig.machine.values;
        if !values.is_active() {
            return;
        }
        let bytes = match field.piece() {
            Piece::Loaded(bytes) => bytes,
            Piece::Wanted(wanted) => {
                let (mut source, mut bytes) = (Source(values.recent(), &self.live), Vec::new());
                source.read_into(wanted.range(), &mut bytes).unwrap();
                assert!(wanted.matches(&bytes));
                bytes.into()
            }
        };
        field.fill(bytes);
    }

    /// Takes a snapshot, and forgets the values to which it does not refer. Returns the machine that it restores.
    fn snapshot(&mut self) -> QueueStateMachine {
        let machine = &mut self.rig.machine;
        if !machine.values.is_active() {
            return self.rig.restored(200);
        }
        let previous = self.slices.replace(BTreeMap::new());
        let mode = previous.as_ref().map_or(Mode::Full, |_| Mode::Incremental);
        let (mut all, mut live) = (Vec::new(), Vec::new());
        machine.snapshot_begin();
        loop {
            let mut slice = Slice::new(mode, 200);
            machine.snapshot_fill(&mut slice);
            if slice.is_empty() {
                break;
            }
            let slice = slice.finish(MACHINE);
            let (tracking, rows) = Tracking::split(&slice[1..]).unwrap();
            let kept = |id: &SliceId| (Some(*id), previous.as_ref().unwrap()[id].clone());
            let new = (rows.get(1..).unwrap_or_default().to_vec(), tracking.values);
            for (id, slice) in tracking.kept.iter().map(kept).chain([(tracking.id, new)]) {
                all.push(slice.0.clone());
                live.extend_from_slice(slice.1.as_slice());
                let slices = self.slices.as_mut().unwrap();
                slices.extend(id.map(|id| (id, slice)));
            }
        }
        let (source, end) = (
            Source(machine.values.recent(), &self.live),
            machine.values.end(),
        );
        let live = Block::read_all(source, &Ranges::from_iter(live), usize::MAX).next();
        self.live = live.map(Result::unwrap).unwrap_or_default();
        machine.values.written(end, 0);
        let mut copy = from_slices(&all, machine.capacity);
        copy.values = Values::after(end);
        copy
    }

    /// Compares all answers that contain values or their sizes.
    fn compare(&self, plain: &Rig) {
        let machine = &plain.machine;
        let (after, from, limit) = (None, None, 0);
        let of_queues = machine.names.keys().flat_map(|queue| {
            let (queue, state, label) = (queue.clone(), None, None);
            [
                Query::Queue {
                    queue: queue.clone(),
                },
                Query::Jobs {
                    queue,
                    state,
                    label,
                    after,
                    limit,
                },
            ]
        });
        let last_job = machine
            .jobs
            .iter()
            .last()
            .map(|(job, _)| Query::Job { job });
        let of_jobs = machine.jobs.iter().filter(|(_, job)| job.stage().is_some());
        let of_jobs = of_jobs.map(|(job, _)| Query::JobItems {
            job,
            from: None,
            limit,
        });
        let of_batches = machine.batches.iter();
        let of_batches = of_batches.map(|(&batch, _)| Query::BatchResults { batch, from, limit });
        let of_runs = machine
            .pipelines
            .runs
            .iter()
            .map(|(&run, _)| Query::RunResults {
                pipeline: name(super::super::pipelines::PIPELINE),
                run,
                from: None,
                limit,
            });
        for query in of_queues
            .chain(last_job)
            .chain(of_jobs)
            .chain(of_batches)
            .chain(of_runs)
            .chain(cache::lookups())
        {
            let mut answer = self.rig.ask(query.clone());
            if let Ok(answer) = &mut answer {
                QueueStateMachine::answer_fields(answer, &mut |field| self.fill(field));
            }
            let expected = plain.ask(query);
            // The activation changes the default of this setting.
            if let (Ok(Answer::Queue(view)), Ok(Answer::Queue(plain))) = (&mut answer, &expected) {
                view.settings.max_bytes = plain.settings.max_bytes;
            }
            assert_eq!(answer, expected);
        }
    }

    /// Checks the size of the stored values, and that the migration leaves none in a row.
    fn check_rows(&self, plain: &Rig) {
        let machine = &self.rig.machine;
        let of_jobs = machine.jobs.iter().flat_map(|(_, job)| {
            let others = job.execution.iter().flat_map(|it| it.values());
            others.chain([&job.payload])
        });
        let items = machine.pipelines.items.iter();
        let all = of_jobs.chain(items.map(|(_, item)| &item.payload));
        let (stored, total) = all.fold((0, 0), |sum, it| {
            (sum.0 + it.stored_len(), sum.1 + it.len())
        });
        let lookups = cache::lookups().filter(|_| !machine.cache.rows.is_empty());
        let found = lookups.map(|it| plain.ask(it).unwrap().cache_entry().unwrap());
        // An evicted entry has given up its files, but keeps its values.
        let entries = found.filter_map(|it| it.entry.or(it.evicted));
        let cached: usize = entries
            .map(|it| it.result.len() + it.cache.unwrap().items.len())
            .sum();
        assert_eq!(machine.stored_bytes(), (stored + cached) as u64);
        if machine.values.is_active() && !machine.is_migrating() {
            assert_eq!(stored, total);
        }
    }
}

/// Applies the entries of a rig to both machines. `activation` is a percentage of the entries. After `every` entries they take a
/// snapshot, and they continue from every third one.
fn replay(recorded: Rig, activation: usize, every: usize) {
    let [mut plain, mut rig] = [Rig::new(), Rig::new()];
    let capacity = recorded.machine.capacity;
    (plain.machine.capacity, rig.machine.capacity) = (capacity, capacity);
    let (live, slices) = (Block::default(), None);
    let mut stored = Stored { rig, live, slices };
    let log = recorded.log.unwrap();
    let activation = log.len() * activation / 100;
    for (index, (now, command)) in log.into_iter().enumerate() {
        if index == activation {
            stored.rig.machine.values.activate();
        }
        (plain.now, stored.rig.now) = (now, now);
        if let Some(command) = command {
            let mut reply = stored.rig.run(command.clone());
            if let Ok(reply) = &mut reply {
                QueueStateMachine::reply_fields(reply, &mut |field| stored.fill(field));
            }
            assert_eq!(reply, plain.run(command));
        } else {
            stored.rig.pass(0);
            plain.pass(0);
        }
        let events = [&mut stored.rig, &mut plain].map(|it| std::mem::take(&mut it.events));
        assert_eq!(events[0], events[1]);
        assert_eq!(stored.rig.machine.digest(2), plain.machine.digest(2));
        stored.check_rows(&plain);
        if index % every == 0 {
            let copy = stored.snapshot();
            assert_eq!(copy.header, stored.rig.machine.header);
            assert_eq!(copy.stored_bytes(), stored.rig.machine.stored_bytes());
            if (index / every).is_multiple_of(3) {
                (stored.rig.machine, stored.slices) = (copy, None);
                plain.machine = plain.restored(usize::MAX);
            }
            stored.compare(&plain);
        }
    }
    stored.rig.drain();
    stored.snapshot();
    assert_eq!(
        (stored.rig.machine.stored_bytes(), stored.live.len()),
        (0, 0)
    );
}

/// Removes all jobs.
fn clear(rig: &mut Rig) {
    for _ in 0..2 {
        let machine = &rig.machine;
        let sessions = machine.sessions.iter();
        let sessions = sessions.map(|(&session, _)| Command::CloseSession { session });
        let batches = machine.batches.iter();
        let batches = batches.map(|(&batch, _)| Command::CancelBatch { batch });
        let queues = machine.names.keys().cloned();
        let queues = queues.flat_map(|queue| {
            let settings = Box::default();
            [
                Command::Configure {
                    queue: queue.clone(),
                    settings,
                },
                Command::Purge {
                    queue: queue.clone(),
                },
                Command::DeleteQueue { queue },
            ]
        });
        let schedule = [Command::DeleteSchedule { name: name("s") }];
        for command in Vec::from_iter(sessions.chain(schedule).chain(batches).chain(queues)) {
            // Some objects are gone already, and some queues are deleted in the next round.
            drop(rig.run(command));
            rig.drain();
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: if cfg!(debug_assertions) { 15 } else { 2_000 }, ..ProptestConfig::default() })]

    #[test]
    fn queues_with_stored_values_respond_as_before(
        steps in prop::collection::vec(step(), 30..120), activation in 0..80_usize, every in 3..20_usize,
    ) {
        let mut pair = Pair::new();
        pair.rig.log = Some(Vec::new());
        // A recovery replaces the machine, which no entry does.
        steps.iter().filter(|it| !matches!(it, Step::Recover)).for_each(|it| pair.step(it));
        clear(&mut pair.rig);
        replay(pair.rig, activation, every);
    }

    #[test]
    fn pipelines_with_stored_values_respond_as_before(
        case in prop_oneof![pipelines::case(), pipelines::case_of_level_3()], activation in 0..80_usize, every in 1..10_usize,
    ) {
        let rig = Rig { log: Some(Vec::new()), ..Rig::new() };
        replay(pipelines::check_on(rig, case), activation, every);
    }

    #[test]
    fn a_cache_with_stored_values_responds_as_before(steps in cache::steps(), every in 5..20_usize) {
        let rig = Rig { log: Some(Vec::new()), ..Rig::new() };
        // Values are active before the level of the cache.
        replay(cache::check_on(rig, &steps), 0, every);
    }
}
