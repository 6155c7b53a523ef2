//! `gs://` and `az://`, against the stand-ins of `tests/s3/stand_ins.py`.

use super::bucket::{Bucket, Fault, PAGE, Service, TOKEN};
use super::{LARGE, Site, content, until};
use crate::support::text;
use futures::TryStreamExt as _;
use quorate_work_queue::files::{BlobEntry, BlobError};
use std::collections::BTreeMap;

fn buckets(google: &'static str, azure: &'static str) -> impl Iterator<Item = Bucket> {
    let both = [(Service::Google, google), (Service::Azure, azure)].into_iter();
    both.map(|(service, name)| Bucket::of(service, name))
}

/// Proves that `submit`, a worker, REST and `watch-dir` use the store, and that another client reads the same bytes.
#[test]
#[ignore = "needs moto"]
fn the_files_of_a_job_pass_through_the_store() {
    for bucket in buckets("gs-jobs", "az-jobs") {
        let site = Site::start(bucket.env());
        std::fs::write(site.dev.path("a +%ü?.in"), content(LARGE, 1)).unwrap();
        let id = site.submit(&["q", "--glob", "*.in"]);
        let _worker = site.worker("q", r#"cp "$WORK_INPUT_DIR"/* "$WORK_OUTPUT_DIR"; echo ok"#);
        let job = site.completed(&id);
        let output = &job["outputs"][0];
        assert_eq!(output["sha256"], job["inputs"][0]["sha256"]);
        let name = output["uri"].as_str().unwrap();
        assert_eq!(bucket.sha256(name), output["sha256"]);

        let job = site.dev.get(&format!("/v1/jobs/{id}"));
        let log = job["attempts"][0]["log"]["uri"].as_str().unwrap();
        assert!(log.starts_with(&bucket.url()), "{log}");
        let get = |name: &str| site.http(&format!("GET /v1/blobs/{name}"), b"");
        assert_eq!((get(log), get("none").0), ((200, b"ok\n".into()), 404));

        // The watcher copies this file, because it is outside the store.
        bucket.python("fill(BUCKET, ['new/a', 'new/folder/', 'new//odd'])");
        let pipeline = "[[stages]]\nname = \"s\"\ncommand = [\"true\"]\n";
        std::fs::write(site.dev.path("p.toml"), pipeline).unwrap();
        let watched = bucket.url().replace("/p", "/new");
        let args = ["--pipeline=p.toml", "--interval=100ms", "--settle=0s"];
        let watcher = site.spawn("watch", &[&["watch-dir", &watched], &args[..]].concat());
        let log = || std::fs::read_to_string(site.dev.path("watch")).unwrap();
        until(|| log().contains("started a run"));
        drop(watcher);
        assert_eq!(log().matches("new//odd").count(), 1, "{}", log());
        let runs = site.json(&["pipeline", "runs", "p"]);
        assert_eq!(runs["items"].as_array().unwrap().len(), 1, "{runs}");
    }
}

/// Proves that each request survives an error, a web page and the loss of its response, that a download continues, that a name of
/// Quorate is written once, and that the media type is stored.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs moto"]
async fn transfers_survive_a_failing_store() {
    for bucket in buckets("gs-failing", "az-failing") {
        let (blobs, file) = (bucket.open(), tempfile::NamedTempFile::new().unwrap());
        for size in [1_000_000, (8 << 20) + 1] {
            let mut tries = BTreeMap::<String, usize>::new();
            bucket.inject(move |head| {
                // Each try of a block has a new ID.
                let request = head.lines().next().unwrap().split("blockid").next();
                let tries = tries.entry(request.unwrap().into());
                match *tries.and_modify(|tries| *tries += 1).or_insert(1) {
                    1 => Fault::Error(503, "ServerBusy"),
                    2 => Fault::Body(PAGE),
                    3 => Fault::Cut(0),
                    _ => Fault::None,
                }
            });
            let name = format!("quorate/c/{size}");
            std::fs::write(&file, content(size, 0)).unwrap();
            let stored = blobs.store_with_type(file.path(), &name, "video/mp4");
            let stored = stored.await.unwrap();
            assert_eq!(bucket.sha256(&name), *stored.sha256);
            let media_type =
                format!("s3.head_object(Bucket=BUCKET, Key='p/{name}')['ContentType']");
            assert_eq!(bucket.python(&media_type), "video/mp4");

            bucket.inject(move |_| Fault::Cut(size as u64 * 2 / 3));
            assert!(blobs.get(&stored, u64::MAX).await.unwrap() == content(size, 0));
            assert_eq!(bucket.requests("range: "), 1);

            bucket.inject(|_| Fault::None);
            let error = blobs.put(&name, content(size, 1).into()).await.unwrap_err();
            assert!(matches!(error, BlobError::Exists(_)), "{error}");
            assert_eq!(bucket.sha256(&name), *stored.sha256);
        }
    }
}

/// Proves that a listing has all pages and the exact names, whatever other keys exist, and that a web page is not a listing.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs moto"]
async fn a_listing_has_all_names_and_only_names() {
    for bucket in buckets("gs-listing", "az-listing") {
        let blobs = bucket.open();
        bucket.python(r"fill(BUCKET, [f'p/in/{n}' for n in range(1001)] + ['p/in/folder/', 'p/in//odd', 'p/in/a\tb', 'p/inner'])");
        let name = "in/z/ a +%2F&ü ";
        blobs.put(name, "abc".into()).await.unwrap();
        let mut page = Some(Fault::Body(PAGE));
        bucket.inject(move |_| page.take().unwrap_or(Fault::None));
        let listed: Vec<BlobEntry> = blobs.list("in").try_collect().await.unwrap();
        let last = listed.last().unwrap();
        assert_eq!((listed.len(), &*last.name, last.size), (1_002, name, 3));

        let copy = || blobs.copy_entry(last, tempfile::tempfile().unwrap());
        copy().await.unwrap();
        blobs.put(name, "xyz".into()).await.unwrap();
        let error = copy().await.unwrap_err();
        assert!(matches!(error, BlobError::Damaged { .. }), "{error}");
        let error = blobs.put("a\nb", "".into()).await.unwrap_err();
        assert!(matches!(error, BlobError::Special(_)), "{error}");
    }
}

/// Proves that a store that cannot be used is reported without a secret, although the URLs and the responses contain one.
#[test]
#[ignore = "needs moto"]
fn a_refusal_is_reported_without_a_secret() {
    for bucket in buckets("gs-canary", "az-canary") {
        let site = Site::start(bucket.env());
        let run = |env: &[(&str, &str)], args: &[&str], says: &str| {
            let mut command = site.command(args);
            let output = command.env("RUST_LOG", "trace").envs(env.to_vec()).output();
            let output = output.unwrap();
            let printed = text(&output.stdout) + &text(&output.stderr);
            assert!(!printed.contains(TOKEN), "{printed}");
            assert!(printed.contains(says), "{args:?}: {printed}");
            output.status.code()
        };
        let missing = bucket.url().replace("canary", "none");
        run(&[("QUORATE_BLOBS", &missing)], &["doctor"], "create the ");
        let work = ["work", "q", "--work-dir=work", "--", "true"];
        let signed = format!("{}?sig={TOKEN}", bucket.url());
        assert_eq!(
            run(&[("QUORATE_BLOBS", &signed)], &work, "remove it"),
            Some(78)
        );
        let watch = ["watch-dir", &signed, "--pipeline=p"];
        assert_eq!(run(&[], &watch, "is invalid"), Some(78));

        std::fs::write(site.dev.path("key"), format!(r#"{{"type":"{TOKEN}"}}"#)).unwrap();
        let invalid = [
            ("GOOGLE_BEARER_TOKEN", ""),
            ("GOOGLE_APPLICATION_CREDENTIALS", "key"),
            ("AZURE_STORAGE_ACCOUNT_KEY", TOKEN),
        ];
        assert_eq!(run(&invalid, &work, "valid"), Some(78));

        bucket.inject(|_| Fault::Error(403, "AuthorizationFailure"));
        assert_eq!(run(&[], &work, "403 AuthorizationFailure"), Some(78));
        assert!(bucket.requests(TOKEN) > 0);
    }
}
