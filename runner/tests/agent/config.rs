//! Proves that the agent checks its configuration when it starts.

use super::Bench;
use quorate_runner::agent::{Config, JobExecutor, run};

/// Proves that errors in the configuration are reported before any job is leased.
#[tokio::test]
async fn a_bad_configuration_stops_the_start_with_a_reason() {
    let check = async |change: fn(&mut Config), says: &str| {
        let mut bench = Bench::new(10_000, "exit 0");
        change(&mut bench.config);
        bench.fake.push("");
        let error = run(
            &bench.fake.queue(),
            bench.config.clone(),
            bench.stop.clone(),
        )
        .await
        .expect_err("it does not start");
        assert!(error.to_string().contains(says), "{error}");
        assert_eq!(bench.fake.lock().ready.len(), 1);
    };
    check(
        |c| c.task = JobExecutor::Command(vec!["no-such-thing".into()]),
        "was not found",
    )
    .await;
    check(|c| c.task = JobExecutor::Command(Vec::new()), "after --").await;
    check(
        |c| c.task = JobExecutor::Command(vec!["/etc/passwd".into()]),
        "chmod +x",
    )
    .await;
    check(
        |c| c.task = JobExecutor::Http("localhost:8080".into()),
        "http:// or https://",
    )
    .await;
    check(
        |c| {
            c.task = JobExecutor::Http("http://localhost/".into());
            c.endpoint.token_file = Some("/proc/no-token".into());
        },
        "/proc/no-token",
    )
    .await;
    check(
        |c| c.blobs = Some("ftp://host".into()),
        "file:///absolute/path",
    )
    .await;
    check(
        |c| c.blobs = Some("file:///proc/nothing".into()),
        "/proc/nothing",
    )
    .await;
    check(|c| c.work_dir = "/proc/nothing".into(), "/proc/nothing").await;
    check(|c| c.queue = "No".into(), "not valid").await;
    check(|c| c.slots = 0, "slots").await;
}
