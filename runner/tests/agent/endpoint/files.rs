//! Proves that an endpoint with a shared work directory has all that a command has, also as a stage.

use super::{bench_for, serve, until};
use crate::project::Project;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use percent_encoding::percent_decode_str;
use quorate_runner::agent;
use quorate_work_queue::Queue;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::machine::Settlement;
use quorate_work_queue::pipelines::NewRun;
use serde_json::{Value, json};
use std::fs::{read_to_string, write};
use std::path::PathBuf;

fn path(headers: &HeaderMap, name: &str) -> PathBuf {
    let value = percent_decode_str(headers[name].to_str().unwrap());
    PathBuf::from(&*value.decode_utf8().unwrap())
}

#[tokio::test]
async fn progress_and_checkpoints_are_reported_during_a_request_and_survive_its_failure() {
    let (allow_end, may_end) = tokio::sync::watch::channel(false);
    let url = serve(move |headers: HeaderMap| {
        let mut may_end = may_end.clone();
        async move {
            let checkpoint = path(&headers, "work-checkpoint-dir").join("step");
            if let Ok(step) = read_to_string(&checkpoint) {
                return (StatusCode::OK, step);
            }
            write(path(&headers, "work-progress-file"), "3/10 files\n").unwrap();
            write(&checkpoint, "1").unwrap();
            may_end.wait_for(|may_end| *may_end).await.unwrap();
            write(&checkpoint, "22").unwrap();
            (StatusCode::INTERNAL_SERVER_ERROR, String::new())
        }
    });
    let mut bench = bench_for(url.await);
    bench.config.endpoint.has_files = true;
    let worker = bench.start();
    let id = bench.fake.push("");
    until(|| {
        bench
            .fake
            .lock()
            .progress
            .iter()
            .any(|(_, progress)| progress.unit.as_ref() == "files")
    })
    .await;
    until(|| bench.fake.lock().checkpoints.len() == 1).await;
    allow_end.send_replace(true);
    assert!(crate::failure(bench.fake.outcome(id).await).retry);
    until(|| bench.fake.lock().settled.len() == 2).await;
    let Settlement::Complete(done) = bench.fake.lock().settled[1].1.clone() else {
        panic!("the second attempt has failed");
    };
    assert_eq!((&done.result[..], done.result_is_json), (&b"22"[..], true));
    bench.finish(worker).await;
}

#[tokio::test]
async fn the_join_of_a_batch_has_the_results_and_files_of_its_jobs() {
    let url = serve(async |headers: HeaderMap, payload: String| {
        if !headers.contains_key("work-manifest-file") {
            write(path(&headers, "work-output-dir").join("part"), &payload).unwrap();
            return json!({ "index": path(&headers, "work-batch-index") }).to_string();
        }
        let mut found = Vec::new();
        for line in read_to_string(path(&headers, "work-manifest-file"))
            .unwrap()
            .lines()
        {
            let line: Value = serde_json::from_str(line).unwrap();
            let part = read_to_string(line["outputs"][0]["path"].as_str().unwrap()).unwrap();
            found.push(json!([line["result"]["index"], part]));
        }
        write(
            path(&headers, "work-output-dir").join("result.json"),
            json!(found).to_string(),
        )
        .unwrap();
        "result.json replaces this body".to_owned()
    });
    let mut bench = bench_for(url.await);
    bench.config.endpoint.has_files = true;
    let blobs = Blobs::open(bench.config.blobs.as_ref().unwrap()).unwrap();
    let queue = Queue::in_memory().await.unwrap().blobs(blobs);
    let batch = queue.batch("q").join("q", &0).create().await.unwrap();
    batch.add_many(0, &[7, 8]).await.unwrap();
    batch.seal(2).await.unwrap();
    let (handle, config, stop) = (queue.clone(), bench.config.clone(), bench.stop.clone());
    let worker = tokio::spawn(async move { agent::run(&handle, config, stop).await });
    let join = batch.wait().await.unwrap().join.unwrap();
    let found: Value = queue.wait(join).await.unwrap();
    assert_eq!(found, json!([["0", "7"], ["1", "8"]]));
    bench.finish(worker).await;
}

