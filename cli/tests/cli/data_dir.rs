//! Starts a real server on data directories that another program has changed.

use crate::support::{Dev, TIMEOUT, free_address, poll, quorate, run, text};
use quorate_harness::{Server, clean_command, free_ports};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// Starts a server on the directory `name`. Returns it with its address, or its exit status with the end of its log.
fn start(parent: &Path, name: &str) -> std::io::Result<(Server, String)> {
    let (api, ops) = (free_address().to_string(), free_address().to_string());
    let mut command = clean_command(&quorate());
    command.args(["serve", "work-queue", "--listen", &api]);
    command.args(["--ops-listen", &ops, "--data-dir"]);
    command.arg(parent.join(name));
    let mut server = Server::start(name, command, parent.join("log")).unwrap();
    let end = Instant::now() + TIMEOUT;
    while !run(&["healthcheck", "--ops-listen", &ops]).status.success() {
        server.check()?;
        assert!(Instant::now() < end, "{}", server.log_tail());
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok((server, api))
}

/// Starts a server on a copy of the directory `original`, after a shell command has changed the copy.
fn start_after(parent: &Path, change: &str) -> std::io::Result<(Server, String)> {
    let script = format!("rm -rf log copy && cp -a original copy && cd copy && {change}");
    let status = Command::new("sh")
        .args(["-c", &script])
        .env("SEGMENT", "segment-00000000000000000002")
        .current_dir(parent)
        .status();
    assert!(status.unwrap().success(), "{change}");
    start(parent, "copy")
}

#[test]
fn a_server_starts_with_its_jobs_or_exits_with_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let (mut original, api) = start(dir, "original").unwrap();
    let submitted = run(&["submit", "q", "precious", "--servers", &api]);
    assert!(submitted.status.success(), "{}", text(&submitted.stderr));
    std::os::unix::fs::symlink("original", dir.join("link")).unwrap();
    let error = start(dir, "link").map(drop).unwrap_err().to_string();
    assert!(error.contains("in use"), "{error}");
    original.kill().unwrap();

    for (change, reason) in [
        ("touch $SEGMENT", "is corrupt"),
        ("seq 999 > $SEGMENT", "is corrupt"),
        ("seq 99 > identity", "identity is corrupt"),
        ("mkdir $SEGMENT", "not a regular file"),
        ("mkfifo $SEGMENT", "not a regular file"),
        ("ln -s /dev/zero $SEGMENT", "not a regular file"),
        ("truncate -s 1T $SEGMENT", "which no version writes"),
        // Even root cannot write there.
        (
            "cd .. && rm -r copy && ln -s /proc/sys copy",
            "cannot create",
        ),
    ] {
        let error = start_after(dir, change).map(drop).unwrap_err().to_string();
        assert!(error.contains("exit status: 78"), "{change}: {error}");
        assert!(error.contains(reason), "{change}: {error}");
    }
    for (change, warns) in [
        ("seq 9 | tee junk segment-x > snapshot-1", false),
        ("cd .. && mv copy moved && ln -s moved copy", false),
        ("chmod 777 .", true),
    ] {
        let (_server, api) = start_after(dir, change).unwrap();
        let jobs = text(&run(&["jobs", "list", "q", "--servers", &api]).stdout);
        assert!(jobs.contains("precious"), "{change}: {jobs}");
        let log = std::fs::read_to_string(dir.join("log")).unwrap();
        assert_eq!(log.contains("chmod go-w"), warns, "{change}: {log}");
    }
}

/// In a container, nothing beside the volume is writable.
#[test]
fn dev_keeps_all_data_within_its_directory() {
    let parent = tempfile::tempdir().unwrap();
    let data = parent.path().join("data");
    let _dev = Dev::start_with(&["--data-dir", data.to_str().unwrap()]);
    assert!(data.join("work-queue").is_dir());
    assert_eq!(parent.path().read_dir().unwrap().count(), 1);
}

#[test]
fn a_server_exits_with_the_directory_or_the_peers_of_another_pattern() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let serve = |pattern: &str, name: &str, args: &[&str]| {
        let mut command = clean_command(&quorate());
        command.args(["serve", pattern, "--listen", "127.0.0.1:0"]);
        command.args(["--ops-listen", "127.0.0.1:0", "--data-dir"]);
        command.arg(dir.join(name)).args(args);
        Server::start(name, command, dir.join(format!("{name}.log"))).unwrap()
    };
    let assert_exits = |mut server: Server, reason: &str| {
        let error = poll(TIMEOUT, || match server.check() {
            Ok(()) => Err(server.log_tail()),
            Err(error) => Ok(error.to_string()),
        });
        assert!(error.contains("exit status: 78"), "{error}");
        assert!(error.contains(reason), "{error}");
    };
    start(dir, "queue").unwrap().0.kill().unwrap();
    assert_exits(
        serve("leader-election", "queue", &[]),
        "belongs to work-queue, but this node runs leader-election",
    );
    start(dir, "queue").unwrap();

    let ports = free_ports(3).unwrap();
    let peers = [1, 2, 3].map(|id| format!("{id}=127.0.0.1:{}", ports[id - 1]));
    let peers = peers.join(",");
    let node = |pattern, id| serve(pattern, id, &["--node-id", id, "--peers", &peers]);
    let queues = [node("work-queue", "2"), node("work-queue", "3")];
    assert_exits(
        node("leader-election", "1"),
        "runs work-queue, but node 1 runs leader-election",
    );
    for mut queue in queues {
        queue.check().unwrap();
    }
}
