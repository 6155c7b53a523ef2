//! Runs one example in a sandbox, until it is rejected or has passed its validation.
//!
//! A command has passed when it connects to another server, serves requests, begins its work, or ends without an error of usage or
//! configuration.

use super::path_of;
use super::sandbox::Sandbox;
use super::shell::SimpleCommand;
use crate::support::{Dev, TIMEOUT};
use quorate_core::runtime::Exit;
use quorate_harness::clean_command;
use rustix::process::{Pid, Signal, kill_process_group};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::{Child, Command, ExitStatus};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// The directory with the stand-ins for other programs.
const STAND_INS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/help_examples/bin");

const PIPELINE: &str = "[[stages]]
name = 'encode'
params = { crf = 23 }
shell = 'true'";

const FANOUTS: &str = "[sum]
merge = 'first'
shards = [{ id = 'a', replicas = ['http://leaf:8080'] }]";

const ROLES: &str = "[video-api]
tokens = ['sha256:3eb1bd439947eb762998e566ccc2e099c791118b2f40579cc4f7da2b5061b7f9']
producer = ['video-*']";

const CONTEXTS: &str = "[contexts.east]
servers = 'http://east:7072'
[contexts.west]
servers = 'http://west:7072'";

/// The files that examples name. Each has them all, and those that the help shows.
const FILES: &[(&str, &str)] = &[
    ("stdin", "1\n"),
    ("requests.txt", "GET /search?q=raft"),
    ("fanouts.toml", FANOUTS),
    (".config/quorate/contexts.toml", CONTEXTS),
    ("quorate.toml", ""),
    ("/etc/quorate.toml", ""),
    ("roles.toml", ROLES),
    ("video-api.token", "0123456789abcdef0123456789abcdef"),
    ("words.toml", PIPELINE),
    ("film.toml", PIPELINE),
    ("films.toml", PIPELINE),
    ("numbers.toml", PIPELINE),
    ("photos.toml", PIPELINE),
    ("a.txt", "a"),
    ("books/a.txt", "a"),
    ("in/a.mp4", "a"),
    ("in/a.mkv", "a"),
    ("inbox/a.txt", "a"),
    ("film.mov", "a"),
    ("film.mkv", "a"),
    ("film.mp4", "a"),
    ("film.quorate.mp4", "a"),
    ("films/a.mp4", "a"),
    ("/srv/films/", ""),
    ("/srv/blobs/", ""),
    ("/opt/quorate/", ""),
];

/// The commands whose values only a server can validate. They get a real one, and must end by themselves.
const VALIDATED_BY_SERVER: &[&str] = &[
    "quorate batch create",
    "quorate queue set",
    "quorate schedule set",
];

/// The errors that follow the validation of examples which need a terminal, a pod, or the results of other commands.
const UNMET_NEEDS: &[&str] = &[
    "Add --yes to confirm",
    "QUORATE_NODE_ID as for the replica",
    "queue.backup cannot be read",
    "belongs to no cluster",
    "certs contains no ca.crt",
    "this directory has no local runs",
];

/// The output of a server that has started, of `quorate adapt`, which has only an ops listener, and of `transcode leaf`.
const STARTED: &[&str] = &[
    r#""message":"ready""#,
    r#""message":"listening","ops""#,
    "listening on http://",
];

/// Returns the output of an example that is rejected.
pub(super) fn check(
    example: &SimpleCommand,
    shown_files: &BTreeMap<String, String>,
    server: &LazyLock<Dev>,
) -> Result<(), String> {
    let mut sandbox = Sandbox::new();
    for (name, content) in FILES {
        sandbox.write(name, content);
    }
    for (name, content) in shown_files {
        sandbox.write(name, content);
    }

    let mut command = command_in(&mut sandbox, example);
    let line = example.words.join(" ");
    if VALIDATED_BY_SERVER.iter().any(|it| line.starts_with(it)) {
        command.env("QUORATE_SERVERS", &server.api);
    }
    let log_path = sandbox.dir().join("log");
    let log = File::create(&log_path).unwrap();
    command
        .stdin(File::open(sandbox.dir().join("stdin")).unwrap())
        .stdout(log.try_clone().unwrap())
        .stderr(log);
    let mut group = ProcessGroup(command.process_group(0).spawn().unwrap());

    let end = Instant::now() + TIMEOUT;
    loop {
        let status = group.0.try_wait().unwrap();
        let output = String::from_utf8_lossy(&fs::read(&log_path).unwrap()).into_owned();
        match status {
            // The stand-in for ffmpeg creates this file.
            _ if sandbox.dir().join("film-opened").exists() => return Ok(()),
            Some(status) if is_rejected(example, status, &output) => {
                return Err(format!("{line}\n{status}: {output}"));
            }
            Some(_) => return Ok(()),
            None if sandbox.was_contacted() => return Ok(()),
            None if STARTED.iter().any(|text| output.contains(text)) => return Ok(()),
            None if Instant::now() > end => {
                return Err(format!("{line}\ndoes not start: {output}"));
            }
            None => std::thread::sleep(Duration::from_millis(5)),
        }
    }
}

