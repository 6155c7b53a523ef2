//! Proves that what cannot move is refused with its remedy, and that the remedy works.

use super::*;
use crate::machine::{NewRun, OnDeadDependency, PipelineSpec};

async fn assert_refused(from: &Cluster, to: &Cluster, text: &str) {
    let error = start("q", from, to).await.unwrap_err();
    assert!(error.detail.contains(text), "{error}");
    assert!(!from.client.inspect("q").await.unwrap().paused);
}

#[tokio::test]
async fn work_that_refers_to_ids_is_refused_before_anything_changes() {
    let (east, west, _dir) = clusters().await;
    let client = &east.client;
    let first = client.enqueue("q", &1).await.unwrap();
    assert_refused(&east, &east, "the same cluster").await;

    for (queue, text) in [
        ("q", "--state blocked"),
        ("other", "has a dependency on job"),
    ] {
        let job = client
            .job(queue, &2)
            .depends_on(first, OnDeadDependency::Run);
        let job = job.enqueue().await.unwrap().id;
        assert_refused(&east, &west, text).await;
        client.cancel(job).await.unwrap();
    }

    for batch in [client.batch("q"), client.batch("other").join("q", &0)] {
        let batch = batch.create().await.unwrap();
        assert_refused(&east, &west, &format!("batch cancel {}", batch.id())).await;
        batch.cancel().await.unwrap();
    }

    let stages = "[[stages]]\nname = 'a'\n[[stages]]\nname = 'b'\nfrom = ['a']\nqueue = 'q'";
    client
        .put_pipeline("p", PipelineSpec::from_toml(stages).unwrap())
        .await
        .unwrap();
    let run = NewRun {
        open: true,
        ..NewRun::default()
    };
    let run = client.start_run("p", run).await.unwrap();
    assert_refused(&east, &west, &format!("pipeline cancel p {}", run.id())).await;
    run.cancel().await.unwrap();

    assert!(west.client.queues().await.unwrap().is_empty());
    assert_eq!(move_all(&east, &west).await.jobs, 1);
}

#[tokio::test]
async fn a_missing_file_and_a_target_without_room_are_refused() {
    let (east, west, dir) = clusters().await;
    let file = east.store().put("a", "a".into()).await.unwrap();
    east.client
        .job("q", &1)
        .input(file)
        .enqueue()
        .await
        .unwrap();
    let without_store = Cluster {
        blobs: Ok(None),
        ..west.clone()
    };
    assert_refused(&east, &without_store, "west: the servers offer no").await;
    let small = Cluster {
        memory: Some((0, 500)),
        ..west.clone()
    };
    assert_refused(&east, &small, "more memory").await;
    west.set("q", |it| it.max_jobs = 1).await;
    west.client.enqueue("q", &2).await.unwrap();
    assert_refused(&east, &west, "--max-jobs N --context west").await;
    west.client.drain("q").await.unwrap();
    assert_refused(&east, &west, "draining").await;
    std::fs::remove_file(dir.path().join("east/a")).unwrap();
    assert_refused(&east, &west, "restore the file").await;
}

#[tokio::test]
async fn a_context_with_another_store_than_its_servers_is_refused() {
    let (east, west, dir) = clusters().await;
    let file = east.store().put("a", "a".into()).await.unwrap();
    east.client
        .job("q", &1)
        .input(file)
        .enqueue()
        .await
        .unwrap();
    let typo = Blobs::open(&format!("file://{}/wset", dir.path().display())).unwrap();
    let with_store = |store: &Blobs| Cluster {
        blobs: Ok(Some(store.clone())),
        served: Some(west.store().clone()),
        ..west.clone()
    };
    for wrong in [&typo, east.store()] {
        assert_refused(&east, &with_store(wrong), "another blob store").await;
    }
    assert_eq!(move_all(&east, &with_store(west.store())).await.jobs, 1);
}

#[tokio::test]
async fn more_jobs_of_a_fairness_key_than_the_target_takes_are_refused() {
    let (east, west, _dir) = clusters().await;
    for key in ["a", "b", "b"] {
        let job = east.client.job("q", &1).fairness_key(key);
        job.enqueue().await.unwrap();
    }
    east.set("q", |it| it.max_jobs_per_key = Some(1)).await;
    assert_refused(&east, &west, "--max-jobs-per-key N --context east").await;
    west.set("q", |it| it.max_bytes_per_key = Some(1)).await;
    assert_refused(&east, &west, "--max-bytes-per-key N --context west").await;
    west.set("q", |it| it.max_jobs_per_key = Some(2)).await;
    assert_eq!(move_all(&east, &west).await.jobs, 3);
}

#[tokio::test]
async fn a_move_stops_at_a_new_batch_or_when_the_pause_ends() {
    let (east, west, _dir) = clusters().await;
    east.client.enqueue("q", &1).await.unwrap();
    let mut moving = start("q", &east, &west).await.unwrap();
    let batch = east.client.batch("q").create().await.unwrap();
    assert!(
        finish(&mut moving)
            .await
            .unwrap_err()
            .detail
            .contains("batch")
    );
    batch.cancel().await.unwrap();
    east.client.resume("q").await.unwrap();
    assert!(
        finish(&mut moving)
            .await
            .unwrap_err()
            .detail
            .contains("resumed")
    );
    assert_eq!(east.numbers("q").await, [1]);
}
