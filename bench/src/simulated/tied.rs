//! The experiment of table 2 in *The Tail at Scale*: reads that wait for disks, with and without tied requests.
//!
//! The paper does not describe its load. Here, each leaf serves one call at a time, and each call goes to a random replica of three.
//! The three constants of the leaves are fitted to the paper's four percentiles *without* ties, which they meet within 4%.

use super::quantile;
use crate::output::{columns, row};
use quorate_core::types::MonoInstant;
use quorate_scatter_gather::gate::AdaptiveLimit;
use quorate_scatter_gather::gather::{
    AttemptId, Budget, Budgets, CallKind, Gather, GatherHandler, Input, MapId, Output, Plan,
    Reason, Replica, ReplicaChoice, ReplicaSet, ReplyCompleteness, ShardIndex, ShardPlan,
};
use quorate_scatter_gather::sim::rng::Rng;
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The time of a read has a log-normal distribution with this median and this deviation of its logarithm.
const READ_MEDIAN_S: f64 = 0.0155;
const READ_SIGMA: f64 = 0.4;
/// The share of the time in which a leaf is busy.
const UTILIZATION: f64 = 0.35;

const SERVERS: u64 = 100;
const REPLICAS: u8 = 3;
const QUANTILES: [f64; 4] = [0.5, 0.9, 0.99, 0.999];

/// The results of one setting.
#[derive(Debug, Serialize)]
pub(crate) struct Line {
    setting: &'static str,
    /// The 50th, 90th, 99th and 99.9th percentile of the response time, in milliseconds.
    ms: [f64; 4],
    /// The shares of the requests that got a twin, and that were executed twice. The paper does not give them.
    twins_and_doubles: Option<[f64; 2]>,
}

/// A call of a request, by the number of that request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Call(u64, AttemptId);

#[derive(Debug)]
enum Event {
    /// The root receives an input for the request with this number.
    Root(u64, Input),
    /// A gate receives a call of this kind, or its cancellation.
    Call(usize, Call, CallKind),
    Cancel(usize, Call),
    /// A leaf has finished its oldest call.
    Done(usize),
}

#[derive(Debug)]
struct Server {
    limit: AdaptiveLimit,
    queue: VecDeque<Call>,
    /// The calls that the leaf has, and since when. It does not notice a cancellation.
    leaf: VecDeque<(Call, MonoInstant)>,
}

#[derive(Debug)]
struct World {
    now: MonoInstant,
    /// The time of a message between the root and a gate.
    delay: Duration,
    rng: Rng,
    /// The events by their time and their number.
    events: BTreeMap<(MonoInstant, u64), Event>,
    scheduled: u64,
    servers: Vec<Server>,
    /// The requests in progress, with the servers of their attempts.
    requests: BTreeMap<u64, (Gather, Vec<usize>)>,
    budget: Budget,
    times_ms: Vec<f64>,
    twins: u32,
    executed: u32,
}

/// Offers the replicas in their order, which is random for each request.
struct InOrder;

impl GatherHandler for InOrder {
    fn choose(
        &mut self,
        _: MonoInstant,
        _: ShardIndex,
        excluded: ReplicaSet,
        _: CallKind,
    ) -> Option<ReplicaChoice> {
        Some(ReplicaChoice {
            replica: (0..REPLICAS)
                .map(Replica)
                .find(|it| !excluded.contains(*it))?,
            p50: Duration::ZERO,
            late_after: None,
        })
    }

    fn merge(&mut self, _: AttemptId, _: ShardIndex) -> Result<(), Reason> {
        Ok(())
    }
}

impl World {
    fn schedule(&mut self, after: Duration, event: Event) {
        self.scheduled += 1;
        self.events
            .insert((self.now + after, self.scheduled), event);
    }

    /// Handles the events up to a time.
    fn advance(&mut self, until: MonoInstant) {
        while let Some(next) = self.events.first_entry().filter(|it| it.key().0 <= until) {
            self.now = next.key().0;
            match next.remove() {
                Event::Root(number, input) => self.step(number, input),
                Event::Call(at, call, kind) => self.arrive(at, call, kind),
                Event::Cancel(at, call) => self.servers[at].queue.retain(|it| *it != call),
                Event::Done(at) => self.done(at),
            }
        }
        self.now = until;
    }