fn is_rejected(example: &SimpleCommand, status: ExitStatus, output: &str) -> bool {
    let has_code = |exit: Exit| status.code() == Some(exit.code().into());
    let is_benchmark = example.words.get(1).is_some_and(|word| word == "bench");
    let is_out_of_time = is_benchmark && status.signal() == Some(Signal::KILL.as_raw());
    // The transcoder has the code 1 also for wrong options.
    let has_negative_result = has_code(Exit::Refused) || has_code(Exit::Unavailable);
    let is_accepted = has_code(Exit::Ok)
        || has_code(Exit::Temporary)
        || (has_negative_result && example.words[0] != "transcode")
        || is_out_of_time
        || UNMET_NEEDS.iter().any(|text| output.contains(text));
    !is_accepted
}

/// Returns the command of an example, with settings that keep it in the sandbox.
fn command_in(sandbox: &mut Sandbox, example: &SimpleCommand) -> Command {
    let words: Vec<&str> = example.words.iter().map(String::as_str).collect();
    let program = path_of(words[0]);
    let mut command = match words.as_slice() {
        ["quorate", "bench", ..] => without_resources(&program),
        _ => clean_command(&program),
    };
    command.args(translate_arguments(sandbox, &words[1..]));
    // These servers take free ports only with the flag.
    let needs_flag = matches!(
        words[..],
        ["quorate", "dev", ..] | ["transcode", "leaf", ..]
    );
    if needs_flag && !words.contains(&"--listen") {
        command.args(["--listen", "127.0.0.1:0"]);
    }

    let search_path = format!("{STAND_INS}:{}", std::env::var("PATH").unwrap());
    let other_server = sandbox.translate("http://server:7072");
    let ops = if words.contains(&"healthcheck") {
        sandbox.translate("server:7172")
    } else {
        "127.0.0.1:0".to_owned()
    };
    command
        .current_dir(sandbox.dir())
        .env("PATH", search_path)
        .env("HOME", sandbox.dir())
        .env("TMPDIR", sandbox.dir())
        .env("QUORATE_LISTEN", "127.0.0.1:0")
        .env("QUORATE_PEER_LISTEN", "127.0.0.1:0")
        .env("QUORATE_OPS_LISTEN", ops)
        .env("QUORATE_LOG_FORMAT", "json")
        .env("AWS_ENDPOINT_URL", &other_server)
        .env("AWS_ACCESS_KEY_ID", "example")
        .env("AWS_SECRET_ACCESS_KEY", "example")
        .env("AWS_EC2_METADATA_DISABLED", "true");
    if !words.contains(&"--context") {
        command.env("QUORATE_SERVERS", &other_server);
    }
    for assignment in &example.variables {
        let (name, value) = assignment.split_once('=').unwrap();
        command.env(name, sandbox.translate(value));
    }
    command
}

/// Returns the arguments for the sandbox. The user's command after `--` becomes `true`.
fn translate_arguments(sandbox: &mut Sandbox, arguments: &[&str]) -> Vec<String> {
    for pair in arguments.windows(2) {
        if pair[0].starts_with("--") && pair[0].ends_with("listen") {
            sandbox.reserve(pair[1]);
        }
    }
    let mut translated: Vec<String> = Vec::new();
    for argument in arguments {
        match translated.last().map(String::as_str) {
            Some("--") => {
                translated.push("true".to_owned());
                break;
            }
            Some("--app-pid") => translated.push(std::process::id().to_string()),
            _ => translated.push(sandbox.translate(argument)),
        }
    }
    translated
}

/// Returns a command that ends a benchmark after it has checked its options. Without file descriptors, it cannot create a runtime.
/// A simulation needs none, and is killed after one second of processor time.
fn without_resources(program: &Path) -> Command {
    let mut command = clean_command(Path::new("sh"));
    command.args(["-c", r#"ulimit -t 1 && ulimit -n 4 && exec "$0" "$@""#]);
    command.arg(program);
    command
}

/// A process that leads its own group. Dropping it kills the group.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // The ID of a process that was already reaped may belong to another one.
        if self.0.try_wait().unwrap().is_none() {
            kill_process_group(Pid::from_child(&self.0), Signal::KILL).unwrap();
            self.0.wait().unwrap();
        }
    }
}
