//! Tests how `election exec` stops its command, and which signals it passes on.

use super::script::{Script, await_candidates, await_file, create_file};
use super::{ends, is_gone, start, written};
use crate::support::{Dev, wait_for};
use rustix::process::{Signal, kill_process};
use std::os::unix::process::ExitStatusExt as _;
use std::time::Duration;

/// Cleans up after SIGTERM until the test creates `done`.
const DAEMON: &str = "trap 'touch stopping; await done; touch clean; exit 0' TERM
    echo $$ > pid; await never";

fn start_daemon(dev: &Dev, arguments: &str) -> Script {
    for file in ["pid", "stopping"] {
        let _ = std::fs::remove_file(dev.path(file));
    }
    let daemon = Script::start(dev, "old", arguments, DAEMON);
    written(&dev.path("pid"));
    daemon
}

fn transfer(dev: &Dev, drain: &str) -> Script {
    let next = Script::start(dev, "new", "e", "touch next; await never");
    await_candidates(dev, "e", 2);
    let arguments = ["transfer", "e", "new", "--wait", "0", "--drain", drain];
    ends(dev, 0, &arguments);
    next
}

/// Lets the cleanup take longer than the 2 s of a lost lease.
fn finish_slow_cleanup(dev: &Dev) {
    await_file(dev, "stopping");
    std::thread::sleep(Duration::from_millis(2_500));
    assert!(!dev.path("next").exists());
    create_file(dev, "done");
    await_file(dev, "clean");
}

#[test]
fn a_stop_waits_for_the_cleanup_even_if_a_shell_has_started_the_program() {
    let dev = start();
    // The outer shell ends at once.
    let mut daemon = Script::start(&dev, "old", "e", &format!("( {DAEMON} ); exit 9"));
    written(&dev.path("pid"));
    daemon.signal(Signal::TERM);
    finish_slow_cleanup(&dev);
    daemon.exits_with(143);
    assert!(!daemon.log().contains("SIGKILL"), "{}", daemon.log());
}

#[test]
fn a_transfer_waits_for_the_cleanup() {
    let dev = start();
    let daemon = start_daemon(&dev, "e");
    let _next = transfer(&dev, "10m");
    finish_slow_cleanup(&dev);
    await_file(&dev, "next");
    assert!(!daemon.log().contains("SIGKILL"), "{}", daemon.log());
}

#[test]
fn each_sigkill_is_logged_with_its_option() {
    let dev = start();
    for option in ["--stop-grace", "--kill-grace"] {
        let mut daemon = start_daemon(&dev, &format!("e {option} 100ms"));
        daemon.signal(Signal::TERM);
        daemon.exits_with(137);
        daemon.logs(&format!("{option} changes this time"));
    }

    // The first process exits with 0, but the work is unfinished.
    std::fs::remove_file(dev.path("pid")).unwrap();
    let script = format!("trap 'exit 0' TERM; ( {DAEMON} ) & wait");
    let mut daemon = Script::start(&dev, "old", "e --stop-grace 300ms", &script);
    written(&dev.path("pid"));
    daemon.signal(Signal::TERM);
    daemon.exits_with(137);

    let mut daemon = start_daemon(&dev, "e --stop-grace 10m");
    daemon.signal(Signal::TERM);
    await_file(&dev, "stopping");
    daemon.signal(Signal::INT);
    daemon.exits_with(75);
    daemon.logs("a second signal, SIGINT, has cut --stop-grace short");

    let mut daemon = start_daemon(&dev, "e");
    daemon.signal(Signal::USR1);
    assert_eq!(daemon.status().signal(), Some(Signal::USR1.as_raw()));
    daemon.logs("SIGUSR1 ends this process; --forward-signals");
    assert!(is_gone(written(&dev.path("pid"))).is_some());

    let mut job = Script::start(&dev, "old", "e", "await never &");
    job.exits_with(0);
    job.logs("processes that the command left behind");

    let daemon = start_daemon(&dev, "e");
    let _next = transfer(&dev, "200ms");
    await_file(&dev, "next");
    daemon.logs("sent SIGKILL");
    daemon.logs("the --drain of");
}

#[test]
fn a_lease_that_is_not_renewed_ends_the_wait_for_the_cleanup() {
    let servers = start();
    // The files of the command must outlast the servers.
    let files = start();
    let arguments = format!("e --ttl 6s --stop-grace 10m --servers {}", servers.election);
    let daemon = start_daemon(&files, &arguments);
    daemon.signal(Signal::TERM);
    await_file(&files, "stopping");
    drop(servers);
    let pid = written(&files.path("pid"));
    wait_for("the end of the command", || is_gone(pid));
    daemon.logs("a longer --ttl");
}

#[test]
fn forwarded_signals_reach_the_command_and_end_no_candidate() {
    let dev = start();
    let script = r#"for name in HUP INT QUIT USR1 USR2 ALRM WINCH; do trap "touch $name" $name; done
        touch up; await done"#;
    let mut daemon = Script::start(&dev, "one", "e --forward-signals", script);
    await_file(&dev, "up");
    let mut standby = Script::start(&dev, "two", "e --forward-signals", "exit 8");
    standby.logs("waiting, because one leads");
    standby.signal(Signal::HUP);
    standby.signal(Signal::USR1);
    for (signal, name) in [
        (Signal::HUP, "HUP"),
        (Signal::INT, "INT"),
        (Signal::QUIT, "QUIT"),
        (Signal::USR1, "USR1"),
        (Signal::USR2, "USR2"),
        (Signal::ALARM, "ALRM"),
        (Signal::WINCH, "WINCH"),
    ] {
        daemon.signal(signal);
        await_file(&dev, name);
    }
    create_file(&dev, "done");
    daemon.exits_with(0);
    standby.exits_with(8);
}

#[test]
fn a_paused_command_is_logged_and_can_continue() {
    let dev = start();
    let mut job = Script::start(&dev, "one", "e", "echo $$ > pid; kill -STOP $$; exit 3");
    job.logs("the command is paused, and this process still leads");
    kill_process(written(&dev.path("pid")), Signal::CONT).unwrap();
    job.exits_with(3);

    let job = Script::start(&dev, "one", "e", "sh -c 'kill -STOP $$'; exit 3");
    job.logs("the command is paused, and this process still leads");
}
