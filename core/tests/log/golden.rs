//! Tests the formats byte by byte: this version must write the bytes of the fixture, and must read them. Until the
//! first release, a changed format replaces the fixture (`UPDATE_FIXTURES=1`). Later changes add a new fixture, and the
//! old ones must remain readable.

use crate::log::common::*;
use quorate_core::log::sim::SimDisk;
use quorate_core::log::{Disk, DiskFile, Identity, Log, LogTail, SnapshotReader};
use quorate_core::replica::{LogWrite, Member, Members, Role};
use quorate_core::types::{DiskId, LogIndex, NodeId};
use std::fmt::Write as _;

/// All files of a directory in format 1. Each consists of the line "== name" and its bytes in hexadecimal, 32 per line.
const FORMAT_1: &str = include_str!("fixtures/format-1.txt");

fn all_members() -> Members {
    let other = Member {
        raft_id: NodeId(102),
        disk: DiskId(u128::MAX),
        number: NodeId(2),
        peer: "host:1".to_owned(),
        role: Role::Joining,
    };
    Members {
        index: LogIndex(2),
        all: vec![Member::voter(NODE, DISK), other],
        removed: vec![NodeId(2)],
    }
}

/// Returns a directory that contains every field of every format, with two segments and a snapshot.
fn directory() -> SimDisk {
    let disk = formatted();
    let mut identity = Identity::load(&disk, NODE).unwrap().unwrap();
    let (mut log, _) = Log::open(disk.clone(), &identity, SMALL).unwrap();
    log.join(&mut identity, CLUSTER, all_members()).unwrap();
    log.write_and_sync(&[write(1, 3, 7, 2), write(4, 4, 8, 3)])
        .unwrap();
    let meta = meta(3, 7);
    store_snapshot(&disk, &meta);
    let commit = LogWrite {
        hard_state: Some(hard(8, 1, 4)),
        ..LogWrite::default()
    };
    log.write_and_sync(&[rebase(&meta, false), commit]).unwrap();
    log.write_and_sync(&[write(5, 7, 300, 5)]).unwrap();
    log.write_and_sync(&[write(8, 8, 300, 7)]).unwrap();
    log.close().unwrap();
    assert_eq!(names(&disk, "segment-").len(), 2);
    disk
}

fn dump(disk: &SimDisk) -> String {
    let mut out = String::new();
    for name in disk.list().unwrap() {
        writeln!(out, "== {name}").unwrap();
        for line in disk.read(&name).unwrap().chunks(32) {
            for byte in line {
                write!(out, "{byte:02x}").unwrap();
            }
            out.push('\n');
        }
    }
    out
}

fn load(dump: &str) -> SimDisk {
    let disk = SimDisk::new();
    let mut file = None;
    for line in dump.lines() {
        if let Some(name) = line.strip_prefix("== ") {
            file = Some(disk.create(name).unwrap());
            continue;
        }
        let bytes: Vec<u8> = (0..line.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&line[at..at + 2], 16).unwrap())
            .collect();
        file.as_mut().unwrap().append(&bytes).unwrap();
    }
    disk
}

#[test]
fn the_log_writes_the_bytes_of_the_fixture() {
    let written = dump(&directory());
    if std::env::var_os("UPDATE_FIXTURES").is_some() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/tests/log/fixtures/format-1.txt"
        );
        return std::fs::write(path, written).unwrap();
    }
    assert!(
        written == FORMAT_1,
        "the format on disk has changed; this is written now:\n{written}"
    );
}

#[test]
fn the_fixture_is_recovered() {
    let disk = load(FORMAT_1);
    let identity = Identity::load(&disk, NODE).unwrap().unwrap();
    let expected = Identity {
        node: NODE,
        disk: DISK,
        cluster: Some(CLUSTER),
        machine: String::new(),
    };
    assert_eq!(identity, expected);
    let mut claimed = identity.clone();
    claimed.claim("any").unwrap();
    assert_eq!(claimed, expected, "the state machine remains unknown");
    let (_, found) = Log::open(disk.clone(), &identity, SMALL).unwrap();
    assert_eq!(found.boot.hard_state, hard(300, 1, 7));
    assert_eq!(found.snapshot, Some(meta(3, 7)));
    let mut entries = write(4, 4, 8, 0).entries;
    entries.extend(write(5, 8, 300, 0).entries);
    assert_eq!(found.boot.entries, entries);
    assert_eq!(
        (found.boot.members, found.tail),
        (all_members(), LogTail::Whole)
    );
    let slices: Vec<_> = SnapshotReader::open(&disk, &meta(3, 7))
        .unwrap()
        .map(Result::unwrap)
        .collect();
    assert_eq!(slices, [&b"first"[..], b"second slice", b"3"]);
}

/// Raises the format of the first frame and updates its checksum, as a newer version would write it.
fn newer(disk: &SimDisk, name: &str) {
    let mut bytes = disk.read(name).unwrap();
    bytes[3] += 1;
    let key = [0; 16];
    let sum = crc32fast::hash(&[&key, &bytes[..28]].concat());
    bytes[28..32].copy_from_slice(&sum.to_le_bytes());
    disk.open(name).unwrap().write_at(0, &bytes).unwrap();
}

#[test]
fn a_newer_format_is_reported_as_such_and_not_as_corrupt() {
    let disk = load(FORMAT_1);
    let identity = Identity::load(&disk, NODE).unwrap().unwrap();
    let snapshot = names(&disk, "snapshot-").remove(0);
    for name in ["identity", "segment-00000000000000000001", &snapshot] {
        let disk = disk.kill();
        newer(&disk, name);
        let error = Identity::load(&disk, NODE)
            .and_then(|_| Log::open(disk, &identity, SMALL))
            .map(drop)
            .unwrap_err();
        let expected = format!("{name} cannot be read: format 2 is not known to this version");
        assert!(error.to_string().starts_with(&expected), "{error}");
    }
}