#[tokio::test]
async fn a_directory_that_is_not_shared_is_named_and_slows_the_worker_down() {
    let url = serve(async |headers: HeaderMap| {
        let dir = path(&headers, "work-input-dir");
        let error = format!(
            "Error: ENOENT: no such file or directory, scandir {}",
            dir.display()
        );
        (StatusCode::INTERNAL_SERVER_ERROR, error)
    });
    let mut bench = bench_for(url.await);
    bench.config.endpoint.has_files = true;
    let worker = bench.start();
    let error = crate::failure(bench.fake.outcome(bench.fake.push("")).await).error;
    assert!(
        error.contains("work at the same path, and runs as user"),
        "{error}"
    );
    until(|| bench.fake.lock().settled.len() >= 10).await;
    tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    assert!(bench.finish(worker).await.failed < 16);
}

/// The stages of the pipeline below, by their paths.
async fn stage(uri: Uri, headers: HeaderMap, body: String) -> Response {
    if !headers.contains_key("work-input-dir") {
        return ().into_response();
    }
    let output = path(&headers, "work-output-dir");
    match uri.path() {
        "/split" => {
            for word in read_to_string(path(&headers, "work-input"))
                .unwrap()
                .split(' ')
            {
                write(output.join("items").join(word), word).unwrap();
            }
            ().into_response()
        }
        "/keep" => (path(&headers, "work-input-stem").as_os_str() != "no")
            .to_string()
            .into_response(),
        "/upper" => {
            let text = read_to_string(path(&headers, "work-input")).unwrap();
            write(output.join("upper"), text.to_uppercase()).unwrap();
            ().into_response()
        }
        _ => {
            let files = std::fs::read_dir(path(&headers, "work-input-dir")).unwrap();
            let mut texts: Vec<_> = files
                .map(|file| read_to_string(file.unwrap().path()).unwrap())
                .collect();
            texts.sort();
            let lines = format!("{}\n{}\n", json!(texts), body.lines().count());
            ([("content-type", "application/x-ndjson")], lines).into_response()
        }
    }
}

#[tokio::test]
async fn stages_have_files_and_the_option_is_part_of_their_keys() {
    let url = serve(stage).await;
    let file = format!(
        r#"stages = [
            {{ name = "split", cache = true, http = "{url}split", emits = true }},
            {{ name = "keep", cache = true, from = ["split"], kind = "filter", http = "{url}keep" }},
            {{ name = "upper", cache = true, from = ["keep"], http = "{url}upper" }},
            {{ name = "join", cache = true, from = ["upper"], kind = "join", http = "{url}join", emits = true }},
        ]"#
    );
    let mut project = Project::new().await;
    let new = NewRun::new(vec![project.input("Müller 1%.txt", "a no ü").await]);
    assert!(
        project
            .run("p", &file, new.clone())
            .await
            .results
            .is_empty()
    );
    project.bench.config.endpoint.has_files = true;
    for cached in [[0, 0, 0, 0], [1, 3, 2, 1]] {
        let ran = project.run("p", &file, new.clone()).await;
        assert_eq!(ran.results, [r#"["A","Ü"]"#, "2"]);
        assert_eq!(ran.cached, cached);
        assert_eq!(ran.forecast[0].cached, cached[0]);
    }
}

/// Proves that the stages after an endpoint read its JSON without a type as JSON.
#[tokio::test]
async fn json_without_its_type_is_json_for_the_next_stage() {
    let url = serve(
        async |uri: Uri, headers: HeaderMap, body: String| match uri.path() {
            "/first" => "{\n \"n\": 41\n}\n".to_owned(),
            "/next" => json!(headers["content-type"].to_str().unwrap()).to_string(),
            _ => body,
        },
    )
    .await;
    let project = Project::new().await;
    let mut results = Vec::new();
    for (kind, route) in [("map", "next"), ("join", "join")] {
        let file = format!(
            r#"stages = [{{ name = "a", http = "{url}first" }}, {{ name = "b", from = ["a"], kind = "{kind}", http = "{url}{route}" }}]"#
        );
        let new = NewRun::new(vec![project.queue.item(&1).await.unwrap()]);
        let ran = project.run(route, &file, new).await;
        results.push(serde_json::from_str::<Value>(&ran.results[0]).unwrap());
    }
    assert_eq!(results[0], "application/json");
    assert_eq!(results[1]["payload"], json!({"n": 41}));
    assert_eq!(results[1].get("payload_base64"), None);
}
