//! Proves the contract of `LeaseStore` for each store. A server takes seconds to start, so one test runs all checks.

use futures::StreamExt as _;
use futures::future::join_all;
use quorate_core::store::{Claim, Holder, LeaseStore, Record, Revocation, Stored, Versions};
use quorate_core::types::{FencingToken, LogTime, Name};
use quorate_core::{Code, Error};
use quorate_store_tests::kubernetes::Kubernetes;
use quorate_store_tests::postgres::Postgres;
use quorate_store_tests::{Proxy, Server};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Ends a step that hangs.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(90);

pub(crate) fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn holder() -> Holder {
    Holder {
        candidate: name("app_1"),
        process: u64::MAX,
        ttl_ms: 2_500,
        metadata: "".into(),
        since: LogTime(1_800_000_000_123),
        revoked: None,
    }
}

pub(crate) fn held(token: u64) -> Record {
    Record {
        token: FencingToken(token),
        claim: Claim::Held(holder()),
    }
}

/// Replaces whatever record there is.
pub(crate) async fn put(
    store: &dyn LeaseStore,
    election: &str,
    record: &Record,
) -> Result<Stored, Error> {
    let present = store.get(&name(election)).await?;
    let written = store
        .swap(&name(election), present.as_ref(), record)
        .await?;
    Ok(written.expect("there is no other writer"))
}

pub(crate) async fn bounded<T>(step: impl Future<Output = T>) -> T {
    timeout(STEP_TIMEOUT, Box::pin(step))
        .await
        .expect("the step ends")
}

