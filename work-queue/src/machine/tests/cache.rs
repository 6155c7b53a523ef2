//! Proves how the cache interacts with leases, runs and pipelines. `model::cache` proves that it has the right entries.

use super::pipelines::{PIPELINE, item, items};
use super::*;
use CacheAction::{Bypass, Reuse, Store};
use serde_json::json;

pub(super) const FILE_BYTES: u64 = 1_000_000;

/// Returns an uploaded file in a folder of its own.
pub(super) fn file(number: usize) -> Blob {
    let hash = "0".repeat(64);
    Blob {
        uri: text(&format!("quorate/c/submitted/{hash}/{number:032x}/f")),
        sha256: text(&hash),
        size: FILE_BYTES,
    }
}

pub(super) fn input(number: usize) -> Item {
    Item {
        inputs: vec![file(number)],
        ..item("i", &[])
    }
}

/// Returns one of the three keys of an item.
pub(super) fn key(number: usize) -> CacheKey {
    CacheKey {
        item: text(&format!("i{}", number / 3)),
        recipe: text(&format!("r{}", number % 3)),
    }
}

pub(super) fn lookup(number: usize) -> Query {
    Query::CacheEntry {
        pipeline: name(PIPELINE),
        queue: name("q"),
        key: key(number),
    }
}

/// Returns a completion. Unless it reuses an entry, it has three files from the number `first` on: an output, a log, and a file of
/// its emitted items.
pub(super) fn completion(action: CacheAction, key_number: usize, first: usize) -> Completion {
    let mut note = CacheNote {
        key: key(key_number),
        action,
        ..CacheNote::default()
    };
    let mut done = Completion::default();
    if action != Reuse {
        done.result = format!("result {first}").into();
        (done.outputs, done.log) = (vec![file(first)], Some(file(first + 1).into()));
        note.items = format!("items {first}").into();
        (note.files, note.file_bytes) = (vec![file(first + 2)], FILE_BYTES);
    }
    Completion {
        cache: Some(note.into()),
        ..done
    }
}

/// Returns a pipeline of one cached stage, which declares the file 0.
pub(super) fn spec() -> PipelineSpec {
    edition::spec(
        json!([{"name": "a", "queue": "q", "cache": true, "files": ["f"], "stored_files": {"f": file(0)}}]),
    )
}

impl Rig {
    pub(super) fn cached(&self, key: usize) -> CacheLookup {
        self.ask(lookup(key)).unwrap().cache_entry().unwrap()
    }

    pub(super) fn uses_file(&self, number: usize) -> bool {
        let view = self.machine.blob_store_view(&[file(number).uri], self.now);
        view.states == [FolderState::Used]
    }

    /// Cleans the pipeline until nothing is left.
    pub(super) fn clean(&mut self) {
        let clean = Command::CleanPipeline {
            pipeline: name(PIPELINE),
        };
        assert!((0..1_000).any(|_| self.run(clean.clone()).unwrap() == Reply::Count(0)));
    }

    fn complete_next(&mut self, action: CacheAction, key: usize) -> JobId {
        let (lease, done) = (self.lease_one(), completion(action, key, 1));
        self.settle(lease.id, Settlement::Complete(done)).unwrap();
        self.drain();
        lease.job
    }
}

fn started(spec: PipelineSpec, input: &str) -> (Rig, RunId) {
    let mut rig = Rig::new();
    rig.put_pipeline(spec);
    let (run, _) = rig.start(NewRun::new(items(input))).unwrap();
    (rig, run)
}

#[test]
fn an_expired_lease_a_cancelled_run_and_a_plain_job_store_nothing() {
    let (mut rig, run) = started(spec(), "a");
    let store = || Settlement::Complete(completion(Store, 0, 1));
    let old = rig.lease_one().id;
    rig.expire(old, ExpireCause::Silent);
    assert_eq!(code(rig.settle(old, store())), Code::LeaseExpired);
    let (new, pipeline) = (rig.lease_one().id, name(PIPELINE));
    assert_eq!(code(rig.settle(old, store())), Code::StaleFencingToken);
    rig.run(Command::CancelRun { pipeline, run }).unwrap();
    assert_eq!(code(rig.settle(new, store())), Code::AlreadySettled);
    rig.enqueue(vec![job("plain")]);
    rig.complete_next(Store, 0);
    assert!(rig.machine.cache.rows.is_empty());
}

#[test]
fn a_stage_that_opts_out_has_no_entries() {
    let mut spec = spec();
    spec.stages[0].cache = Some(false);
    let (mut rig, _) = started(spec, "");
    rig.start(NewRun::new(vec![input(9)])).unwrap();
    rig.complete_next(Store, 0);
    assert!(rig.machine.cache.rows.is_empty());
}

