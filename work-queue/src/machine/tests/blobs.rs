//! Guards P26: the cleanup deletes no file that is used, or was used within the keep time, and it deletes all others.
//!
//! The reference is a search for the name of each file in the bytes of a snapshot, which covers every table.

use super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

const KEEP_MS: u64 = 50_000;

/// A file in the store.
struct File {
    /// The attempt that has written it.
    lease: Option<LeaseId>,
    /// The last time at which it was written or used.
    used: LogTime,
    is_deleted: bool,
    /// Whether a job of a pipeline that frees its intermediate files has written it.
    may_be_freed: bool,
}

struct World {
    rig: Rig,
    files: BTreeMap<String, File>,
    leases: Vec<Lease>,
}

fn pick<T>(items: impl Iterator<Item = T>, n: usize) -> Option<T> {
    let mut items = Vec::from_iter(items);
    (!items.is_empty()).then(|| items.swap_remove(n % items.len()))
}

impl World {
    fn new() -> Self {
        let mut rig = Rig::new();
        let settings = BlobSettings {
            keep_ms: KEEP_MS,
            ..BlobSettings::default()
        };
        rig.run(Command::ConfigureBlobs { settings }).unwrap();
        for (queue, dead_letter) in [("dead", None), ("q", Some(name("dead")))] {
            let mut settings = Box::<Settings>::default();
            let retention = &mut settings.retention_ms;
            (retention.completed, retention.dead, retention.cancelled) = (20_000, 60_000, 10_000);
            (settings.max_attempts, settings.dead_letter) = (2, dead_letter);
            rig.run(Command::Configure {
                queue: name(queue),
                settings,
            })
            .unwrap();
        }
        let stages = serde_json::json!([
            {"name": "a", "queue": "a", "command": ["c"]},
            {"name": "b", "queue": "b", "kind": "reduce", "from": ["a"], "command": ["c"]},
        ]);
        let mut spec = Box::new(PipelineSpec::new(serde_json::from_value(stages).unwrap()));
        spec.retention_ms = Some(60_000);
        rig.run(Command::PutPipeline {
            pipeline: name("p"),
            spec,
        })
        .unwrap();
        let (files, leases) = Default::default();
        Self { rig, files, leases }
    }

    fn write(&mut self, name: String, lease: Option<LeaseId>) -> Blob {
        // A worker that writes after the end of its lease has no claim to the keep time.
        let is_stale = lease.is_some_and(|lease| self.rig.machine.live_job(lease).is_none());
        let (uri, used) = (
            text(&name),
            if is_stale { LogTime(0) } else { self.rig.now },
        );
        let writer = self.leases.iter().find(|it| Some(it.id) == lease);
        let run =
            writer.and_then(|it| self.rig.machine.pipelines.runs.get(&it.stage.as_ref()?.run));
        let version = run.and_then(|run| self.rig.machine.pipelines.versions.get(&run.pipeline));
        let may_be_freed = version.is_some_and(|it| it.spec.free_intermediate_files);
        self.files.entry(name).or_insert(File {
            may_be_freed,
            lease,
            used,
            is_deleted: false,
        });
        Blob {
            uri,
            sha256: text(""),
            size: 0,
        }
    }

    /// Writes a file of an attempt, even after its lease has ended.
    fn output(&mut self, lease: &Lease, suffix: &str) -> Blob {
        let name = format!(
            "quorate/c/jobs/{}/{}{suffix}/file",
            lease.job,
            lease.id.token()
        );
        self.write(name, Some(lease.id))
    }

    /// Returns a reference to a new file or to any earlier one, as a name or as a URL.
    fn input(&mut self, n: usize) -> Vec<Blob> {
        let new = format!(
            "quorate/c/submitted/{:064}/{:032x}/file",
            0,
            self.files.len()
        );
        let old = pick(self.files.keys().cloned(), n / 9).filter(|_| !n.is_multiple_of(3));
        let mut blob = self.write(old.unwrap_or(new), None);
        blob.uri = text(&format!(
            "{}{}",
            ["", "file:///quorate/", "s3://b/p/"][n / 3 % 3],
            blob.uri
        ));
        vec![blob]
    }

    fn job(&mut self, n: usize) -> NewJob {
        NewJob {
            inputs: self.input(n),
            ..job("j")
        }
    }

    fn items(&mut self, n: usize) -> Vec<Item> {
        Vec::from([n, n / 2].map(|n| Item {
            inputs: self.input(n),
            ..Item::default()
        }))
    }