    fn step(&mut self, number: u64, input: Input) {
        let Some((mut gather, mut servers)) = self.requests.remove(&number) else {
            return;
        };
        let (mut out, budget) = (Vec::new(), &self.budget);
        let budgets = Budgets {
            hedges: budget,
            retries: budget,
        };
        gather.step(self.now, input, budgets, &mut InOrder, &mut out);
        for output in out {
            match output {
                Output::Call(call) => {
                    let mut shard = Rng::of(&[number]);
                    let (first, stride) = (
                        shard.below(SERVERS),
                        1 + shard.below(SERVERS / u64::from(REPLICAS)),
                    );
                    let at = ((first + stride * u64::from(call.replica.0)) % SERVERS) as usize;
                    servers.push(at);
                    self.twins += u32::from(call.kind == CallKind::Twin);
                    self.schedule(
                        self.delay,
                        Event::Call(at, Call(number, call.attempt), call.kind),
                    );
                }
                Output::Cancel(attempt) => {
                    self.schedule(
                        self.delay,
                        Event::Cancel(servers[attempt.index()], Call(number, attempt)),
                    );
                }
                // No request reaches its deadline.
                Output::SetTimer { .. } => {}
                Output::Finish(outcome) => {
                    return self.times_ms.push(outcome.elapsed.as_secs_f64() * 1e3);
                }
            }
        }
        self.requests.insert(number, (gather, servers));
    }

    fn arrive(&mut self, at: usize, call: Call, kind: CallKind) {
        let server = &mut self.servers[at];
        let waits = !server.queue.is_empty() || server.leaf.len() >= server.limit.get();
        server.queue.push_back(call);
        if waits || kind == CallKind::Twin {
            self.schedule(self.delay, Event::Root(call.0, Input::Queued(call.1)));
        }
        self.admit(at);
    }

    fn admit(&mut self, at: usize) {
        while let server = &mut self.servers[at]
            && server.leaf.len() < server.limit.get()
            && let Some(call) = server.queue.pop_front()
        {
            server.leaf.push_back((call, self.now));
            if server.leaf.len() == 1 {
                self.begin_read(at);
            }
            self.executed += 1;
            self.schedule(self.delay, Event::Root(call.0, Input::Started(call.1)));
        }
    }

    fn begin_read(&mut self, at: usize) {
        let seconds = READ_MEDIAN_S * (READ_SIGMA * self.rng.normal()).exp();
        self.schedule(Duration::from_secs_f64(seconds), Event::Done(at));
    }

    fn done(&mut self, at: usize) {
        let server = &mut self.servers[at];
        let in_flight = server.leaf.len();
        let Some((Call(number, attempt), since)) = server.leaf.pop_front() else {
            return;
        };
        server
            .limit
            .record_latency(self.now.saturating_duration_since(since), in_flight);
        if in_flight > 1 {
            self.begin_read(at);
        }
        let completeness = ReplyCompleteness::Whole;
        self.schedule(
            self.delay,
            Event::Root(
                number,
                Input::Reply {
                    attempt,
                    completeness,
                },
            ),
        );
        self.admit(at);
    }
}

