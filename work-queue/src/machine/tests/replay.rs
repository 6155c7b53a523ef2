//! Proves that entries of old machine levels have the outcomes that their releases gave them. `origin` does so for labels, and the
//! logs in `tests/corpus` for whole histories.

use super::*;

const DAY_MS: u64 = 86_400_000;

fn at_level(level: u16) -> Rig {
    let mut rig = Rig::new();
    rig.level = level;
    if level >= 2 {
        rig.machine.values.activate();
    }
    rig
}

#[test]
fn level_1_rejects_a_result_above_64_kib() {
    for (level, bytes, error) in [
        (1, 64 << 10, None),
        (1, (64 << 10) + 1, Some(Code::TooLarge)),
        (2, (64 << 10) + 1, None),
    ] {
        let mut rig = at_level(level);
        rig.enqueue(vec![job("a")]);
        let lease = rig.lease_one();
        let done = Completion {
            result: vec![0; bytes].into(),
            ..Completion::default()
        };
        let settled = rig.settle(lease.id, Settlement::Complete(done));
        assert_eq!(settled.err().map(|error| error.code), error, "{level}");
    }
}

#[test]
fn only_a_queue_of_level_1_has_a_default_quota() {
    for (level, quota) in [(1, Some(256 << 20)), (2, None)] {
        let mut rig = at_level(level);
        rig.enqueue(vec![job("a")]);
        assert_eq!(rig.queue().settings.byte_quota(), quota, "{level}");
    }
}

#[test]
fn below_level_4_a_dead_job_is_removed_after_a_day() {
    for (level, dead) in [(3, 0), (4, 1)] {
        let mut rig = at_level(level);
        rig.enqueue(vec![job("a")]);
        let lease = rig.lease_one();
        let failure = Settlement::Fail(Failure::dead("no"));
        rig.settle(lease.id, failure).unwrap();
        rig.pass(DAY_MS);
        assert_eq!(rig.queue().counts.dead, dead, "{level}");
    }
}

#[test]
fn below_level_4_a_lease_does_not_show_the_last_attempt() {
    for (level, is_marked) in [(3, false), (4, true)] {
        let mut rig = at_level(level);
        let settings = Box::new(Settings {
            max_attempts: 1,
            ..Settings::default()
        });
        let queue = name("q");
        rig.run(Command::Configure { queue, settings }).unwrap();
        rig.enqueue(vec![job("a")]);
        assert_eq!(rig.lease_one().last_attempt, is_marked, "{level}");
    }
}
