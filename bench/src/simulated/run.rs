//! Runs many requests against simulated servers.

use super::Latency;
use quorate_core::types::MonoInstant;
use quorate_scatter_gather::gather::{
    AttemptId, Budget, Budgets, CallKind, GatherHandler, HedgePolicy, LatencyHistogram, LeafCall,
    MapId, Plan, Reason, Replica, ReplicaChoice, ReplicaSet, ReplyCompleteness, ShardIndex,
    ShardPlan, Share, Trigger,
};
use quorate_scatter_gather::sim::rng::Rng;
use quorate_scatter_gather::sim::{Leaves, drive};
use std::sync::Arc;
use std::time::Duration;

/// The parameters of a simulation.
#[derive(Clone, Debug)]
pub(super) struct Setting {
    /// Shards of a request.
    pub(super) shards: u32,
    /// Servers that hold the replicas of the shards.
    pub(super) servers: u32,
    /// Replicas of a shard.
    pub(super) replicas: u8,
    /// Distribution of the response times of a server.
    pub(super) latency: Latency,
    pub(super) hedge: Option<HedgePolicy>,
    /// Hedges per call.
    pub(super) budget: Share,
    /// The maximum number of hedges in a burst.
    pub(super) burst: u32,
    /// Time between the starts of two requests.
    pub(super) gap: Duration,
    /// Requests before the measurement, in which the quantiles are learned.
    pub(super) warm_up: u32,
    /// Requests in the measurement.
    pub(super) requests: u32,
    /// After this time, all responses take longer by this factor.
    pub(super) slower: Option<(Duration, f64)>,
    pub(super) seed: u64,
}

impl Setting {
    /// One call to one server every millisecond, without hedges.
    pub(super) fn new(latency: Latency, seed: u64) -> Self {
        Self {
            shards: 1,
            servers: 1,
            replicas: 1,
            latency,
            hedge: None,
            budget: Share::ppm(50_000),
            burst: 10,
            gap: Duration::from_millis(1),
            warm_up: 0,
            requests: 1,
            slower: None,
            seed,
        }
    }
}

/// The results of a simulation.
#[derive(Clone, Debug, Default)]
pub(super) struct Results {
    /// Response times in milliseconds, sorted.
    pub(super) times_ms: Vec<f64>,
    /// Calls and hedges for each second of simulated time in which their requests started.
    pub(super) seconds: Vec<(u64, u64)>,
}

impl Results {
    /// Returns the hedges per other call, for the requests that started in these seconds.
    pub(super) fn extra(&self, seconds: std::ops::Range<usize>) -> f64 {
        let end = seconds.end.min(self.seconds.len());
        let within = self.seconds.get(seconds.start..end).unwrap_or_default();
        let calls: u64 = within.iter().map(|(calls, _)| calls).sum();
        let hedges: u64 = within.iter().map(|(_, hedges)| hedges).sum();
        hedges as f64 / (calls - hedges).max(1) as f64
    }
}

/// How often the quantiles of a server are computed.
const REFRESH: Duration = Duration::from_millis(100);

struct Server {
    sketch: LatencyHistogram,
    p50: Duration,
    late_after: Option<Duration>,
    refreshed: MonoInstant,
}

struct World<'a> {
    setting: &'a Setting,
    servers: Vec<Server>,
    request: u64,
    slower: f64,
    quantile: Share,
}

impl World<'_> {
    /// Returns the index of the server that holds a replica. The replicas of a shard are on different servers.
    fn server(&self, shard: ShardIndex, replica: Replica) -> usize {
        let servers = self.setting.servers;
        let distance = (servers / u32::from(self.setting.replicas)).max(1);
        ((shard.0 + u32::from(replica.0) * distance) % servers) as usize
    }
}