    /// Returns a command, which may be rejected, or executes a step without one.
    fn command(&mut self, kind: u8, n: usize) -> Option<Command> {
        let machine = &self.rig.machine;
        let job = pick(machine.jobs.iter().map(|(id, _)| JobId(id.0)), n);
        let batch = pick(machine.batches.iter().map(|(id, _)| *id), n);
        let run = pick(machine.pipelines.runs.iter().map(|(id, _)| *id), n);
        let lease = pick(self.leases.iter().rev().take(3).cloned(), n);
        let (queue, pipeline, session) = (name("q"), name("p"), None);
        let settle = |lease: &Lease, settlement| Command::Settle {
            settle: vec![Settle {
                lease: lease.id,
                session,
                settlement,
            }],
            then: None,
        };
        Some(match kind {
            0 | 1 => Command::Enqueue {
                queue,
                jobs: vec![self.job(n)],
            },
            2 => Command::CreateBatch {
                queue,
                join: Some((name("q"), self.job(n))),
                on_dead: OnDead::Hold,
                key: None,
            },
            3 if n.is_multiple_of(2) => Command::SealBatch {
                batch: batch?,
                expected: 0,
            },
            3 => Command::CancelBatch { batch: batch? },
            4 => Command::PutSchedule {
                name: name("s"),
                schedule: Schedule::new("* * * * *", queue, self.job(n)).into(),
            },
            5 => Command::DeleteSchedule { name: name("s") },
            6 => Command::StartRun {
                pipeline,
                run: NewRun::new(self.items(n)).into(),
            },
            7 => Command::CancelRun {
                pipeline,
                run: run?,
            },
            8 => Command::Emit {
                lease: lease?.id,
                session,
                first: 0,
                items: self.items(n),
            },
            9..=12 => Command::lease(LeaseRequest {
                queue: name(["q", "a", "q", "b", "dead"][n % 5]),
                ..request(None, 2)
            }),
            13..=15 => {
                let lease = lease?;
                let outputs = [vec![self.output(&lease, "")], self.input(n)].concat();
                settle(
                    &lease,
                    Settlement::Complete(Completion {
                        outputs,
                        ..Completion::default()
                    }),
                )
            }
            16 | 17 => {
                let lease = lease?;
                let log = Some(self.output(&lease, ".log").into());
                settle(
                    &lease,
                    Settlement::Fail(Failure {
                        log,
                        delay_ms: Some(0),
                        ..Failure::new("e")
                    }),
                )
            }
            18 => {
                let lease = lease?;
                let data = Bytes::from(self.output(&lease, ".checkpoint").uri.to_string());
                Command::Checkpoint {
                    lease: lease.id,
                    session,
                    number: 0,
                    data,
                }
            }
            19 => Command::ExpireLeases {
                leases: vec![(lease?.id, 0)],
                cause: ExpireCause::Silent,
            },
            20 => Command::CancelJob { job: job? },
            21 => {
                let redrive = Redrive {
                    state: Some(State::Ready),
                    to: Some(queue),
                    ..Redrive::default()
                };
                Command::Redrive {
                    queue: name("dead"),
                    redrive,
                    after: None,
                }
            }
            22 => {
                self.output(&lease?, "");
                return None;
            }
            23 => {
                self.rig.machine = self.rig.restored(200);
                return None;
            }
            24..=27 => {
                self.rig.pass(n as u64 % KEEP_MS);
                self.rig.tick();
                return None;
            }
            _ => {
                self.collect();
                return None;
            }
        })
    }

    /// Returns the names that a row or a live attempt can refer to.
    fn used(&mut self) -> Vec<String> {
        self.rig.machine.snapshot_begin();
        let slices = Vec::from_iter(std::iter::from_fn(|| {
            self.rig.machine.snapshot_slice(usize::MAX)
        }));
        let state = String::from_utf8_lossy(&slices.concat()).into_owned();
        let is_live = |lease| self.rig.machine.live_job(lease).is_some();
        let used = self
            .files
            .iter()
            .filter(|(name, file)| state.contains(*name) || file.lease.is_some_and(is_live));
        used.map(|(name, _)| name.clone()).collect()
    }

    fn collect(&mut self) {
        let names = self.files.keys().map(|name| text(name)).collect();
        let reply = self.rig.run(Command::CollectBlobs {
            cluster_id: text("c"),
            names,
            usage: None,
        });
        let states = reply.unwrap().folders().unwrap();
        for ((name, file), state) in self.files.iter_mut().zip(states) {
            if state == FolderState::Due {
                assert!(
                    file.may_be_freed || self.rig.now.saturating_ms_since(file.used) >= KEEP_MS,
                    "{name} is deleted early"
                );
                file.is_deleted = true;
            }
        }
    }

