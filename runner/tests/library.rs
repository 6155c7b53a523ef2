//! Proves the public API with real commands. A test cannot call `init`, so each runs in a process whose `PATH` decides whether
//! there is a supervisor. `examples/quickstart/tests/words.rs` has the tests of a program that supervises itself.
#![allow(clippy::unwrap_used, reason = "tests")]

use quorate_harness::built_program;
use quorate_runner::agent::{self, DisplayMode, JobExecutor};
use quorate_runner::{
    Destination, ErrorKind, EventKind, Events, PipelineRef, Prune, Reason, RunBuilder, Runner,
    Summary,
};
use quorate_work_queue::Queue;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::jobs::JobFilter;
use quorate_work_queue::workers::CancellationToken;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const IN_CHILD: &str = "QUORATE_TEST_IN_CHILD";

/// Copies its input, unless that says `bad`. While the input says `wait`, it runs until the file `go` exists.
const PIPELINE: &str = r#"
[[stages]]
name = "copy"
shell = """
if grep -q bad "$WORK_INPUT"; then echo 'this text is bad' >&2; exit 65; fi
if grep -q wait "$WORK_INPUT"; then touch "$HOME/waiting"; until [ -e "$HOME/go" ]; do sleep 0.05; done; fi
{ cat "$WORK_INPUT"; printf %s "${SUFFIX:-}"; } > "$WORK_OUTPUT_DIR/$WORK_INPUT_STEM.copy"
"""
"#;

/// Runs the test `name` again in a new project with the inputs `in/a` and `in/b`, and there awaits `body`.
fn in_project(name: &str, has_supervisor: bool, body: impl Future<Output = ()>) {
    if std::env::var_os(IN_CHILD).is_some() {
        let bounded =
            async { tokio::time::timeout(Duration::from_secs(120), Box::pin(body)).await };
        return tokio::runtime::Runtime::new()
            .unwrap()
            .block_on(bounded)
            .unwrap();
    }
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("in")).unwrap();
    for (name, text) in [("copy.toml", PIPELINE), ("in/a", "A"), ("in/b", "B")] {
        fs::write(dir.path().join(name), text).unwrap();
    }
    let mut path = String::new();
    if has_supervisor {
        let programs = built_program("quorate-exec").with_file_name("");
        path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    }
    let mut test = Command::new(std::env::current_exe().unwrap());
    test.args(["--exact", name]).current_dir(dir.path());
    test.env(IN_CHILD, "1").env("PATH", path);
    test.env("HOME", dir.path()).env_remove("XDG_CACHE_HOME");
    let output = test.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains("ok. 1 passed"), "{printed}");
}

fn copy(runner: &Runner) -> RunBuilder {
    runner.run("copy.toml").inputs("in/*").to("out")
}

async fn finish(run: RunBuilder) -> Summary {
    run.start().await.unwrap().finish().await.unwrap()
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap()
}

#[test]
fn without_a_supervisor_nothing_starts() {
    in_project("without_a_supervisor_nothing_starts", false, async {
        let runner = Runner::local("state").await.unwrap();
        let error = copy(&runner).start().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config);
        assert!(
            error
                .to_string()
                .contains("call quorate_runner::init() first in main"),
            "{error}"
        );
        assert_eq!(runner.queue().pipelines().await.unwrap().len(), 0);
    });
}

#[test]
fn a_dead_job_is_reported_and_the_other_results_are_written() {
    in_project(
        "a_dead_job_is_reported_and_the_other_results_are_written",
        true,
        async {
            fs::write("in/b", "bad").unwrap();
            let runner = Runner::local(".quorate").await.unwrap();
            let mut run = copy(&runner).start().await.unwrap();
            let mut warnings = Vec::new();
            while let Some(event) = run.next().await {
                if event.kind() == EventKind::Warning {
                    warnings.push(event.to_string());
                }
            }
            let error = run.finish().await.unwrap_err();
            assert_eq!(error.reason(), Some(Reason::DeadJobs));
            assert_eq!(error.hints()[0].command.last().unwrap(), "--local");
            assert_eq!(warnings.len(), 1, "{warnings:?}");
            for text in [&error.message(), &warnings[0]] {
                assert!(
                    text.contains("in/b of stage copy is dead")
                        && text.contains("this text is bad"),
                    "{text}"
                );
            }
            assert!(warnings[0].contains("\n  | this text is bad\nhint: `quorate jobs log"));
            assert_eq!(error.dead_jobs()[0].input, Some("in/b".into()));
            assert_eq!(read("out/a.copy"), "A");

            let run = copy(&runner).keep_going().start().await.unwrap();
            let id = run.id();
            let error = run.finish().await.unwrap_err();
            assert_eq!(error.reason(), Some(Reason::DeadJobs));
            assert_eq!(error.dead_jobs()[0].input, Some("in/b".into()));
            let run = runner.queue().open_run("copy", id).unwrap();
            assert!(run.view().await.unwrap().state.is_final());

            fs::write("in/b", "good").unwrap();
            let summary = finish(copy(&runner)).await;
            assert_eq!((summary.executed, summary.cached), (1, 1));
            assert_eq!(summary.files, ["out/a.copy", "out/b.copy"].map(Path::new));
            assert_eq!(read("out/b.copy"), "good");
        },
    );
}