#[test]
fn a_reused_entry_repeats_its_handover() {
    let (mut rig, run) = started(spec(), "a b");
    let (lease, mut done) = (rig.lease_one(), completion(Store, 0, 1));
    done.handover = Handover {
        drop: true,
        routes: Vec::new(),
    }
    .boxed();
    rig.settle(lease.id, Settlement::Complete(done)).unwrap();
    rig.complete_next(Reuse, 0);
    assert_eq!(rig.run_view(run).stages[0].dropped, 2);
}

#[test]
fn a_stage_is_mixed_from_its_second_recipe_until_it_is_repeated() {
    let (mut rig, run) = started(spec(), "a b c d e");
    for (action, key, is_mixed) in [
        (Store, 0, false),
        (Store, 3, false),
        (Bypass, 1, true),
        (Reuse, 0, true),
    ] {
        rig.complete_next(action, key);
        rig.machine = rig.restored(100);
        assert_eq!(rig.run_view(run).stages[0].mixed, is_mixed);
    }
    pipelines::resume(&mut rig, run, Some("a")).unwrap();
    let stage = rig.run_view(run).stages.remove(0);
    assert_eq!((stage.mixed, stage.cached), (false, 0));
    assert!(rig.lease_one().stage.unwrap().forced);
}

#[test]
fn an_entry_names_the_queue_of_its_removed_writer_until_it_expires() {
    let (mut rig, _) = started(spec(), "a");
    let job = rig.complete_next(Store, 0);
    for (ms, owner) in [(limits::CACHE_RETENTION_MS - 1, Some(text("q"))), (1, None)] {
        // Only the deadlines of the machine cause log entries.
        rig.now = rig.now.saturating_add_ms(ms);
        rig.drain();
        rig.machine = rig.restored(100);
        assert_eq!(code(rig.ask(Query::Job { job })), Code::NotFound);
        let ids = vec![ObjectId::Job(job)];
        assert_eq!(
            rig.ask(Query::Owners { ids }).unwrap().owners().unwrap(),
            [owner]
        );
    }
}

#[test]
fn the_size_is_not_limited_during_a_run_or_before_a_cancelled_one_expires() {
    let (mut rig, run) = started(
        PipelineSpec {
            cache_max_bytes: Some(0),
            ..spec()
        },
        "a b",
    );
    rig.complete_next(Store, 0);
    let pipeline = name(PIPELINE);
    rig.run(Command::CancelRun { pipeline, run }).unwrap();
    for (ms, rows) in [(0, 1), (limits::RUN_RETENTION_MS, 0)] {
        rig.pass(ms);
        rig.drain();
        assert_eq!(usize::from(rig.cached(0).entry.is_some()), rows);
    }
}

#[test]
fn a_run_keeps_its_list_of_absent_files_until_it_ends() {
    let mut rig = Rig::new();
    rig.put_pipeline(spec());
    let new = NewRun {
        absent_files: Some(file(9)),
        ..NewRun::new(items("a"))
    };
    let (run, _) = rig.start(new).unwrap();
    rig.machine = rig.restored(100);
    assert_eq!(rig.run_view(run).absent_files, Some(file(9)));
    assert!(rig.uses_file(9));
    rig.complete_next(Store, 0);
    assert!(!rig.uses_file(9));
    assert_eq!(rig.restored(100).memory_bytes(), rig.machine.memory_bytes());
}

#[test]
fn low_memory_evicts_entries_after_the_final_jobs() {
    let (mut rig, _) = started(spec(), "a");
    rig.complete_next(Store, 0);
    rig.pass(60_000);
    let full = quorate_core::pressure::Pressure {
        limit_bytes: 1,
        used_bytes: 1 << 20,
        lasting_bytes: 1 << 20,
        is_disk_full: false,
    };
    rig.run(Command::HoldDeadLetters { hold: true }).unwrap();
    for rows in [1, 0] {
        rig.run(rig.machine.relieve(rig.now, full).unwrap())
            .unwrap();
        assert_eq!(rig.machine.cache.rows.len(), rows);
    }
    assert_eq!(rig.machine.relieve(rig.now, full), None);
}

