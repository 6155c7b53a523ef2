//! Proves that pipelines work through the Rust library, with an embedded replica and with a remote one.

use crate::library::both;
use futures::TryStreamExt as _;
use quorate_work_queue::errors::Code;
use quorate_work_queue::files::{BlobSettings, Blobs};
use quorate_work_queue::pipelines::{Item, NewRun, PipelineSpec, Run, RunState};
use quorate_work_queue::queues::Settings;
use quorate_work_queue::workers::WorkerHandle;
use quorate_work_queue::{Context, Dead, Emitter, Error, Job, Pipeline, Queue, Worker};
use std::time::Duration;

const WORDS: &str = r#"
[[stages]]
name = "split"

[[stages]]
name = "long"
kind = "filter"
from = ["split"]
label = "long"

[[stages]]
name = "upper"
from = ["long"]
job = { max_attempts = 1 }

[[stages]]
name = "concat"
kind = "reduce"
from = ["upper"]
group = 3
"#;

fn spec() -> PipelineSpec {
    PipelineSpec::from_toml(WORDS).unwrap()
}

async fn items(queue: &Queue, texts: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<Item> {
    let mut items = Vec::new();
    for text in texts {
        items.push(queue.item(text.as_ref()).await.unwrap());
    }
    items
}

async fn results(queue: &Queue, run: &Run) -> Vec<String> {
    let results = run.results();
    let texts = results.and_then(|result| queue.decode_item(result.item));
    texts.try_collect().await.unwrap()
}

/// Starts the workers of `WORDS`. The word "bad" fails in its first attempt.
fn workers(queue: &Queue) -> [WorkerHandle; 3] {
    let (for_split, for_concat) = (queue.clone(), queue.clone());
    let split = move |job: Job<String>, context: Context| {
        let queue = for_split.clone();
        async move {
            let mut words = items(&queue, job.payload.split(' ')).await;
            for word in words.iter_mut().filter(|word| word.payload.len() > 4) {
                word.labels.push(("long".into(), "".into()));
            }
            context.emit(0, words).await
        }
    };
    let upper = |job: Job<String>, _: Context| async move {
        match &*job.payload {
            "bad" if job.attempt == 1 => Err(Dead::new("bad")),
            word => Ok(word.to_uppercase()),
        }
    };
    let concat = move |job: Job<()>, _: Context| {
        let queue = for_concat.clone();
        async move {
            let items = queue.job_items(job.id);
            let texts = items.and_then(|it| queue.decode_item::<String>(it.item));
            Ok::<_, Error>(texts.try_collect::<Vec<_>>().await?.join(" "))
        }
    };
    [
        Worker::new(queue, "words--split").spawn(split).unwrap(),
        Worker::new(queue, "words--upper").spawn(upper).unwrap(),
        Worker::new(queue, "words--concat").spawn(concat).unwrap(),
    ]
}

#[tokio::test]
async fn a_run_is_held_by_a_dead_job_and_then_combines_all_items_in_order() {
    let texts = both(async |queue| {
        queue.put_pipeline("words", spec()).await.unwrap();
        let _workers = workers(&queue);
        let lines = ["one two is three", "a bad word", "and the last line"];
        let new = NewRun::new(items(&queue, lines).await);
        let run = queue.start_run("words", new).await.unwrap();
        let mut view = run.view().await.unwrap();
        while view.state != RunState::Held {
            view = run.next_change(&view, Duration::MAX).await.unwrap();
        }
        let dead = queue.get(view.stages[2].dead_jobs[0]).await.unwrap();
        assert_eq!(dead.stage.unwrap().path, [1, 1]);
        let refused = queue.delete_pipeline("words").await.unwrap_err();
        assert_eq!(refused.code, Code::NotEmpty);

        run.retry().await.unwrap();
        let view = run.wait().await.unwrap();
        let counts = view.stages.iter();
        let counts = Vec::from_iter(counts.map(|it| (it.items_in, it.items_out, it.dropped)));
        assert_eq!(counts, [(3, 11, 0), (11, 9, 2), (9, 9, 0), (9, 1, 0)]);
        queue.delete_pipeline("words").await.unwrap();
        assert_eq!(queue.pipelines().await.unwrap(), []);
        assert_eq!(queue.runs("words", 10).await.unwrap().len(), 1);
        results(&queue, &run).await
    });
    assert_eq!(texts.await, ["ONE TWO THREE BAD WORD AND THE LAST LINE"]);
}

#[tokio::test]
async fn a_dead_job_holds_only_the_join_of_its_own_input() {
    let pipeline = Pipeline::builder::<String>("lines")
        .flat_map("split", |line, mut words: Emitter<String>| async move {
            words
                .emit_all(line.split_whitespace().map(str::to_owned))
                .await
        })
        .map("upper", |word, context| async move {
            match &*word {
                "bad" if context.job().attempt == 1 => Err(Dead::new("bad")),
                word => Ok(word.to_uppercase()),
            }
        })
        .join_by_input("concat", |words, _| async move {
            Ok::<_, Error>(Vec::from_iter(words.into_iter().map(|it| it.payload)).join(" "))
        })
        .build()
        .unwrap();
    let texts = both(async |queue| {
        pipeline.apply(&queue).await.unwrap();
        let _workers = pipeline.spawn(&queue, 4).unwrap();
        let lines = ["a bad word", "", "the last line"].map(str::to_owned);
        let run = pipeline.start(&queue, None, lines).await.unwrap();
        let mut view = run.view().await.unwrap();
        while view.stages[1].dead_jobs.is_empty() || view.stages[2].items_out == 0 {
            view = run.next_change(&view, Duration::MAX).await.unwrap();
        }
        assert_eq!(results(&queue, &run).await, ["THE LAST LINE"]);
        run.retry().await.unwrap();
        assert_eq!(run.wait().await.unwrap().state, RunState::Completed);
        results(&queue, &run).await
    });
    assert_eq!(texts.await, ["A BAD WORD", "THE LAST LINE"]);
}

#[tokio::test]
async fn an_input_of_several_requests_continues_where_it_stopped() {
    both(async |queue| {
        let spec = PipelineSpec::from_yaml("stages: [{name: copy, kind: copier}]").unwrap();
        queue.put_pipeline("p", spec).await.unwrap();
        let texts = Vec::from_iter((0..2_500).map(|number| number.to_string()));
        let mut whole = NewRun::new(items(&queue, &texts).await);
        whole.key = Some("k".into());
        let mut part = whole.clone();
        part.fingerprint = Some(Item::fingerprint(&part.items));
        part.items.truncate(700);
        part.open = true;
        let first = queue.start_run("p", part).await.unwrap();
        assert_eq!(first.view().await.unwrap().state, RunState::Open);

        let mut other = whole.clone();
        other.items.pop();
        let refused = queue.start_run("p", other).await.unwrap_err();
        assert_eq!(refused.code, Code::IdempotencyMismatch);
        for _ in 0..2 {
            let run = queue.start_run("p", whole.clone()).await.unwrap();
            assert_eq!((run.id(), run.is_existing()), (first.id(), true));
            assert_eq!(run.view().await.unwrap().state, RunState::Completed);
        }
        assert_eq!(results(&queue, &first).await, texts);
    })
    .await;
}

#[tokio::test]
async fn an_input_that_exceeds_its_queue_waits_for_room() {
    both(async |queue| {
        let spec = PipelineSpec::from_yaml("stages: [{name: a, queue: q}]").unwrap();
        queue.put_pipeline("p", spec).await.unwrap();
        let mut settings = Settings::default();
        settings.max_jobs = 2;
        queue.configure("q", settings).await.unwrap();
        let _worker = crate::library::double(&queue);
        let new = NewRun::new(items(&queue, ["a", "b", "c"]).await);
        let run = queue.start_run("p", new).await.unwrap();
        assert_eq!(run.wait().await.unwrap().state, RunState::Completed);
        assert_eq!(results(&queue, &run).await, ["aa", "bb", "cc"]);

        let mut invalid = items(&queue, ["a", "b"]).await;
        invalid[1].payload = vec![0; 513 << 10].into();
        let error = queue
            .start_run("p", NewRun::new(invalid))
            .await
            .unwrap_err();
        assert_eq!(error.code, Code::TooLarge);
        assert_eq!(queue.runs("p", 10).await.unwrap().len(), 1);
        let dead = NewRun::new(items(&queue, ["", "", "c"]).await);
        let error = queue.start_run("p", dead).await.unwrap_err();
        assert!(
            error.code == Code::OverQuota && error.detail.contains("lacks a part"),
            "{error}"
        );
    })
    .await;
}

#[tokio::test]
async fn a_large_result_is_the_payload_of_the_next_stage() {
    both(async |queue| {
        let dir = tempfile::tempdir().unwrap();
        let queue = queue.blobs(Blobs::open(&format!("file://{}", dir.path().display())).unwrap());
        let spec = "stages: [{name: a, queue: q}, {name: b, queue: q, from: [a]}]";
        queue
            .put_pipeline("p", PipelineSpec::from_yaml(spec).unwrap())
            .await
            .unwrap();
        let _worker = crate::library::double(&queue);
        let text = "x".repeat(100_000);
        let run = queue
            .start_run("p", NewRun::new(items(&queue, [&text]).await))
            .await
            .unwrap();
        assert_eq!(run.wait().await.unwrap().state, RunState::Completed);
        assert!(results(&queue, &run).await == [text.repeat(4)]);
    })
    .await;
}

#[tokio::test]
async fn an_uploaded_file_is_not_the_payload_of_its_item() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = Blobs::open(&format!("file://{}", dir.path().display())).unwrap();
    let queue = Queue::in_memory().await.unwrap().blobs(blobs);
    for name in ["payload.json", "result.json"] {
        let path = dir.path().join(name);
        std::fs::write(&path, "7").unwrap();
        let mut item = Item::default();
        item.inputs.push(queue.upload(&path).await.unwrap());
        let payload = queue.decode_item::<Option<u32>>(item).await.unwrap();
        assert_eq!(payload, None, "{name}");
    }
}