#[test]
fn a_dropped_run_continues_and_later_runs_wait_for_it() {
    in_project(
        "a_dropped_run_continues_and_later_runs_wait_for_it",
        true,
        async {
            fs::write("in/b", "wait").unwrap();
            let runner = Runner::local("state").await.unwrap();
            let dropped = copy(&runner).start().await.unwrap();
            while !Path::new("waiting").exists() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            let id = dropped.id();
            drop(dropped);

            let continued = copy(&runner).start().await.unwrap();
            assert_eq!(continued.id(), id);
            // If this run started now, it would replace the unfinished one.
            let later = tokio::spawn(finish(copy(&runner).env("SUFFIX", "!").slots(1)));
            fs::write("go", "").unwrap();
            assert_eq!(continued.finish().await.unwrap().view.id, id);
            assert_eq!(later.await.unwrap().executed, 2);
            assert_eq!(read("out/a.copy"), "A!");
        },
    );
}

#[test]
fn a_secret_reaches_the_commands_and_is_in_no_key() {
    in_project(
        "a_secret_reaches_the_commands_and_is_in_no_key",
        true,
        async {
            let runner = Runner::local("state").await.unwrap();
            let first = copy(&runner).secret("SUFFIX", "hunter2");
            assert!(!format!("{first:?}").contains("hunter2"));
            assert_eq!(finish(first).await.executed, 2);
            let second = finish(copy(&runner).secret("SUFFIX", "other")).await;
            assert_eq!(second.executed, 0);
            assert_eq!(read("out/a.copy"), "Ahunter2");
        },
    );
}

#[test]
fn a_state_has_one_runner_until_its_queue_is_shut_down() {
    in_project(
        "a_state_has_one_runner_until_its_queue_is_shut_down",
        true,
        async {
            let first = Runner::local("state").await.unwrap();
            let job = first.queue().enqueue("own", &1).await.unwrap();
            first.queue().cancel(job).await.unwrap();
            finish(copy(&first)).await;
            first
                .queue()
                .get(job)
                .await
                .expect("a run keeps the queues of the program");
            let error = Runner::local("state").await.unwrap_err();
            assert_eq!(
                (error.kind(), error.reason()),
                (ErrorKind::Temporary, Some(Reason::InUse))
            );

            first.queue().shutdown().await;
            let second = Runner::local("state").await.unwrap();
            // The files of the state and the results match the pattern, but are no inputs.
            fs::rename("copy.toml", ".copy.toml").unwrap();
            fs::write(".copy.toml", format!("name = 'copy'\n{PIPELINE}")).unwrap();
            let summary = finish(second.run(".copy.toml").inputs("**/*").to("other")).await;
            assert_eq!(
                summary.view.items, 4,
                "in/a, in/b, and the two results in out/"
            );
        },
    );
}

#[tokio::test]
async fn a_directory_with_other_files_does_not_become_a_state() {
    let project = tempfile::tempdir().unwrap();
    for dir in ["log", "work/agent-notes"] {
        fs::create_dir_all(project.path().join(dir)).unwrap();
    }
    let error = Runner::local(project.path()).await.unwrap_err();
    assert!(error.to_string().contains("has other files"), "{error}");
    assert!(project.path().join("work/agent-notes").exists());
    Runner::local(project.path().join("log")).await.unwrap();
}

#[test]
fn each_mistake_is_refused_before_a_run_starts() {
    in_project("each_mistake_is_refused_before_a_run_starts", true, async {
        let local = Runner::local("state").await.unwrap();
        let cluster = Runner::cluster(Queue::in_memory().await.unwrap());
        for (run, kind, advice) in [
            (
                local.run("copy.toml"),
                ErrorKind::Usage,
                "RunBuilder::inputs",
            ),
            (
                local.run("none.toml").inputs("in/a"),
                ErrorKind::Config,
                "none.toml",
            ),
            (
                copy(&local).inputs("*.mkv"),
                ErrorKind::Usage,
                "matches no file",
            ),
            (copy(&local).exclude("[ab]"), ErrorKind::Usage, "all inputs"),
            (copy(&local).param("crf", 28), ErrorKind::Usage, "crf"),
            (copy(&local).slots(0), ErrorKind::Usage, "from 1 to 1000"),
            (
                copy(&local).to("in/a"),
                ErrorKind::Config,
                "writable directory",
            ),
            (
                copy(&cluster).slots(1),
                ErrorKind::Usage,
                "only to a local runner",
            ),
            (copy(&local).secret("A", ""), ErrorKind::Config, "is empty"),
            (
                copy(&cluster).secret("A", "b"),
                ErrorKind::Usage,
                "only to a local runner",
            ),
            (copy(&cluster), ErrorKind::Config, "Queue::blobs"),
        ] {
            let error = run.start().await.unwrap_err();
            assert!(
                error.kind() == kind && error.to_string().contains(advice),
                "{error:?}"
            );
        }
        for runner in [local, cluster] {
            assert_eq!(runner.queue().pipelines().await.unwrap().len(), 0);
        }
    });
}