    fn step(&mut self, (kind, n): (u8, u16)) {
        if let Some(command) = self.command(kind, n.into())
            && let Ok(Reply::Settled {
                leased: Some((_, leases)),
                ..
            }) = self.rig.run(command)
        {
            self.leases.extend(leases);
        }
        for name in self.used() {
            let file = self.files.get_mut(&name).unwrap();
            assert!(!file.is_deleted, "{name} is used and deleted");
            file.used = self.rig.now;
        }
    }
}

fn check(steps: &[(u8, u16)]) {
    let mut world = World::new();
    if steps.len().is_multiple_of(2) {
        let current = world.rig.machine.pipelines.current(&name("p")).unwrap().1;
        let mut spec = PipelineSpec::clone(&current.spec);
        spec.free_intermediate_files = true;
        world.rig.put_pipeline(spec);
    }
    for step in steps {
        world.step(*step);
    }
    // Each file whose folder stays unused for the keep time is deleted.
    let used = Vec::from_iter(world.used().iter().map(|name| Folder::of(name)));
    let machine = &world.rig.machine;
    let has_checkpoint = |job| {
        machine
            .jobs
            .get(&job)
            .is_some_and(|job| job.execution.as_ref().unwrap().checkpoint.is_some())
    };
    let unused = Vec::from_iter(
        world
            .files
            .keys()
            .filter(|name| match Folder::of(name) {
                Some(Folder::Checkpoints(job, _)) if has_checkpoint(job) => false,
                folder => !used.contains(&folder),
            })
            .cloned(),
    );
    world.collect();
    world.rig.pass(KEEP_MS);
    world.collect();
    for name in unused {
        assert!(world.files[&name].is_deleted, "{name} is not deleted");
    }
}

