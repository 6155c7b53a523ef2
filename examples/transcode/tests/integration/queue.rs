//! Transcodes a film with a replica in this process, worker agents that run `transcode item`, and the
//! client.

use crate::programs::{search_path, tools};
use clap::{Args as _, FromArgMatches as _};
use quorate_core::node::Config as NodeConfig;
use quorate_core::runtime::settings::FlagValues;
use quorate_core::runtime::{self, ContainerSpec, Pattern, ProcessRole, Shutdown};
use quorate_core::tls::certs::CertificateAuthority;
use quorate_runner::agent::{self, DisplayMode, Helper, JobExecutor, supervisor};
use quorate_work_queue::Queue;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::jobs::State;
use quorate_work_queue::node::QueueNode;
use std::ffi::OsString;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use transcode::ffmpeg::{Failure, Tools};
use transcode::film::codec::Codec;
use transcode::film::settings::Settings;
use transcode::film::{test_film, verify};
use transcode::item::Request;
use transcode::job::{history, start};
use transcode::report::Account;
use transcode::run::{self, Options};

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
    async fn new() -> Self {
        let tools = tools();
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
        Self {
            tools,
            queue,
            dir,
            workers,
        }
    }

    /// Runs `transcode run` with these further options, in which `DIR` is the directory of the film.
    async fn transcode(&self, options: &str) -> Account {
        let args = format!("DIR/film.mp4 --queue {QUEUE} --preset ultrafast {options}");
        let args = args.replace("DIR", self.dir.path().to_str().unwrap());
        let options = parse(args.split(' '));
        let account = run::transcode(&self.tools, &options, &self.queue, &self.store()).await;
        account.unwrap()
    }

    fn store(&self) -> Blobs {
        Blobs::open(&blobs(self.dir.path())).unwrap()
    }
}

fn parse(args: impl IntoIterator<Item: Into<OsString> + Clone>) -> Options {
    let command = Options::augment_args(clap::Command::new("run").no_binary_name(true));
    Options::from_arg_matches(&command.try_get_matches_from(args).unwrap()).unwrap()
}

fn blobs(dir: &Path) -> String {
    format!("file://{}", dir.join("blobs").display())
}

