//! Tests `quorate election` with a real server: its output, and that `exec` runs its command only while leading, even
//! if a process is paused or killed.

mod jobs;
mod script;
mod stops;
mod terminal;

use crate::support::{Dev, TIMEOUT, expect_exit, quorate, text, wait_for};
use quorate_core::clock;
use quorate_core::runtime::healthcheck;
use quorate_harness::clean_command;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde_json::Value;
use std::io::{BufRead as _, BufReader};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

fn command(dev: &Dev, args: &[&str]) -> Command {
    let mut command = dev.command(&[&["election"], args].concat());
    command.env("QUORATE_SERVERS", &dev.election);
    command
}

fn ends(dev: &Dev, code: i32, args: &[&str]) -> Output {
    expect_exit(code, command(dev, args))
}

fn json(dev: &Dev, args: &[&str]) -> Value {
    let output = ends(dev, 0, &[args, &["-o", "json"]].concat());
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Starts a server and waits until its elections are ready.
pub(crate) fn start() -> Dev {
    let dev = Dev::start();
    wait_for("leader election is ready", || {
        let address = dev
            .election
            .strip_prefix("http://")
            .unwrap()
            .parse()
            .unwrap();
        let ready = healthcheck::get(address, "/v1/wait?timeout_ms=1000", TIMEOUT);
        ready.ok().filter(|(status, _)| *status == 200)
    });
    dev
}

/// A process of `election exec`. Dropping it kills the process.
struct Exec(Child);

impl Exec {
    fn start(dev: &Dev, args: &[&str], script: &str) -> Self {
        let args = [&["exec"], args, &["--", "sh", "-c", script]].concat();
        let mut command = command(dev, &args);
        Self(command.stdin(Stdio::null()).spawn().unwrap())
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(self.0.id().try_into().unwrap()).unwrap()
    }
}

impl Drop for Exec {
    fn drop(&mut self) {
        let _ = kill_process(self.pid(), Signal::CONT);
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the process ID that a script wrote to a file.
fn written(path: &Path) -> Pid {
    wait_for("a process id", || {
        let text = std::fs::read_to_string(path).ok()?;
        Pid::from_raw(text.trim().parse().ok()?)
    })
}

fn is_gone(pid: Pid) -> Option<()> {
    test_kill_process(pid).is_err().then_some(())
}

#[test]
fn a_command_runs_while_leading_and_its_exit_code_is_passed_on() {
    let dev = start();
    // Exit codes, the environment, and a command that does not exist.
    ends(&dev, 7, &["exec", "e", "--", "sh", "-c", "exit 7"]);
    ends(
        &dev,
        128 + 9,
        &["exec", "e", "--", "sh", "-c", "kill -9 $$"],
    );
    ends(&dev, 127, &["exec", "e", "--", "no-such-command"]);
    ends(
        &dev,
        2,
        &[
            "exec",
            "e",
            "--ttl",
            "1s",
            "--kill-grace",
            "1s",
            "--",
            "true",
        ],
    );
    let said = ends(
        &dev,
        0,
        &[
            "exec",
            "e",
            "--candidate",
            "me",
            "--",
            "sh",
            "-c",
            "echo $ELECTION_NAME $ELECTION_CANDIDATE $ELECTION_FENCING_TOKEN",
        ],
    );
    let said = text(&said.stdout);
    let token = said.strip_prefix("e me ").unwrap().trim().to_owned();
    let token: u64 = token.parse().unwrap();

    // While one candidate leads, the other waits. The output equals the response of the API.
    let (first, second) = (dev.path("first"), dev.path("second"));
    let script = |path: &Path| format!("echo $$ > {}; sleep 1000 & wait", path.display());
    let one = Exec::start(&dev, &["e", "--candidate", "one"], &script(&first));
    let leading = written(&first);
    let _two = Exec::start(&dev, &["e", "--candidate", "two"], &script(&second));
    let shown = wait_for("two candidates", || {
        let shown = json(&dev, &["get", "e"]);
        (shown["candidates"].as_array().unwrap().len() == 2).then_some(shown)
    });
    assert_eq!(shown["leader"]["id"], "one");
    let current = shown["fencing_token"].as_u64().unwrap();
    assert!(current > token);
    assert_eq!(json(&dev, &["list"])["items"][0]["leader"]["id"], "one");
    ends(&dev, 0, &["check", "e", &current.to_string()]);
    ends(&dev, 1, &["check", "e", &token.to_string()]);
    ends(&dev, 1, &["transfer", "e", "nobody"]);
    assert!(!second.exists());

    // After a transfer, the first command has ended before the other one starts.
    let moved = json(&dev, &["transfer", "e", "two"]);
    assert_eq!(moved["leader"]["id"], "two");
    let next = written(&second);
    assert!(is_gone(leading).is_some(), "both ran");
    wait_for("the first stands again", || {
        let shown = json(&dev, &["get", "e"]);
        (shown["candidates"].as_array().unwrap().len() == 2).then_some(())
    });
    // An operator asks the leader to step down.
    std::fs::remove_file(&first).unwrap();
    ends(&dev, 0, &["resign", "e", "--reason", "test"]);
    written(&first);
    assert!(is_gone(next).is_some(), "both ran");
    drop(one);
}

#[test]
fn changes_of_leadership_are_logged_without_a_terminal() {
    let dev = start();
    let log = dev.path("exec.log");
    let mut exec = command(&dev, &["exec", "e", "--", "sleep", "1000"]);
    exec.env("RUST_LOG", "info")
        .stderr(std::fs::File::create(&log).unwrap());
    let _exec = Exec(exec.spawn().unwrap());
    let wait_for_lines = |message: &str, count: usize| {
        wait_for(message, || {
            let lines = std::fs::read_to_string(&log).unwrap();
            (lines.matches(message).count() >= count).then_some(())
        });
    };
    wait_for_lines("elected", 1);
    ends(&dev, 0, &["revoke", "e", "--reason", "test"]);
    wait_for_lines("leadership was lost", 1);
    wait_for_lines("elected", 2);
}

#[test]
fn a_process_that_is_stopped_passes_on_the_exit_code_of_its_command() {
    let dev = start();
    let started = dev.path("started");
    let script = |on_stop: &str| {
        let started = started.display();
        format!("trap '{on_stop}' TERM; echo $$ > {started}; while :; do sleep 0.05; done")
    };
    for (on_stop, code, signals) in [
        ("exit 7", 7, &[Signal::TERM][..]),
        // A terminal that closes can send several signals.
        ("sleep 0.2; exit 0", 0, &[Signal::HUP; 3]),
        ("trap - TERM; kill $$", 128 + 15, &[Signal::TERM]),
    ] {
        let mut exec = Exec::start(&dev, &["e"], &script(on_stop));
        written(&started);
        for signal in signals {
            kill_process(exec.pid(), *signal).unwrap();
            std::thread::sleep(Duration::from_millis(20));
        }
        assert_eq!(exec.0.wait().unwrap().code(), Some(code), "{on_stop}");
        std::fs::remove_file(&started).unwrap();
    }
    // With `nohup`, neither the process nor its command ends when the terminal closes.
    let nohup = r#"trap '' HUP
        PARENT=$$ exec "$Q" election exec e -- sh -c 'kill -HUP $$ $PARENT; sleep 0.3; exit 7'"#;
    let mut command = Command::new("sh");
    command.args(["-c", nohup]).env("Q", quorate());
    let status = command.env("QUORATE_SERVERS", &dev.election).status();
    assert_eq!(status.unwrap().code(), Some(7));
}

#[test]
fn a_command_ends_before_its_lease_if_its_parent_is_paused_or_killed() {
    // On a busy host, the supervisor itself may not be scheduled and kill the command too late. No lease prevents this,
    // so one good round of three is sufficient.
    let dev = start();
    assert!((0..3).any(|round| is_gone_in_time(&dev, round)), "both ran");
}

/// Returns whether the command of a paused parent had ended when the next command started.
fn is_gone_in_time(dev: &Dev, round: u32) -> bool {
    let election = format!("e{round}");
    let file = |id: &str| dev.path(&format!("{id}{round}"));
    let start = |id: &str| {
        let script = format!("echo $$ > {}; sleep 1000 & wait", file(id).display());
        let args = [
            election.as_str(),
            "--candidate",
            id,
            "--ttl",
            "5s",
            "--kill-grace",
            "1s",
        ];
        Exec::start(dev, &args, &script)
    };
    // The parent is paused for longer than its lease. Its supervisor ends the command, and the other candidate leads.
    let one = start("one");
    let stopped = written(&file("one"));
    kill_process(one.pid(), Signal::STOP).unwrap();
    let mut two = start("two");
    let next = written(&file("two"));
    let in_time = is_gone(stopped).is_some();
    wait_for("the command of the paused process has ended", || {
        is_gone(stopped)
    });
    drop(one);
    // When the parent is killed, the pipe closes, and the supervisor ends the command at once.
    let _three = start("three");
    two.0.kill().unwrap();
    wait_for("the command is gone with its parent", || is_gone(next));
    written(&file("three"));
    in_time
}

/// Returns the exit code of `exec --once -- true`, whose program is replaced by a script while it waits for another leader. The
/// script takes the place of the supervisor, and finds the real program in `$Q`.
fn exit_code_after_replacement(ttl: &str, script: &str) -> Option<i32> {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (program, replacement) = (dir.path().join("quorate"), dir.path().join("new"));
    std::fs::hard_link(quorate(), &program).unwrap();
    std::fs::write(&replacement, format!("#!/bin/sh\n{script}\n")).unwrap();
    std::fs::set_permissions(&replacement, std::fs::Permissions::from_mode(0o755)).unwrap();
    let dev = start();
    let started = dev.path("started");
    let lead = format!("echo $$ > {}; sleep 1000", started.display());
    let leading = Exec::start(&dev, &["e"], &lead);
    written(&started);
    let mut exec = clean_command(&program);
    exec.args(["election", "exec", "e", "--once", "--ttl", ttl])
        .args(["--kill-grace", "100ms", "--", "true"])
        .env("QUORATE_SERVERS", &dev.election)
        .env("Q", quorate());
    let mut waiting = Exec(exec.stderr(Stdio::piped()).spawn().unwrap());
    wait_for("two candidates", || {
        let shown = json(&dev, &["get", "e"]);
        (shown["candidates"].as_array().unwrap().len() == 2).then_some(())
    });
    std::fs::rename(&replacement, &program).unwrap();
    kill_process(leading.pid(), Signal::TERM).unwrap();
    let errors = std::io::read_to_string(waiting.0.stderr.take().unwrap()).unwrap();
    let code = waiting.0.wait().unwrap().code();
    // A failure of the supervisor has the same exit code as a lost leadership.
    assert_eq!(
        code == Some(75),
        errors.contains("leadership was lost"),
        "{errors}"
    );
    code
}

/// Proves that a candidate starts its command after its own program has been replaced, as in an upgrade.
#[test]
fn a_command_starts_after_an_upgrade_of_the_program() {
    assert_eq!(
        exit_code_after_replacement("10s", r#"exec "$Q" "$@""#),
        Some(0)
    );
}

/// Proves that a lease that ends before the command starts counts as a lost leadership, and not as a command that cannot run.
#[test]
fn a_lease_that_ends_before_the_start_is_a_lost_leadership() {
    // The supervisor receives a deadline that has passed.
    let script = r#"shift 2; exec "$Q" __exec 0 "$@""#;
    assert_eq!(exit_code_after_replacement("10s", script), Some(75));
}

/// Proves that a signal that ends the command within the lease determines the exit code.
#[test]
fn a_command_that_is_killed_within_its_lease_has_exited_by_itself() {
    let dev = start();
    let mut exec = Exec::start(&dev, &["e", "--once"], "kill -9 $$");
    assert_eq!(exec.0.wait().unwrap().code(), Some(137));
}

/// Proves that a signal determines the exit code even if the renewals of the lease have not reached the supervisor.
#[test]
#[ignore = "needs Python"]
fn a_signal_after_a_renewal_that_the_supervisor_has_missed_is_passed_on() {
    quorate_harness::find_program("python3");
    let script = "echo pid $$ >&0; read deadline
        python3 -c 'import socket; socket.socket(fileno=0).shutdown(socket.SHUT_RD)'
        sleep 4; echo signal 9 >&0";
    assert_eq!(exit_code_after_replacement("4s", script), Some(137));
}

/// Proves that a command that its supervisor has killed does not count as having exited by itself.
#[test]
fn a_kill_by_the_supervisor_is_a_lost_leadership() {
    let script = "echo pid $$ >&0; echo killed 9 >&0";
    assert_eq!(exit_code_after_replacement("10s", script), Some(75));
}

/// Proves that a supervisor distinguishes its own SIGKILL from any other.
#[test]
fn a_supervisor_reports_whether_it_has_killed_its_command() {
    for (script, report) in [("sleep 1000", "killed 9"), ("kill -9 $$", "signal 9")] {
        let (socket, stdin) = UnixStream::pair().unwrap();
        let deadline = (clock::boottime() + Duration::from_secs(3)).0.to_string();
        let status = clean_command(&quorate())
            .args(["__exec", &deadline, "shared", "--", "sh", "-c", script])
            .stdin(OwnedFd::from(stdin))
            .status();
        assert!(status.unwrap().success());
        let reports = std::io::read_to_string(socket).unwrap();
        assert_eq!(reports.lines().last(), Some(report));
    }
}

/// A process that resumes notices either the end of its command or that of its lease first. The two tests above cover the first
/// case without depending on chance.
#[test]
fn a_process_that_was_paused_beyond_its_lease_has_lost_its_leadership() {
    let dev = start();
    let started = dev.path("started");
    let script = format!("echo $$ > {}; sleep 1000", started.display());
    let args = ["e", "--once", "--ttl", "3s", "--kill-grace", "100ms"];
    let mut exec = Exec::start(&dev, &args, &script);
    let pid = written(&started);
    kill_process(exec.pid(), Signal::STOP).unwrap();
    wait_for("the command has been killed", || is_gone(pid));
    kill_process(exec.pid(), Signal::CONT).unwrap();
    assert_eq!(exec.0.wait().unwrap().code(), Some(75));
}

#[test]
fn a_watch_prints_unknown_when_the_cluster_does_not_respond() {
    let dev = start();
    let mut watch = command(&dev, &["watch", "e", "-o", "json"]);
    let mut watch = watch.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut next = || -> Value { serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap() };
    assert_eq!(next()["state"], "vacant");
    drop(dev);
    let unknown = next();
    assert_eq!(
        (&unknown["state"], &unknown["leader"]),
        (&Value::from("unknown"), &Value::Null),
        "{unknown}"
    );
    watch.kill().unwrap();
    watch.wait().unwrap();
}

/// With these times, a healthy leader would stop its command before each renewal. The argument is not UTF-8.
#[test]
fn exec_rejects_a_grace_period_that_leaves_no_time_for_a_renewal() {
    use std::os::unix::ffi::OsStrExt as _;
    let line = "election exec e --ttl 500ms --kill-grace 150ms -- echo";
    let mut exec = crate::support::command(&Vec::from_iter(line.split(' ')));
    let output = exec
        .arg(std::ffi::OsStr::from_bytes(b"\xff"))
        .output()
        .unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(2) && error.contains("60% of --ttl"),
        "{error}"
    );
}
