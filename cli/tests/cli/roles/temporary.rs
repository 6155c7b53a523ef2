//! The roles of a team suffice for temporary queues, broadcasts, waits for work, and large values.

use super::*;

#[tokio::test]
async fn a_team_uses_only_its_own_temporary_queues() {
    let server = Api::server("work-queue");
    let sidecar = server.sidecar("work-queue", "all-admin", &[]);
    for (api, name) in [(&server, "a-x"), (&sidecar, "a-y")] {
        let queue = format!("{name}.1");
        let lease = format!("POST /v1/queues/{queue}/leases");
        let request = json!({"worker": "host", "temporary_ms": 600_000, "wait_ms": 20, "provides": {name: 1}});
        for (client, status) in [("a-producer", 403), ("b-worker", 403), ("a-worker", 200)] {
            assert_eq!(
                api.rest(client, &lease, request.clone()).await.status,
                status
            );
        }
        let broadcast = format!("POST /v1/broadcasts/{name}");
        for _ in 0..2 {
            let job = json!({"payload": 1, "requires": {name: 1}});
            assert_eq!(
                api.rest("a-producer", &broadcast, job).await.json()["count"],
                1
            );
        }
        let session = api.rest("a-worker", &lease, request).await.get("/session");
        let wait = |client, worker, session: Option<&str>, other| {
            let body = json!({"queues": [queue, other], "worker": worker, "session": session, "provides": {name: 1}});
            api.rest(client, "POST /v1/leases/wait", body)
        };
        assert!(wait("a-worker", "host", None, "b-1").await.is_denied());
        // Only the resource of host@a-worker is in use.
        for (client, worker, session, ready) in [
            ("a-worker", "host", None, json!([])),
            ("a-worker", "other", Some(&*session), json!([])),
            ("a-operator", "host", Some(&*session), json!([queue])),
        ] {
            assert_eq!(
                wait(client, worker, session, "a-1").await.json()["queues"],
                ready
            );
        }
    }
    let shown = server
        .command("a-reader", &["queue", "list"])
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&shown.stdout).contains("temporary"),
        "{shown:?}"
    );
}

#[tokio::test]
async fn any_producer_stores_a_value_whose_hash_is_verified() {
    const HASH_OF_1: &str = "6b86b273ff34fce19d6b804eff5a3f5747ada4eaa22f1d49c01e52ddb7875b4b";
    let api = Api::server("work-queue");
    let folder = api.get("a-producer", "/v1/blob-store").await.get("/folder");
    let names = json!({"hash": HASH_OF_1, "other": "0".repeat(64), "random": "1".repeat(32)});
    let valid = "values/{hash}/{random}/v?sha256={hash}";
    for (client, path, content, status) in [
        ("a-producer", "values/{hash}/{random}/v", 1, 403),
        (
            "a-producer",
            "values/{other}/{random}/v?sha256={hash}",
            1,
            403,
        ),
        ("a-producer", "values/{hash}/1/v?sha256={hash}", 1, 403),
        (
            "a-producer",
            "values/{hash}/{random}/files/v?sha256={hash}",
            1,
            403,
        ),
        (
            "a-producer",
            "submitted/{hash}/{random}/v?sha256={hash}",
            1,
            403,
        ),
        ("a-worker", valid, 1, 403),
        ("a-producer", valid, 2, 400),
        ("a-producer", valid, 1, 201),
    ] {
        let request = format!("PUT /v1/blobs/{folder}{}", fill(path, &names));
        let response = api.rest(client, &request, json!(content)).await;
        assert_eq!(response.status, status, "{path}: {response:?}");
    }
}
