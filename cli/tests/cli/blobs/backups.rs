//! Backups in a bucket.

use super::bucket::{Bucket, Fault, Service};
use super::until;
use crate::backup_values::Jobs;
use crate::nodes::Nodes;
use crate::support::{command, expect_exit, text};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use quorate_core::node::backup::BucketLocation;
use quorate_work_queue::BackupBucket;
use serde_json::Value;
use std::path::Path;

/// Runs a command that must exit with `code`. Returns the JSON that it prints, or its error.
fn run(bucket: &Bucket, code: i32, args: &[&str]) -> Value {
    let mut command = command(&[args, &["-o", "json"]].concat());
    command.envs(bucket.env());
    let output = expect_exit(code, command);
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| text(&output.stderr).into())
}

#[track_caller]
fn assert_fails(bucket: &Bucket, code: i32, args: &[&str], reason: &str) {
    let error = run(bucket, code, args).to_string();
    assert!(error.contains(reason), "{error}");
}

fn keys(bucket: &Bucket) -> Vec<String> {
    let keys = "[it['Key'] for it in s3.list_objects_v2(Bucket=BUCKET).get('Contents', [])]";
    serde_json::from_value(bucket.python(keys)).unwrap()
}

/// Proves that a backup of several parts appears only if it is whole, and that it is restored over connections that break.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs moto"]
async fn a_backup_passes_through_a_bucket_whole_or_not_at_all() {
    let bucket = Bucket::new("backup");
    let mut old = Nodes::new("work-queue", 1);
    old.start_all(&[]);
    let jobs = Jobs::create(&old, 150);
    let (servers, file) = (old.servers(), old.path("file"));
    let snapshot = |to| ["cluster", "snapshot", "--to", to, "--servers", &servers];
    let folder = "s3://backup/p/";
    let assert_is_empty = || assert_eq!((keys(&bucket), bucket.uploads()), (vec![], vec![]));

    bucket.inject(|head| match head.contains("partNumber=2") {
        true => Fault::Error(403, "AccessDenied"),
        false => Fault::None,
    });
    assert_fails(
        &bucket,
        2,
        &snapshot(folder),
        "the bucket s3://backup/p cannot be used",
    );
    assert_is_empty();

    run(&bucket, 0, &snapshot(&file));
    let good = Bytes::from(std::fs::read(&file).unwrap());
    let (late, mut flipped) = (good.len() - 1_000, good.to_vec());
    flipped[late] ^= 1;
    let env = bucket.env();
    let variable = |name: &str| Some(env.iter().find(|pair| pair.0 == name)?.1.clone());
    let location =
        BucketLocation::open_with(folder, |url| BackupBucket::open(url, &variable)).unwrap();
    for (bytes, reason) in [
        (&good[..late], "is truncated"),
        (&flipped[..], "is damaged"),
    ] {
        bucket.inject(|_| Fault::None);
        let chunks = Vec::from_iter(
            bytes
                .chunks(100_000)
                .map(|it| Ok(Bytes::copy_from_slice(it))),
        );
        let error = location
            .save(stream::iter(chunks).boxed())
            .await
            .unwrap_err();
        assert!(error.detail.contains(reason), "{error}");
        assert_eq!(
            bucket.requests("?uploads"),
            1,
            "an upload in parts has begun"
        );
        assert_is_empty();
    }

    let taken = run(&bucket, 0, &snapshot(folder));
    assert_eq!(taken["file"], format!("s3://backup/{}", keys(&bucket)[0]));
    old.running.clear();
    let cluster = taken["cluster_id"].as_str().unwrap();
    bucket.python(&format!(
        "fill(BUCKET, ['p/work-queue-{cluster}-9.backup'])"
    ));
    bucket.inject(|_| Fault::Cut(4_000_000));
    assert_eq!(run(&bucket, 0, &["cluster", "verify", folder]), taken);
    assert_eq!(bucket.requests("range: "), 2);

    let mut new = Nodes::new("work-queue", 1);
    let (url, dir) = (taken["file"].as_str().unwrap(), new.data_dir(1));
    let restore = |from| {
        [
            "cluster",
            "restore",
            "work-queue",
            "--from",
            from,
            "--data-dir",
            &dir,
        ]
    };
    bucket.python("fill(BUCKET, ['p/work-queue-0123-9.backup'])");
    assert_fails(&bucket, 78, &restore(folder), "several clusters");
    assert_fails(&bucket, 78, &restore("s3://backup/p"), "does not exist");
    bucket.inject(|head| match head.contains("range: ") {
        true => Fault::Error(503, "SlowDown"),
        false => Fault::Cut(4_000_000),
    });
    let mut outage = command(&restore(url));
    outage.envs(bucket.env()).env("AWS_MAX_ATTEMPTS", "2");
    expect_exit(75, outage);
    assert!(!Path::new(&dir).exists());
    bucket.inject(|_| Fault::Cut(4_000_000));
    assert_eq!(run(&bucket, 0, &restore(url))["file"], url);
    new.start_all(&[]);
    jobs.assert_in(&new);
}