async fn work(queue: Queue, dir: std::path::PathBuf, number: u32, stop: CancellationToken) {
    let path = format!("PATH={}", search_path());
    let command = ["env", path.as_str(), BINARY, "item"]
        .map(OsString::from)
        .to_vec();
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

/// Starts a queue with these variables, and returns its address.
fn serve(variables: &[(&str, &str)]) -> std::net::SocketAddr {
    let settings = runtime::Settings::load_from(Pattern::WorkQueue, &FlagValues::new(), variables);
    let [api, ops] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let address = api.local_addr().unwrap();
    let spec = ContainerSpec {
        api: Some(api),
        ops: Some(ops),
        ..ContainerSpec::new(Pattern::WorkQueue, ProcessRole::Dev, "0")
    };
    let start = quorate_work_queue::server::replica;
    tokio::spawn(runtime::run(
        spec,
        settings.unwrap(),
        Shutdown::manual(),
        start,
    ));
    address
}

/// Proves that segments and a single file reach a bucket, and that a result that fails a check replaces nothing there.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ffmpeg and moto"]
async fn the_output_can_be_in_a_bucket() {
    let tools = tools();
    let mut s3 = Command::new(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tools/run-s3-server.sh"
    ));
    let mut s3 = s3
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(s3.stdout.take().unwrap()).lines();
    let port = lines
        .next()
        .expect("the S3 server does not start; run make setup")
        .unwrap();
    let mut python = |expression: &str| {
        writeln!(s3.stdin.as_ref().unwrap(), "{expression}").unwrap();
        lines.next().unwrap().unwrap()
    };
    python("s3.create_bucket(Bucket='films')");
    let dir = tempfile::tempdir().unwrap();
    let film = dir.path().join("film.mp4");
    let mut make = tools.ffmpeg();
    make.args(["-f", "lavfi", "-i", "testsrc2=s=128x72:d=0.4"]);
    assert!(make.arg(&film).status().unwrap().success());
    let servers = format!("--servers=http://{}", serve(&[]));
    let connection = [servers, format!("--blobs={}", blobs(dir.path()))];
    let (queue, _) = parse(&connection).connect().unwrap();
    let stop = CancellationToken::new();
    tokio::spawn(work(queue, dir.path().to_owned(), 1, stop.clone()));
    let _stop = stop.drop_guard();
    let run = |options: &str| {
        let args = format!("run --queue {QUEUE} --preset ultrafast --no-compare {options}");
        let mut command = Command::new(BINARY);
        command.env("PATH", search_path());
        command.args(args.split(' ')).args(&connection).arg(&film);
        command.env("AWS_ENDPOINT_URL_S3", format!("http://127.0.0.1:{port}"));
        command.envs([("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")]);
        command.status().unwrap().code()
    };
    assert_eq!(run("--package hls -o s3://films/a"), Some(0));
    python("s3.put_object(Bucket='films', Key='b.mp4', Body=b'old')");
    assert_eq!(
        run("--ladder 72p:50k --quality psnr=60 -o s3://films/b.mp4"),
        Some(1)
    );
    let keys = python("' '.join(it['Key'] for it in s3.list_objects(Bucket='films')['Contents'])");
    let expected =
        "a/72p-1.m4s a/72p-init.mp4 a/72p.m3u8 a/manifest.mpd a/master.m3u8 b.failed.mp4 b.mp4";
    assert_eq!(keys.trim_matches('"'), expected);
    for (key, expected) in [
        ("a/master.m3u8", "application/vnd.apple.mpegurl"),
        ("b.failed.mp4", "video/mp4"),
    ] {
        let media_type = python(&format!(
            "s3.head_object(Bucket='films', Key='{key}')['ContentType']"
        ));
        assert_eq!(media_type.trim_matches('"'), expected);
    }
    let mut start = |key| {
        python(&format!(
            "s3.get_object(Bucket='films', Key='{key}')['Body'].read(8)"
        ))
    };
    assert!(start("a/master.m3u8").contains("#EXTM3U") && start("b.failed.mp4").contains("ftyp"));
    assert!(start("b.mp4").contains("old"));
    s3.wait().unwrap();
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
    let args = [
        format!("--servers=https://{}", serve(&variables)),
        format!("--servers-ca={}", file("ca", &authority.issued().cert)),
        format!("--servers-token-file={token}"),
        format!("--blobs={}", blobs(dir.path())),
    ];
    let (queue, _) = parse(args).connect().unwrap();
    queue.enqueue(QUEUE, &()).await.unwrap();
}

/// Proves that the workers check the film, that a second start continues the same run and repeats no job, and that `--again`
/// creates a new run.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ffmpeg"]
async fn a_second_start_attaches_and_repeats_nothing() {
    let place = Place::new().await;
    let (options, film) = (
        "-o DIR/out.mkv --no-compare",
        place.dir.path().join("out.mkv"),
    );
    let first = place.transcode(options).await;
    assert!(verify::all_passed(&first.checks), "{:#?}", first.checks);
    let packets = first.checks.iter().find(|check| check.name == "packets");
    assert_eq!(packets.unwrap().passed, Some(true), "{packets:?}");
    let names: Vec<String> = first.jobs.iter().map(history::name).collect();
    let expected = "split, sound 1, extras, chunk 0, chunk 1, chunk 2, join";
    assert_eq!(names.join(", "), expected);
    std::fs::remove_file(&film).unwrap();

    let second = place.transcode(options).await;
    assert_eq!(second.jobs, first.jobs);
    assert!(second.jobs.iter().all(|job| history::completions(job) == 1));
    let start = std::fs::read(film).expect("the film is copied again");
    assert!(start.starts_with(b"\x1a\x45\xdf\xa3"), "it is Matroska");

    let third = place.transcode("-o DIR/out.mkv --again").await;
    assert_ne!(third.jobs[0].id, first.jobs[0].id);
}

