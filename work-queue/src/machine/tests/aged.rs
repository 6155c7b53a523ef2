//! Proves that dead jobs stay for 14 days by default, and are not in the way of new jobs after the first day.

use super::*;

const DAY_MS: u64 = 86_400_000;

/// Returns a rig with these settings, and with dead jobs that have the dedupe keys `0`, `1` and so on.
fn with_dead_jobs(settings: Settings, count: u32) -> (Rig, Vec<JobId>) {
    let mut rig = Rig::new();
    configure(&mut rig, settings);
    let ids = rig.enqueue((0..count).map(keyed).collect());
    for lease in rig.lease(None, count).1 {
        rig.settle(lease.id, Settlement::Fail(Failure::dead("no")))
            .unwrap();
    }
    (rig, ids)
}

fn configure(rig: &mut Rig, settings: Settings) {
    let mut command = Command::Configure {
        queue: name("q"),
        settings: settings.into(),
    };
    crate::check::command(&mut command).unwrap();
    rig.run(command).unwrap();
}

fn keyed(key: u32) -> NewJob {
    NewJob {
        dedupe_key: Some(key.to_string().into()),
        ..job("payload")
    }
}

fn dead_after(rig: &mut Rig, ms: u64) -> u64 {
    rig.pass(ms);
    rig.drain();
    rig.queue().counts.dead
}

#[test]
fn the_settings_decide_how_long_a_dead_job_stays_and_survive_a_round_trip() {
    let with = |retention_ms: u64, dead_retention_ms| Settings {
        retention_ms: retention_ms.into(),
        dead_retention_ms,
        ..Settings::default()
    };
    let mut explicit = with(10_000, None);
    explicit.set_dead_retention_ms(14 * DAY_MS);
    for (settings, reported, kept_ms) in [
        (with(DAY_MS, None), Some(14 * DAY_MS), 14 * DAY_MS),
        (with(DAY_MS, Some(DAY_MS)), Some(DAY_MS), DAY_MS),
        (with(10_000, None), None, 10_000),
        (
            with(10_000, Some(30 * DAY_MS)),
            Some(30 * DAY_MS),
            30 * DAY_MS,
        ),
        // A program has read the defaults, and changed only `retention_ms`.
        (with(10_000, Some(14 * DAY_MS)), None, 10_000),
        (explicit, None, 14 * DAY_MS),
    ] {
        let (mut rig, ids) = with_dead_jobs(settings.clone(), 1);
        let read = rig.queue().settings;
        assert_eq!(read, settings);
        assert_eq!(
            (read.dead_retention_ms, read.kept_dead_ms()),
            (reported, kept_ms)
        );
        configure(&mut rig, read.clone());
        assert_eq!(rig.queue().settings, read);

        let removal = Some(rig.now.saturating_add_ms(kept_ms));
        assert_eq!(rig.queue().dead_removed_at, removal);
        assert_eq!(dead_after(&mut rig, kept_ms - 1), 1, "{settings:?}");
        rig.machine = rig.restored(100);
        assert_eq!(rig.view(ids[0]).removed_at, removal);
        assert_eq!(dead_after(&mut rig, 1), 0, "{settings:?}");
    }
}

#[test]
fn after_a_day_the_oldest_dead_jobs_give_way_to_a_quota() {
    let by_jobs = Settings {
        max_jobs: 3,
        ..Settings::default()
    };
    let by_bytes = Settings {
        max_bytes: 30,
        ..Settings::default()
    };
    for settings in [by_jobs, by_bytes] {
        let (mut rig, ids) = with_dead_jobs(settings, 3);
        let enqueue = Command::Enqueue {
            queue: name("q"),
            jobs: vec![keyed(7)],
        };
        assert_eq!(dead_after(&mut rig, DAY_MS - 1), 3);
        assert_eq!(code(rig.run(enqueue.clone())), Code::OverQuota);
        assert_eq!(dead_after(&mut rig, 1), 3);
        rig.run(enqueue).unwrap();
        assert_eq!(dead_after(&mut rig, 0), 2);
        assert_eq!(code(rig.ask(Query::Job { job: ids[0] })), Code::NotFound);
    }
}

#[test]
fn after_a_day_dead_jobs_give_way_to_memory_unless_their_retention_is_set() {
    for (dead_retention_ms, left) in [(None, 0), (Some(30 * DAY_MS), 2)] {
        let settings = Settings {
            dead_retention_ms,
            ..Settings::default()
        };
        let (mut rig, _) = with_dead_jobs(settings, 2);
        shorten::relieve(&mut rig, 1 << 10);
        assert_eq!(dead_after(&mut rig, DAY_MS), 2);
        shorten::relieve(&mut rig, 1 << 30);
        assert_eq!(rig.queue().counts.dead, 2);
        shorten::relieve(&mut rig, 1 << 10);
        assert_eq!(rig.queue().counts.dead, left);
    }
}

#[test]
fn an_aged_job_frees_its_key_and_can_be_retried() {
    let (mut rig, ids) = with_dead_jobs(Settings::default(), 1);
    assert_eq!(rig.enqueue(vec![keyed(0)]), ids);
    dead_after(&mut rig, DAY_MS);
    let new = rig.enqueue(vec![keyed(0)]);
    assert_ne!(new, ids);

    rig.run(Command::RetryJob { job: ids[0] }).unwrap();
    let lease = rig.lease_one();
    assert_eq!(lease.job, ids[0]);
    rig.settle(lease.id, complete("")).unwrap();
    dead_after(&mut rig, DAY_MS);
    assert_eq!(code(rig.ask(Query::Job { job: ids[0] })), Code::NotFound);
    assert_eq!(rig.enqueue(vec![keyed(0)]), new);
}

#[test]
fn after_a_day_dead_jobs_with_files_give_way_to_the_quota_of_files() {
    let (mut rig, _) = with_dead_jobs(Settings::default(), 1);
    let mut film = job("film");
    film.inputs.push(Blob {
        uri: text("in/film.mov"),
        sha256: text(""),
        size: 1,
    });
    rig.enqueue(vec![film]);
    let lease = rig.lease_one();
    rig.settle(lease.id, Settlement::Fail(Failure::dead("no")))
        .unwrap();
    let settings = BlobSettings {
        quota_bytes: 100,
        ..BlobSettings::default()
    };
    rig.run(Command::ConfigureBlobs { settings }).unwrap();
    dead_after(&mut rig, DAY_MS);
    for (bytes, left) in [(99, 2), (100, 1)] {
        let measurement = Command::CollectBlobs {
            cluster_id: text("c"),
            names: Vec::new(),
            usage: Some(BlobUsage {
                bytes,
                ..BlobUsage::default()
            }),
        };
        rig.run(measurement).unwrap();
        shorten::relieve(&mut rig, 1 << 30);
        assert_eq!(rig.queue().counts.dead, left);
    }
}
