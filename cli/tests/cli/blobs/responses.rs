//! Responses of S3 that look like a success or like a final refusal, and are neither.

use super::bucket::{Bucket, Fault, PAGE};
use super::{Site, content, until};
use futures::TryStreamExt as _;
use quorate_work_queue::files::{BlobEntry, BlobError};
use std::collections::BTreeMap;

/// Proves that no request counts as done after a status of 200 with another body than its own.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs moto"]
async fn each_response_must_contain_its_document() {
    let bucket = Bucket::new("documents");
    let blobs = bucket.open();
    let truncated = "<?xml version=\"1.0\"?><CompleteMultipartUploadResult><Location>";
    for (n, body) in ["", "<?xml version=\"1.0\"?>\n  ", truncated, PAGE]
        .into_iter()
        .enumerate()
    {
        // The first try of each request does not reach the store.
        let mut tries = BTreeMap::<String, usize>::new();
        bucket.inject(move |head| {
            let tries = tries.entry(head.lines().next().unwrap().into());
            match *tries.and_modify(|tries| *tries += 1).or_insert(1) {
                1 => Fault::Body(body),
                _ => Fault::None,
            }
        });
        for size in [10, 8 << 20] {
            let (name, bytes) = (format!("quorate/{n}/{size}"), content(size, 0));
            let mut stored = blobs.put(&name, bytes.clone().into()).await.unwrap();
            assert_eq!(bucket.sha256(&name), *stored.sha256, "{body}");
            // A reference of a user may have neither hash nor size.
            (stored.sha256, stored.size) = ("".into(), 0);
            assert!(blobs.get(&stored, u64::MAX).await.unwrap() == bytes);
        }
        let listed = blobs.list(&format!("quorate/{n}"));
        let listed: Vec<BlobEntry> = listed.try_collect().await.unwrap();
        assert_eq!(listed.len(), 2, "{body}");
    }
    // Object Lock requires this header.
    assert_eq!(bucket.requests("PUT /"), bucket.requests("content-md5: "));

    let mut page = Some(Fault::Body(PAGE));
    bucket.inject(move |head| {
        let page = page.take_if(|_| head.starts_with("DELETE"));
        page.unwrap_or(Fault::None)
    });
    blobs.check_writable().await.unwrap();
    assert_eq!(bucket.sha256(".quorate-probe"), "NoSuchKey");
}

/// Proves that each operation accepts its document under any root element.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs moto"]
async fn the_root_element_of_a_response_is_ignored() {
    let bucket = Bucket::new("roots");
    let blobs = bucket.open();
    bucket.inject(|head| match (&head[..3], head.contains("uploads=")) {
        ("GET", true) => Fault::Body(
            "<R><IsTruncated>false</IsTruncated><Upload><Key>p/quorate/film</Key><UploadId>old</UploadId></Upload></R>",
        ),
        ("GET", false) => Fault::Body("<R><IsTruncated>false</IsTruncated></R>"),
        ("POS", true) => Fault::Body("<R><UploadId>new</UploadId></R>"),
        ("POS", false) => Fault::Body("<R><ETag>e</ETag></R>"),
        _ => Fault::Stored,
    });
    let stored = blobs.put("quorate/film", content(8 << 20, 0).into());
    stored.await.unwrap();
    assert!(bucket.requests("uploadId=old") > 0);
    assert_eq!(bucket.requests("POST /"), 2);
    assert!(blobs.list("").try_next().await.unwrap().is_none());
}

/// Proves that a command runs once although its outputs are refused for a while.
#[test]
#[ignore = "needs moto"]
fn outputs_wait_for_space_and_for_new_credentials() {
    let bucket = Bucket::new("refused");
    let mut refusals = vec![
        Fault::Error(507, "XMinioStorageFull"),
        Fault::Error(403, "QuotaExceeded"),
        Fault::Error(400, "ExpiredToken"),
        Fault::Error(403, "InvalidAccessKeyId"),
        Fault::Error(400, "KMS.ThrottlingException"),
    ];
    bucket.inject(move |head| {
        let refusal = refusals.pop_if(|_| head.contains("/film "));
        refusal.unwrap_or(Fault::None)
    });
    let site = Site::start(bucket.env());
    let id = site.submit(&["q", "1"]);
    let _worker = site.worker("q", r#"echo x > "$WORK_OUTPUT_DIR/film""#);
    let job = site.completed(&id);
    assert_eq!(job["attempts"].as_array().unwrap().len(), 1, "{job}");
    assert_eq!(bucket.requests("/film "), 6);
}

/// Proves that an operation that keeps failing in a working store ends its attempt with its own error, and is not an outage.
#[test]
#[ignore = "needs moto"]
fn one_failing_operation_fails_its_attempt() {
    let bucket = Bucket::new("isolated");
    bucket.inject(|head| match head.contains("/film ") {
        true => Fault::Error(500, "InternalError"),
        false => Fault::None,
    });
    let mut site = Site::start(bucket.env());
    site.env.push(("AWS_MAX_ATTEMPTS", "2".into()));
    assert!(site.http("PUT /v1/queues/q", br#"{"max_attempts":1}"#).0 < 300);
    let writer = site.submit(&["q", "1"]);
    let job = br#"{"payload":2,"inputs":[{"uri":"film"}]}"#;
    let (_, reader) = site.http("POST /v1/queues/q/jobs", job);
    let reader: serde_json::Value = serde_json::from_slice(&reader).unwrap();
    let reader = reader["jobs"][0]["id"].as_str().unwrap();
    let worker = site.worker("q", r#"echo x > "$WORK_OUTPUT_DIR/film""#);
    for (id, outcome) in [(writer.as_str(), "failed"), (reader, "released")] {
        let attempt = || site.dev.get(&format!("/v1/jobs/{id}"))["attempts"][0].clone();
        until(|| attempt()["outcome"] == outcome);
        let error = attempt()["error"].to_string();
        assert!(error.contains("500 InternalError"), "{error}");
    }
    assert!(!worker.log_tail().contains("work pauses"));
}

/// Proves that a completion is not repeated after a conflict, and that the next write begins a new upload.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs moto"]
async fn a_conflict_ends_an_upload() {
    let bucket = Bucket::new("conflict");
    let blobs = bucket.open();
    bucket.inject(|head| {
        if head.starts_with("POST") && head.contains("uploadId") {
            Fault::Error(409, "ConditionalRequestConflict")
        } else {
            Fault::None
        }
    });
    let put = || blobs.put("quorate/c/film", content(8 << 20, 0).into());
    let error = put().await.unwrap_err();
    assert!(matches!(error, BlobError::Unavailable { .. }), "{error}");
    assert_eq!((bucket.requests("POST /"), bucket.uploads().len()), (2, 0));
    bucket.inject(|_| Fault::None);
    let stored = put().await.unwrap();
    assert_eq!(bucket.sha256(&stored.uri), *stored.sha256);
}

/// Proves that a refusal names the remedy that fits its request.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs moto"]
async fn a_refusal_names_its_remedy() {
    let bucket = Bucket::new("remedies");
    let blobs = bucket.open();
    let stored = blobs.put("a", "x".into()).await.unwrap();
    bucket.inject(|_| Fault::Error(403, "AccessDenied"));
    let error = blobs.get(&stored, 1).await.unwrap_err();
    assert!(error.to_string().contains("s3:ListBucket"), "{error}");
    bucket.inject(|_| Fault::Error(501, "NotImplemented"));
    let error = blobs.check().await.unwrap_err();
    assert!(error.to_string().contains("conditional writes"), "{error}");
}