/// Reads as the callers of a store do: each attempt has a time limit, and retryable errors are retried.
pub(crate) async fn get_eventually(store: &dyn LeaseStore, election: &str) -> Option<Stored> {
    bounded(async {
        loop {
            match timeout(Duration::from_secs(2), store.get(&name(election))).await {
                Ok(Ok(found)) => return found,
                Ok(Err(error)) => assert!(error.retryable(), "{error}"),
                Err(_) => {}
            }
            sleep(Duration::from_millis(50)).await;
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn postgres_keeps_the_contract() {
    let server = Postgres::new().await;
    check(server).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kube-apiserver"]
async fn kubernetes_keeps_the_contract() {
    let server = Kubernetes::new().await;
    check(server).await;
}

async fn check(mut server: impl Server) {
    bounded(check_records(&server, server.port())).await;
    bounded(a_watch_reports_the_writes_of_its_election(&server)).await;
    bounded(a_silent_connection_is_replaced(&server)).await;
    // The start has a limit of its own.
    Box::pin(a_write_survives_a_crash(&mut server)).await;
}

/// Checks all that also holds behind a pooler. The store must be empty.
pub(crate) async fn check_records(server: &impl Server, port: u16) {
    let stores = Vec::from_iter((0..6).map(|_| server.store(port)));
    let store = &*stores[0];
    store.ping().await.unwrap();
    assert_eq!(store.get(&name("race")).await, Ok(None));
    assert_eq!(store.list("", None, 10).await, Ok(vec![]));
    a_race_has_one_winner(&stores).await;
    each_claim_is_read_as_it_was_written(store, &*stores[1]).await;
    a_version_is_invalid_after_a_deletion(server, store).await;
    a_list_is_ordered_by_bytes(store).await;
}

/// The first round creates the record, and with it the table of PostgreSQL.
async fn a_race_has_one_winner(stores: &[Arc<dyn LeaseStore>]) {
    let election = name("race");
    for result in join_all(stores.iter().map(|store| store.ping())).await {
        result.unwrap();
    }
    let mut present = None;
    for _ in 0..10 {
        let records = Vec::from_iter((1..=12).map(held));
        let swaps = (records.iter().zip(stores.iter().cycle()))
            .map(|(record, store)| store.swap(&election, present.as_ref(), record));
        let mut winners =
            Vec::from_iter(join_all(swaps).await.into_iter().filter_map(Result::unwrap));
        assert_eq!(winners.len(), 1, "{winners:?}");
        present = winners.pop();
        assert_eq!(stores[0].get(&election).await.unwrap(), present);
    }
}

async fn each_claim_is_read_as_it_was_written(writer: &dyn LeaseStore, reader: &dyn LeaseStore) {
    let awkward = "\0 \\0 \\\\ '\"; $1 %_\r\n ü 🗳";
    let revoked = |by: &str, reason: &str| Holder {
        revoked: Some(Revocation {
            by: by.into(),
            reason: reason.into(),
        }),
        ..holder()
    };
    let claims = [
        Claim::Unknown { ttl_ms: 3_600_000 },
        Claim::Held(holder()),
        Claim::Held(Holder {
            metadata: awkward.into(),
            process: 0,
            ..holder()
        }),
        Claim::Held(Holder {
            metadata: "\0".repeat(1_024).into(),
            ..holder()
        }),
        Claim::Held(revoked(awkward, awkward)),
        Claim::Held(revoked("", "")),
        Claim::Vacant,
    ];
    let (election, mut versions) = (name("claims"), BTreeSet::new());
    for (claim, token) in claims
        .into_iter()
        .zip([0, (1 << 52) - 1].into_iter().cycle())
    {
        let record = Record {
            token: FencingToken(token),
            claim,
        };
        let first = put(writer, "claims", &record).await.unwrap();
        // An immediate write of the same record also changes the version.
        let second = writer
            .swap(&election, Some(&first), &record)
            .await
            .unwrap()
            .unwrap();
        assert_eq!((&first.record, &second.record), (&record, &record));
        for outdated in [None, Some(&first)] {
            assert_eq!(writer.swap(&election, outdated, &held(9)).await, Ok(None));
        }
        assert_eq!(reader.get(&election).await.unwrap().as_ref(), Some(&second));
        assert!(versions.insert(first.version) && versions.insert(second.version));
    }
}

async fn a_version_is_invalid_after_a_deletion(server: &impl Server, store: &dyn LeaseStore) {
    let election = name("deleted");
    let old = put(store, "deleted", &held(1)).await.unwrap();
    server.delete("deleted").await;
    assert_eq!(store.swap(&election, Some(&old), &held(1)).await, Ok(None));
    assert_eq!(store.get(&election).await, Ok(None));
    let new = put(store, "deleted", &held(1)).await.unwrap();
    assert_ne!(new.version, old.version);
    assert_eq!(store.swap(&election, Some(&old), &held(2)).await, Ok(None));
    assert_eq!(store.get(&election).await, Ok(Some(new)));
}

async fn a_list_is_ordered_by_bytes(store: &dyn LeaseStore) {
    for election in ["lb", "m", "l.a", "la", "l-z", "l", "k", "l0"] {
        put(store, election, &held(7)).await.unwrap();
    }
    for (prefix, after, max, expected) in [
        ("l", None, 100, "l l-z l.a l0 la lb"),
        ("l", None, 2, "l l-z"),
        ("l", Some("l-z"), 2, "l.a l0"),
        ("l", Some("a"), 1, "l"),
        ("l", Some("lb"), usize::MAX, ""),
        ("l.", None, 100, "l.a"),
        ("", Some("la"), 2, "lb m"),
        ("l", None, 0, ""),
        ("l_", None, 100, ""),
        ("%", None, 100, ""),
        ("\0", None, 100, ""),
    ] {
        let page = store
            .list(prefix, after.map(name).as_ref(), max)
            .await
            .unwrap();
        let expected = expected.split_whitespace().map(|it| (name(it), held(7)));
        assert_eq!(page, Vec::from_iter(expected), "{prefix:?} {after:?} {max}");
    }
}

/// Returns the versions before this one.
pub(crate) async fn versions_before(versions: &mut Versions, written: &Stored) -> Vec<Arc<str>> {
    let mut earlier = Vec::new();
    loop {
        let version = bounded(versions.next()).await.expect("the stream is open");
        if version == written.version {
            return earlier;
        }
        earlier.push(version);
    }
}

async fn a_watch_reports_the_writes_of_its_election(server: &impl Server) {
    let (writer, watcher) = (server.store(server.port()), server.store(server.port()));
    let mut streams = Vec::new();
    for election in ["watched", "watched", "watched-not"] {
        streams.push(watcher.watch(&name(election)).await.unwrap());
    }
    for token in 1..=3 {
        let written = put(&*writer, "watched", &held(token)).await.unwrap();
        for stream in &mut streams[..2] {
            assert_eq!(versions_before(stream, &written).await, []);
        }
    }
    // The remaining stream does not depend on the others.
    let mut other = streams.pop().unwrap();
    drop(streams);
    let written = put(&*writer, "watched-not", &held(1)).await.unwrap();
    assert_eq!(versions_before(&mut other, &written).await, []);
}

async fn a_silent_connection_is_replaced(server: &impl Server) {
    let proxy = Proxy::to(server.port()).await;
    let (store, election) = (server.store(proxy.port()), name("silent"));
    let written = put(&*store, "silent", &held(1)).await.unwrap();
    proxy.cut();
    let read = timeout(Duration::from_millis(300), store.get(&election)).await;
    assert!(!matches!(read, Ok(Ok(_))), "{read:?}");
    proxy.heal();
    assert_eq!(get_eventually(&*store, "silent").await, Some(written));
}

async fn a_write_survives_a_crash(server: &mut impl Server) {
    let (store, election) = (server.store(server.port()), name("durable"));
    let versions = store.watch(&election).await.unwrap();
    let written = put(&*store, "durable", &held(1)).await.unwrap();
    server.kill().await;
    bounded(versions.count()).await;
    let error = bounded(store.get(&election)).await.unwrap_err();
    assert_eq!(
        (error.code, error.retryable()),
        (Code::NoQuorum, true),
        "{error}"
    );

    server.start().await;
    assert_eq!(
        get_eventually(&*store, "durable").await.as_ref(),
        Some(&written)
    );
    let mut versions = store.watch(&election).await.unwrap();
    let next = store.swap(&election, Some(&written), &held(2)).await;
    versions_before(&mut versions, &next.unwrap().unwrap()).await;
}
