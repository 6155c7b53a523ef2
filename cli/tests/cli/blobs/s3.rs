//! Transfers to and from S3.

use super::bucket::{Bucket, Fault, PAGE};
use super::{LARGE, Site, content, until};
use crate::support::{run, text};
use bytes::Bytes;
use futures::TryStreamExt as _;
use quorate_work_queue::files::{BlobEntry, BlobError};
use quorate_work_queue::{Context, Job, JobError, Queue, Worker};
use serde_json::{Value, json};

/// Proves that inputs, outputs, checkpoints and logs pass through a bucket for the command line, the agent and REST, and that
/// another client reads the same bytes.
#[test]
#[ignore = "needs moto"]
fn the_files_of_a_job_pass_through_a_bucket() {
    let bucket = Bucket::new("jobs");
    let site = Site::start(bucket.env());
    std::fs::write(site.dev.path("a +%ü?.in"), content(100_000, 1)).unwrap();
    let id = site.submit(&["q", "--glob", "*.in"]);
    let _worker = site.worker(
        "q",
        r#"[ $WORK_ATTEMPT = 1 ] && cp "$WORK_INPUT_DIR"/* "$WORK_CHECKPOINT_DIR" && exit 1
           cp "$WORK_CHECKPOINT_DIR"/* "$WORK_OUTPUT_DIR"; echo copied"#,
    );
    let job = site.completed(&id);
    let (input, output) = (&job["inputs"][0], &job["outputs"][0]);
    let own = format!(
        "quorate/{}/",
        site.dev.get("/v1/info")["cluster_id"].as_str().unwrap()
    );
    let name = |blob: &Value| blob["uri"].as_str().unwrap().to_owned();
    for blob in [input, output, &job["attempts"][1]["log"]] {
        assert!(name(blob).starts_with(&own), "{job}");
        assert_eq!(bucket.sha256(&name(blob)), blob["sha256"]);
    }
    site.json(&["jobs", "outputs", &id, "--to", "out"]);
    assert!(std::fs::read(site.dev.path("out/a +%ü?.in")).unwrap() == content(100_000, 1));

    let log = &site.dev.get(&format!("/v1/jobs/{id}"))["attempts"][1]["log"];
    assert!(name(log).starts_with("s3://jobs/p/quorate/"), "{log}");
    assert_eq!(
        site.http(&format!("GET /v1/blobs/{}", name(log)), b""),
        (200, b"copied\n".into())
    );
    assert_eq!(site.http("GET /v1/blobs/s3://jobs/other", b"").0, 400);
    assert_eq!(site.http("GET /v1/blobs/none", b"").0, 404);
    let (status, stored) = site.http("PUT /v1/blobs/in/film", &content(LARGE, 2));
    let stored: Value = serde_json::from_slice(&stored).unwrap();
    assert_eq!(
        (status, &stored["sha256"]),
        (201, &bucket.sha256("in/film"))
    );
    let film = format!(
        "/v1/blobs/in/film?sha256={}",
        stored["sha256"].as_str().unwrap()
    );
    assert_eq!(site.http(&format!("PUT {film}"), b"damaged").0, 400);
    assert!(site.http(&format!("GET {film}"), b"").1 == content(LARGE, 2));
    let other = format!("?sha256={:064}", 0);
    assert!(
        site.http(&format!("GET /v1/blobs/in/film{other}"), b"")
            .1
            .len()
            < LARGE
    );
    let (status, _) = site.http(&format!("GET /v1/blobs/{}{other}", name(log)), b"");
    assert_eq!(status, 400);

    // A client that disconnects leaves no upload.
    let address = site.dev.address;
    let mut client = std::net::TcpStream::connect(address).unwrap();
    let head = format!(
        "PUT /v1/blobs/half HTTP/1.1\r\nhost: {address}\r\ncontent-length: {LARGE}\r\n\r\n"
    );
    std::io::Write::write_all(
        &mut client,
        &[head.as_bytes(), &content(9 << 20, 3)].concat(),
    )
    .unwrap();
    until(|| bucket.requests("half?partNumber=1") == 1);
    drop(client);
    until(|| bucket.uploads().is_empty());
    assert_eq!(bucket.sha256("half"), "NoSuchKey");
}

/// Proves that a killed upload leaves no file, that the next one sends only the missing part, and a third one nothing.
#[test]
#[ignore = "needs moto"]
fn an_upload_continues_after_its_process_was_killed() {
    let bucket = Bucket::new("killed");
    let site = Site::start(bucket.env());
    // moto dates each upload to 2010, so one that a cleanup has seen would be too old to continue.
    site.json(&["blobs", "configure", "--interval", "off"]);
    std::fs::write(site.dev.path("film"), content(LARGE, 0)).unwrap();
    bucket.inject(|head| {
        if head.contains("partNumber=2") {
            Fault::Hang
        } else {
            Fault::None
        }
    });
    let submit = site.spawn("submit", &["submit", "q", "--glob", "film"]);
    until(|| bucket.uploads() == [2]);
    drop(submit);
    assert_eq!(
        bucket.python("s3.list_objects_v2(Bucket=BUCKET)['KeyCount']"),
        0
    );

    bucket.inject(|_| Fault::None);
    let input = site.job(&site.submit(&["q", "--glob", "film"]))["inputs"][0].take();
    assert_eq!(
        (
            bucket.requests("partNumber="),
            bucket.requests("partNumber=2")
        ),
        (1, 1)
    );
    assert_eq!(
        bucket.sha256(input["uri"].as_str().unwrap()),
        input["sha256"]
    );
    assert!(bucket.uploads().is_empty());
    assert_eq!(
        site.job(&site.submit(&["q", "--glob", "film"]))["inputs"][0],
        input
    );
    assert_eq!(bucket.requests("PUT /"), 1);
}

/// Proves that exactly one of two writers of a name wins, with one request and with parts, and that the file is the winner's.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs moto"]
async fn one_of_two_racing_writers_wins() {
    let bucket = Bucket::new("race");
    let (one, two) = (bucket.open(), bucket.open());
    for size in [10, (8 << 20) + 1] {
        let name = format!("quorate/c/{size}");
        let (a, b) = (content(size, 1).into(), content(size, 2).into());
        match tokio::join!(one.put(&name, a), two.put(&name, b)) {
            (Ok(won), Err(BlobError::Exists(_))) | (Err(BlobError::Exists(_)), Ok(won)) => {
                assert_eq!(bucket.sha256(&name), *won.sha256);
            }
            other => panic!("{other:?}"),
        }
    }
    assert!(bucket.uploads().is_empty());
}

/// Proves that each request survives errors, damage, and the loss of its response, and that a download continues where it ended.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs moto"]
async fn transfers_survive_a_failing_store() {
    let bucket = Bucket::new("failing");
    let blobs = bucket.open();
    for size in [1_000_000, (8 << 20) + 1] {
        let mut tries = std::collections::BTreeMap::<String, usize>::new();
        bucket.inject(move |head| {
            let tries = tries
                .entry(head.lines().next().unwrap().into())
                .or_default();
            *tries += 1;
            match (&head[..3], *tries) {
                (_, 1) => Fault::Error(503, "SlowDown"),
                ("PUT", 2) => Fault::Damage,
                ("POS", 2) => Fault::Error(200, "InternalError"),
                ("PUT", 3) => Fault::Cut(0),
                ("POS", 3) if head.contains("uploadId") => Fault::Cut(0),
                _ => Fault::None,
            }
        });
        let stored = blobs
            .put(&format!("quorate/c/{size}"), content(size, 0).into())
            .await
            .unwrap();
        assert_eq!(bucket.sha256(&stored.uri), *stored.sha256);
    }
    let stored = blobs
        .put("film", content(1_000_000, 0).into())
        .await
        .unwrap();
    bucket.inject(|_| Fault::Cut(300_000));
    assert!(blobs.get(&stored, u64::MAX).await.unwrap() == content(1_000_000, 0));
    assert_eq!(
        (bucket.requests("GET /"), bucket.requests("range: ")),
        (4, 3)
    );

    bucket.inject(|_| Fault::None);
    blobs
        .put("film", content(1_000_000, 1).into())
        .await
        .unwrap();
    let changed = blobs.get(&stored, u64::MAX).await.unwrap_err();
    assert!(changed.to_string().contains("SHA-256"), "{changed}");
}

/// Proves that a slow store and an outage charge no attempt, although the queue has a stall timer, that the outputs of a finished
/// command wait for the store, and that the worker leases nothing meanwhile.
#[test]
#[ignore = "needs moto"]
fn work_pauses_while_the_store_is_down() {
    let bucket = Bucket::new("outage");
    let mut site = Site::start(bucket.env());
    let settings = br#"{"max_attempts":1,"stall_ms":4000}"#;
    assert!(site.http("PUT /v1/queues/q", settings).0 < 300);
    site.env.push(("AWS_MAX_ATTEMPTS", "2".into()));
    let script = r#"echo x >> "$0/runs"; echo out > "$WORK_OUTPUT_DIR/out""#;
    let is_down = |worker: &quorate_harness::Server| worker.log_tail().contains("work pauses");

    bucket.inject(|_| Fault::Refuse);
    let first = site.submit(&["q", "1"]);
    let worker = site.worker("q", script);
    until(|| is_down(&worker) && bucket.requests("probe") >= 7);
    assert_eq!(site.job(&first)["attempts"], json!([]));

    // The store accepts the probe, and fails again for longer than the stall timer runs.
    bucket.inject(|head| {
        if head.contains("/jobs/") {
            Fault::Error(500, "InternalError")
        } else {
            Fault::None
        }
    });
    until(|| bucket.requests("/jobs/") >= 9);
    bucket.inject(|_| Fault::Slow);
    let job = site.completed(&first);
    assert_eq!(job["attempts"].as_array().unwrap().len(), 1, "{job}");
    assert_eq!(std::fs::read(site.dev.path("runs")).unwrap(), b"x\n");

    // A job whose input cannot be fetched returns to the queue.
    bucket.inject(|_| Fault::None);
    assert_eq!(site.http("PUT /v1/blobs/in", b"x").0, 201);
    bucket.inject(|_| Fault::Refuse);
    let (_, second) = site.http(
        "POST /v1/queues/q/jobs",
        br#"{"payload":2,"inputs":[{"uri":"in"}]}"#,
    );
    let second: Value = serde_json::from_slice(&second).unwrap();
    let second = second["jobs"][0]["id"].as_str().unwrap();
    until(|| site.job(second)["attempts"][0]["outcome"] == "released");
    bucket.inject(|_| Fault::None);
    site.completed(second);
}

/// Proves that the progress of a command is reported while its checkpoint waits for the store.
#[test]
#[ignore = "needs moto"]
fn a_checkpoint_that_cannot_be_stored_does_not_stall_its_attempt() {
    let bucket = Bucket::new("checkpoint");
    let site = Site::start(bucket.env());
    let settings = br#"{"max_attempts":1,"stall_ms":4000}"#;
    assert!(site.http("PUT /v1/queues/q", settings).0 < 300);
    bucket.inject(|head| {
        if head.contains(".checkpoint/") {
            Fault::Error(500, "InternalError")
        } else {
            Fault::None
        }
    });
    let id = site.submit(&["q", "1"]);
    let _worker = site.worker(
        "q",
        r#"head -c 100000 /dev/zero > "$WORK_CHECKPOINT_DIR/state"
           until [ -e "$0/end" ]; do n=$((n + 1)); echo "$n/100000" >> "$WORK_PROGRESS_FILE"; sleep 0.2; done"#,
    );
    // The delays between these requests add up to more than the stall timer.
    until(|| bucket.requests(".checkpoint/") >= 11);
    bucket.inject(|_| Fault::None);
    std::fs::write(site.dev.path("end"), "").unwrap();
    let job = site.completed(&id);
    assert_eq!(job["attempts"].as_array().unwrap().len(), 1, "{job}");
}

/// Proves that the library moves large values through a bucket, and that a listing has all pages and the exact names.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs moto"]
async fn the_library_stores_values_and_lists_a_prefix() {
    let bucket = Bucket::new("library");
    let blobs = bucket.open();
    let queue = Queue::in_memory().await.unwrap().blobs(blobs.clone());
    let upper =
        |job: Job<String>, _: Context| async move { Ok::<_, JobError>(job.payload.to_uppercase()) };
    let worker = Worker::new(&queue, "q").spawn(upper).unwrap();
    let id = queue.enqueue("q", &"a".repeat(70_000)).await.unwrap();
    assert!(queue.wait::<String>(id).await.unwrap() == "A".repeat(70_000));
    worker.stop().await.unwrap();

    bucket.python(
        "fill(BUCKET, [f'p/in/{n}' for n in range(1001)] + ['p/in/folder/', 'p/inner', 'in/x'])",
    );
    // SeaweedFS would remove the second slash.
    bucket.python("weed or fill(BUCKET, ['p/in//odd'])");
    blobs
        .put("in/z/a +%2F&ü", Bytes::from("abc"))
        .await
        .unwrap();
    let listed: Vec<BlobEntry> = blobs.list("in").try_collect().await.unwrap();
    let last = listed.last().unwrap();
    assert_eq!(
        (listed.len(), &*last.name, last.size),
        (1_002, "in/z/a +%2F&ü", 3)
    );
    assert!(last.version != listed[0].version && last.modified > std::time::UNIX_EPOCH);
}

/// Proves that `doctor` finds a store that cannot be used, and that a private certificate authority must be named.
#[test]
#[ignore = "needs moto"]
fn the_doctor_examines_the_store() {
    let bucket = Bucket::new("doctor");
    let site = Site::start(bucket.env());
    let path = |name| site.dev.path(name).to_str().unwrap().to_owned();
    let certs = run(&[
        "cluster",
        "certs",
        "--dir",
        &path("certs"),
        "--cluster",
        "c",
    ]);
    assert!(certs.status.success());
    let port = bucket.python(&format!(
        "serve({:?}, {:?})",
        path("certs/api.crt"),
        path("certs/api.key")
    ));
    let problem = |env: &[(&str, &str)]| {
        let mut doctor = site.command(&["doctor"]);
        let report = text(
            &doctor
                .env("AWS_MAX_ATTEMPTS", "1")
                .envs(env.to_vec())
                .output()
                .unwrap()
                .stdout,
        );
        assert!(report.contains("Examined: this host, s3://"), "{report}");
        report
            .lines()
            .find(|line| line.starts_with("[blobs]"))
            .unwrap_or_default()
            .to_owned()
    };
    let tls = ("AWS_ENDPOINT_URL_S3", &*format!("https://127.0.0.1:{port}"));
    assert_eq!(
        problem(&[tls, ("AWS_CA_BUNDLE", &path("certs/ca.crt"))]),
        ""
    );
    assert!(problem(&[tls]).contains("UnknownIssuer"));
    // SeaweedFS creates a bucket on its first write.
    if bucket.python("weed").is_null() {
        assert!(problem(&[("QUORATE_BLOBS", "s3://none")]).contains("create the bucket"));
    }
    bucket.inject(|_| Fault::Body(PAGE));
    assert!(problem(&[]).contains("check the endpoint"));
    bucket.inject(|_| Fault::Stored);
    assert!(problem(&[]).contains("ignores If-None-Match"));
}

/// Measures the conditions that the test server enforces, for the table in docs/buckets.md.
#[test]
#[ignore = "needs moto"]
fn the_test_server_enforces_the_documented_conditions() {
    let bucket = Bucket::new("conditions");
    let call = |call: &str, rest: &str| {
        bucket.python(&format!("s3.{call}(Bucket=BUCKET, Key='k', {rest})"))
    };
    call("put_object", "Body=b'1'");
    let id = call("create_multipart_upload", "")["UploadId"].take();
    let etag = call(
        "upload_part",
        &format!("UploadId={id}, PartNumber=1, Body=b'2'"),
    )["ETag"]
        .take();
    let complete = |etag: &Value| {
        format!("UploadId={id}, MultipartUpload={{'Parts': [{{'PartNumber': 1, 'ETag': {etag}}}]}}")
    };
    for (operation, rest, code) in [
        ("put_object", "IfNoneMatch='*'", "PreconditionFailed"),
        ("put_object", "IfMatch='other'", "PreconditionFailed"),
        ("get_object", "IfMatch='other'", "PreconditionFailed"),
        ("delete_object", "IfMatch='other'", "PreconditionFailed"),
        (
            "complete_multipart_upload",
            &format!("{}, IfNoneMatch='*'", complete(&etag)),
            "PreconditionFailed",
        ),
        (
            "complete_multipart_upload",
            &complete(&json!("other")),
            "InvalidPart",
        ),
    ] {
        assert_eq!(call(operation, rest), code, "{operation} {rest}");
    }
}
