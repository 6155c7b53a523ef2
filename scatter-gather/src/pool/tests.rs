//! The replicas of a shard without sockets: choices, ejections and their ends.

use super::*;
use crate::gather::{CallKind, Reason, Replica, ReplicaSet, Share};
use crate::merge::{Merger as _, ShardAnswer};
use crate::{LeafAnswer, LeafRequest, leaf_fn};
use quorate_core::types::MonoInstant;
use std::sync::Arc;
use std::time::Duration;

pub(super) fn replicas(count: u16) -> Replicas {
    let hosts = Hosts::new(Admission::new(AdmissionCaps::default()));
    let targets = (0..count).map(|i| {
        let url = LeafUrl::parse(&format!("http://127.0.0.1:{}", 9_000 + i)).unwrap();
        let host = hosts.host(&url, Protocol::Auto);
        Arc::new(Target::new(url, host))
    });
    Replicas::new(targets.collect())
}

fn fail(target: &Target) {
    for _ in 0..5 {
        target.record_invalid_answer();
    }
}

fn at(seconds: u64) -> MonoInstant {
    MonoInstant(crate::clock::monotonic().0 + seconds * 1_000_000_000)
}

const LATE: Share = Share::ppm(950_000);

/// A replica that was tried is not offered again, and every replica is offered at some time.
#[test]
fn calls_are_distributed_over_the_replicas() {
    let shard = replicas(3);
    let mut seen = [0; 3];
    for _ in 0..300 {
        let chosen = shard
            .choose(ReplicaSet::EMPTY, CallKind::Primary, at(0))
            .unwrap();
        seen[usize::from(chosen.replica.0)] += 1;
    }
    assert!(seen.iter().all(|count| *count > 30), "{seen:?}");
    let two = ReplicaSet::EMPTY.with(Replica(0)).with(Replica(2));
    assert_eq!(
        shard.choose(two, CallKind::Retry, at(0)).unwrap().replica,
        Replica(1)
    );
    assert!(
        shard
            .choose(two.with(Replica(1)), CallKind::Retry, at(0))
            .is_none()
    );
}

/// A replica that fails gets no calls while there is another one, already before its ejection.
#[test]
fn failing_replicas_are_ejected() {
    let shard = replicas(2);
    fail(&shard.targets()[0]);
    for _ in 0..50 {
        assert_eq!(
            shard
                .choose(ReplicaSet::EMPTY, CallKind::Primary, at(0))
                .unwrap()
                .replica,
            Replica(1)
        );
    }
    shard.upkeep_at(LATE, at(0));
    assert_eq!(shard.targets()[0].view().health, TargetHealth::Ejected);
    let other = ReplicaSet::EMPTY.with(Replica(1));
    assert!(
        shard.choose(other, CallKind::Hedge, at(0)).is_none(),
        "a hedge never uses an ejected replica"
    );
    assert_eq!(
        shard.choose(other, CallKind::Retry, at(0)).unwrap().replica,
        Replica(0)
    );
}

/// The last replica of a shard is never ejected.
#[test]
fn the_last_replica_is_not_ejected() {
    let shard = replicas(2);
    fail(&shard.targets()[0]);
    shard.upkeep_at(LATE, at(0));
    fail(&shard.targets()[1]);
    shard.upkeep_at(LATE, at(1));
    assert_eq!(shard.targets()[1].view().health, TargetHealth::Failing);
    let alone = replicas(1);
    fail(&alone.targets()[0]);
    alone.upkeep_at(LATE, at(0));
    assert_eq!(alone.targets()[0].view().health, TargetHealth::Failing);
    assert!(
        alone
            .choose(ReplicaSet::EMPTY, CallKind::Primary, at(0))
            .is_some()
    );
}

/// An ejection ends by itself. The next failure ejects the replica again.
#[test]
fn an_ejection_ends_by_itself() {
    let shard = replicas(2);
    fail(&shard.targets()[0]);
    shard.upkeep_at(LATE, at(0));
    assert_eq!(shard.targets()[0].view().health, TargetHealth::Ejected);
    shard.upkeep_at(LATE, at(6));
    assert_eq!(shard.targets()[0].view().health, TargetHealth::Healthy);
    shard.targets()[0].record_invalid_answer();
    shard.upkeep_at(LATE, at(7));
    assert_eq!(shard.targets()[0].view().health, TargetHealth::Ejected);
}

/// The future of a call is small, because thousands of them exist at the same time.
#[test]
fn the_future_of_a_call_is_small() {
    let shard = replicas(1);
    let target = &shard.targets()[0];
    let call = Call::new(http::Method::GET, target.path().clone(), 1);
    let plain = size_of_val(&target.host().call(&call));
    let counted = size_of_val(&target.call(&call, MonoInstant(0)));
    println!("plain {plain}, counted {counted}");
    // The future that opens a connection is boxed. It would be five times as large.
    assert!(plain <= 2_048, "{plain}");
    assert!(counted <= plain + 128, "{counted}, plain {plain}");
}

/// Proves that a merge container receives one line for each shard in the order of the map, with JSON as JSON and the
/// rest in base64.
#[tokio::test]
async fn lines_for_a_merge_container() {
    let hosts = Hosts::new(Admission::new(AdmissionCaps::default()));
    let url = LeafUrl::parse("http://127.0.0.1:9000").unwrap();
    let echo = leaf_fn(|request: LeafRequest| async { Ok(LeafAnswer::json(request.body)) });
    let client = MergeClient {
        parts: Arc::default(),
        host: hosts.put_local(&url, Protocol::Auto, echo),
        url,
        grpc: false,
        pure: false,
        reply_bytes: 1_000,
        via: None,
    };
    let answer = |index: u32, content_type: &str, body: &str| ShardAnswer {
        shard: index.to_string().into(),
        index,
        status: 200,
        content_type: Some(content_type.into()),
        body: body.to_owned().into(),
        nested: false,
    };
    let mut merging = client.init(1_000);
    let json = "application/json";
    merging
        .push(answer(2, json, "{\n \"value\" : 1.0 }\n"))
        .unwrap();
    merging.push(answer(1, "text/plain", "hello")).unwrap();
    assert!(merging.push(answer(3, json, "hello")).is_err());
    let long = format!("\"{}\"", "x".repeat(2_000));
    let rejected = merging.push(answer(4, json, &long)).unwrap_err();
    assert_eq!(rejected.reason, Reason::MergeBytes);
    let merged = merging.finish(Duration::from_secs(60)).await.unwrap();
    let want = "{\"shard\":\"1\",\"status\":200,\"content_type\":\"text/plain\",\"body_base64\":\"aGVsbG8=\"}\n\
                {\"shard\":\"2\",\"status\":200,\"body\":{  \"value\" : 1.0 }}\n";
    assert_eq!(merged.body, want);
}
