//! Proves that the processes of the demo end with it in every case. A script replaces the queue nodes, because only
//! their start and end matter here.

use crate::programs::{search_path, tools};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use transcode::film::test_film;

const BINARY: &str = env!("CARGO_BIN_EXE_transcode");

/// A demo whose nodes run `script`.
struct Demo {
    dir: tempfile::TempDir,
    child: Child,
}

impl Demo {
    fn start(script: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let film = dir.path().join("film.mp4");
        test_film::make(&tools(), 1, &film).unwrap();
        let quorate = dir.path().join("quorate");
        fs::write(&quorate, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(&quorate, fs::Permissions::from_mode(0o755)).unwrap();
        let child = Command::new(BINARY)
            .env("PATH", search_path())
            .arg("demo")
            .arg("--dir")
            .arg(dir.path().join("demo"))
            .arg("--quorate")
            .arg(&quorate)
            .arg(&film)
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        Self { dir, child }
    }

    fn node(&self, id: u32) -> PathBuf {
        self.dir.path().join(format!("demo/nodes/node-{id}"))
    }

    /// Returns the processes with the directory of this demo in their environment: its nodes and their children.
    fn family(&self) -> Vec<PathBuf> {
        let mark = self.node(0).parent().unwrap().to_str().unwrap().to_owned();
        let of_ours = |path: &PathBuf| {
            fs::read(path.join("environ"))
                .is_ok_and(|text| String::from_utf8_lossy(&text).contains(&mark))
        };
        let processes = fs::read_dir("/proc").unwrap().flatten().map(|e| e.path());
        processes.filter(of_ours).collect()
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }
}

fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let end = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < end, "timed out before {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// A node that starts a process in another process group, which is the hardest to find.
const NODES: &str = "setsid sleep 600 &\nsleep 600";

#[test]
#[ignore = "needs ffmpeg"]
fn ctrl_c_and_sigterm_leave_no_process_behind() {
    for signal in [Signal::INT, Signal::TERM] {
        let mut demo = Demo::start(NODES);
        wait_until("three nodes and their children run", || {
            demo.family().len() >= 9
        });
        demo.signal(signal);
        let status = demo.child.wait().unwrap();
        assert!(!status.success());
        assert_eq!(demo.family(), [] as [&Path; 0], "after {signal:?}");
    }
}

/// Proves that the processes of the demo end even if the demo receives SIGKILL.
#[test]
#[ignore = "needs ffmpeg"]
fn the_nodes_of_a_killed_demo_end() {
    let mut demo = Demo::start("exec sleep 600");
    wait_until("three nodes run", || demo.family().len() >= 3);
    demo.child.kill().unwrap();
    demo.child.wait().unwrap();
    wait_until("the nodes are gone", || demo.family().is_empty());
}

/// Proves that a node that does not start ends the demo with the error of the node and the path of its log.
#[test]
#[ignore = "needs ffmpeg"]
fn a_node_that_does_not_start_is_reported_with_its_log() {
    let demo = Demo::start("echo 'the data directory is corrupt' >&2; exit 78");
    let logs = demo.dir.path().join("demo/logs");
    let output = demo.child.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("the data directory is corrupt"), "{said}");
    assert!(
        said.contains(logs.canonicalize().unwrap().to_str().unwrap()),
        "{said}"
    );
}

/// Proves that a command does not end the process to which a script sends its log.
#[test]
#[ignore = "needs ffmpeg"]
fn the_logger_of_a_script_gets_the_last_error() {
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new("bash")
        .current_dir(dir.path())
        .env("PATH", search_path())
        .args([
            "-c",
            r#"exec 2> >(cat); exec "$0" run absent.mp4 --local"#,
            BINARY,
        ])
        .output()
        .unwrap();
    let log = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(65), "{log}");
    assert!(log.contains("absent.mp4"), "{log}");
}
