//! Proves that the target gets what the workers of the source would have got.

use super::*;
use crate::blobs::is_value;
use crate::file_list::tree_path;
use crate::machine::{Blob, Dedupe, DedupeUntil, Folder, OnDeadDependency};

#[tokio::test]
async fn jobs_keep_their_options_and_their_order_across_pages() {
    let (east, west, _dir) = clusters().await;
    let job = |number: u32| east.client.job("q", &number);
    let full = job(0).priority(3).delay(HOUR).deadline(HOUR * 2);
    let full = full.timeout(HOUR).max_attempts(9).label("a", "b");
    let full = full.concurrency_key("c").fairness_key("f").weight(2);
    let full = full.idempotent().traceparent("00-ab").dedupe_key("k");
    full.clone().enqueue().await.unwrap();
    let rest = (1..2_200).map(|number| match number % 700 {
        0 => job(number).dedupe_key(&number.to_string()),
        1..9 => job(number).delay(HOUR),
        _ => job(number),
    });
    for jobs in crate::queue::requests(rest.map(|it| it.build().unwrap())) {
        east.client.add("q", jobs).await.unwrap();
    }
    assert_eq!(move_all(&east, &west).await.jobs, 2_200);
    assert_eq!(west.live("q").await[0].job, full.build().unwrap());
    assert_eq!(west.numbers("q").await, Vec::from_iter(0..2_200));
    let left = east.client.inspect("q").await.unwrap();
    assert_eq!((left.paused, left.counts.cancelled), (true, 2_200));
}

#[tokio::test]
async fn options_that_have_ended_do_not_apply_again() {
    let (east, west, _dir) = clusters().await;
    let done = east.client.enqueue("q", &0).await.unwrap();
    east.work("q").await;
    let job = east.client.job("q", &1).dedupe_key("k");
    let begun = job.clone().dedupe(Dedupe::Until(DedupeUntil::Begun));
    let begun = begun
        .deadline(HOUR)
        .depends_on(done, OnDeadDependency::Wait);
    begun.enqueue().await.unwrap();
    east.settle(&east.lease("q", 1).await[0], Settlement::Release)
        .await;
    job.clone()
        .dedupe(Dedupe::WindowMs(1))
        .enqueue()
        .await
        .unwrap();
    while job.clone().enqueue().await.unwrap().duplicate {}
    tokio::time::sleep(Duration::from_millis(20)).await;
    move_all(&east, &west).await;
    let jobs = west.live("q").await;
    let keys = Vec::from_iter(jobs.iter().map(|it| it.job.dedupe_key.as_deref()));
    assert_eq!(
        (keys, &jobs[0].job.rules),
        (vec![None, None, Some("k")], &None)
    );
}

#[tokio::test]
async fn a_job_that_dies_meanwhile_is_counted_and_moves_without_its_deadline_after_a_retry() {
    let (east, west, _dir) = clusters().await;
    east.set("q", |_| ()).await;
    let mut moving = start("q", &east, &west).await.unwrap();
    let job = east.client.job("q", &1).deadline(Duration::from_millis(5));
    let id = job.enqueue().await.unwrap().id;
    let wait = crate::machine::Query::WaitJob {
        job: id,
        wait_ms: 60_000,
    };
    east.client.query(wait).await.unwrap();
    finish(&mut moving).await.unwrap();
    assert_eq!(moving.totals().died, 1);
    east.client.retry(id).await.unwrap();
    finish(&mut moving).await.unwrap();
    assert_eq!(west.live("q").await[0].job.rules().deadline, None);
}

#[tokio::test]
async fn a_dedupe_key_drops_a_job_only_for_an_equal_one() {
    let (east, west, _dir) = clusters().await;
    for (cluster, number, key) in [
        (&west, 1, "a"),
        (&west, 2, "b"),
        (&east, 1, "a"),
        (&east, 3, "b"),
    ] {
        cluster
            .client
            .job("q", &number)
            .dedupe_key(key)
            .enqueue()
            .await
            .unwrap();
    }
    let totals = move_all(&east, &west).await;
    assert_eq!((totals.merged, totals.without_key), (1, 1));
    assert_eq!(west.numbers("q").await, [1, 2, 3]);
    // The cancelled jobs in east still have both keys.
    move_all(&west, &east).await;
    assert_eq!(east.numbers("q").await, [1, 2, 3]);
}

#[tokio::test]
async fn each_kind_of_file_is_copied_to_where_the_cleanup_of_the_target_keeps_it() {
    let (east, west, dir) = clusters().await;
    let own = east.client.blob_folder().await.unwrap();
    let tree = format!("{own}/jobs/{}/1.tree/0", JobId((1 << 60) + 1));
    let put = async |name: String| east.store().put(&name, name.clone().into()).await.unwrap();
    let mut inputs = vec![
        put("in/a b.mp4".into()).await,
        put(format!("{tree}/d/e")).await,
    ];
    for folder in ["in", &tree] {
        let files = futures::future::join_all((0..17).map(|it| put(format!("{folder}/d/{it}"))));
        inputs.extend(east.client.pack_files(files.await).await.unwrap());
    }
    let expected = east.store().expand(&inputs).await.unwrap();
    inputs[0] = unhashed(&east.store().url(&inputs[0].uri));
    let mut job = east.client.job("q", &"x".repeat(100_000)).build().unwrap();
    job.inputs = inputs;
    east.client.add("q", vec![job]).await.unwrap();

    assert_eq!(move_all(&east, &west).await.jobs_with_files, 1);
    std::fs::remove_dir_all(dir.path().join("east")).unwrap();
    let mut inputs = west.live("q").await.remove(0).job.inputs;
    let value = inputs.pop().filter(is_value).unwrap();
    assert_eq!(
        west.store().get(&value, 1 << 20).await.unwrap().len(),
        100_002
    );
    let kept = Vec::from_iter(inputs.iter().map(|it| Folder::of(&it.uri).unwrap()));
    let files = west.store().expand(&inputs).await.unwrap();
    let path = |file: &Blob| {
        tree_path(&file.uri)
            .or(file.uri.rsplit_once('/'))
            .unwrap()
            .1
            .to_owned()
    };
    assert_eq!(files.len(), expected.len());
    for (copy, file) in files.iter().zip(&expected) {
        assert_eq!(west.store().get(copy, 999).await.unwrap(), *file.uri);
        assert_eq!(path(copy), path(file));
        assert!(kept.contains(&Folder::of(&copy.uri).unwrap()) && !copy.uri.starts_with(&*own));
    }
}