#[test]
fn another_pipeline_with_the_same_queue_neither_reads_nor_cleans_an_entry() {
    let (mut rig, run) = started(spec(), "a");
    let job = rig.complete_next(Store, 0);
    let pipeline = || name("other");
    let clean = Command::CleanPipeline {
        pipeline: pipeline(),
    };
    assert_eq!(code(rig.run(clean.clone())), Code::NotFound);
    rig.run(Command::PutPipeline {
        pipeline: pipeline(),
        spec: spec().into(),
    })
    .unwrap();
    rig.run(Command::StartRun {
        pipeline: pipeline(),
        run: NewRun::new(items("a")).into(),
    })
    .unwrap();
    let other = rig.complete_next(Reuse, 0);
    assert_eq!(rig.run(clean), Ok(Reply::Count(0)));
    assert_eq!(
        [job, other].map(|it| rig.view(it).state),
        [State::Completed, State::Ready]
    );
    assert!(rig.cached(0).entry.is_some() && !rig.results(run).is_empty());
}

#[test]
fn cleaning_a_run_removes_only_what_it_took_from_the_cache() {
    let (mut rig, working) = started(spec(), "a");
    let clean = |run| Command::CleanRun {
        pipeline: name(PIPELINE),
        run,
    };
    let has_job = |rig: &Rig, job| rig.machine.jobs.get(&job).is_some();
    assert_eq!(code(rig.run(clean(working))), Code::InvalidArgument);
    let stored = rig.complete_next(Store, 0);
    let [(old, old_job), (new, new_job)] = [(); 2].map(|()| {
        let (run, _) = rig.start(NewRun::new(items("a"))).unwrap();
        (run, rig.complete_next(Reuse, 0))
    });

    assert_eq!(rig.run(clean(working)), Ok(Reply::Count(0)));
    assert_eq!(rig.run(clean(old)), Ok(Reply::Count(1)));
    assert_eq!(rig.run(clean(old)), Ok(Reply::Count(0)));
    rig.drain();
    assert_eq!(code(rig.run(clean(old))), Code::NotFound);
    assert_eq!(
        [stored, old_job, new_job].map(|job| has_job(&rig, job)),
        [true, false, true]
    );
    assert_eq!([working, new].map(|run| rig.results(run).len()), [1, 1]);
    assert!(rig.cached(0).entry.is_some() && rig.uses_file(1));
    assert_eq!(rig.restored(100).memory_bytes(), rig.machine.memory_bytes());
}

#[test]
fn a_clean_keeps_the_completed_jobs_of_an_unfinished_run() {
    let (mut rig, run) = started(spec(), "a b");
    let job = rig.complete_next(Store, 0);
    rig.clean();
    assert_eq!(
        (rig.cached(0).entry, rig.view(job).state),
        (None, State::Completed)
    );
    rig.complete_next(Bypass, 0);
    assert_eq!(rig.results(run).len(), 2);
}

#[test]
fn a_deleted_file_is_neither_declared_nor_cached() {
    let (mut rig, _) = started(spec(), "a");
    for _ in 0..2 {
        rig.pass(BlobSettings::default().keep_ms);
        rig.run(Command::CollectBlobs {
            cluster_id: text("c"),
            names: vec![file(3).uri],
            usage: None,
        })
        .unwrap();
    }
    let (lease, done) = (rig.lease_one(), completion(Store, 0, 1));
    assert_eq!(
        code(rig.settle(lease.id, Settlement::Complete(done))),
        Code::NotFound
    );
    let (pipeline, mut spec) = (name(PIPELINE), Box::new(spec()));
    spec.stages[0].stored_files.insert("f".into(), file(3));
    assert_eq!(
        code(rig.run(Command::PutPipeline { pipeline, spec })),
        Code::NotFound
    );
}

#[test]
fn an_invalid_note_is_rejected_and_keeps_the_lease() {
    let (mut rig, _) = started(spec(), "a");
    let lease = rig.lease_one();
    let edits: [fn(&mut CacheNote); 4] = [
        |it| it.key.item = text(""),
        |it| it.key.recipe = text(&"r".repeat(limits::TEXT_BYTES_MAX + 1)),
        |it| it.items = vec![0_u8; limits::PAYLOAD_BYTES_MAX + 1].into(),
        |it| it.files = vec![file(1); 17],
    ];
    for edit in edits {
        let mut done = completion(Store, 0, 1);
        edit(done.cache.as_mut().unwrap());
        rig.settle(lease.id, Settlement::Complete(done))
            .unwrap_err();
    }
    // The sum of these sizes exceeds 64 bits, and the limit of the cache.
    let mut done = completion(Store, 0, 1);
    done.cache.as_mut().unwrap().file_bytes = u64::MAX;
    rig.settle(lease.id, Settlement::Complete(done)).unwrap();
    rig.drain();
    let found = rig.cached(0);
    assert!(found.entry.is_none() && found.evicted.is_some());
}
