//! Replays the random requests of the engine's tests over real sockets. The servers follow the script of a scenario:
//! they answer late, in pieces, truncated, not at all, or correctly.

use super::*;
use crate::definition::{
    FanoutSpec, HedgeSpec, LimitsSpec, PolicyOptions, PolicySpec, RetrySpec, ShardSpec,
};
use crate::gather::tests::scenario::{Act, End, START_US, Scenario, scenario};
use crate::gather::{HedgePolicy, Plan, Reason, Share, Trigger};
use crate::merge::MergeSpec;
use crate::pool::Protocol;
use proptest::strategy::{Strategy as _, ValueTree as _};
use proptest::test_runner::TestRunner;
use quorate_core::error::Code;
use quorate_core::types::MonoInstant;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// The number of requests.
const REQUESTS: usize = 120;
/// The number of concurrent requests.
const CONCURRENT: usize = 12;
/// All times of a script are multiplied by this, because real sockets are slower than simulated ones.
const SLOWER: u64 = 8;
/// Ends a test that hangs.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The state that all servers share.
struct Script {
    acts: Vec<Act>,
    next: AtomicUsize,
    /// The number of received requests, by shard and replica.
    received: Mutex<BTreeMap<(usize, u8), u32>>,
}

/// Returns the value of a shard. A sum shows which shards were merged, and how often.
fn value(shard: usize) -> u64 {
    13_u64.pow(u32::try_from(shard).unwrap())
}

/// The leaves of all requests keep their ports, which takes more than the usual 1,024 open files.
#[cfg(unix)]
fn allow_open_files() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = quorate_core::system::open_files_max(limit.maximum);
    setrlimit(Resource::Nofile, limit).unwrap();
}

/// Starts a server with a path of its own. Another test may have used the port before and may still send requests to
/// it.
async fn listen(script: &Arc<Script>, shard: usize, replica: u8) -> String {
    static NUMBER: AtomicUsize = AtomicUsize::new(0);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let path = format!("/replay/{}", NUMBER.fetch_add(1, Ordering::Relaxed));
    let url = format!("http://{}{path}", listener.local_addr().unwrap());
    let first = format!("POST {path} HTTP/1.1\r\n");
    let script = Arc::clone(script);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (script, first) = (Arc::clone(&script), first.clone());
            tokio::spawn(serve(stream, script, first, (shard, replica)));
        }
    });
    url
}

async fn serve(
    mut stream: TcpStream,
    script: Arc<Script>,
    first: String,
    (shard, replica): (usize, u8),
) {
    loop {
        let mut head = Vec::new();
        let mut byte = [0; 1];
        while !head.ends_with(b"\r\n\r\n") {
            let Ok(1) = stream.read(&mut byte).await else {
                return;
            };
            head.push(byte[0]);
        }
        if !head.starts_with(first.as_bytes()) {
            return;
        }
        *script
            .received
            .lock()
            .unwrap()
            .entry((shard, replica))
            .or_default() += 1;
        let turn = script.next.fetch_add(1, Ordering::SeqCst);
        let act = &script.acts[turn % script.acts.len()];
        if !answer(&mut stream, act, shard).await {
            return;
        }
    }
}

/// Answers as the script specifies. Returns whether the connection can be used again.
async fn answer(stream: &mut TcpStream, act: &Act, shard: usize) -> bool {
    let half = Duration::from_micros(act.after_us * SLOWER / 2);
    tokio::time::sleep(half).await;
    let good = format!("{{\"value\":{}}}", value(shard));
    // A wrong sum shows that this was merged.
    let poison = "{\"value\":0.5}";
    let (status, content_type, complete, body) = match &act.end {
        End::Hang => return hold(stream).await,
        _ if act.refused => ("200 X", "application/json", "true", "{\"other\":1}"),
        End::Whole | End::Nested { .. } => ("200 X", "application/json", "true", &*good),
        End::Partial => ("200 X", "application/json", "false", &*good),
        End::Failed(Reason::Status(status)) if *status < 500 => {
            ("404 X", "application/json", "true", poison)
        }
        End::Failed(Reason::Status(_)) => ("500 X", "application/json", "true", poison),
        End::Failed(Reason::Pushback) => ("503 X", "application/json", "true", poison),
        End::Failed(Reason::ContentType) => ("200 X", "text/html", "true", poison),
        End::Failed(Reason::Truncated) => ("200 X", "application/json", "true", poison),
        End::Failed(_) => {
            tokio::time::sleep(half).await;
            // Closes the connection with a reset.
            let _ = stream.set_zero_linger();
            return false;
        }
    };
    let pad = usize::try_from(act.drip)
        .unwrap()
        .saturating_sub(body.len());
    let cut = matches!(act.end, End::Failed(Reason::Truncated)) && !act.refused;
    let length = body.len() + pad + usize::from(cut);
    let head = format!(
        "HTTP/1.1 {status}\r\ncontent-type: {content_type}\r\nquorate-complete: {complete}\r\ncontent-length: {length}\r\n\r\n{}",
        " ".repeat(pad)
    );
    // The head and the padding are sent after half of the time, and the rest at the end.
    if stream.write_all(head.as_bytes()).await.is_err() {
        return false;
    }
    tokio::time::sleep(half).await;
    stream.write_all(body.as_bytes()).await.is_ok() && !cut
}