fn steps() -> impl Strategy<Value = Vec<(u8, u16)>> {
    prop::collection::vec((0..32_u8, any::<u16>()), 1..100)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: if cfg!(debug_assertions) { 100 } else { 5_000 }, ..ProptestConfig::default() })]

    #[test]
    fn files_are_deleted_exactly_when_they_were_unused_for_the_keep_time(steps in steps()) {
        check(&steps);
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
fn each_planted_bug_of_the_cleanup_is_found() {
    for bug in crate::machine::space::blobs::Bug::ALL {
        super::seeds::assert_detected(bug, &steps(), |steps: Vec<(u8, u16)>| check(&steps));
    }
}

#[test]
fn an_escaped_url_is_a_reference_and_the_marks_of_deleted_files_expire() {
    let mut world = World::new();
    let mut job = world.job(0);
    let plain = job.inputs[0].clone();
    job.inputs[0].uri = text(&format!(
        "file:///b/{}",
        plain.uri.replace('/', "%2F").replace('q', "%71")
    ));
    let id = world.rig.enqueue(vec![job.clone()])[0];
    let is_deleted = |world: &mut World| {
        world.collect();
        world.rig.pass(KEEP_MS);
        world.collect();
        world.files[&*plain.uri].is_deleted
    };
    assert!(!is_deleted(&mut world));
    world.rig.run(Command::CancelJob { job: id }).unwrap();
    world.rig.pass(KEEP_MS);
    assert!(is_deleted(&mut world));
    let enqueue = Command::Enqueue {
        queue: name("q"),
        jobs: vec![job],
    };
    assert!(
        world
            .rig
            .run(enqueue)
            .unwrap_err()
            .detail
            .contains("upload the file again")
    );

    world.files.clear();
    for (hours, rows) in [(23, 1), (1, 0)] {
        world.rig.pass(hours * 3_600_000);
        world.collect();
        assert_eq!(world.rig.machine.folders.rows.len(), rows);
    }
}

#[test]
fn the_limit_on_unused_folders_only_delays_their_deletion() {
    let mut world = World::new();
    world.rig.machine.capacity.unused_folders = 1;
    for _ in 0..2 {
        world.input(0);
    }
    // The second keep time starts in the cleanup after the one that has removed the mark of the first folder.
    let day_ms = 24 * 3_600_000;
    for (ms, deleted) in [(0, 0), (KEEP_MS, 1), (day_ms, 0), (0, 0), (KEEP_MS, 1)] {
        world.rig.pass(ms);
        world.collect();
        let files = world.files.values();
        assert_eq!(files.filter(|file| file.is_deleted).count(), deleted);
        let statistics = world.rig.machine.statistics(Some(world.rig.now), 0);
        let is_full = statistics.capacity.contains(&("unused_folders", 1, 1));
        assert_eq!(is_full, ms != day_ms);
        // A collector deletes the files of a marked folder, so later listings lack them.
        world.files.retain(|_, file| !file.is_deleted);
    }
}

/// Runs one item through a map and a filter, whose kept item is a result, and through another map into a join. Returns the world
/// before the join completes, with the lease of the join and its run.
fn run_until_join(free_intermediate_files: bool) -> (World, Lease, RunId) {
    let mut world = World::new();
    world.rig.put_pipeline(PipelineSpec {
        free_intermediate_files,
        retention_ms: Some(60_000),
        ..pipelines::spec(serde_json::json!([
            {"name": "first", "queue": "first", "job": {"fairness_key": "k"}},
            {"name": "passed", "queue": "passed", "from": ["first"]},
            {"name": "filter", "queue": "filter", "kind": "filter", "from": ["passed"]},
            {"name": "joined", "queue": "joined", "from": ["first"]},
            {"name": "join", "queue": "join", "kind": "join", "from": ["joined"]},
        ]))
    });
    let item = Item {
        inputs: world.input(0),
        ..Item::default()
    };
    let (run, _) = world.rig.start(NewRun::new(vec![item])).unwrap();
    for queue in ["first", "passed", "filter", "joined"] {
        let lease = world.lease(queue);
        world.complete(&lease);
    }
    let join = world.lease("join");
    (world, join, run)
}

impl World {
    fn lease(&mut self, queue: &str) -> Lease {
        let request = LeaseRequest {
            queue: name(queue),
            ..request(None, 1)
        };
        let reply = self.rig.run(Command::lease(request)).unwrap();
        let lease = reply.leased().unwrap().1.remove(0);
        self.leases.push(lease.clone());
        lease
    }

    /// Completes a job with an output and a log.
    fn complete(&mut self, lease: &Lease) {
        let done = Completion {
            outputs: vec![self.output(lease, "")],
            log: Some(self.output(lease, ".log").into()),
            ..Completion::default()
        };
        let settle = vec![Settle {
            lease: lease.id,
            session: None,
            settlement: Settlement::Complete(done),
        }];
        let reply = self.rig.run(Command::Settle { settle, then: None });
        assert_eq!(reply.unwrap().settled().unwrap().0, [Ok(())]);
        self.rig.tick();
    }

    /// Runs a cleanup on a restored snapshot, and returns the queues of the jobs whose files are deleted. The cleanup
    /// itself asserts that the input of the run has its keep time.
    fn deleted(&mut self) -> String {
        self.rig.machine = self.rig.restored(200);
        self.collect();
        let deleted = Vec::from_iter(self.files.values().filter(|file| file.is_deleted));
        let is_deleted = |lease: &&Lease| deleted.iter().any(|file| file.lease == Some(lease.id));
        Vec::from_iter(
            self.leases
                .iter()
                .filter(is_deleted)
                .map(|it| it.queue.as_str()),
        )
        .join(" ")
    }
}

#[test]
fn a_completed_run_frees_its_intermediate_files_only_on_request_and_keeps_its_results() {
    for (frees, deleted) in [(true, "first filter joined"), (false, "")] {
        let (mut world, join, run) = run_until_join(frees);
        assert_eq!(world.deleted(), "");
        world.complete(&join);
        assert_eq!(world.deleted(), deleted);
        assert_eq!(world.rig.results(run).len(), 2);
        // A worker repeats its settlement if the response is lost.
        world.complete(&join);
        // The results have their keep time after the retention of the run.
        world.rig.pass(60_000);
        world.rig.tick();
        assert!(world.rig.machine.pipelines.runs.is_empty());
        assert_eq!(world.deleted(), deleted);
    }
}

#[test]
fn a_cancelled_run_frees_nothing() {
    let (mut world, _, run) = run_until_join(true);
    let pipeline = name("p");
    world.rig.run(Command::CancelRun { pipeline, run }).unwrap();
    world.rig.tick();
    assert_eq!(world.deleted(), "");
}

#[test]
fn a_reference_from_outside_the_run_keeps_an_intermediate_file() {
    for is_early in [true, false] {
        let (mut world, join, _) = run_until_join(true);
        let first = world.leases[0].clone();
        let jobs = vec![NewJob {
            inputs: vec![world.output(&first, "")],
            ..job("j")
        }];
        if is_early {
            world.rig.enqueue(jobs.clone());
        }
        world.complete(&join);
        if !is_early {
            world.rig.enqueue(jobs);
        }
        assert_eq!(world.deleted(), "filter joined");
    }
}
