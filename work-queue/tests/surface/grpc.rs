//! Proves the methods and errors that only gRPC has.

use super::enqueue_one;
use crate::container::Container;
use quorate_core::error::{Code, Error, Kind};
use quorate_proto::queue as pb;
use quorate_work_queue::machine::JobId;
use std::time::Duration;

/// Proves that the gRPC method `Lease`, which the Rust client does not use, waits for a job.
#[tokio::test]
async fn a_lease_request_over_grpc_waits_for_a_job() {
    let container = Container::start(false).await;
    let mut grpc = container.grpc();
    let request = pb::LeaseRequest {
        queue: "q".into(),
        worker: "w".into(),
        wait_ms: 20_000,
        ..Default::default()
    };
    let enqueue = async {
        while container.backend().parked() == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        enqueue_one(&container.http()).await
    };
    let (leased, enqueued) = tokio::join!(grpc.lease(request), enqueue);
    let leased = leased.unwrap().into_inner();
    assert_ne!(leased.session, 0);
    let job = JobId(leased.leases[0].job).to_string();
    assert_eq!(enqueued["jobs"][0]["id"], job);
}

/// Proves that `CancelJobs`, which the Rust client does not use, cancels only the jobs of its dry run.
#[tokio::test]
async fn a_cancellation_by_filter_over_grpc_spares_later_jobs() {
    let container = Container::start(false).await;
    let mut grpc = container.grpc();
    let request = |dry_run, through| pb::CancelJobsRequest {
        queue: "q".into(),
        dry_run,
        through,
        ..Default::default()
    };
    enqueue_one(&container.http()).await;
    let preview = grpc.cancel_jobs(request(true, None)).await;
    let preview = preview.unwrap().into_inner();
    assert_eq!(preview.count, 1);
    enqueue_one(&container.http()).await;
    let cancelled = grpc.cancel_jobs(request(false, preview.last_job_id)).await;
    assert_eq!(cancelled.unwrap().into_inner(), preview);
    let rest = grpc.cancel_jobs(request(true, None)).await;
    let rest = rest.unwrap().into_inner();
    assert_eq!(rest.count, 1);
    assert_ne!(rest.last_job_id, preview.last_job_id);
}

/// Proves that gRPC returns the same error codes and names the wrong field.
#[tokio::test]
async fn errors_have_a_code_and_name_the_field() {
    let container = Container::start(false).await;
    let mut grpc = container.grpc();
    let rejection = |status: tonic::Status| {
        let error = Error::from_status(&status);
        (error.code, error.detail)
    };
    let job = |job| pb::EnqueueRequest {
        queue: "q".into(),
        jobs: vec![job],
    };
    let cases = [
        (
            pb::EnqueueRequest::default(),
            Code::InvalidArgument,
            "queue",
        ),
        (
            pb::EnqueueRequest {
                queue: "q".into(),
                jobs: vec![],
            },
            Code::InvalidArgument,
            "at least one",
        ),
        (
            job(pb::NewJob {
                priority: Some(16),
                ..Default::default()
            }),
            Code::InvalidArgument,
            "jobs[0]: priority",
        ),
        (
            job(pb::NewJob {
                payload: vec![0; 513 * 1024].into(),
                ..Default::default()
            }),
            Code::TooLarge,
            "blob",
        ),
        (
            job(pb::NewJob {
                labels: vec![
                    pb::Label {
                        key: "a".into(),
                        value: String::new()
                    };
                    2
                ],
                ..Default::default()
            }),
            Code::InvalidArgument,
            "labels",
        ),
    ];
    for (request, code, part) in cases {
        let (found, detail) = rejection(grpc.enqueue(request).await.unwrap_err());
        assert_eq!(found, code, "{detail}");
        assert!(detail.contains(part), "{detail}");
    }
    let (code, detail) = rejection(
        grpc.get_job(pb::GetJobRequest { job: 0 })
            .await
            .unwrap_err(),
    );
    assert_eq!(code, Code::InvalidArgument);
    assert!(detail.contains("job: the ID is missing"), "{detail}");
    let status = grpc.settle(pb::SettleRequest {
        settle: vec![pb::Settlement {
            lease: 1,
            ..Default::default()
        }],
        then: None,
    });
    let (code, detail) = rejection(status.await.unwrap_err());
    assert_eq!(code, Code::InvalidArgument);
    assert!(
        detail.contains("settle[0]: outcome: the field is missing"),
        "{detail}"
    );
    // A message over the limit is rejected before it is decoded.
    let huge = job(pb::NewJob {
        payload: vec![0; 5 << 20].into(),
        ..Default::default()
    });
    let (code, _) = rejection(grpc.enqueue(huge).await.unwrap_err());
    assert_ne!(code.kind(), Kind::Retryable, "{code}");
    assert_eq!(container.http().get("/v1/queues/q").await.status, 404);
}