async fn hold(stream: &mut TcpStream) -> bool {
    let mut rest = [0; 64];
    while stream.read(&mut rest).await.is_ok_and(|read| read > 0) {}
    false
}

fn ms(us: u64) -> u64 {
    (us * SLOWER / 1_000).max(1)
}

fn us(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap()
}

/// Writes the plan of a scenario into a definition.
fn define(spec: &mut FanoutSpec, scenario: &Scenario) {
    let plan = &scenario.plan;
    let policy = plan.policy;
    let required = plan.shards.iter().enumerate();
    spec.policy = PolicySpec::Options(PolicyOptions {
        quorum: policy.quorum,
        coverage: policy.coverage.map(Share::fraction),
        first: policy.first,
        required: required
            .filter(|(_, shard)| shard.required)
            .map(|(position, _)| position.to_string())
            .collect(),
        until_deadline: policy.until_deadline,
    });
    if policy == crate::gather::Policy::ALL {
        spec.policy = PolicySpec::All;
    }
    let deadline = plan
        .deadline
        .saturating_duration_since(MonoInstant(START_US * 1_000));
    spec.timeout_ms = ms(us(deadline)) + 10;
    spec.reserve_ms = Some(ms(us(plan.reserve)).min(spec.timeout_ms / 2));
    let within = spec.timeout_ms;
    spec.attempt_timeout_ms = plan.attempt_timeout.map(|t| ms(us(t)).min(within));
    spec.hedge = plan.hedge.map(|hedge: HedgePolicy| HedgeSpec {
        budget: scenario.ratio.fraction(),
        burst: scenario.burst,
        hedges_max: hedge.hedges_max,
        late_together_max: hedge.late_together_max.fraction(),
        ..HedgeSpec::delay_ms(
            match hedge.trigger {
                Trigger::Delay(delay) => ms(us(delay)),
                // There are no statistics yet. The delay of the script is used.
                Trigger::Quantile(_) => scenario.late_after_us[0].map_or(1, ms),
            }
            .min(within - 1),
        )
    });
    spec.retry = RetrySpec {
        attempts_max: plan.attempts_max,
        budget: scenario.ratio.fraction(),
        burst: scenario.burst,
    };
    // These servers are not gates, so they must not get twins.
    spec.tied = plan.tied && plan.idempotent && plan.attempts_max > 1;
    spec.idempotent = Some(plan.idempotent);
    if !plan.idempotent {
        spec.hedge = None;
        spec.retry = RetrySpec::default();
    }
    spec.protocol = Protocol::Http1;
    spec.limits = LimitsSpec {
        calls: plan.calls_max,
        reply_bytes: 4_000,
        request_bytes: 12_000,
        ..LimitsSpec::default()
    };
}