/// Measures one setting: whether calls are tied, the microseconds of a message, and the limit of the gates if it is fixed.
fn measure(
    (setting, tied, delay_us, calls): (&'static str, bool, u64, Option<u32>),
    requests: u32,
    seed: u64,
) -> Line {
    let server = |_| Server {
        limit: calls.and_then(AdaptiveLimit::fixed).unwrap_or_default(),
        queue: VecDeque::new(),
        leaf: VecDeque::new(),
    };
    let mut world = World {
        now: MonoInstant(0),
        delay: Duration::from_micros(delay_us),
        rng: Rng::of(&[seed, 0]),
        events: BTreeMap::new(),
        scheduled: 0,
        servers: (0..SERVERS).map(server).collect(),
        requests: BTreeMap::new(),
        budget: Budget::retries(),
        times_ms: Vec::new(),
        twins: 0,
        executed: 0,
    };
    let mean_read_s = READ_MEDIAN_S * (READ_SIGMA * READ_SIGMA / 2.0).exp();
    let mean_gap_s = mean_read_s / UTILIZATION / SERVERS as f64;
    let map = MapId {
        name: "reads".into(),
        version: 1,
    };
    let mut arrivals = Rng::of(&[seed, 1]);
    for number in 0..u64::from(requests) {
        world.advance(world.now + Duration::from_secs_f64(-mean_gap_s * arrivals.unit().ln()));
        let plan = Plan {
            tied,
            idempotent: true,
            ..Plan::new(
                map.clone(),
                [ShardPlan::new(REPLICAS)],
                world.now + Duration::from_secs(60),
            )
        };
        world
            .requests
            .insert(number, (Gather::new(plan), Vec::new()));
        world.step(number, Input::Start);
    }
    world.advance(MonoInstant(u64::MAX));
    assert!(world.requests.is_empty(), "every request has an answer");
    world.times_ms.sort_unstable_by(f64::total_cmp);
    let share = |count: u32| f64::from(count) / f64::from(requests);
    Line {
        setting,
        ms: QUANTILES.map(|q| quantile(&world.times_ms, q)),
        twins_and_doubles: Some([world.twins, world.executed - requests].map(share)),
    }
}

/// The results of `quorate bench scatter tied`. The first line of each list has no ties.
#[derive(Debug, Serialize)]
pub(crate) struct Tied {
    published: [Line; 2],
    simulated: [Line; 4],
}

pub(crate) fn tied(requests: u32, seed: u64) -> Tied {
    let published = [
        ("published: no ties", [19.0, 38.0, 67.0, 98.0]),
        ("published: tied", [16.0, 29.0, 42.0, 61.0]),
    ];
    let settings = [
        ("no ties", false, 100, Some(1)),
        ("tied, messages of 0.1 ms", true, 100, Some(1)),
        ("tied, messages of 0.5 ms", true, 500, Some(1)),
        ("tied, 0.1 ms, gates measure their limit", true, 100, None),
    ];
    Tied {
        published: published.map(|(setting, ms)| Line {
            setting,
            ms,
            twins_and_doubles: None,
        }),
        simulated: settings.map(|setting| measure(setting, requests, seed)),
    }
}

pub(crate) fn table(results: &Tied) -> String {
    let mut rows = vec![row![
        "ms (change)",
        "p50",
        "p90",
        "p99",
        "p99.9",
        "twins",
        "executed twice"
    ]];
    for lines in [&results.published[..], &results.simulated] {
        for (position, line) in lines.iter().enumerate() {
            let times = line
                .ms
                .iter()
                .zip(lines[0].ms)
                .map(|(ms, base)| match position {
                    0 => format!("{ms:.1}"),
                    _ => format!("{ms:.1} ({:+.0} %)", (ms / base - 1.0) * 100.0),
                });
            let shares = line
                .twins_and_doubles
                .map(|it| it.map(|share| format!("{:.2} %", share * 100.0)));
            let cells = times.chain(shares.unwrap_or_default());
            rows.push([line.setting.to_owned()].into_iter().chain(cells).collect());
        }
    }
    columns(1, &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Proves that the model has the paper's times without ties, that ties shorten them, and that few calls are executed twice.
    #[test]
    fn ties_shorten_the_wait_for_little_additional_work() {
        let [plain, tied] = [false, true].map(|tied| measure(("", tied, 100, Some(1)), 20_000, 1));
        assert!((plain.ms[2] / 67.0 - 1.0).abs() < 0.1, "{plain:?}");
        assert_eq!(plain.twins_and_doubles, Some([0.0; 2]));
        assert!(tied.ms[2] < 0.7 * plain.ms[2], "{tied:?}");
        assert!(tied.twins_and_doubles.unwrap()[1] <= 0.01, "{tied:?}");
    }
}
