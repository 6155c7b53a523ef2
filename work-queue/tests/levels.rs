//! Proves the limits and defaults that depend on the machine level, with real replicas.

use crate::container::Container;
use crate::library::double;
use quorate_core::runtime::ProcessRole;
use quorate_proto::queue as pb;
use quorate_proto::queue::queues_client::QueuesClient;
use quorate_work_queue::api::Api;
use quorate_work_queue::cluster::Principal;
use quorate_work_queue::errors::Code;
use quorate_work_queue::jobs::{Bytes, NewJob};
use quorate_work_queue::limits::{INLINE_BYTES_MAX, PAYLOAD_BYTES_MAX};
use quorate_work_queue::pipelines::{Item, NewRun, PipelineSpec};
use quorate_work_queue::queues::{Name, Settings};
use quorate_work_queue::schedules::Schedule;
use quorate_work_queue::workers::CancellationToken;
use quorate_work_queue::{Context, Error, Job, JobError, NodeConfig, Queue, Worker};
use serde_json::json;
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

/// Starts a replica with the data of version 0.1.0, which is at level 1.
async fn at_level_1(dir: &tempfile::TempDir) -> Queue {
    of_release("0.1.0", dir).await
}

pub(crate) async fn of_release(version: &str, dir: &tempfile::TempDir) -> Queue {
    let corpus = format!("/../tests/corpus/{version}/work-queue/log");
    for file in std::fs::read_dir(env!("CARGO_MANIFEST_DIR").to_owned() + &corpus).unwrap() {
        let file = file.unwrap();
        std::fs::copy(file.path(), dir.path().join(file.file_name())).unwrap();
    }
    Queue::embedded(NodeConfig::single(dir.path()))
        .await
        .unwrap()
}

async fn upgrade(node: &Queue) {
    let (cluster, caller) = (node.administration().unwrap(), Principal::anonymous());
    assert_eq!(cluster.upgrade(&caller, 2).await, Ok(2));
}

/// Creates queues in each way, and returns their `max_bytes`: three defaults, and two explicit values.
async fn new_quotas(queue: &Queue, prefix: &str) -> Vec<u64> {
    let names =
        ["job", "configured", "letters", "small", "large"].map(|it| format!("{prefix}-{it}"));
    queue.enqueue(&names[0], &1).await.unwrap();
    let mut settings = Settings::default();
    settings.dead_letter = Some(Name::new(&names[2]).unwrap());
    queue.configure(&names[1], settings.clone()).await.unwrap();
    for (name, bytes) in [(&names[3], 256 << 20), (&names[4], 1 << 53)] {
        settings.max_bytes = bytes;
        queue.configure(name, settings.clone()).await.unwrap();
    }
    let mut quotas = Vec::new();
    for name in &names {
        quotas.push(queue.inspect(name).await.unwrap().settings.max_bytes);
    }
    quotas
}

#[tokio::test]
async fn only_queues_that_are_new_at_level_2_have_no_default_quota() {
    let (dir, small, large) = (tempfile::tempdir().unwrap(), 256 << 20, 1 << 53);
    let node = at_level_1(&dir).await;
    let remote = Queue::connect(&serve(&node).await).unwrap();
    for (queue, prefix) in [(&node, "a"), (&remote, "b")] {
        assert_eq!(
            new_quotas(queue, prefix).await,
            [small, small, small, small, large]
        );
    }
    upgrade(&node).await;
    for (queue, prefix) in [(&node, "c"), (&remote, "d")] {
        assert_eq!(
            new_quotas(queue, prefix).await,
            [large, large, large, small, large]
        );
    }
    for old in ["a-job", "b-configured"] {
        node.enqueue(old, &1).await.unwrap();
        assert_eq!(node.inspect(old).await.unwrap().settings.max_bytes, small);
    }
    node.shutdown().await;
}

/// Sets a time limit in each kind of request, and returns the codes of the errors.
async fn set_timeouts(queue: &Queue) -> [Option<Code>; 4] {
    let job = queue.job("limited", &1).timeout(Duration::from_secs(1));
    let name = Name::new("limited").unwrap();
    let schedule = Schedule::new("0 0 1 1 *", name, job.clone().build().unwrap());
    let mut settings = Settings::default();
    settings.timeout_ms = 1_000;
    let spec = PipelineSpec::from_yaml("stages: [{name: a, job: {timeout_ms: 1000}}]").unwrap();
    let errors = [
        job.enqueue().await.err(),
        queue.set_schedule("limited", schedule).await.err(),
        queue.configure("limited", settings).await.err(),
        queue.put_pipeline("limited", spec).await.err(),
    ];
    errors.map(|error| Some(error?.code))
}

