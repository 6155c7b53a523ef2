//! The responses of Kubernetes and PostgreSQL: Leases, EndpointSlices, rows of the inbox, entries of the log, and manifests of snapshots.

use super::stored::{QUEUE_FILES, QUEUE_SNAPSHOTS};
use super::targets::{outcome, select};
use bytes::Bytes;
use quorate_core::kubernetes::{Endpoint, SliceList};
use quorate_core::log::MemDisk;
use quorate_core::log::values::{StoredSnapshot, ValueFiles};
use quorate_core::machine::{InboxRow, StateMachine as _};
use quorate_core::replica::store::{
    Head, OWNER_TIMEOUT, Poll, Position, Process, Reply, Start, StoreReplica, StoredEntry,
};
use quorate_core::replica::{Config, Engine, Medium, Output};
use quorate_core::store::{Claim, Record};
use quorate_core::types::{ClockReading, ClusterId, GroupId, LogIndex, LogTime, NodeId, Term};
use quorate_sim::corpus;
use quorate_sim::store::SIZES;
use quorate_store_kubernetes::lease;
use quorate_work_queue::machine::QueueStateMachine;
use serde_json::Value;
use std::sync::LazyLock;

pub(super) const KUBERNETES: [&str; 2] = [
    r#"{"metadata":{"uid":"u","resourceVersion":"1","annotations":{"quorate.dev/election":
    "{\"token\":7,\"spec\":{\"holderIdentity\":\"a\",\"renewTime\":\"2027-01-01T00:00:00.000000Z\"},\"ttl_ms\":900,\"holder\":{\"process\":1,\"metadata\":\"m\",\"since_ms\":5,\"revoked\":[\"b\",\"r\"]}}"}},
    "spec":{"holderIdentity":"a","renewTime":"2027-01-01T00:00:00.000000Z","leaseDurationSeconds":1,"leaseTransitions":0}}"#,
    r#"{"metadata":{},"items":[{"metadata":{"name":"s"},"endpoints":[{"addresses":["::1"],"conditions":{"ready":true},"hostname":"h"}]}]}"#,
];

/// Reads an object, and writes the next version of a Lease.
pub(super) fn kubernetes(input: &[u8]) -> String {
    let Ok(object) = serde_json::from_slice::<Value>(input) else {
        return "not JSON".to_owned();
    };
    let slices = serde_json::from_slice::<SliceList>(input).unwrap_or_default();
    let endpoints = slices
        .items
        .iter()
        .flat_map(|it| it.endpoints.iter().flatten());
    let addresses = endpoints.filter_map(Endpoint::address).count();
    let (stored, name) = (lease::stored(object), "e".parse().expect("a valid name"));
    let vacant = Record {
        claim: Claim::Vacant,
        ..stored.record
    };
    let written = [&stored.record, &vacant].map(|record| {
        let next = lease::next(&name, Some(&stored), record, LogTime(1_800_000_000_000));
        outcome(next.inspect(|next| assert_eq!(&lease::record(next), record)))
    });
    format!("{addresses} {written:?}")
}

pub(super) const ROW: &str = "q\n{\"n\":1}\n{\"priority\":1,\"not_before\":\"2030-01-01T00:00:00Z\",\"labels\":{\"a\":\"b\"},\"dedupe_key\":\"k\",\"timeout_ms\":9}";

/// Converts a row, whose columns are on separate lines.
pub(super) fn inbox(input: &[u8]) -> String {
    let text = String::from_utf8_lossy(input);
    let mut columns = text.splitn(3, '\n').map(str::to_owned);
    let row = InboxRow {
        queue: columns.next().unwrap_or_default(),
        payload: columns.next(),
        options: columns.next(),
        ..InboxRow::default()
    };
    outcome(QueueStateMachine::command_of_row(&row))
}

/// A snapshot in a database, and its parts.
static UPLOADED: LazyLock<(StoredSnapshot, Vec<Vec<u8>>)> = LazyLock::new(|| {
    let (meta, mut parts) = (&QUEUE_SNAPSHOTS[0].0, Vec::new());
    let disk = corpus::disk(&QUEUE_FILES).expect("a disk in memory");
    let files = ValueFiles::open(disk, Some(meta), SIZES).expect("valid files");
    let snapshot = files.upload((meta, Position::default()), None, |part| {
        parts.push(part);
        Ok(parts.len() as u64 - 1)
    });
    (snapshot.expect("a valid snapshot"), parts)
});

pub(super) fn log_seeds() -> Vec<Vec<u8>> {
    let (_, recovered) = corpus::recover(&QUEUE_FILES).expect("valid files");
    let entries = recovered.boot.entries.into_iter().take(40);
    let entries = entries.map(|it| [&[2], &it.data[..]].concat());
    let (manifest, opening) = ([&[0], &UPLOADED.0.manifest[..]].concat(), vec![1; 17]);
    entries.chain([manifest, opening]).collect()
}

/// Reads a manifest, the entry that opens an epoch, or the entry after it.
pub(super) fn log(input: &[u8]) -> String {
    match select(input, 3) {
        (0, manifest) => {
            let snapshot = StoredSnapshot {
                manifest: manifest.to_vec(),
                ..UPLOADED.0.clone()
            };
            let files = ValueFiles::open(MemDisk::default(), None, SIZES).expect("an empty disk");
            let get = |id| Ok(UPLOADED.1[id as usize].clone());
            outcome(files.download::<QueueStateMachine>(&snapshot, u64::MAX, get))
        }
        (1, opening) => apply(&[opening]),
        (_, entry) => apply(&[&[0; 16], entry]),
    }
}

fn apply(entries: &[&[u8]]) -> String {
    let (now, cluster) = (ClockReading::default(), ClusterId::default());
    let start = Start {
        process: Process::default(),
        snapshot: None,
        timeout: OWNER_TIMEOUT,
    };
    let config = Config::new(NodeId(0), GroupId(0), cluster, 1, 1);
    let replica = StoreReplica::<QueueStateMachine>::new(config, start, now);
    let mut engine = Engine::Store(replica.expect("there is no snapshot"));
    engine.group_mut().store_values(Medium::Disk);
    let (replica, mut out) = (engine.store().expect("it is one"), Vec::new());
    let entries = (1..).zip(entries).map(|(index, data)| StoredEntry {
        position: Position {
            index: LogIndex(index),
            ..Position::default()
        },
        epoch: Term(1),
        data: Bytes::copy_from_slice(data),
        rows: vec![(0, 1)],
    });
    let poll = Poll {
        head: Head {
            cluster,
            ..Head::default()
        },
        has_position: true,
        entries: entries.collect(),
        ..Poll::default()
    };
    replica.turn(now, &mut out);
    let (ticket, _) = replica.take_tasks().pop().expect("a replica polls first");
    replica.finished(now, ticket, Ok(Reply::Polled(poll.into())));
    replica.turn(now, &mut out);
    let fatal = out.into_iter().find_map(|output| match output {
        Output::Fatal(reason) => Some(reason),
        _ => None,
    });
    fatal.unwrap_or_else(|| "applied".to_owned())
}
