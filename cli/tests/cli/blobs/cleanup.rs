//! The cleanup of files, and their quota.

use super::bucket::{Bucket, Fault, Service};
use super::{Site, content, until};
use crate::support::text;
use futures::TryStreamExt as _;
use quorate_core::runtime::healthcheck;
use quorate_work_queue::files::Blobs;
use serde_json::{Value, json};
use std::time::{Duration, SystemTime};

fn names(blobs: &Blobs) -> Vec<String> {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let names = blobs.list("").map_ok(|entry| entry.name).try_collect();
    let mut names: Vec<String> = runtime.block_on(names).unwrap();
    names.retain(|name| name != "quorate/probe");
    names.sort();
    names
}

fn folder(site: &Site) -> String {
    site.dev.get("/v1/blob-store")["folder"]
        .as_str()
        .unwrap()
        .to_owned()
}

/// Follows the files of a job with a lost attempt and a checkpoint, and of a cancelled batch, until all are deleted.
fn only_unused_files_of_the_cluster_are_deleted(site: &Site, open: impl Fn() -> Blobs) {
    let put = |name: &str| {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(open().put(name, "x".into())).unwrap();
    };
    let gc = |args: &[&str]| site.json(&[&["blobs", "gc"], args].concat());
    site.json(&["blobs", "configure", "--interval", "off"]);
    assert!(
        site.http(
            "PUT /v1/queues/q",
            br#"{"backoff":{"initial_ms":1,"max_ms":1}}"#
        )
        .0 < 300
    );
    std::fs::write(site.dev.path("film"), content(100_000, 0)).unwrap();
    let id = site.submit(&["q", "--glob", "film"]);
    std::fs::write(site.dev.path("other"), "other").unwrap();
    let batch = site.json(&["submit", "idle", "--glob", "other", "--batch"])["batch"].take();

    // The first attempt uploads an output and then loses its lease.
    let (_, leased) = site.http(
        "POST /v1/queues/q/leases",
        br#"{"worker":"w","lease_ms":600000}"#,
    );
    let lease = serde_json::from_slice::<Value>(&leased).unwrap()["leases"][0].take();
    let own = folder(site);
    let lost = format!("{own}jobs/{id}/{}/out", lease["fencing_token"]);
    assert_eq!(site.http(&format!("PUT /v1/blobs/{lost}"), b"lost").0, 201);
    let mut foreign = vec![
        "in/mine".to_owned(),
        format!("{own}notes"),
        lost.replace(&own, "quorate/0/"),
    ];
    assert_eq!(
        site.http(&format!("PUT /v1/blobs/{}", foreign[2]), b"").0,
        400
    );
    foreign.iter().for_each(|name| put(name));
    foreign.sort();
    site.json(&["blobs", "configure", "--keep", "0s"]);
    assert_eq!(gc(&[])["deleted_files"], 0, "the attempt is live");
    site.json(&["blobs", "configure", "--keep", "1h"]);
    let (status, error) = site.http("PUT /v1/blob-store", br#"{"quota_bytes":0}"#);
    assert!(status == 400 && text(&error).contains("keep_ms"));
    let lease = lease["lease_id"].as_str().unwrap();
    assert!(
        site.http(&format!("POST /v1/leases/{lease}/release"), b"{}")
            .0
            < 300
    );
    let worker = site.worker(
        "q",
        r#"[ $WORK_ATTEMPT = 2 ] && cp "$WORK_INPUT_DIR"/* "$WORK_CHECKPOINT_DIR" && exit 1
           cp "$WORK_CHECKPOINT_DIR"/* "$WORK_OUTPUT_DIR"; echo done"#,
    );
    let job = site.completed(&id);
    drop(worker);

    // The lost output and the checkpoint are unused.
    let before = names(&open());
    let usage = json!({"files": 7, "bytes": 300_015, "unused_files": 2, "unused_bytes": 100_004, "deleted_files": 0, "deleted_bytes": 0});
    assert_eq!(gc(&[]), usage);
    assert_eq!(site.json(&["blobs", "usage"])["usage"], usage);
    site.json(&["blobs", "configure", "--keep", "1ms"]);
    assert_eq!(gc(&["--dry-run"])["deleted_files"], 2);
    assert_eq!(names(&open()), before);
    let (status, usage) = site.http("POST /v1/blob-store/gc", b"{}");
    assert!(
        status == 200 && text(&usage).contains(r#""deleted_bytes":100004"#),
        "{}",
        text(&usage)
    );
    let left = names(&open());
    assert!(
        left.len() == before.len() - 2 && !left.contains(&lost),
        "{left:?}"
    );
    for blob in [
        &job["inputs"][0],
        &job["outputs"][0],
        &job["attempts"][2]["log"],
    ] {
        assert!(left.iter().any(|name| blob["uri"] == **name), "{blob}");
    }
    let late = json!({"payload": 1, "inputs": [{"uri": open().url(&lost)}]}).to_string();
    let (status, error) = site.http("POST /v1/queues/q/jobs", late.as_bytes());
    assert!(status == 404 && text(&error).contains("upload the file again"));

    // The server deletes the rest when the retention of the jobs has ended.
    site.json(&["batch", "cancel", batch.as_str().unwrap()]);
    site.json(&["blobs", "configure", "--interval", "1s"]);
    for queue in ["q", "idle"] {
        until(|| site.http(&format!("DELETE /v1/queues/{queue}"), b"").0 == 204);
    }
    until(|| names(&open()) == foreign);
}

#[test]
fn a_directory_is_cleaned() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let site = Site::start(vec![("QUORATE_BLOBS", url.clone())]);
    only_unused_files_of_the_cluster_are_deleted(&site, || Blobs::open(&url).unwrap());

    // A killed writer leaves a temporary file or an empty directory. An input that is used in place stays.
    let own = dir.path().join(folder(&site));
    let attempts = own.join("jobs/j10000000000000001");
    for folder in ["1", "2"] {
        std::fs::create_dir_all(attempts.join(folder)).unwrap();
    }
    std::fs::write(attempts.join("1/.quorate-0123456789abcdef"), "half").unwrap();
    let mine = dir.path().join("in/mine");
    let id = site.submit(&["q", "--glob", mine.to_str().unwrap()]);
    site.json(&["jobs", "cancel", &id]);
    until(|| site.http("DELETE /v1/queues/q", b"").0 == 204);
    until(|| std::fs::read_dir(&own).unwrap().count() == 1);
    assert!(mine.exists() && own.join("notes").exists());
}

#[test]
#[ignore = "needs moto"]
fn a_bucket_is_cleaned() {
    let bucket = Bucket::new("cleanup");
    only_unused_files_of_the_cluster_are_deleted(&Site::start(bucket.env()), || bucket.open());
}

#[test]
#[ignore = "needs moto"]
fn the_stand_ins_for_google_and_azure_are_cleaned() {
    for (service, name) in [(Service::Google, "gs-gc"), (Service::Azure, "az-gc")] {
        let bucket = Bucket::of(service, name);
        only_unused_files_of_the_cluster_are_deleted(&Site::start(bucket.env()), || bucket.open());
    }
}

/// Proves that the upload of a killed process is discarded, and that a collector that is killed in a deletion does no harm.
#[test]
#[ignore = "needs moto"]
fn an_incomplete_upload_is_discarded_even_if_a_collector_is_killed() {
    let bucket = Bucket::new("incomplete");
    let site = Site::start(bucket.env());
    site.json(&["blobs", "configure", "--interval", "off", "--keep", "0s"]);
    std::fs::write(site.dev.path("a +&%20"), content((8 << 20) + 1, 0)).unwrap();
    let hangs = |head: &str| head.contains("partNumber=2") || head.starts_with("DELETE");
    bucket.inject(move |head| {
        if hangs(head) {
            Fault::Hang
        } else {
            Fault::None
        }
    });
    let submit = site.spawn("submit", &["submit", "q", "--glob", "a +&%20"]);
    until(|| bucket.uploads() == [1]);
    drop(submit);
    let collector = site.spawn("gc", &["blobs", "gc"]);
    until(|| bucket.requests("DELETE") > 0);
    drop(collector);

    // The marked upload is not continued.
    bucket.inject(|_| Fault::None);
    let input = site.job(&site.submit(&["q", "--glob", "a +&%20"]))["inputs"][0].take();
    let usage = site.json(&["blobs", "gc"]);
    assert_eq!(
        (&usage["files"], &usage["deleted_bytes"]),
        (&json!(1), &json!(8 << 20))
    );
    assert!(bucket.uploads().is_empty());
    assert_eq!(
        bucket.sha256(input["uri"].as_str().unwrap()),
        input["sha256"]
    );
}

/// Proves that an unused copy is used again only if it cannot be deleted before its job is enqueued.
#[test]
fn a_copy_is_not_used_again_near_the_end_of_its_keep_time() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let site = Site::start(vec![("QUORATE_BLOBS", url)]);
    site.json(&["blobs", "configure", "--keep", "1h"]);
    std::fs::write(site.dev.path("film"), "film").unwrap();
    let unused_copy = |queue: &str| {
        let id = site.submit(&[queue, "--glob", "film"]);
        let name = site.job(&id)["inputs"][0]["uri"].take();
        site.json(&["jobs", "cancel", &id]);
        until(|| site.http(&format!("DELETE /v1/queues/{queue}"), b"").0 == 204);
        until(|| site.json(&["blobs", "gc"])["unused_files"] != 0);
        dir.path().join(name.as_str().unwrap())
    };
    let first = unused_copy("a");
    assert_eq!(unused_copy("b"), first);
    let written = SystemTime::now() - Duration::from_secs(31 * 60);
    let file = std::fs::File::open(&first).unwrap();
    file.set_modified(written).unwrap();
    assert_ne!(unused_copy("c"), first);
}

/// Proves that a reached quota refuses uploads, holds jobs back without charging attempts, and is named by `doctor` and `why`.
#[test]
fn the_quota_refuses_new_files() {
    let dir = tempfile::tempdir().unwrap();
    let site = Site::start(vec![(
        "QUORATE_BLOBS",
        format!("file://{}", dir.path().display()),
    )]);
    std::fs::write(site.dev.path("film"), "film").unwrap();
    let id = site.submit(&["q", "--glob", "film", "--max-attempts", "1"]);
    site.json(&["blobs", "configure", "--quota", "4", "--interval", "1s"]);
    until(|| site.dev.get("/v1/blob-store")["full"] == true);
    assert!(text(&site.dev.ends(0, &["blobs", "usage"]).stdout).contains("reached"));
    until(|| {
        let page = healthcheck::get(site.dev.ops, "/metrics", Duration::from_secs(30));
        let metrics = page.unwrap().1;
        metrics.contains("\nquorate_blobs_size_bytes{state=\"used\"} 4\n")
            && metrics.contains("\nquorate_blobs_quota_bytes 4\n")
    });
    let refused = site
        .command(&["submit", "q", "--glob", "film"])
        .output()
        .unwrap();
    assert!(
        refused.status.code() == Some(75) && text(&refused.stderr).contains("raise the quota"),
        "{refused:?}"
    );
    assert_eq!(
        site.http(&format!("PUT /v1/blobs/{}x", folder(&site)), b"")
            .0,
        429
    );
    // Finished work is accepted, even if its outputs need a list.
    site.submit(&["pages", "1"]);
    let (_, leased) = site.http("POST /v1/queues/pages/leases", br#"{"worker":"w"}"#);
    let leased: serde_json::Value = serde_json::from_slice(leased.as_ref()).unwrap();
    let lease = leased["leases"][0]["lease_id"].as_str().unwrap();
    let outputs =
        Vec::from_iter((0..17).map(|n| serde_json::json!({ "uri": format!("pages/{n}") })));
    let body = serde_json::json!({ "outputs": outputs }).to_string();
    let complete = format!("POST /v1/leases/{lease}/complete");
    assert_eq!(site.http(&complete, body.as_bytes()).0, 200);
    let names_quota = |args: &[&str]| {
        let output = site.command(args).output().unwrap();
        text(&output.stdout).contains("have reached their quota")
    };
    assert!(names_quota(&["doctor"]) && names_quota(&["why"]) && names_quota(&["why", &id]));
    let _worker = site.worker("q", "true");
    until(|| {
        site.job(&id)["attempts"][0]["error"]
            .to_string()
            .contains("raise the quota")
    });
    site.json(&["blobs", "configure", "--quota", "off"]);
    assert!(!names_quota(&["doctor"]) && !names_quota(&["why"]));
    site.completed(&id);
}
