//! Tests `election exec` with commands that end: the wait, the hold, and the input.

use super::script::{Script, await_candidates, await_file, create_file};
use super::{ends, start};
use rustix::process::Signal;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::process::ExitStatusExt as _;

#[test]
fn a_signal_during_the_wait_ends_the_process_and_its_candidacy() {
    let dev = start();
    let _leader = Script::start(&dev, "first", "e", "touch up; await never");
    await_file(&dev, "up");
    for (arguments, signal) in [
        ("e", Signal::INT),
        ("e", Signal::TERM),
        ("e", Signal::HUP),
        ("e --forward-signals", Signal::INT),
    ] {
        // The session would outlast the test.
        let arguments = format!("{arguments} --ttl 10m");
        let mut waiting = Script::start(&dev, "second", &arguments, "touch ran");
        waiting.logs("waiting, because first leads");
        waiting.signal(signal);
        assert_eq!(waiting.status().signal(), Some(signal.as_raw()));
        await_candidates(&dev, "e", 1);
    }
    assert!(!dev.path("ran").exists());
}

#[test]
fn wait_limits_the_wait_and_not_the_command() {
    let dev = start();
    let mut leader = Script::start(&dev, "first", "e --wait 0s", "touch up; await done; exit 3");
    await_file(&dev, "up");
    // An earlier run of the same line has the same ID.
    for (id, wait) in [("second", "0s"), ("second", "300ms"), ("first", "0s")] {
        let mut late = Script::start(&dev, id, &format!("e --wait {wait}"), "touch ran");
        late.exits_with(73);
        late.logs("because first leads");
    }
    assert!(!dev.path("ran").exists());
    let mut patient = Script::start(&dev, "third", "e --wait 10m", "exit 4");
    await_candidates(&dev, "e", 2);
    create_file(&dev, "done");
    leader.exits_with(3);
    patient.exits_with(4);
}

#[test]
fn one_tick_is_one_run_even_if_the_job_fails_before_a_host_starts() {
    let dev = start();
    let tick = |id| Script::start(&dev, id, "e --wait 0s --hold 10m", "echo >> runs; exit 5");
    let mut hosts = Vec::from(["a", "b", "c"].map(tick));
    let holder = crate::support::wait_for("a holder", || {
        hosts
            .iter()
            .position(|host| host.log().contains("because of --hold"))
    });
    let mut holder = hosts.remove(holder);
    hosts.push(tick("late"));
    for host in &mut hosts {
        host.exits_with(73);
    }
    assert_eq!(fs::read_to_string(dev.path("runs")).unwrap(), "\n");
    holder.signal(Signal::TERM);
    holder.exits_with(5);
    // The hold ends by itself, and does not follow a command that cannot start.
    Script::start(&dev, "a", "e --wait 0s --hold 200ms", "exit 6").exits_with(6);
    ends(
        &dev,
        127,
        &["exec", "e", "--hold", "10m", "--", "no-such-command"],
    );
}

#[test]
fn a_job_is_not_repeated_after_a_lost_leadership() {
    let dev = start();
    for (election, option) in [("a", "--wait 1m"), ("b", "--hold 1m"), ("c", "--stdin")] {
        let script = format!("touch {election}; await never");
        let mut job = Script::start(&dev, "one", &format!("{election} {option}"), &script);
        await_file(&dev, election);
        ends(&dev, 0, &["revoke", election]);
        job.exits_with(75);
        job.logs("sent SIGKILL to the command, because leadership has ended");
    }
}

#[test]
fn the_command_reads_the_input_only_with_stdin_and_otherwise_there_is_a_warning() {
    let dev = start();
    fs::write(dev.path("input"), "1\n2\n").unwrap();
    let run = |arguments, input: File| {
        let mut job = Script::with_input(&dev, "one", arguments, "cat > got", input.into());
        job.exits_with(0);
        let got = fs::read_to_string(dev.path("got")).unwrap();
        (got, job.log().contains("--stdin"))
    };
    let input = || File::open(dev.path("input")).unwrap();
    assert_eq!(run("e --stdin", input()), ("1\n2\n".to_owned(), false));
    assert_eq!(run("e", input()), (String::new(), true));
    assert_eq!(
        run("e", File::open("/dev/null").unwrap()),
        (String::new(), false)
    );

    // The data of a pipe arrives after the command has ended, or while it runs.
    let (reader, mut writer) = std::io::pipe().unwrap();
    let early = reader.try_clone().unwrap();
    let mut job = Script::with_input(&dev, "one", "e", "cat", early.into());
    job.exits_with(0);
    job.logs("the standard input is an open pipe");
    let job = Script::with_input(&dev, "one", "e", "await never", reader.into());
    job.logs("elected");
    assert!(!job.log().contains("the standard input has data"));
    writer.write_all(b"late").unwrap();
    job.logs("the standard input has data");
}

#[test]
fn the_command_sees_nothing_of_its_supervisor() {
    let dev = start();
    let script = "env > variables; exec grep -s SigBlk /proc/self/status > blocked";
    Script::start(&dev, "one", "e --stdin", script).exits_with(0);
    let read = |name| fs::read_to_string(dev.path(name)).unwrap();
    assert!(!read("variables").contains("ATTACHED"));
    assert_eq!(read("blocked"), "SigBlk:\t0000000000000000\n");
}