#[tokio::test]
async fn a_time_limit_needs_level_2() {
    let dir = tempfile::tempdir().unwrap();
    let node = at_level_1(&dir).await;
    let remote = Queue::connect(&serve(&node).await).unwrap();
    assert_eq!(set_timeouts(&remote).await, [Some(Code::LevelNotActive); 4]);
    upgrade(&node).await;
    assert_eq!(set_timeouts(&remote).await, [None; 4]);
    node.shutdown().await;
}

/// Uses each feature of level 3 that a request can name, and returns the errors.
async fn use_level_3(queue: &Queue) -> Vec<Option<Error>> {
    let mut errors = Vec::new();
    for yaml in [
        "stages: [{name: a, publish: true}]",
        "stages: [{name: a, kind: join, by: input}]",
        "{edition: 2, stages: [{name: a, params: {crf: 23}}]}",
    ] {
        let spec = PipelineSpec::from_yaml(yaml).unwrap();
        errors.push(queue.put_pipeline("new", spec).await.err());
    }
    let mut runs = [(); 3].map(|()| NewRun::new(vec![Item::default()]));
    runs[0].params.insert("crf".into(), "28".into());
    runs[1].from = Some(Name::new("a").unwrap());
    runs[2].again = true;
    for run in runs {
        errors.push(queue.start_run("new", run).await.err());
    }
    errors.push(queue.clean_pipeline("new").await.err());
    errors
}

/// The data of version 0.1.1 is at level 2. That of 0.1.0 skips this level, and must get its features too.
#[tokio::test]
async fn edition_2_needs_level_3() {
    for version in ["0.1.1", "0.1.0"] {
        let dir = tempfile::tempdir().unwrap();
        let node = of_release(version, &dir).await;
        let remote = Queue::connect(&serve(&node).await).unwrap();
        let remedy = "level 3; update all nodes, and then run `quorate cluster upgrade`";
        for error in use_level_3(&remote).await {
            let error = error.unwrap();
            assert_eq!(error.code, Code::LevelNotActive, "{error}");
            assert!(error.detail.contains(remedy), "{error}");
        }
        let first = PipelineSpec::from_yaml("{edition: 1, stages: [{name: a}]}").unwrap();
        remote.put_pipeline("new", first).await.unwrap();

        let (cluster, caller) = (node.administration().unwrap(), Principal::anonymous());
        assert_eq!(cluster.upgrade(&caller, 3).await, Ok(3));
        assert_eq!(use_level_3(&remote).await, vec![None; 7]);
        assert_eq!(set_timeouts(&remote).await, [None; 4]);
        node.shutdown().await;
    }
}

#[tokio::test]
async fn temporary_queues_need_level_3() {
    let dir = tempfile::tempdir().unwrap();
    let node = of_release("0.1.1", &dir).await;
    let server = Container::in_front_of(node.service()).await;
    let sidecar = server.sidecar().await;
    for code in [json!("level_not_active"), json!(null)] {
        for (path, body) in [
            (
                "/v1/queues/t/leases",
                json!({"worker": "w", "temporary_ms": 1, "wait_ms": 10}),
            ),
            ("/v1/broadcasts/t", json!({"payload": 1})),
            ("/v1/leases/wait", json!({"worker": "w", "queues": ["t"]})),
        ] {
            for container in [&server, &sidecar] {
                assert_eq!(
                    container.http().post(path, &body).await.json()["code"],
                    code,
                    "{path}"
                );
            }
        }
        let (cluster, caller) = (node.administration().unwrap(), Principal::anonymous());
        assert_eq!(cluster.upgrade(&caller, 3).await, Ok(3));
    }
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
async fn values_above_64_kib_need_level_2() {
    let dir = tempfile::tempdir().unwrap();
    let node = at_level_1(&dir).await;
    let queue = Queue::connect(&serve(&node).await).unwrap();
    let (worker, half) = (double(&queue), "x".repeat(PAYLOAD_BYTES_MAX / 2));
    for error in send_large_values(&queue).await {
        let error = error.unwrap();
        assert_eq!(error.code, Code::TooLarge);
        assert!(
            error.detail.contains("`quorate cluster upgrade`"),
            "{error}"
        );
    }
    let job = queue.enqueue("q", &half).await.unwrap();
    let dead = queue.wait::<String>(job).await.unwrap_err().to_string();
    assert!(
        dead.contains("the result was rejected") && dead.contains("65536"),
        "{dead}"
    );

    upgrade(&node).await;
    assert_eq!(send_large_values(&queue).await, vec![None; 6]);
    queue.retry(job).await.unwrap();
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
