//! Proves that the data of each old machine level is served with all features, and the limits of large values, with real replicas.

use crate::library::double;
use quorate_core::runtime::ProcessRole;
use quorate_proto::queue as pb;
use quorate_proto::queue::queues_client::QueuesClient;
use quorate_work_queue::api::Api;
use quorate_work_queue::jobs::{Bytes, NewJob};
use quorate_work_queue::limits::{DEAD_RETENTION_MS, INLINE_BYTES_MAX, PAYLOAD_BYTES_MAX};
use quorate_work_queue::pipelines::{Item, NewRun, PipelineSpec, RunEnvironment};
use quorate_work_queue::queues::{Name, Settings};
use quorate_work_queue::schedules::Schedule;
use quorate_work_queue::workers::CancellationToken;
use quorate_work_queue::{Context, Error, Job, JobError, NodeConfig, Queue, Worker};
use std::time::Duration;

/// Serves the API of a replica, and returns its URL.
pub(crate) async fn serve(node: &Queue) -> String {
    let api = Api::new(
        node.service(),
        ProcessRole::Serve,
        "0",
        CancellationToken::new(),
    );
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, api.router().unwrap()).into_future());
    url
}

/// Starts a replica with the data of a release.
async fn of_release(version: &str, dir: &tempfile::TempDir) -> Queue {
    let corpus = format!("/../tests/corpus/{version}/work-queue/log");
    for file in std::fs::read_dir(env!("CARGO_MANIFEST_DIR").to_owned() + &corpus).unwrap() {
        let file = file.unwrap();
        std::fs::copy(file.path(), dir.path().join(file.file_name())).unwrap();
    }
    Queue::embedded(NodeConfig::single(dir.path()))
        .await
        .unwrap()
}

#[tokio::test]
async fn the_first_request_after_a_start_with_old_data_has_the_present_features() {
    for version in ["0.1.0", "0.1.1", "0.1.2"] {
        let dir = tempfile::tempdir().unwrap();
        let node = of_release(version, &dir).await;
        node.enqueue("new", &1).await.unwrap();
        assert_eq!(node.service().known_level(), 4, "{version}");
        let settings = node.inspect("new").await.unwrap().settings;
        assert_eq!(settings, Settings::default(), "{version}");
        assert_eq!(settings.kept_dead_ms(), DEAD_RETENTION_MS, "{version}");

        let job = node.job("new", &1).timeout(Duration::from_secs(1));
        job.enqueue().await.unwrap();
        let spec = PipelineSpec::from_yaml("{edition: 2, stages: [{name: a, publish: true}]}");
        node.put_pipeline("new", spec.unwrap()).await.unwrap();
        assert_eq!(node.causes("new").await.unwrap().items, []);
        node.shutdown().await;
    }
}

#[tokio::test]
async fn a_run_starts_and_resumes_at_level_4_without_its_environment() {
    let dir = tempfile::tempdir().unwrap();
    let mut environment = RunEnvironment::default();
    environment
        .variables
        .insert("TZ".into(), "Asia/Tokyo".into());
    for (node, expected) in [
        (of_release("0.1.3", &dir).await, None),
        (Queue::in_memory().await.unwrap(), Some(environment.clone())),
    ] {
        let queue = Queue::connect(&serve(&node).await).unwrap();
        let spec = PipelineSpec::from_yaml("stages: [{name: a}]").unwrap();
        queue.put_pipeline("new", spec).await.unwrap();
        let mut new = NewRun::new(vec![Item::default()]);
        new.environment = Some(environment.clone());
        new.retention_ms = Some(60_000);
        let run = queue.start_run("new", new).await.unwrap();
        assert_eq!(run.view().await.unwrap().environment, expected);
        let resumed = run.resume_in(None, None, Some(environment.clone()));
        resumed.await.unwrap();
        assert_eq!(run.view().await.unwrap().environment, expected);
        let id = queue.inspect("new--a").await.unwrap().id;
        assert_eq!(id != 0, expected.is_some());
        node.shutdown().await;
    }
}

#[tokio::test]
async fn the_queues_of_level_1_keep_their_quota() {
    let dir = tempfile::tempdir().unwrap();
    let node = of_release("0.1.0", &dir).await;
    let queues = node.queues().await.unwrap();
    let quotas: Vec<u64> = queues
        .iter()
        .map(|queue| queue.settings.max_bytes)
        .collect();
    assert!(quotas.contains(&(256 << 20)), "{quotas:?}");
    assert!(quotas.iter().all(|quota| *quota <= 256 << 20), "{quotas:?}");
    node.shutdown().await;
}