/// Proves that a schedule removes only old backups and abandoned uploads of its own cluster, and that bad settings are reported.
#[test]
#[ignore = "needs moto"]
fn a_schedule_keeps_its_newest_backups_in_a_bucket() {
    let bucket = Bucket::new("schedule");
    let mut nodes = Nodes::new("leader-election", 1);
    let start = |nodes: &mut Nodes, url: &str| {
        let env = bucket.env();
        let mut env = Vec::from_iter(env.iter().map(|(name, value)| (*name, &**value)));
        env.extend([
            ("QUORATE_BACKUP", url),
            ("QUORATE_BACKUP_EVERY_MS", "200"),
            ("QUORATE_BACKUP_KEEP", "2"),
        ]);
        nodes.running.clear();
        nodes.start_all(&env)
    };
    let dir = nodes.data_dir(1);
    let node =
        |command: &[&'static str], url| [command, &["--data-dir", &dir, "--backup", url]].concat();
    let serve = [
        "serve",
        "leader-election",
        "--listen=127.0.0.1:0",
        "--ops-listen=127.0.0.1:0",
    ];
    let mut invalid = command(&node(&serve, "s3://schedule/../p"));
    invalid.envs(bucket.env());
    let printed = text(&expect_exit(78, invalid).stdout);
    assert!(
        printed.contains("QUORATE_BACKUP: the URL of the bucket is invalid"),
        "{printed}"
    );

    // A node also starts if its bucket rejects it.
    bucket.inject(|_| Fault::Error(404, "NoSuchBucket"));
    let cluster = start(&mut nodes, "s3://schedule/p");
    until(|| {
        nodes.running[&1]
            .log_tail()
            .contains("create the bucket, or correct its URL")
    });
    nodes.running.clear();
    assert_fails(
        &bucket,
        1,
        &node(&["doctor"], "s3://schedule/p"),
        r#""check":"backup""#,
    );

    bucket.inject(|_| Fault::None);
    let own = format!("p/leader-election-{}-", cluster.as_str().unwrap());
    let old = format!("{own}1.backup");
    let foreign = [
        "p/leader-election-0123-1.backup".to_owned(),
        format!("{own}1.backup.saved"),
        format!("{own}2/1.backup"),
        old.replace("p/", "p/copies/"),
        old.replace("p/", "q/"),
    ];
    bucket.python(&format!("fill(BUCKET, {foreign:?} + [{old:?}])"));
    let running = format!("{own}{}.backup", quorate_core::clock::wall_ms());
    for key in [&old, &running, &foreign[0], &foreign[1]] {
        bucket.python(&format!(
            "s3.create_multipart_upload(Bucket=BUCKET, Key={key:?})"
        ));
    }
    start(&mut nodes, "s3://schedule/p");
    until(|| bucket.requests("PUT /") >= 4 && keys(&bucket).len() == foreign.len() + 2);
    nodes.running.clear();
    let keys = keys(&bucket);
    assert!(
        !keys.contains(&old) && foreign.iter().all(|it| keys.contains(it)),
        "{keys:?}"
    );
    assert_eq!(bucket.uploads().len(), 3);

    // The other services differ only in their requests.
    nodes.start_all(&[]);
    let others = [
        (Service::Google, "gs-backup"),
        (Service::Azure, "az-backup"),
    ];
    for (service, name) in others {
        let bucket = Bucket::of(service, name);
        let folder = bucket.url() + "/";
        let taken = run(
            &bucket,
            0,
            &[
                "cluster",
                "snapshot",
                "--to",
                &folder,
                "--servers",
                &nodes.servers(),
            ],
        );
        assert_eq!(run(&bucket, 0, &["cluster", "verify", &folder]), taken);
    }
}
