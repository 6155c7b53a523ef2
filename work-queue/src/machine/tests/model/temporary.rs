//! Compares temporary queues and broadcasts with a naive model, with delayed expiries, outages and snapshots. A queue must last
//! exactly as long as it is used (P5), and leave no row behind.

use super::super::temporary::{broadcast, configure};
use super::super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

const NAMES: [&str; 4] = ["a", "a.b", "a.b.c", "a-b"];
/// The receivers of a broadcast to each name.
const RECEIVERS: [&[usize]; 4] = [&[0, 1], &[1, 2], &[2], &[3]];

#[derive(Clone, Debug)]
enum Step {
    Request {
        queue: usize,
        max: u32,
        seconds: u64,
    },
    Broadcast {
        name: usize,
        is_keyed: bool,
        delay_ms: u64,
    },
    /// Sets limits, which add rows.
    Configure(usize),
    Complete(usize),
    /// A second passes, and the leader proposes what is due.
    Second,
    /// Its proposals are applied.
    Commit,
    /// A new leader starts from a snapshot a minute later.
    Outage,
}

fn case() -> impl Strategy<Value = Vec<Step>> {
    let queue = || 0..NAMES.len();
    let step = prop_oneof![
        6 => (queue(), 0..3_u32, 1..4_u64).prop_map(|(queue, max, seconds)| Step::Request { queue, max, seconds }),
        5 => (queue(), any::<bool>(), 0..2_u64).prop_map(|(name, is_keyed, it)| Step::Broadcast { name, is_keyed, delay_ms: it * 3_000 }),
        2 => queue().prop_map(Step::Configure),
        2 => queue().prop_map(Step::Complete),
        4 => Just(Step::Second),
        2 => Just(Step::Commit),
        1 => Just(Step::Outage),
    ];
    prop::collection::vec(step, 1..80)
}

#[derive(Default)]
struct Naive {
    seconds: u64,
    idle_seconds: u64,
    is_expiring: bool,
    jobs: u64,
    leases: Vec<LeaseId>,
}

struct Pair {
    rig: Rig,
    leader: QueueLeaderState,
    proposed: Vec<Command>,
    queues: BTreeMap<usize, Naive>,
}

impl Pair {
    fn now(&self) -> MonoInstant {
        MonoInstant(self.rig.now.0 * 1_000_000)
    }

    fn request(&mut self, queue: usize, max: u32, seconds: u64) {
        let request = LeaseRequest {
            queue: name(NAMES[queue]),
            temporary_ms: Some(seconds * 1_000),
            lease_ms: Some(86_400_000),
            ..request(None, max)
        };
        let (_, leases) = self
            .rig
            .run(Command::lease(request))
            .unwrap()
            .leased()
            .unwrap();
        let naive = self.queues.entry(queue).or_default();
        (naive.seconds, naive.idle_seconds, naive.is_expiring) = (seconds, 0, false);
        naive.leases.extend(leases.iter().map(|it| it.id));
    }

    fn broadcast(&mut self, name: usize, is_keyed: bool, delay_ms: u64) {
        let mut job = job("a");
        job.inputs = vec![cache::file(1)];
        job.not_before = Some(self.rig.now.saturating_add_ms(delay_ms));
        if is_keyed {
            let sharing = job.sharing_mut();
            (sharing.fairness_key, sharing.concurrency_key) = (Some(text("f")), Some(text("c")));
        }
        let mut copies = 0;
        for queue in RECEIVERS[name] {
            if let Some(naive) = self.queues.get_mut(queue) {
                naive.jobs += 1;
                copies += 1;
            }
        }
        assert_eq!(
            self.rig.run(broadcast(NAMES[name], job)),
            Ok(Reply::Count(copies))
        );
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Request {
                queue,
                max,
                seconds,
            } => self.request(queue, max, seconds),
            Step::Broadcast {
                name,
                is_keyed,
                delay_ms,
            } => self.broadcast(name, is_keyed, delay_ms),
            Step::Configure(queue) if self.queues.contains_key(&queue) => {
                let limit = |it: &mut Settings| {
                    (it.fairness, it.rate.per_key.per_second) = (Fairness::Weighted, Some(0.1));
                };
                self.rig.run(configure(NAMES[queue], limit)).unwrap();
            }
            Step::Configure(_) => {}
            Step::Complete(queue) => {
                while let Some(naive) = self.queues.get_mut(&queue)
                    && let Some(lease) = naive.leases.pop()
                {
                    self.rig.settle(lease, complete("")).unwrap();
                    naive.jobs -= 1;
                }
            }
            Step::Second => {
                self.rig.pass(1_000);
                self.leader
                    .take_due_commands(&self.rig.machine, self.now(), &mut self.proposed);
                for naive in self.queues.values_mut() {
                    naive.idle_seconds += 1;
                    naive.is_expiring =
                        naive.idle_seconds >= naive.seconds && naive.leases.is_empty();
                }
            }
            Step::Commit => {
                for command in self.proposed.drain(..) {
                    self.rig.run(command).unwrap();
                }
                self.queues.retain(|_, it| !it.is_expiring);
            }
            Step::Outage => {
                let copy = self.rig.restored(100);
                assert_eq!(copy.index, self.rig.machine.index);
                self.rig.machine = copy;
                self.rig.pass(60_000);
                self.leader = QueueLeaderState::new(&self.rig.machine, self.now());
                self.proposed.clear();
                for naive in self.queues.values_mut() {
                    (naive.idle_seconds, naive.is_expiring) = (0, false);
                }
            }
        }
        for event in std::mem::take(&mut self.rig.events) {
            self.leader
                .event_applied(&self.rig.machine, &event, self.now());
        }
        for (index, queue) in NAMES.into_iter().map(name).enumerate() {
            let view = self.rig.ask(Query::Queue { queue }).and_then(Answer::queue);
            let expected = self
                .queues
                .get(&index)
                .map(|it| (Some(it.seconds * 1_000), it.jobs));
            assert_eq!(
                view.ok()
                    .map(|it| (it.temporary_ms, it.counts.unfinished())),
                expected
            );
        }
    }
}

fn check(steps: Vec<Step>) {
    let mut pair = Pair {
        rig: Rig::new(),
        leader: QueueLeaderState::default(),
        proposed: Vec::new(),
        queues: BTreeMap::new(),
    };
    pair.rig.machine.capacity.steps = 1;
    let end = (0..NAMES.len()).map(Step::Complete).chain([
        Step::Second,
        Step::Second,
        Step::Second,
        Step::Commit,
    ]);
    steps.into_iter().chain(end).for_each(|it| pair.step(it));
    pair.rig.now = pair.rig.now.saturating_add_ms(SESSION_IDLE_MS);
    pair.step(Step::Second);
    pair.step(Step::Commit);
    pair.rig.drain();
    // The digest covers the number of rows in each table.
    let (machine, mut empty) = (pair.rig.machine, QueueStateMachine::new());
    empty.header = machine.header.clone();
    assert_eq!(machine.digest(3), empty.digest(3));
    assert_eq!(machine.memory_bytes(), empty.memory_bytes());
    assert_eq!(
        (machine.next_deadline(), pair.leader.next_due()),
        (None, None)
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: if cfg!(debug_assertions) { 150 } else { 2_000 }, ..ProptestConfig::default() })]

    #[test]
    fn temporary_queues_do_what_the_naive_model_does(steps in case()) {
        check(steps);
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
fn each_planted_bug_of_temporary_queues_is_found() {
    for bug in crate::machine::queues::temporary::Bug::ALL {
        seeds::assert_detected(bug, &case(), check);
    }
}
