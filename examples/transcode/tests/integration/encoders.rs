//! Proves that a film gets to the workers that can encode it, and that the command says so if there are none.

use crate::programs::{search_path, tools};
use clap::{Args as _, FromArgMatches as _};
use quorate_core::node::Config as NodeConfig;
use quorate_runner::agent::{self, DisplayMode, Helper, JobExecutor, supervisor};
use quorate_work_queue::Queue;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::node::QueueNode;
use quorate_work_queue::queues::Settings as QueueSettings;
use std::ffi::OsString;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use transcode::film::verify;
use transcode::report::Account;
use transcode::run::{self, Options};

const BINARY: &str = env!("CARGO_BIN_EXE_transcode");
const QUEUE: &str = "transcode";

fn make_film(dir: &Path) {
    let mut command = tools().ffmpeg();
    command.args(["-f", "lavfi", "-i", "testsrc2=s=96x64:d=0.2"]);
    let status = command.arg(dir.join("film.mp4")).status();
    assert!(status.unwrap().success());
}

/// Transcodes a film in `dir` with these options. There is one worker for each command line of `transcode` in `workers`.
async fn transcode(dir: &Path, workers: &[&str], options: &str) -> anyhow::Result<Account> {
    make_film(dir);
    let node = QueueNode::start(NodeConfig::in_memory()).await.unwrap();
    let queue = Queue::from_service(Arc::new(node));
    let mut settings = QueueSettings::default();
    settings.backoff.initial_ms = 200;
    queue.configure(QUEUE, settings).await.unwrap();
    let blobs = format!("file://{}/blobs", dir.display());
    let stop = CancellationToken::new();
    for (number, arguments) in workers.iter().enumerate() {
        let path = format!("PATH={}", search_path());
        let words = ["env", &path, BINARY]
            .into_iter()
            .chain(arguments.split(' '));
        let command = JobExecutor::Command(words.map(OsString::from).collect());
        let mut config = agent::Config::new(QUEUE, command);
        config.worker = format!("worker-{number}");
        config.work_dir = dir.join("work");
        config.blobs = Some(blobs.clone());
        config.display = DisplayMode::Off;
        config.helper = Some(Helper {
            program: BINARY.into(),
            args: vec![supervisor::SUBCOMMAND.into()],
        });
        let queue = queue.clone();
        let stop = stop.clone();
        tokio::spawn(async move { agent::run(&queue, config, stop).await });
    }
    let _stop = stop.drop_guard();
    let arguments = format!("run DIR/film.mp4 -o DIR/out.mp4 --no-compare --patience 60 {options}");
    let arguments = arguments.replace("DIR", dir.to_str().unwrap());
    let command = Options::augment_args(clap::Command::new("run"));
    let matches = command.get_matches_from(arguments.split(' '));
    let options = Options::from_arg_matches(&matches).unwrap();
    run::transcode(&tools(), &options, &queue, &Blobs::open(&blobs).unwrap()).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ffmpeg"]
async fn an_option_that_names_a_file_needs_a_worker_that_allows_it() {
    let dir = tempfile::tempdir().unwrap();
    let options = "--encoder-option x264-params=dump-yuv=DIR/dump";
    let error = transcode(dir.path(), &["item", "item"], options)
        .await
        .err();
    let error = error.unwrap().to_string();
    assert!(
        error.starts_with("no worker can encode the film (worker-0 and 1 more"),
        "{error}"
    );
    assert!(
        error.contains("--allow-encoder-option x264-params"),
        "{error}"
    );
    assert!(!dir.path().join("dump").exists());

    let dir = tempfile::tempdir().unwrap();
    let workers = ["item", "item", "item --allow-encoder-option x264-params"];
    let account = transcode(dir.path(), &workers, options).await.unwrap();
    assert!(verify::all_passed(&account.checks));
    assert!(dir.path().join("dump").exists());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ffmpeg"]
async fn the_command_says_that_no_worker_has_the_encoder() {
    let dir = tempfile::tempdir().unwrap();
    let options = "--encoder h264_absent --encoder-option b=1M";
    let error = transcode(dir.path(), &["item"], options).await.err();
    let error = error.unwrap().to_string();
    assert!(
        error.contains("worker-0: its ffmpeg lacks the encoder h264_absent"),
        "{error}"
    );
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_local_command_refuses_an_unusable_choice_before_any_work() {
    let dir = tempfile::tempdir().unwrap();
    make_film(dir.path());
    for (options, code, reason) in [
        // This also shows that the encoder implies the codec.
        (
            "--encoder hevc_absent --ladder 64p:1M",
            69,
            "lacks the encoder",
        ),
        ("--encoder hevc_qsv --codec h264", 65, "writes HEVC"),
        ("--encoder hevc_vaapi", 2, "on a GPU"),
        ("--encoder-option tune=none", 69, "cannot open the encoder"),
        ("--encoder-option x264-params=typo=1", 69, "would ignore"),
        ("--encoder-option cpu-used=1", 69, "no option cpu-used"),
        (
            "--codec h265 --encoder-option ctu=16",
            69,
            "x265-params=ctu=16",
        ),
        ("--audio copy", 65, "--audio-codec copy"),
    ] {
        let mut command = Command::new(BINARY);
        command.current_dir(dir.path()).env("PATH", search_path());
        command.args(["run", "film.mp4", "--local"]);
        let output = command.args(options.split(' ')).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{options}: {said}");
        assert!(said.contains(reason), "{options}: {said}");
        assert_eq!(dir.path().read_dir().unwrap().count(), 1, "{options}");
    }
}