/// Sends a value that exceeds the limit of level 1 in each kind of request, and returns the errors.
async fn send_large_values(queue: &Queue) -> Vec<Option<Error>> {
    let (mut job, mut item) = (NewJob::default(), Item::default());
    job.payload = vec![0; PAYLOAD_BYTES_MAX + 1].into();
    item.payload = job.payload.clone();
    let schedule = Schedule::new("0 0 1 1 *", Name::new("large").unwrap(), job.clone());
    let spec = serde_json::json!({"stages": [{"name": "a"}]});
    let spec = serde_json::from_value(spec).unwrap();
    queue.put_pipeline("large", spec).await.unwrap();

    let producer = queue.producer("large").unwrap();
    let before = producer.send_job(NewJob::default()).await.unwrap();
    let produced = producer.send_job(job.clone()).await.unwrap();
    let after = producer.send_job(NewJob::default()).await.unwrap();
    assert_eq!((before.await.err(), after.await.err()), (None, None));

    let saves = |_: Job<u8>, context: Context| async move {
        let saved = context.checkpoint(vec![0; PAYLOAD_BYTES_MAX + 1]).await;
        Ok::<_, JobError>(saved.err())
    };
    let worker = Worker::new(queue, "saves").spawn(saves).unwrap();
    let saved = queue.wait(queue.enqueue("saves", &1).await.unwrap()).await;
    worker.stop().await.unwrap();
    vec![
        queue.add("large", vec![job.clone()]).await.err(),
        produced.await.err(),
        queue
            .batch("large")
            .join_job("large", job)
            .create()
            .await
            .err(),
        queue.put_schedule("large", schedule).await.err(),
        queue
            .start_run("large", NewRun::new(vec![item]))
            .await
            .err(),
        saved.unwrap(),
    ]
}

#[tokio::test]
async fn the_data_of_level_1_accepts_values_above_64_kib() {
    let dir = tempfile::tempdir().unwrap();
    let node = of_release("0.1.0", &dir).await;
    let queue = Queue::connect(&serve(&node).await).unwrap();
    assert_eq!(send_large_values(&queue).await, vec![None; 6]);

    let worker = double(&queue);
    let half = "x".repeat(PAYLOAD_BYTES_MAX / 2);
    let job = queue.enqueue("q", &half).await.unwrap();
    assert!(queue.wait(job).await == Ok(half.repeat(2)));
    worker.stop().await.unwrap();
    node.shutdown().await;
}

/// The generated client accepts messages of 4 MiB, as gRPC does by default.
#[tokio::test]
async fn leases_and_pages_of_the_largest_jobs_fit_into_a_grpc_message() {
    const JOBS: usize = 5;
    let node = Queue::in_memory().await.unwrap();
    let (value, mut job) = (Bytes::from(vec![7; INLINE_BYTES_MAX]), NewJob::default());
    job.payload = value.clone();
    for _ in 0..JOBS {
        node.add("q", vec![job.clone()]).await.unwrap();
    }
    let channel = tonic::transport::Endpoint::from_shared(serve(&node).await).unwrap();
    let mut grpc = QueuesClient::new(channel.connect_lazy());
    // The first attempts leave checkpoints, and the second ones results.
    for is_first in [true, false] {
        let mut leases = Vec::new();
        while leases.len() < JOBS {
            let request = pb::LeaseRequest {
                queue: "q".into(),
                worker: "w".into(),
                max: 100,
                ..Default::default()
            };
            leases.extend(grpc.lease(request).await.unwrap().into_inner().leases);
        }
        for lease in leases {
            assert!(
                lease.payload == value && lease.checkpoint == (!is_first).then(|| value.clone())
            );
            let outcome = if is_first {
                let request = pb::CheckpointRequest {
                    lease: lease.id,
                    data: value.clone(),
                    ..Default::default()
                };
                grpc.checkpoint(request).await.unwrap();
                pb::settlement::Outcome::Release(pb::Release {})
            } else {
                pb::settlement::Outcome::Complete(pb::Complete {
                    result: value.clone(),
                    ..Default::default()
                })
            };
            let settle = vec![pb::Settlement {
                lease: lease.id,
                session: None,
                outcome: Some(outcome),
            }];
            grpc.settle(pb::SettleRequest { settle, then: None })
                .await
                .unwrap();
        }
    }
    let request = pb::ListJobsRequest {
        queue: "q".into(),
        ..Default::default()
    };
    let page = grpc.list_jobs(request).await.unwrap().into_inner();
    assert!(!page.next_page_token.is_empty());
    let jobs = node.jobs("q", Default::default(), 100).await.unwrap();
    assert_eq!(jobs.len(), JOBS);
    assert!(jobs.iter().all(|job| job.result.as_ref() == Some(&value)));
}
