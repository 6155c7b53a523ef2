//! Tests every truncation and every flipped bit of every file of a small log, and every missing file.
//!
//! The log guarantees the following:
//!
//! - After a graceful shutdown or a crash of the process alone, all damage to the log is detected. The directory is
//!   either rejected, or all synced data is recovered.
//! - A power cut can also undo the last updates of the sync watermark, which is rarely synced.
//!   The frames after the durable watermark are then proven only by
//!   the frames that follow them. If the last one is damaged, it is removed and the log tail is suspect
//!   ([`LogTail::Corrupt`]). A file that the file system has truncated can be accepted as a shorter one. All other
//!   damage is detected.

use crate::log::common::*;
use quorate_core::log::sim::{Faults, SimDisk};
use quorate_core::log::{
    Disk, DiskFile, Identity, Log, LogError, LogTail, Recovered, SEGMENT_BYTES,
};
use quorate_core::replica::{HardState, LogWrite};
use quorate_core::types::{DiskId, NodeId, Term};

/// The number by which each start with a suspect tail raises the term.
const TERM_STEP: u64 = 10_000;

/// Returns a log with several segments and a snapshot, and the recovered state after each sync.
fn small_log() -> (SimDisk, Vec<Recovered>) {
    let disk = formatted();
    let (mut log, _) = open(&disk);
    let mut states = Vec::new();
    let mut step = |write| {
        log.write_and_sync(&[write]).unwrap();
        states.push(open(&disk.kill()).1);
    };
    step(write(1, 4, 1, 2));
    store_snapshot(&disk, &meta(2, 1));
    step(rebase(&meta(2, 1), false));
    step(write(4, 9, 2, 4));
    for index in 10..=15 {
        step(write(index, index, 2, 9));
    }
    step(write(16, 17, 3, 15));
    (disk, states)
}

/// Continues an open log, so that the watermark is not synced in between. Returns the disk, the same disk without the
/// unsynced updates of the watermark, and the recovered states.
fn continued() -> (SimDisk, SimDisk, Vec<Recovered>) {
    let (disk, states) = small_log();
    let mut states = vec![states.last().unwrap().clone()];
    let identity = Identity::load(&disk, NODE).unwrap().unwrap();
    let (mut log, _) = Log::open(disk.clone(), &identity, SEGMENT_BYTES).unwrap();
    let mark = disk.read("mark").unwrap();
    for index in 18..=21 {
        log.write_and_sync(&[write(index, index, 3, 17)]).unwrap();
        states.push(open(&disk.kill()).1);
    }
    drop(log);
    let unmarked = disk.kill();
    unmarked.open("mark").unwrap().write_at(0, &mark).unwrap();
    (disk, unmarked, states)
}

/// Whether `found` equals this state. If the log tail is suspect, it must have a new term.
fn same(found: &Recovered, state: &Recovered) -> bool {
    let hard_state = if found.boot.suspect_tail {
        HardState {
            term: Term(state.boot.hard_state.term.0 + TERM_STEP),
            vote: NodeId(0),
            ..state.boot.hard_state
        }
    } else {
        state.boot.hard_state
    };
    (&found.boot.hard_state, &found.snapshot, &found.boot.entries)
        == (&hard_state, &state.snapshot, &state.boot.entries)
}

fn refused(error: &LogError) -> bool {
    matches!(error, LogError::Corrupt { .. })
}

/// Whether the error contains the damaged file and an offset at or before the damage.
fn points_at(error: &LogError, name: &str, byte: u64) -> bool {
    matches!(error, LogError::Corrupt { file, offset, .. } if file == name && *offset <= byte)
}

/// A disk with one damaged file.
struct Damage {
    what: String,
    file: String,
    /// The offset of the first missing or changed byte.
    byte: u64,
    flipped: bool,
    disk: SimDisk,
}

/// Returns every kind of damage of every file whose name starts with `prefix`.
fn damages(disk: &SimDisk, prefix: &str) -> impl Iterator<Item = Damage> {
    let mut all = Vec::new();
    for name in names(disk, prefix) {
        let len = disk.read(&name).unwrap().len() as u64;
        all.extend((0..len).map(|to| (name.clone(), Some(to), 0)));
        all.extend((0..len * 8).map(|bit| (name.clone(), None, bit)));
    }
    let disk = disk.kill();
    all.into_iter().map(move |(file, cut, bit)| {
        let damaged = disk.kill();
        let (what, byte) = match cut {
            Some(to) => {
                damaged.cut(&file, to);
                (format!("{file} cut to {to}"), to)
            }
            None => {
                damaged.flip(&file, bit);
                (
                    format!("{file} bit {} of byte {}", bit % 8, bit / 8),
                    bit / 8,
                )
            }
        };
        Damage {
            what,
            file,
            byte,
            flipped: cut.is_none(),
            disk: damaged,
        }
    })
}