/// Proves that the checks expect the tracks of the request, even if the summary of the run names others.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ffmpeg"]
async fn the_checks_use_the_settings_of_the_request() {
    let place = Place::new().await;
    let [source, output] = ["film.mp4", "out.mp4"].map(|name| place.dir.path().join(name));
    let task = parse(["--preset", "ultrafast"]).task;
    let order = run::Order::new(&place.tools, &task, &source, &output)
        .await
        .unwrap();
    let mut silent = order.request.clone();
    silent.settings.tracks.audio = "none".to_owned();
    let queue = place.queue.clone().blobs(place.store());
    let film = start::start(&queue, QUEUE, &source, &silent, &[])
        .await
        .unwrap();
    film.follow(Duration::from_secs(300), |_| {}).await.unwrap();
    let checks = order.collect(&film, &place.store()).await.unwrap().checks;
    assert!(!verify::all_passed(&checks), "{checks:#?}");
    assert!(!output.exists());
}

/// Proves that each rendition is checked, that a missed target fails and replaces no file, and that the report shows it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ffmpeg"]
async fn a_ladder_with_a_report() {
    let place = Place::new().await;
    let options = "--ladder 180p:40k,72p:900k --package hls --quality psnr=42 --no-compare";
    let options = format!("{options} -o DIR/out --report DIR/out/report.html");
    let dir = place.dir.path().join("out");
    std::fs::create_dir(&dir).unwrap();
    std::fs::write(dir.join("master.m3u8"), "old").unwrap();
    let checks = place.transcode(&options).await.checks;
    let outcomes = |name: &str| -> Vec<(&str, Option<bool>)> {
        let named = checks.iter().filter(|check| check.name == name);
        named.map(|it| (&*it.rendition, it.passed)).collect()
    };
    let (yes, no) = (Some(true), Some(false));
    assert_eq!(outcomes("frames"), [("180p", yes), ("72p", yes)]);
    assert_eq!(outcomes("quality"), [("180p", no), ("72p", yes)]);
    assert_eq!(std::fs::read(dir.join("master.m3u8")).unwrap(), b"old");
    assert!(dir.join("failed/72p-1.m4s").is_file() && !dir.join("failed/summary.json").exists());
    let report = std::fs::read_to_string(dir.join("report.html")).unwrap();
    assert_eq!(report.matches("<svg").count(), 4);
    assert_eq!(report.matches("<title>180p, chunk").count(), 2 * 3);
    for text in [
        "checks failed",
        "3 of 3 chunks miss psnr=42",
        "kbit/s instead of the requested 40.",
        "join: completed",
        "image/jpeg",
    ] {
        assert!(report.contains(text), "{text}");
    }
}

/// Proves that a chunk that ffmpeg cannot read ends the work with the error of ffmpeg, after one attempt, and that the
/// same command then retries only that chunk.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ffmpeg"]
async fn an_unreadable_chunk_is_a_dead_letter_with_its_reason() {
    let place = Place::new().await;
    let queue = place.queue.clone().blobs(place.store());
    let source = place.dir.path().join("film.mp4");
    let request = Request {
        settings: Settings {
            preset: "ultrafast".to_owned(),
            ..Settings::default()
        },
        spoil: Some(1),
        package: None,
    };
    for start in 1..=2 {
        let film = start::start(&queue, QUEUE, &source, &request, &[])
            .await
            .unwrap();
        let refused = film.follow(Duration::from_secs(300), |_| {}).await;
        let Ok(Failure::Unreadable(said)) = refused.unwrap_err().downcast() else {
            panic!("the film is not blamed");
        };
        let is_explained = said.contains("chunk 1") && said.contains("Invalid data");
        assert!(is_explained, "{start}: {said}");
        let dead = film.jobs(Some(State::Dead)).await.unwrap();
        assert_eq!(dead.len(), 1, "{start}: {dead:?}");
        assert_eq!(
            dead[0].attempts.len(),
            start,
            "one for each start: {dead:?}"
        );
    }

    // A refusal by the split is the whole message.
    let mut request = request;
    request.settings.codec = Codec::Av1;
    request.settings.ladder = vec!["16p".parse().unwrap()];
    let film = start::start(&queue, QUEUE, &source, &request, &[]).await;
    let refused = film.unwrap().follow(Duration::from_secs(300), |_| {}).await;
    let said = refused.unwrap_err().to_string();
    let expected = "the film is refused: the codec does not fit the film";
    assert!(said.starts_with(expected), "{said}");
}
