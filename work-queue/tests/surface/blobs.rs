//! Proves how REST stores files and refers to them.

use super::lease_one;
use crate::container::Container;
use bytes::Bytes;
use quorate_proto::queue as pb;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

/// Proves that a blob is returned as it was stored, is replaced as a whole, and appears only when it is complete.
#[tokio::test]
async fn blobs() {
    let container = Container::start(true).await;
    let http = container.http();
    let content: Vec<u8> = (0..3_000_000u32).map(|n| (n % 251) as u8).collect();
    let stored = http
        .send(
            "PUT",
            "/v1/blobs/films/a.mp4",
            &[],
            Bytes::from(content.clone()),
        )
        .await;
    assert_eq!(stored.status, 201);
    let stored = stored.json();
    assert_eq!(
        (&stored["uri"], &stored["size"]),
        (&json!("films/a.mp4"), &json!(content.len()))
    );
    assert_eq!(stored["sha256"].as_str().unwrap().len(), 64);
    assert_eq!(http.get("/v1/blobs/films/a.mp4").await.body, content);

    let empty = http
        .send("PUT", "/v1/blobs/films/a.mp4", &[], Bytes::new())
        .await
        .ok();
    let hash_of_nothing = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    assert_eq!(empty["sha256"], hash_of_nothing);
    assert!(http.get("/v1/blobs/films/a.mp4").await.body.is_empty());

    // An incomplete body stores nothing.
    {
        let mut stream = TcpStream::connect(container.address).await.unwrap();
        let head = format!(
            "PUT /v1/blobs/half HTTP/1.1\r\nHost: {}\r\nContent-Length: 1000\r\n\r\nhalf",
            container.address
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
    }
    for _ in 0..20 {
        assert_eq!(http.get("/v1/blobs/half").await.status, 404);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Proves that other content than the expected one is rejected with a remedy, so that clients do not retry.
#[tokio::test]
async fn a_hash_that_differs_has_a_remedy() {
    let container = Container::start(true).await;
    let http = container.http();
    let content = Bytes::from_static(b"content");
    let stored = http.send("PUT", "/v1/blobs/a", &[], content).await.ok();
    let path = format!("/v1/blobs/a?sha256={}", stored["sha256"].as_str().unwrap());
    let upload = http.send("PUT", &path, &[], Bytes::new()).await;
    assert_eq!(http.get(&path).await.text(), "content");
    let file = container.blobs.as_ref().unwrap().path().join("a");
    std::fs::remove_file(&file).unwrap();
    std::fs::write(file, "damaged").unwrap();
    for (answer, remedy) in [
        (upload, "upload the file again"),
        (http.get(&path).await, "store the file again"),
        (http.get("/v1/blobs/a?sha256=A").await, "use 64"),
    ] {
        assert!(
            answer.status == 400 && answer.text().contains(remedy),
            "{answer:?}"
        );
    }
}

/// Proves that REST shows outputs as URLs that can be opened, downloaded and sent back, and that the state contains names.
#[tokio::test]
async fn outputs_are_urls_in_rest_and_names_in_the_state() {
    let container = Container::start(true).await;
    let http = container.http();
    let root = container
        .blobs
        .as_ref()
        .unwrap()
        .path()
        .canonicalize()
        .unwrap();
    let name = "a b%41-_.txt";
    std::fs::write(root.join(name), "content").unwrap();
    let url = format!("file://{}/a%20b%2541-_.txt", root.display());
    let files = json!([{ "uri": url }, { "uri": "file:///elsewhere" }]);
    let uris = |files: &Value| json!([{ "uri": files[0]["uri"] }, { "uri": files[1]["uri"] }]);

    let batch = http
        .post("/v1/batches", &json!({ "queue": "q" }))
        .await
        .ok();
    let batch = batch["id"].as_str().unwrap();
    let job = json!({ "payload": 1, "inputs": files, "batch": batch, "index": 0 });
    http.post("/v1/queues/q/jobs", &job).await.ok();
    let leased = lease_one(&http).await;
    let lease = &leased["leases"][0];
    assert_eq!(lease["inputs"][0]["uri"], name);
    let [id, lease] = ["job_id", "lease_id"].map(|field| lease[field].as_str().unwrap());
    let complete = format!("/v1/leases/{lease}/complete");
    http.post(&complete, &json!({ "outputs": files }))
        .await
        .ok();

    for (path, outputs) in [
        (format!("/v1/jobs/{id}"), "/outputs"),
        ("/v1/queues/q/jobs".to_owned(), "/items/0/outputs"),
        (format!("/v1/batches/{batch}/results"), "/items/0/outputs"),
    ] {
        assert_eq!(
            uris(http.get(&path).await.ok().pointer(outputs).unwrap()),
            files
        );
    }
    assert_eq!(
        http.get(&format!("/v1/blobs/{url}")).await.text(),
        "content"
    );
    assert_eq!(http.get("/v1/blobs/file:///etc/passwd").await.status, 400);
    let request = pb::ListJobsRequest {
        queue: "q".into(),
        ..Default::default()
    };
    let jobs = container.grpc().list_jobs(request).await.unwrap();
    assert_eq!(jobs.into_inner().items[0].outputs[0].uri, name);
}

/// Proves that a worker can complete a job with many outputs over REST, and that a client can read their list.
#[tokio::test]
async fn many_outputs_become_a_list() {
    let container = Container::start(true).await;
    let http = container.http();
    let job = json!({ "payload": 1 });
    http.post("/v1/queues/q/jobs", &job).await.ok();
    let leased = lease_one(&http).await;
    let [id, lease] = ["job_id", "lease_id"].map(|it| leased["leases"][0][it].as_str().unwrap());
    let complete = format!("/v1/leases/{lease}/complete");
    let own = http.get("/v1/blob-store").await.ok()["folder"].take();
    let own = own.as_str().unwrap();
    let file = |uri: String| json!({ "uri": uri, "sha256": "", "size": 1 });

    // The list could not keep the files of several folders from the cleanup.
    let scattered = Vec::from_iter((0..17).map(|n| file(format!("{own}jobs/{id}/{n}/page"))));
    let refused = http.post(&complete, &json!({ "outputs": scattered })).await;
    assert!(refused.status == 400 && refused.text().contains("upload them below"));

    let files = Vec::from_iter((0..10_000).map(|n| file(format!("pages/{n}"))));
    // A repetition is the same settlement.
    for _ in 0..2 {
        let body = json!({ "outputs": files });
        http.post(&complete, &body).await.ok();
    }
    let outputs = http.get(&format!("/v1/jobs/{id}")).await.ok()["outputs"].take();
    assert!(outputs[0]["size"] == 10_000 && outputs[1].is_null());
    let path = format!("/v1/blobs/{}", outputs[0]["uri"].as_str().unwrap());
    assert!(path.ends_with("/_list-of-10000-links"), "{path}");
    assert!(http.get(&path).await.text().contains("append .jsonl"));
    let list = http.get(&format!("{path}.jsonl")).await;
    let listed = list.text().lines().map(|it| it.parse::<Value>().unwrap());
    assert!(listed.eq(files));
}

/// Proves that the name of a copy accepts only its content, cannot become a list, and is found again.
#[tokio::test]
async fn a_prepared_upload_keeps_the_name_of_its_file() {
    let container = Container::start(true).await;
    let http = container.http();
    let content = Bytes::from_static(b"content");
    let stored = http
        .send("PUT", "/v1/blobs/a", &[], content.clone())
        .await
        .ok();
    let (uploads, hash) = ("/v1/blob-store/uploads", stored["sha256"].as_str().unwrap());
    let file = |name: &str| json!({ "name": name, "sha256": hash, "size": 7 });
    for name in ["", "..", "files/_list-of-1-files.jsonl"] {
        assert_eq!(http.post(uploads, &file(name)).await.status, 400, "{name}");
    }
    let target = http.post(uploads, &file("Film")).await.ok();
    assert_eq!(target["stored"], false);
    let path = format!("/v1/blobs/{}", target["uri"].as_str().unwrap());
    let checked = format!("{path}?sha256={hash}");
    let list = checked.replace("Film", "files/_list-of-1-files.jsonl");
    let other_folder = checked.replacen(hash, &"0".repeat(64), 1);
    for (path, body, status) in [
        (&path, content.clone(), 400),
        (&list, content.clone(), 400),
        (&other_folder, content.clone(), 400),
        (&checked, Bytes::from_static(b"another"), 400),
        (&checked, content, 201),
    ] {
        assert_eq!(
            http.send("PUT", path, &[], body).await.status,
            status,
            "{path}"
        );
    }
    let found = http.post(uploads, &file("Film")).await.ok();
    assert_eq!(found, json!({ "uri": target["uri"], "stored": true }));
    assert_eq!(http.get(&format!("{path}?offset=3")).await.text(), "tent");
    assert_eq!(http.get(&format!("{path}?offset=8")).await.status, 400);
    assert_eq!(http.get(&format!("{checked}&offset=3")).await.status, 400);
}