#[test]
fn after_a_clean_close_all_damage_is_detected() {
    let (disk, states) = small_log();
    let (log, _) = open(&disk);
    log.close().unwrap();
    assert!(names(&disk, "segment-").len() >= 3);
    assert_eq!(open(&disk.kill()).1.tail, LogTail::Whole);
    for file in ["segment-", "snapshot-", "identity"] {
        for Damage {
            what,
            file,
            byte,
            flipped,
            disk,
        } in damages(&disk, file)
        {
            let error = try_open(&disk).map(drop).expect_err(&what);
            assert!(points_at(&error, &file, byte), "{what}: {error}");
            let seen_from_outside = error.to_string().contains("ends with frame");
            assert!(!flipped || !seen_from_outside, "{what}: {error}");
        }
    }
    for Damage { what, disk, .. } in damages(&disk, "mark") {
        match try_open(&disk) {
            Ok((_, found)) => assert!(same(&found, states.last().unwrap()), "{what}"),
            Err(error) => assert!(refused(&error), "{what}: {error}"),
        }
    }
}

#[test]
fn after_a_crash_of_the_process_all_damage_is_detected() {
    let (disk, _, _) = continued();
    for Damage {
        what,
        file,
        byte,
        disk,
        ..
    } in damages(&disk, "segment-")
    {
        let error = try_open(&disk).map(drop).expect_err(&what);
        assert!(points_at(&error, &file, byte), "{what}: {error}");
    }
}

#[test]
fn after_a_power_cut_damage_behind_the_synced_watermark_makes_the_tail_suspect() {
    let (_, disk, states) = continued();
    let (mut cut, mut rotten, mut short) = (0, 0, 0);
    for Damage {
        what,
        file,
        byte,
        flipped,
        disk,
    } in damages(&disk, "segment-")
    {
        match try_open(&disk) {
            Err(error) => assert!(points_at(&error, &file, byte), "{what}: {error}"),
            Ok((_, found)) => {
                let known = states.iter().position(|state| same(&found, state));
                let at = known.unwrap_or_else(|| panic!("{what}: a state that never was"));
                assert!(at < states.len() - 1, "{what}: damage without a trace");
                match found.tail {
                    LogTail::Whole => short += 1,
                    LogTail::Torn { bytes } => {
                        assert!(bytes > 0);
                        assert!(!flipped, "{what}: taken for an interrupted write");
                        cut += 1;
                    }
                    LogTail::Corrupt { bytes } => {
                        assert!(bytes > 0);
                        assert!(flipped, "{what}: taken for damage");
                        assert_eq!(at, states.len() - 2, "{what}: not the last frame");
                        rotten += 1;
                    }
                }
                assert_eq!(
                    found.boot.suspect_tail,
                    matches!(found.tail, LogTail::Corrupt { .. }),
                    "{what}"
                );
            }
        }
    }
    assert!(cut > 0 && rotten > 0);
    assert_eq!(short, states.len() - 1, "one for each whole frame");
}

/// A payload of zeros looks like sectors that were never written. A damaged frame could therefore be mistaken for an
/// interrupted write and removed without marking the log tail as suspect.
#[test]
fn a_damaged_frame_of_zeros_is_not_an_interrupted_write() {
    let disk = formatted();
    let identity = Identity::load(&disk, NODE).unwrap().unwrap();
    let (mut log, _) = Log::open(disk.clone(), &identity, SEGMENT_BYTES).unwrap();
    let mark = disk.read("mark").unwrap();
    let segment = names(&disk, "segment-").pop().unwrap();
    let before = disk.read(&segment).unwrap().len() as u64;
    log.write_and_sync(&[LogWrite {
        hard_state: Some(hard(1, 1, 0)),
        entries: vec![entry(1, 1, &[0; 1_500])],
        ..LogWrite::default()
    }])
    .unwrap();
    drop(log);
    disk.open("mark").unwrap().write_at(0, &mark).unwrap();
    let len = disk.read(&segment).unwrap().len() as u64;
    for bit in before * 8..len * 8 {
        let damaged = disk.kill();
        damaged.flip(&segment, bit);
        let (_, found) = open(&damaged);
        assert!(
            found.boot.suspect_tail && found.boot.entries.is_empty(),
            "bit {bit}"
        );
    }
}

