use super::*;
use quorate_work_queue::pipelines::{Stage, StageKind};
use quorate_work_queue::queues::Name;

/// Returns a watcher and its memory, in which each file has an open run, as after a failed attempt to add the file.
async fn with_open_runs(dir: &Path, names: &[&str]) -> (Watcher, Memory) {
    let store = Blobs::open(&format!("file://{}", dir.display())).unwrap();
    let queue = Queue::in_memory().await.unwrap().blobs(store.clone());
    let pipeline = Name::new("p").unwrap();
    let stage = Stage::new(Name::new("read").unwrap(), StageKind::Map);
    let mut spec = PipelineSpec::new(vec![stage]);
    spec.check(&pipeline).unwrap();
    queue.put_pipeline("p", spec).await.unwrap();
    let watcher = Watcher {
        watched: store.clone(),
        dir: dir.display().to_string(),
        pattern: None,
        queue,
        store,
        definition: Definition::of("p").unwrap(),
        items: Items::default(),
        interval: Duration::ZERO,
        settle: Duration::ZERO,
        window: Duration::from_secs(3_600),
        to: None,
    };
    for name in names {
        std::fs::write(dir.join(name), name).unwrap();
    }
    let mut memory = watcher.new_memory().unwrap();
    watcher.scan(&mut memory).await.unwrap();
    for file in memory.files.values_mut() {
        let new = watcher.new_run().await.unwrap();
        file.open = Some(watcher.start(&file.entry, new).await.unwrap().unwrap().run);
    }
    (watcher, memory)
}

/// Proves that the removal of a file cancels its run only if the run has not received the file.
#[tokio::test]
async fn a_run_that_has_its_file_continues_when_the_file_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let names = ["fed", "empty"];
    let (watcher, mut memory) = with_open_runs(dir.path(), &names).await;
    let [fed, empty] = names.map(|name| memory.files[name].open.clone().unwrap());
    watcher
        .feed(&fed, &memory.files["fed"].entry)
        .await
        .unwrap();
    for name in names {
        std::fs::remove_file(dir.path().join(name)).unwrap();
    }
    watcher.scan(&mut memory).await.unwrap();
    assert_eq!(fed.view().await.unwrap().state, RunState::Running);
    assert_eq!(empty.view().await.unwrap().state, RunState::Cancelled);
}

/// Proves that a watcher stops adding a file to a run that was cancelled, and starts no other run for it.
#[tokio::test]
async fn a_file_is_not_retried_after_its_run_is_cancelled() {
    let dir = tempfile::tempdir().unwrap();
    let (watcher, mut memory) = with_open_runs(dir.path(), &["a"]).await;
    memory.files["a"]
        .open
        .as_ref()
        .unwrap()
        .cancel()
        .await
        .unwrap();
    watcher.scan(&mut memory).await.unwrap();
    assert!(memory.files["a"].is_done);
    assert_eq!(watcher.queue.runs("p", 10).await.unwrap().len(), 1);
}

/// Proves that a watcher does not upload the target of a symbolic link that has replaced a file or its directory since the scan.
#[tokio::test]
async fn a_link_that_replaces_a_listed_file_is_not_followed() {
    for replaced in ["sub/a", "sub"] {
        let [dir, private, store] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let dir = dir.path();
        let private = private.path();
        std::fs::create_dir(dir.join("sub")).unwrap();
        std::fs::create_dir(private.join("sub")).unwrap();
        let (mut watcher, memory) = with_open_runs(dir, &["sub/a"]).await;
        watcher.store = Blobs::open(&format!("file://{}", store.path().display())).unwrap();
        watcher.queue = watcher.queue.clone().blobs(watcher.store.clone());
        // The target has the size and the modification time that were listed.
        std::fs::rename(dir.join(replaced), private.join(replaced)).unwrap();
        std::os::unix::fs::symlink(private.join(replaced), dir.join(replaced)).unwrap();
        let Version { open, entry, .. } = &memory.files["sub/a"];
        assert!(watcher.feed(open.as_ref().unwrap(), entry).await.is_err());
        assert_eq!(watcher.store.list("").try_next().await.unwrap(), None);
    }
}

/// Proves that the results of a file outlast a weekend, unless its pipeline has a retention of its own.
#[tokio::test]
async fn a_run_is_stored_for_a_month_unless_its_pipeline_sets_a_retention() {
    let dir = tempfile::tempdir().unwrap();
    let (watcher, _) = with_open_runs(dir.path(), &[]).await;
    let new = watcher.new_run().await.unwrap();
    assert_eq!(new.retention_ms, Some(30 * 86_400_000));
    let mut spec = watcher.queue.pipeline("p", None).await.unwrap().spec;
    spec.retention_ms = Some(60_000);
    watcher.queue.put_pipeline("p", spec).await.unwrap();
    assert_eq!(watcher.new_run().await.unwrap().retention_ms, None);
}