impl GatherHandler for World<'_> {
    fn choose(
        &mut self,
        now: MonoInstant,
        shard: ShardIndex,
        excluded: ReplicaSet,
        _: CallKind,
    ) -> Option<ReplicaChoice> {
        // All replicas are equally fast, so each request starts with the next one.
        let replicas = self.setting.replicas;
        let first = ((self.request + u64::from(shard.0)) % u64::from(replicas)) as u8;
        let mut all = (0..replicas).map(|replica| Replica((replica + first) % replicas));
        let replica = all.find(|replica| !excluded.contains(*replica))?;
        let index = self.server(shard, replica);
        let server = &mut self.servers[index];
        if now.saturating_duration_since(server.refreshed) >= REFRESH || server.late_after.is_none()
        {
            server.refreshed = now;
            let p50 = server.sketch.quantile(Share::ppm(500_000));
            server.p50 = p50.unwrap_or_default();
            server.late_after = server.sketch.quantile(self.quantile);
        }
        Some(ReplicaChoice {
            replica,
            p50: server.p50,
            late_after: server.late_after,
        })
    }

    fn merge(&mut self, _: AttemptId, _: ShardIndex) -> Result<(), Reason> {
        Ok(())
    }
}

impl Leaves for World<'_> {
    fn call(&mut self, call: &LeafCall) -> Option<(Duration, Result<ReplyCompleteness, Reason>)> {
        let (shard, replica) = (call.shard.0.into(), call.replica.0.into());
        let mut rng = Rng::of(&[self.setting.seed, self.request, shard, replica]);
        let time = self.setting.latency.draw(&mut rng).mul_f64(self.slower);
        Some((time, Ok(ReplyCompleteness::Whole)))
    }

    fn ended(&mut self, call: &LeafCall, now: MonoInstant, cancelled: bool) {
        let index = self.server(call.shard, call.replica);
        let sketch = &mut self.servers[index].sketch;
        let time = now.saturating_duration_since(call.sent);
        if cancelled {
            sketch.record_censored(time, now);
        } else {
            sketch.record(time, now);
        }
    }
}

/// Runs a simulation.
pub(super) fn run(setting: &Setting) -> Results {
    let server = || Server {
        sketch: LatencyHistogram::new(LatencyHistogram::WINDOW, MonoInstant(0)),
        p50: Duration::ZERO,
        late_after: None,
        refreshed: MonoInstant(0),
    };
    let mut world = World {
        servers: (0..setting.servers).map(|_| server()).collect(),
        request: 0,
        slower: 1.0,
        quantile: match setting.hedge.map(|hedge| hedge.trigger) {
            Some(Trigger::Quantile(quantile)) => quantile,
            _ => Share::ppm(950_000),
        },
        setting,
    };
    let budgets = Budgets {
        hedges: &Budget::new(setting.budget, setting.burst),
        retries: &Budget::retries(),
    };
    let shards: Arc<[ShardPlan]> =
        vec![ShardPlan::new(setting.replicas); setting.shards as usize].into();
    let mut results = Results::default();
    for request in 0..setting.warm_up + setting.requests {
        let now = MonoInstant(0) + setting.gap * request;
        // Time since the start of the measurement.
        let measured = request
            .checked_sub(setting.warm_up)
            .map(|n| setting.gap * n);
        world.request = request.into();
        world.slower = match (setting.slower, measured) {
            (Some((from, factor)), Some(time)) if time >= from => factor,
            _ => 1.0,
        };
        let map = MapId {
            name: Arc::from("simulated"),
            version: 1,
        };
        let plan = Plan {
            hedge: setting.hedge,
            idempotent: true,
            attempts_max: Plan::ATTEMPTS_MAX,
            // The time limit must not cut off the tail.
            ..Plan::new(map, Arc::clone(&shards), now + Duration::from_secs(3_600))
        };
        let outcome = drive(plan, now, &mut world, budgets);
        let Some(time) = measured else { continue };
        let second = usize::try_from(time.as_secs()).unwrap_or(usize::MAX);
        if results.seconds.len() <= second {
            results.seconds.resize(second + 1, (0, 0));
        }
        let calls = outcome.report.calls;
        results.seconds[second].0 += u64::from(calls.sends);
        results.seconds[second].1 += u64::from(calls.hedges);
        results.times_ms.push(outcome.elapsed.as_secs_f64() * 1e3);
    }
    results.times_ms.sort_by(f64::total_cmp);
    results
}