/// Proves that a replica never starts in or below a term whose vote it has lost. Otherwise, it could vote twice in that term.
/// A term jumps by a whole step when the replica adopts it from another one with a suspect tail.
#[test]
fn a_log_that_has_lost_a_vote_starts_above_its_term_or_is_rejected() {
    for term in [3, TERM_STEP - 1, TERM_STEP, 1 + TERM_STEP, 3 * TERM_STEP] {
        // The disk is full for one of the operations that the write needs, or for none.
        for no_room in (0..5).map(|after| Some((after, 1))).chain([None]) {
            let disk = formatted();
            let identity = Identity::load(&disk, NODE).unwrap().unwrap();
            let (mut log, _) = Log::open(disk.clone(), &identity, SEGMENT_BYTES).unwrap();
            log.write_and_sync(&[write(1, 3, 1, 0)]).unwrap();
            let segment = names(&disk, "segment-").pop().unwrap();
            let len = disk.read(&segment).unwrap().len() as u64;
            disk.set_faults(Faults {
                no_room,
                ..Faults::default()
            });
            log.append(&write(4, 4, term, 0)).unwrap();
            log.sync().or_else(|_| log.sync()).unwrap();

            let mut starts = 0;
            for seed in 0..20 {
                let disk = disk.crash(seed);
                disk.flip(&segment, 8 * (len + 50));
                match try_open(&disk) {
                    Ok((_, found)) => {
                        assert!(found.boot.suspect_tail && found.boot.entries.len() == 3);
                        assert!(found.boot.hard_state.term > Term(term), "{found:?}");
                        starts += 1;
                    }
                    Err(error) => assert!(points_at(&error, &segment, len), "{error}"),
                }
            }
            assert_eq!(starts > 0, term < TERM_STEP, "term {term}");
        }
    }
}

#[test]
fn a_suspect_tail_starts_a_new_term_each_time_until_a_write_clears_it() {
    let disk = formatted();
    let (mut log, _) = open(&disk);
    log.write_and_sync(&[write(1, 3, 1, 0)]).unwrap();
    let (segment, len) = {
        let name = names(&disk, "segment-").pop().unwrap();
        let len = disk.read(&name).unwrap().len() as u64;
        (name, len)
    };
    let mark = disk.read("mark").unwrap();
    log.write_and_sync(&[write(4, 4, 1, 0)]).unwrap();
    drop(log);
    disk.open("mark").unwrap().write_at(0, &mark).unwrap();
    disk.flip(&segment, 8 * (len + 50));

    let (log, found) = open(&disk);
    assert!(matches!(found.tail, LogTail::Corrupt { .. }) && found.boot.suspect_tail);
    assert_eq!(
        (found.boot.entries.len(), found.boot.hard_state.term),
        (3, Term(1 + TERM_STEP))
    );
    drop(log);
    for Damage { what, disk, .. } in damages(&disk, "doubt") {
        let error = try_open(&disk).map(drop).expect_err(&what);
        assert!(points_at(&error, "doubt", 0), "{what}: {error}");
    }
    // This also holds after a power cut, because the damaged frame is removed only after the file `doubt` is durable.
    for seed in 0..20 {
        let (_, found) = open(&disk.crash(seed));
        assert!(found.tail == LogTail::Whole && found.boot.suspect_tail);
        assert_eq!(found.boot.hard_state.term, Term(1 + 2 * TERM_STEP));
    }
    let (mut log, found) = open(&disk);
    assert_eq!(
        (found.boot.suspect_tail, found.boot.hard_state.term),
        (true, Term(1 + 2 * TERM_STEP))
    );
    let clears = LogWrite {
        clears_suspect_tail: true,
        ..LogWrite::default()
    };
    log.append(&clears).unwrap();
    assert!(
        open(&disk.kill()).1.boot.suspect_tail,
        "not before the write is synced"
    );
    log.sync().unwrap();
    let (_, found) = open(&disk.crash(1));
    assert_eq!(
        (found.boot.suspect_tail, found.boot.hard_state.term),
        (false, Term(1 + 2 * TERM_STEP))
    );
}