fn unhashed(uri: &str) -> Blob {
    Blob {
        uri: uri.into(),
        sha256: "".into(),
        size: 0,
    }
}

#[tokio::test]
async fn in_a_shared_store_only_the_files_of_the_cluster_are_copied() {
    let (east, mut west, dir) = clusters().await;
    west.blobs = east.blobs.clone();
    let users = east.store().put("in/a", "a".into()).await.unwrap();
    let own = east
        .client
        .upload(&dir.path().join("east/in/a"))
        .await
        .unwrap();
    let outside = unhashed("s3://other/a");
    let job = east
        .client
        .job("q", &1)
        .input(users.clone())
        .input(outside.clone());
    job.input(own).enqueue().await.unwrap();
    let warnings = plan("q", &east, &west).await.unwrap().warnings;
    assert!(warnings[0].contains("s3://other/a"), "{warnings:?}");
    move_all(&east, &west).await;
    let inputs = west.live("q").await.remove(0).job.inputs;
    assert_eq!(inputs[..2], [users, outside]);
    assert!(
        inputs[2]
            .uri
            .starts_with(&*west.client.blob_folder().await.unwrap())
    );
}

#[tokio::test]
async fn a_later_job_gets_the_new_content_of_a_file_and_a_cancelled_one_stays() {
    let (east, west, _dir) = clusters().await;
    east.set("q", |_| ()).await;
    let mut moving = start("q", &east, &west).await.unwrap();
    for content in ["old", "new"] {
        east.store().put("a", content.into()).await.unwrap();
        let job = east.client.job("q", &1).input(unhashed("a"));
        let cancelled = job.clone().enqueue().await.unwrap().id;
        job.enqueue().await.unwrap();
        Box::pin(moving.step()).await.unwrap();
        east.client.cancel(cancelled).await.unwrap();
        finish(&mut moving).await.unwrap();
        let file = &west.live("q").await.pop().unwrap().job.inputs[0];
        assert_eq!(west.store().get(file, 9).await.unwrap(), content);
    }
    assert_eq!(west.live("q").await.len(), 2);
}

#[tokio::test]
async fn settings_replace_the_defaults_but_not_those_of_an_operator() {
    let (east, west, _dir) = clusters().await;
    east.set("last", |it| it.lease_ms = 700).await;
    east.set("dead", |it| it.dead_letter = Name::new("last").ok())
        .await;
    east.set("q", |it| it.dead_letter = Name::new("dead").ok())
        .await;
    west.client.enqueue("q", &1).await.unwrap();
    west.set("last", |it| it.lease_ms = 900).await;
    let warnings = plan("q", &east, &west).await.unwrap().warnings;
    assert_eq!(
        warnings,
        ["queue last keeps its own settings in west, which differ in lease_ms"]
    );
    move_all(&east, &west).await;
    let settings = async |at: &Cluster, name| at.client.inspect(name).await.unwrap().settings;
    for name in ["q", "dead"] {
        assert_eq!(settings(&west, name).await, settings(&east, name).await);
    }
    assert_eq!(settings(&west, "last").await.lease_ms, 900);
}

#[tokio::test]
async fn a_limit_on_concurrency_holds_across_both_clusters() {
    let (east, west, _dir) = clusters().await;
    east.set("q", |it| it.concurrency.max = Some(1)).await;
    for number in 0..2 {
        east.client.enqueue("q", &number).await.unwrap();
    }
    let running = east.lease("q", 1).await;
    let mut moving = start("q", &east, &west).await.unwrap();
    assert_eq!(finish(&mut moving).await, Ok(Step::Running(1)));
    east.settle(&running[0], Settlement::Release).await;
    assert_eq!(finish(&mut moving).await, Ok(Step::Done));
    assert_eq!(west.numbers("q").await, [0, 1]);
}

#[tokio::test]
async fn a_full_target_gets_jobs_as_its_workers_make_room() {
    let (east, west, _dir) = clusters().await;
    for number in 0..5 {
        east.client
            .job("q", &number)
            .fairness_key("f")
            .enqueue()
            .await
            .unwrap();
    }
    let mut moving = start("q", &east, &west).await.unwrap();
    west.set("q", |it| it.max_jobs_per_key = Some(3)).await;
    assert_eq!(finish(&mut moving).await.unwrap_err().code, Code::OverQuota);
    assert_eq!(east.numbers("q").await, [3, 4]);
    west.work("q").await;
    assert_eq!(finish(&mut moving).await, Ok(Step::Done));
    assert_eq!(west.numbers("q").await, [0, 1, 2, 3, 4]);
}