#[test]
fn a_run_that_opens_its_own_state_releases_it_and_a_dry_run_creates_none() {
    let name = "a_run_that_opens_its_own_state_releases_it_and_a_dry_run_creates_none";
    in_project(name, true, async {
        let events = Events::ignored();
        let copy = || {
            RunBuilder::local("state", "copy.toml")
                .inputs("in/*")
                .to("out")
        };
        assert_eq!(copy().dry_run(&events).await.unwrap().stages[0].run, 2);
        copy().param("crf", 28).start().await.unwrap_err();
        copy().submit(&events).await.unwrap_err();
        assert!(!Path::new("state").exists());

        assert_eq!(finish(copy()).await.executed, 2);
        assert_eq!(finish(copy().from("copy")).await.executed, 2);
        fs::remove_file("in/b").unwrap();
        let dry = copy().prune(Prune::Checked).dry_run(&events).await.unwrap();
        assert_eq!(dry.stages[0].cached, 1);
        assert_eq!(dry.removals.removed, [Path::new("out/b.copy")]);

        let run = finish(copy()).await.view.id;
        let runner = Runner::local("state").await.unwrap();
        let to = Destination {
            dir: "other".into(),
            prune: Prune::No,
        };
        runner
            .copy_results("copy.toml", run, &to, &events)
            .await
            .unwrap();
        assert_eq!(read("other/a.copy"), "A");
    });
}

#[tokio::test]
async fn a_stored_pipeline_is_submitted_by_its_name() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("copy.toml");
    fs::write(&file, PIPELINE).unwrap();
    let runner = Runner::cluster(Queue::in_memory().await.unwrap());
    let events = Events::ignored();
    assert_eq!(runner.apply(&file, &events).await.unwrap().version, 1);

    let request = runner.run(PipelineRef::Stored("copy".into())).inputs("7");
    let request = request
        .key("monday")
        .template("number {item}")
        .label("n", "{item}");
    let view = request.submit(&events).await.unwrap();
    assert_eq!(
        (view.key.as_deref(), view.items, view.open),
        (Some("monday"), 1, false)
    );
    let jobs = runner
        .queue()
        .jobs("copy--copy", JobFilter::default(), 1)
        .await
        .unwrap();
    assert_eq!(&jobs[0].job.payload[..], b"number 7");
    assert_eq!(jobs[0].job.labels, [("n".into(), "7".into())]);
}

#[test]
fn a_cluster_runs_the_same_call_and_says_which_stage_lacks_workers() {
    in_project(
        "a_cluster_runs_the_same_call_and_says_which_stage_lacks_workers",
        true,
        async {
            let url = format!("file://{}", std::path::absolute("blobs").unwrap().display());
            let queue = Queue::in_memory().await.unwrap();
            let runner = Runner::cluster(queue.clone().blobs(Blobs::open(&url).unwrap()));
            let mut run = copy(&runner).start().await.unwrap();
            while !run
                .next()
                .await
                .unwrap()
                .message()
                .starts_with("stage copy waits: no worker")
            {}

            let id = run.id();
            drop(run);
            let continued = copy(&runner).start().await.unwrap();
            assert_eq!(continued.id(), id);

            let (name, spec) = quorate_runner::definition::read(Path::new("copy.toml")).unwrap();
            let mut config = agent::Config::new("copy", JobExecutor::Command(Vec::new()));
            config.blobs = Some(url);
            config.work_dir = std::path::absolute("work").unwrap();
            config.display = DisplayMode::Off;
            let stop = CancellationToken::new();
            let worker = agent::run_stages(
                &queue,
                (&name, &spec, Path::new("")),
                &[],
                config,
                stop.clone(),
            );
            let client = async {
                let _stop = stop.drop_guard_ref();
                // A second run checks the results of a continued one.
                let summary = continued.finish().await.unwrap();
                assert_ne!(summary.view.id, id);
                assert_eq!((summary.executed, summary.cached), (2, 0));
                assert_eq!(finish(copy(&runner)).await.cached, 2);
            };
            let (worked, ()) = tokio::join!(Box::pin(worker), client);
            worked.unwrap();
            assert_eq!([read("out/a.copy"), read("out/b.copy")], ["A", "B"]);
        },
    );
}