#[test]
fn every_missing_file_is_reported() {
    let (disk, _) = small_log();
    let (log, _) = open(&disk);
    log.close().unwrap();
    for name in disk.list().unwrap() {
        let damaged = disk.kill();
        damaged.remove(&name).unwrap();
        let error = try_open(&damaged).map(drop).expect_err(&name);
        // If the oldest segment is missing, the error reports its entries as missing.
        let oldest = names(&disk, "segment-").first() == Some(&name);
        assert!(oldest || points_at(&error, &name, 0), "{name}: {error}");
        assert!(
            error.to_string().contains("quorate cluster replace"),
            "{error}"
        );
    }
    let segments = names(&disk, "segment-");
    for name in &segments {
        disk.remove(name).unwrap();
    }
    assert!(refused(&try_open(&disk).map(|_| ()).unwrap_err()));
}

#[test]
fn a_copied_or_renamed_segment_is_rejected() {
    let (disk, _) = small_log();
    let segments = names(&disk, "segment-");
    let (first, second) = (&segments[0], &segments[1]);
    let swapped = disk.kill();
    swapped.rename(second, first).unwrap();
    swapped.create(second).unwrap();
    assert!(refused(&try_open(&swapped).map(|_| ()).unwrap_err()));

    let other = SimDisk::new();
    Identity::format(&other, NODE, DiskId(7)).unwrap();
    let foreign = other.read("segment-00000000000000000001").unwrap();
    let mixed = formatted();
    mixed.remove("segment-00000000000000000001").unwrap();
    let mut file = mixed.create("segment-00000000000000000001").unwrap();
    file.append(&foreign).unwrap();
    let error = try_open(&mixed).map(|_| ()).unwrap_err();
    assert!(
        error.to_string().contains("another data directory"),
        "{error}"
    );
}

#[test]
fn damage_to_an_entry_in_a_snapshot_is_reported() {
    let disk = formatted();
    let (mut log, _) = open(&disk);
    log.write_and_sync(&[write(1, 3, 1, 3)]).unwrap();
    store_snapshot(&disk, &meta(3, 1));
    log.write_and_sync(&[rebase(&meta(3, 1), false)]).unwrap();
    drop(log);
    disk.flip("segment-00000000000000000001", 8 * 200);
    assert!(refused(&try_open(&disk).map(|_| ()).unwrap_err()));
}

#[test]
fn bytes_behind_the_end_are_a_torn_write_in_the_last_segment_and_corruption_elsewhere() {
    let (disk, states) = small_log();
    let segments = names(&disk, "segment-");
    for name in disk.list().unwrap() {
        for garbage in [&[0; 600][..], b"x", b"QFR\x01", &[0xff; 50]] {
            let damaged = disk.kill();
            damaged.open(&name).unwrap().append(garbage).unwrap();
            if segments.last() == Some(&name) {
                let (_, found) = open(&damaged);
                assert!(same(&found, states.last().unwrap()));
                let bytes = garbage.len() as u64;
                // A crash leaves only bytes that were written or zeros.
                let is_whole = garbage.len() >= 32 && garbage[0] != 0;
                let expected = if is_whole {
                    LogTail::Corrupt { bytes }
                } else {
                    LogTail::Torn { bytes }
                };
                assert_eq!(found.tail, expected);
                assert_eq!(open(&damaged).1.tail, LogTail::Whole, "it was cut for good");
            } else {
                let error = try_open(&damaged).map(drop).expect_err(&name);
                assert!(refused(&error), "{name}: {error}");
            }
        }
    }
}

#[test]
fn a_damaged_first_frame_of_the_newest_segment_is_corruption() {
    // The crash occurs after the segment has its name, and before the watermark includes it.
    let disk = formatted();
    let (mut log, _) = open(&disk);
    let mut mark = disk.read("mark").unwrap();
    for index in 1.. {
        log.write_and_sync(&[write(index, index, 1, 0)]).unwrap();
        if segments(&disk) == 2 {
            break;
        }
        mark = disk.read("mark").unwrap();
    }
    drop(log);
    disk.open("mark").unwrap().write_at(0, &mark).unwrap();
    assert_eq!(open(&disk.kill()).1.tail, LogTail::Whole);
    for Damage {
        what,
        file,
        byte,
        disk,
        ..
    } in damages(&disk, "segment-00000000000000000002")
    {
        let error = try_open(&disk).map(drop).expect_err(&what);
        assert!(points_at(&error, &file, byte), "{what}: {error}");
    }
}