/// Runs a request. Returns the number of merged shards, or a description of a broken promise.
async fn run(scenario: Scenario) -> Result<u64, String> {
    macro_rules! must {
        ($holds:expr, $($text:tt)*) => {
            if !$holds {
                return Err(format!("{}\n{scenario:?}", format!($($text)*)));
            }
        };
    }
    let script = Arc::new(Script {
        acts: scenario.script.clone(),
        next: AtomicUsize::new(0),
        received: Mutex::default(),
    });
    let mut shards = Vec::new();
    for (position, planned) in scenario.plan.shards.iter().enumerate() {
        let mut replicas = Vec::new();
        for replica in 0..planned.replicas.max(1) {
            replicas.push(listen(&script, position, replica).await);
        }
        shards.push(ShardSpec {
            id: position.to_string(),
            replicas,
            range: None,
            weight: planned.weight,
        });
    }
    let given = scenario.clone();
    let scatter = Scatter::builder()
        .merge(MergeSpec::sum("/value").unwrap())
        .edit(move |spec| {
            spec.shards = shards;
            define(spec, &given);
        })
        .build();
    let scatter = scatter.map_err(|error| format!("{error}\n{scenario:?}"))?;
    let cancelled = scenario.cancel_us.map(|us| Duration::from_millis(ms(us)));
    let result = tokio::time::timeout(cancelled.unwrap_or(TEST_TIMEOUT), scatter.query("")).await;
    let mut merged = 0;
    match result {
        Err(_) => must!(cancelled.is_some(), "the request hangs"),
        Ok(Err(error)) => must!(
            matches!(
                error.code,
                Code::InsufficientShards | Code::DeadlineExceeded | Code::TooLarge
            ),
            "an unexpected error: {error}"
        ),
        Ok(Ok(answer)) => {
            let shards = answer.shards();
            let counts = answer.report.counts;
            must!(
                shards.len() == scenario.plan.shards.len(),
                "a shard is missing"
            );
            must!(counts.adds_up(), "the counts do not add up: {answer:?}");
            let of = |outcome: &str| shards.iter().filter(|s| s.outcome == outcome).count() as u64;
            merged = of("merged");
            must!(
                (counts.merged, counts.failed, counts.unneeded)
                    == (merged, of("failed"), of("unneeded")),
                "the counts do not match the shards: {answer:?}"
            );
            let has = |position: usize| shards[position].outcome == "merged";
            let sum: u64 = (0..shards.len()).filter(|p| has(*p)).map(value).sum();
            must!(
                answer.merged.body == format!("{{\"value\":{sum}}}"),
                "the sum should be {sum}: {answer:?}"
            );
            let whole = shards.iter().all(|s| s.outcome == "merged" && !s.partial);
            must!(answer.complete == whole, "`complete` is wrong: {answer:?}");
            must!(
                enough(&scenario.plan, has),
                "the policy is not met: {answer:?}"
            );
            for shard in &shards {
                let attempts_max = if scenario.plan.idempotent {
                    scenario.plan.attempts_max
                } else {
                    1
                };
                must!(shard.attempts <= attempts_max, "too many calls: {answer:?}");
                must!(
                    shard.outcome != "skipped" || shard.attempts == 0,
                    "a called shard is skipped: {answer:?}"
                );
            }
        }
    }
    {
        let received = script.received.lock().unwrap();
        must!(
            received.values().all(|calls| *calls == 1),
            "a replica was called twice: {received:?}"
        );
    }
    let targets = scatter.targets();
    must!(
        (targets.calls_in_flight, targets.bytes_in_flight) == (0, 0),
        "calls or bytes are left: {targets:?}"
    );
    let mut replicas = targets.shards.iter().flat_map(|shard| &shard.replicas);
    must!(
        replicas.all(|r| r.in_flight == 0),
        "a replica has calls left: {targets:?}"
    );
    Ok(merged)
}

/// Whether the merged shards meet the policy.
fn enough(plan: &Plan, has: impl Fn(usize) -> bool) -> bool {
    let shards = || plan.shards.iter().enumerate();
    let weight = |all: bool| -> u64 {
        let counted = shards().filter(|(position, _)| all || has(*position));
        counted.map(|(_, shard)| u64::from(shard.weight)).sum()
    };
    let merged = shards().filter(|(position, _)| has(*position)).count();
    let policy = plan.policy;
    let floor = match (policy.quorum, policy.coverage, policy.first) {
        _ if policy == crate::gather::Policy::ALL => plan.shards.len(),
        (Some(quorum), _, _) => quorum as usize,
        (None, None, Some(first)) if !policy.until_deadline => first as usize,
        _ => 1,
    };
    let min = policy.coverage.unwrap_or_default();
    shards().all(|(position, shard)| !shard.required || has(position))
        && merged >= floor
        && weight(false) >= min.part_up(weight(true))
}

/// Whatever the sockets do, each shard is in the sum at most once, and the report adds up and matches the sum. A
/// complete answer has every shard. No replica is called twice, and no calls are left at the end.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promises_hold_over_faulty_sockets() {
    #[cfg(unix)]
    allow_open_files();
    let mut runner = TestRunner::default();
    let strategy = scenario();
    let mut scenarios = (0..REQUESTS)
        .map(|_| strategy.new_tree(&mut runner).unwrap().current())
        .collect::<Vec<_>>();
    let mut running = JoinSet::new();
    let mut merged = 0;
    loop {
        while running.len() < CONCURRENT
            && let Some(scenario) = scenarios.pop()
        {
            running.spawn(run(scenario));
        }
        match running.join_next().await {
            None => break,
            Some(found) => merged += found.unwrap().unwrap_or_else(|broken| panic!("{broken}")),
        }
    }
    // On a busy host, concurrent requests can all miss their deadlines, which last only milliseconds.
    for _ in 0..REQUESTS {
        if merged > 0 {
            break;
        }
        let alone = run(strategy.new_tree(&mut runner).unwrap().current()).await;
        merged += alone.unwrap_or_else(|broken| panic!("{broken}"));
    }
    assert!(
        merged > 0,
        "no shard was merged, because the sockets are too slow"
    );
}
