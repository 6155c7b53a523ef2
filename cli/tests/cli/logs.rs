//! Processes whose output cannot be written.

use crate::chain::wait;
use crate::election;
use crate::support::{command, free_address, run, until};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use std::fs::File;
use std::process::Stdio;

#[test]
fn a_terminal_after_ctrl_s_stops_neither_a_worker_nor_a_leader() {
    const CTRL_S: &[u8] = b"\x13";
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY;
    let keyboard = openpt(flags).unwrap();
    unlockpt(&keyboard).unwrap();
    let terminal = ioctl_tiocgptpeer(&keyboard, flags).unwrap();
    rustix::io::write(&keyboard, CTRL_S).unwrap();
    let is_ready = || {
        let mut outputs = [PollFd::new(&terminal, PollFlags::OUT)];
        poll(&mut outputs, Some(&Timespec::default())).unwrap() > 0
    };
    while is_ready() {}

    let dev = election::start();
    let start = |args: &[&str], servers: &str| {
        let mut command = dev.command(args);
        command
            .env("QUORATE_SERVERS", servers)
            .env("TERM", "xterm")
            .stdin(Stdio::null())
            .stderr(terminal.try_clone().unwrap());
        command.spawn().unwrap()
    };
    let leader = start(
        &["election", "exec", "e", "--", "sh", "-c", "exit 7"],
        &dev.election,
    );
    assert_eq!(wait(leader), 7);
    dev.ends(0, &["submit", "q", "1"]);
    let done = dev.path("done");
    let worker = start(
        &["work", "q", "--", "touch", done.to_str().unwrap()],
        &dev.api,
    );
    until("the worker starts the job", || done.exists());
    kill_process(Pid::from_child(&worker), Signal::TERM).unwrap();
    assert_eq!(wait(worker), 0);
    assert_eq!(dev.json(&["queue", "get", "q"])["counts"]["completed"], 1);
}

#[test]
fn a_signal_is_handled_while_a_container_reads_its_settings() {
    // Process 1 of a container does not receive signals before it handles them.
    let dir = tempfile::tempdir().unwrap();
    let settings = dir.path().join("settings");
    mkfifoat(CWD, &settings, Mode::RUSR | Mode::WUSR).unwrap();
    let args = [
        "serve",
        "scatter-gather",
        "--listen",
        "127.0.0.1:0",
        "--ops-listen",
        "127.0.0.1:0",
    ];
    let container = command(&args)
        .env("QUORATE_CONFIG", &settings)
        .spawn()
        .unwrap();
    // This waits until the container opens the file.
    let file = File::options().write(true).open(&settings).unwrap();
    kill_process(Pid::from_child(&container), Signal::TERM).unwrap();
    drop(file);
    assert_eq!(wait(container), 0);
}

#[test]
fn a_container_outlives_the_reader_and_the_disk_of_its_log() {
    let (reader, abandoned) = std::io::pipe().unwrap();
    drop(reader);
    let full = File::options().write(true).open("/dev/full").unwrap();
    let outputs: [[Stdio; 2]; 2] = [
        [abandoned.try_clone().unwrap().into(), abandoned.into()],
        [full.try_clone().unwrap().into(), full.into()],
    ];
    for [stdout, stderr] in outputs {
        let (api, ops) = (free_address().to_string(), free_address().to_string());
        let args = [
            "serve",
            "scatter-gather",
            "--listen",
            &api,
            "--ops-listen",
            &ops,
        ];
        let mut container = command(&args)
            .stdout(stdout)
            .stderr(stderr)
            .spawn()
            .unwrap();
        until("the container is ready", || {
            assert_eq!(container.try_wait().unwrap(), None, "the container ended");
            run(&["healthcheck", "--ops-listen", &ops]).status.success()
        });
        container.kill().unwrap();
        container.wait().unwrap();
    }
}