/// Proves that continuing a run fails if the cleanup has deleted a file of the input that the run still lacks.
#[tokio::test]
async fn a_run_is_not_continued_with_a_deleted_file() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = Blobs::open(&format!("file://{}", dir.path().display())).unwrap();
    let queue = Queue::in_memory().await.unwrap().blobs(blobs);
    let spec = PipelineSpec::from_yaml("stages: [{name: copy, kind: copier}]").unwrap();
    queue.put_pipeline("p", spec).await.unwrap();
    let path = dir.path().join("file");
    std::fs::write(&path, "7").unwrap();
    // The file is in the second request.
    let mut whole = NewRun::new(vec![Item::default(); 1_001]);
    let file = queue.upload(&path).await.unwrap();
    whole.items[1_000].inputs.push(file);
    (whole.key, whole.fingerprint) = (Some("k".into()), Some(1));
    let mut part = whole.clone();
    part.items.truncate(1_000);
    part.open = true;
    queue.start_run("p", part).await.unwrap();

    let mut settings = BlobSettings::default();
    settings.keep_ms = 0;
    queue.configure_blobs(settings).await.unwrap();
    assert_eq!(queue.collect_blobs(false).await.unwrap().deleted_files, 1);
    let error = queue.start_run("p", whole).await.unwrap_err();
    assert!(
        error.code == Code::NotFound && error.detail.contains("lacks a part"),
        "{error}"
    );
}
