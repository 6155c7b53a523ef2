//! Tests signals that reach a worker, the supervisor of its command, and the command, in any order.

use crate::support::{Dev, until, wait_for};
use quorate_harness::Server;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use std::io::{Read as _, Write as _};
use std::net::TcpListener;

const WORKER: usize = 0;
const SUPERVISOR: usize = 1;
const COMMAND: usize = 2;

/// Writes the IDs of these processes to `$0/pids`, and runs until `$0/finish` exists.
const SCRIPT: &str = r#"read -r _ _ _ worker _ < /proc/$PPID/stat; echo $worker $PPID $$ > "$0/pids"
    until [ -e "$0/finish" ]; do sleep 0.02; done"#;

/// A worker with one running job.
struct Running<'a> {
    dev: &'a Dev,
    job: String,
    pids: Vec<Pid>,
    _process: Server,
}

impl<'a> Running<'a> {
    /// Starts a worker behind the arguments in `wrapper`. Its command begins with `trap`.
    fn start(dev: &'a Dev, wrapper: &[&str], queue: &str, trap: &str) -> Self {
        let dir = dev.path(queue);
        std::fs::create_dir(&dir).unwrap();
        let job = submit(dev, queue);
        let (script, path) = (format!("{trap}\n{SCRIPT}"), dir.to_str().unwrap());
        let options = ["--servers", &dev.api, "--shutdown-grace-ms", "120000"];
        let shell = ["--", "sh", "-c", &script, path];
        let command = dev.command(&[wrapper, &["work", queue], &options, &shell].concat());
        let process = Server::start(queue, command, dir.join("log")).unwrap();
        let pids = wait_for("the command runs", || {
            let text = std::fs::read_to_string(dir.join("pids")).ok()?;
            let pids = text.strip_suffix('\n')?.split(' ');
            pids.map(|pid| Pid::from_raw(pid.parse().ok()?)).collect()
        });
        Self {
            dev,
            job,
            pids,
            _process: process,
        }
    }

    /// Sends a signal. If it goes to the command, waits for its end.
    fn signal(&self, process: usize, signal: Signal) {
        let pid = self.pids[process];
        kill_process(pid, signal).unwrap();
        if process == COMMAND {
            until("the command ends", || test_kill_process(pid).is_err());
        }
    }

    fn outcome(&self) -> String {
        first_outcome(self.dev, &self.job)
    }
}

fn submit(dev: &Dev, queue: &str) -> String {
    let submitted = dev.json(&["submit", queue, "1"]);
    submitted["jobs"][0]["id"].as_str().unwrap().to_owned()
}

fn first_outcome(dev: &Dev, job: &str) -> String {
    wait_for("the attempt ends", || {
        let job = dev.get(&format!("/v1/jobs/{job}"));
        let outcome = job["attempts"][0]["outcome"].as_str();
        outcome.filter(|it| *it != "running").map(str::to_owned)
    })
}

#[test]
fn a_signal_to_all_processes_returns_the_job_whatever_the_exit_code_is() {
    let dev = Dev::start();
    let exits = |code: u8| format!("trap 'exit {code}' TERM INT HUP");
    let cases = [
        (exits(0), Signal::TERM, &[WORKER, SUPERVISOR, COMMAND][..]),
        (exits(0), Signal::HUP, &[SUPERVISOR, COMMAND, WORKER]),
        (exits(65), Signal::INT, &[SUPERVISOR, WORKER, COMMAND]),
        // The supervisor has ended before it is its turn.
        (String::new(), Signal::TERM, &[COMMAND, WORKER]),
        (String::new(), Signal::HUP, &[WORKER, COMMAND]),
        (exits(130), Signal::INT, &[COMMAND, WORKER]),
    ];
    for (index, (trap, signal, order)) in cases.into_iter().enumerate() {
        let running = Running::start(&dev, &[], &format!("q{index}"), &trap);
        for process in order {
            running.signal(*process, signal);
        }
        assert_eq!(running.outcome(), "released", "case {index}");
    }
}

#[test]
fn a_signal_to_one_process_leaves_the_outcome_to_the_command() {
    let dev = Dev::start();
    let running = Running::start(&dev, &[], "command", "");
    running.signal(COMMAND, Signal::TERM);
    assert_eq!(running.outcome(), "failed");

    let running = Running::start(&dev, &[], "worker", "");
    running.signal(WORKER, Signal::TERM);
    await_drain(&dev, "worker/log");
    std::fs::write(dev.path("worker/finish"), "").unwrap();
    assert_eq!(running.outcome(), "completed");
}

fn await_drain(dev: &Dev, log: &str) {
    until("the worker drains", || {
        let log = std::fs::read_to_string(dev.path(log)).unwrap();
        log.contains("draining")
    });
}

fn parent(pid: Pid) -> Pid {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).unwrap();
    Pid::from_raw(stat.split(' ').nth(3).unwrap().parse().unwrap()).unwrap()
}

/// A second signal would end the worker at once, without an outcome.
#[test]
fn a_signal_that_quorate_also_forwards_is_no_second_signal() {
    let dev = Dev::start();
    let adapters = dev.path("adapters.toml");
    std::fs::write(&adapters, "logs = true").unwrap();
    let (file, program) = (adapters.to_str().unwrap(), env!("CARGO_BIN_EXE_quorate"));
    let grace = "--shutdown-grace-ms=120000";
    let wrapper = ["run", "--adapters-file", file, grace, "--", program];
    let running = Running::start(&dev, &wrapper, "q", "");
    running.signal(WORKER, Signal::TERM);
    await_drain(&dev, "q/log");
    kill_process(parent(running.pids[WORKER]), Signal::TERM).unwrap();
    std::fs::write(dev.path("q/finish"), "").unwrap();
    assert_eq!(running.outcome(), "completed");
}

#[test]
fn a_broken_connection_to_an_endpoint_fails_the_attempt_unless_the_worker_is_stopped_too() {
    let dev = Dev::start();
    let half = "HTTP/1.1 200 OK\r\ncontent-length: 8\r\n\r\nhalf";
    for (queue, response, expected) in [
        ("none", "", "released"),
        ("half", half, "released"),
        ("crash", "", "failed"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let job = submit(&dev, queue);
        let mut worker = dev
            .command(&["work", queue, "--http", &url])
            .spawn()
            .unwrap();
        let (mut stream, _) = wait_for("a request", || listener.accept().ok());
        assert_ne!(stream.read(&mut [0; 4096]).unwrap(), 0);
        stream.write_all(response.as_bytes()).unwrap();
        drop(stream);
        if expected == "released" {
            kill_process(Pid::from_child(&worker), Signal::TERM).unwrap();
        }
        let outcome = first_outcome(&dev, &job);
        worker.kill().unwrap();
        worker.wait().unwrap();
        assert_eq!(outcome, expected, "{queue}");
    }
}
