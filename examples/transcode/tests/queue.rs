//! Transcodes a film with a replica in this process, worker agents that run `transcode item`, and the
//! client. Does nothing without ffmpeg.

#![allow(clippy::unwrap_used, clippy::print_stderr, reason = "a test")]

use clap::{Args as _, FromArgMatches as _};
use quorate_core::node::Config as NodeConfig;
use quorate_core::runtime::settings::{ClientFlags, FlagValues};
use quorate_core::runtime::{self, ContainerSpec, Pattern, Shutdown};
use quorate_core::tls::certs::CertificateAuthority;
use quorate_work_queue::agent::{self, DisplayMode, Helper, JobExecutor, supervisor};
use quorate_work_queue::node::QueueNode;
use quorate_work_queue::{Blobs, Queue};
use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use transcode::demo::Verdict;
use transcode::ffmpeg::Tools;
use transcode::film::settings::Settings;
use transcode::film::test_film;
use transcode::job::{history, prepared};
use transcode::run::{self, Options, Outcome};

const BINARY: &str = env!("CARGO_BIN_EXE_transcode");
const QUEUE: &str = "films";

/// A queue with two workers, and a film of three chunks.
struct Place {
    tools: Tools,
    queue: Queue,
    dir: tempfile::TempDir,
    workers: CancellationToken,
}

impl Drop for Place {
    fn drop(&mut self) {
        self.workers.cancel();
    }
}

impl Place {
    async fn new() -> Option<Self> {
        let tools = Tools::find();
        if let Err(reason) = &tools {
            eprintln!("skipped: {reason}");
        }
        let tools = tools.ok()?;
        let dir = tempfile::tempdir().unwrap();
        test_film::make(&tools, 3, &dir.path().join("film.mp4")).unwrap();
        let node = QueueNode::start(NodeConfig::in_memory()).await.unwrap();
        let queue = Queue::from_service(Arc::new(node));
        let workers = CancellationToken::new();
        for number in 1..=2 {
            tokio::spawn(work(
                queue.clone(),
                dir.path().to_owned(),
                number,
                workers.clone(),
            ));
        }
        Some(Self {
            tools,
            queue,
            dir,
            workers,
        })
    }

    fn options(&self) -> Options {
        Options {
            film: Some(self.dir.path().join("film.mp4")),
            output: Some(self.dir.path().join("out.mp4")),
            queue: QUEUE.to_owned(),
            again: false,
            accept_damage: false,
            no_compare: true,
            patience: 300,
            settings: Settings {
                preset: "ultrafast".to_owned(),
                ..Settings::default()
            },
            client: ClientFlags {
                values: FlagValues::new(),
            },
        }
    }

    async fn transcode(&self, options: &Options) -> anyhow::Result<Outcome> {
        let store = Blobs::open(&blobs(self.dir.path()))?;
        run::transcode(&self.tools, options, &self.queue, &store).await
    }
}

fn blobs(dir: &Path) -> String {
    format!("file://{}", dir.join("blobs").display())
}

async fn work(queue: Queue, dir: std::path::PathBuf, number: u32, stop: CancellationToken) {
    let command = [BINARY, "item"].map(OsString::from).to_vec();
    let mut config = agent::Config::new(QUEUE, JobExecutor::Command(command));
    config.worker = format!("worker-{number}");
    config.work_dir = dir.join("work");
    config.blobs = Some(blobs(&dir));
    config.progress_total = Some("/frames".to_owned());
    config.display = DisplayMode::Off;
    config.helper = Some(Helper {
        program: BINARY.into(),
        args: vec![supervisor::SUBCOMMAND.into()],
    });
    agent::run(&queue, config, stop).await.unwrap();
}

/// Proves that the options of `transcode run` reach a queue that requires TLS and a token. This needs no ffmpeg.
#[tokio::test]
async fn the_client_uses_tls_and_a_token() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).display().to_string()
    };
    let authority = CertificateAuthority::create(&"c".parse().unwrap()).unwrap();
    let api = authority.server(&["127.0.0.1".to_owned()], 1).unwrap();
    let token = file("token", &"t".repeat(64));
    let variables = [
        ("QUORATE_TLS_CERT", &*file("cert", &api.cert)),
        ("QUORATE_TLS_KEY", &*file("key", &api.key)),
        ("QUORATE_TOKEN_FILE", &*token),
    ];
    let settings = runtime::Settings::load_from(Pattern::WorkQueue, &FlagValues::new(), &variables);
    let [api, ops] = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let args = [
        format!("--servers=https://{}", api.local_addr().unwrap()),
        format!("--servers-ca={}", file("ca", &authority.issued().cert)),
        format!("--servers-token-file={token}"),
        format!("--blobs={}", blobs(dir.path())),
    ];
    let spec = ContainerSpec {
        api: Some(api),
        ops: Some(ops),
        ..ContainerSpec::new(Pattern::WorkQueue, "dev", "0")
    };
    let start = quorate_work_queue::server::dev_replica;
    tokio::spawn(runtime::run(
        spec,
        settings.unwrap(),
        Shutdown::manual(),
        start,
    ));

    let command = Options::augment_args(clap::Command::new("run").no_binary_name(true));
    let options = Options::from_arg_matches(&command.try_get_matches_from(args).unwrap());
    let (queue, _) = options.unwrap().connect().unwrap();
    queue.enqueue(QUEUE, &()).await.unwrap();
}

/// Proves that the film is complete, that a second start continues the same batch and repeats no job, and that
/// `--again` creates a new batch.
#[tokio::test(flavor = "multi_thread")]
async fn a_second_start_attaches_and_repeats_nothing() {
    let Some(place) = Place::new().await else {
        return;
    };
    let first = place.transcode(&place.options()).await.unwrap();
    assert_eq!(first.verdict, Verdict::Passed);
    assert_eq!(first.submitted.attached, None);
    assert_eq!(first.jobs.len(), 5, "three chunks, the sound, the join");
    std::fs::remove_file(&first.film).unwrap();

    let second = place.transcode(&place.options()).await.unwrap();
    assert_eq!(second.verdict, Verdict::Passed);
    assert_eq!(second.submitted.id, first.submitted.id);
    assert_eq!(second.submitted.attached, Some(4));
    assert_eq!(second.jobs, first.jobs);
    assert!(second.jobs.iter().all(|job| history::completions(job) == 1));
    assert!(second.film.is_file(), "the film is copied again");

    let again = Options {
        again: true,
        ..place.options()
    };
    let third = place.transcode(&again).await.unwrap();
    assert_ne!(third.submitted.id, first.submitted.id);
}

/// Proves that a chunk that ffmpeg cannot read ends the work with the error of ffmpeg, after one attempt, and that the
/// same command then retries only that chunk.
#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_chunk_is_a_dead_letter_with_its_reason() {
    let Some(place) = Place::new().await else {
        return;
    };
    let options = place.options();
    let (film, output) = (
        options.film.clone().unwrap(),
        options.output.clone().unwrap(),
    );
    let store = Blobs::open(&blobs(place.dir.path())).unwrap();
    let key = prepared::key(
        &film.canonicalize().unwrap(),
        &output,
        &options.settings,
        "",
    )
    .unwrap();
    let scratch = place.dir.path().join("scratch");
    let settings = &options.settings;
    let mut ready = prepared::prepare(
        &place.tools,
        &store,
        prepared::FilmRequest {
            source: &film,
            key: &key,
            settings,
            accept_damage: false,
        },
        &scratch,
        |_| {},
    )
    .await
    .unwrap();
    prepared::spoil(&store, &mut ready, 1).await.unwrap();
    for start in 1..=2 {
        let refused = place.transcode(&options).await;
        let said = format!("{:#}", refused.unwrap_err());
        assert!(
            said.contains("chunk 1") && said.contains("Invalid data"),
            "{start}: {said}"
        );
        let dead = history::dead(&place.queue, QUEUE, &key).await.unwrap();
        assert_eq!(dead.len(), 1, "{start}: {dead:?}");
        let view = place.queue.get(dead[0].id).await.unwrap();
        assert_eq!(
            view.attempts.len(),
            start,
            "one attempt for each start: {view:?}"
        );
        assert_eq!(view.attempts.last().unwrap().exit_code, Some(65));
    }
}
