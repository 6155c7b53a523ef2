//! Proves that no process of a command outlives its job or its lease.

use super::{Bench, file, job};
use quorate_work_queue::machine::Settlement;
use std::path::Path;
use std::time::Duration;

pub(super) fn is_alive(pid: &str) -> bool {
    // A zombie that init has not reaped yet runs no code.
    std::fs::read_to_string(format!("/proc/{pid}/stat"))
        .is_ok_and(|stat| !stat.rsplit(") ").next().unwrap_or("Z").starts_with('Z'))
}

pub(super) async fn gone(pid: &str) {
    for _ in 0..1_000 {
        if !is_alive(pid) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("process {pid} still runs");
}

/// Proves that a cancelled job ends with all its processes: the command receives SIGTERM, and everything that ignores it
/// is killed, including daemons.
#[tokio::test]
async fn a_cancelled_job_loses_all_its_processes() {
    let mut bench = Bench::new(
        8_000,
        r#"dir=$(dirname "$0")
        trap 'echo told > "$dir/told"' TERM
        setsid sh -c 'trap "" TERM; echo $$ > "$0/child"; exec sleep 600' "$dir" &
        echo $$ > "$dir/self"
        while :; do sleep 0.05; done"#,
    );
    // Enough time for the command to receive SIGTERM before it is killed.
    bench.config.grace = Duration::from_millis(1_500);
    let agent = bench.start();
    let id = bench.fake.push("");
    let (own, child) = (
        file(&bench.path("self")).await,
        file(&bench.path("child")).await,
    );
    assert!(is_alive(&own) && is_alive(&child));
    let lease = *bench.fake.lock().leased.keys().next().unwrap();
    bench.fake.lock().cancel.insert(lease);
    assert_eq!(bench.fake.outcome(id).await, Settlement::Release);
    assert!(
        !is_alive(&own) && !is_alive(&child),
        "dead before the job is given back"
    );
    assert_eq!(file(&bench.path("told")).await, "told");
    bench.fake.lock().ready.clear();
    bench.finish(agent).await;
}

/// Proves that an agent that is dropped returns a job only after all processes of its command have ended.
#[tokio::test]
async fn a_dropped_agent_returns_its_job_after_its_processes_have_ended() {
    // The command leaves its control group and starts a chain of process groups, which the supervisor must kill one at a time.
    let bench = Bench::new(
        10_000,
        r#"own=$(sed -n 's/^0:://p' /proc/self/cgroup)
        for mount in /sys/fs/cgroup /sys/fs/cgroup/unified; do
            parent="$mount${own%/quorate-*}/cgroup.procs"
            test -z "$1" && test -w "$parent" && echo 0 > "$parent"
        done
        test "$1" = 30 && echo $$ > "$(dirname "$0")/last" && exec sleep 600
        setsid "$0" $((${1:-0} + 1)) & wait"#,
    );
    let agent = bench.start();
    let id = bench.fake.push("");
    let last = file(&bench.path("last")).await;
    agent.abort();
    assert_eq!(bench.fake.outcome(id).await, Settlement::Release);
    assert!(!is_alive(&last));
}

/// Proves that the process group is killed when its lease expires, even if the queue is unreachable.
#[tokio::test]
async fn an_unreachable_queue_ends_the_process_group() {
    let bench = Bench::new(
        3_000,
        r#"trap '' TERM; echo $$ > "$(dirname "$0")/self"; while :; do sleep 0.05; done"#,
    );
    let agent = bench.start();
    bench.fake.push("");
    let own = file(&bench.path("self")).await;
    bench.fake.lock().mute = true;
    gone(&own).await;
    bench.fake.lock().mute = false;
    bench.fake.lock().ready.clear();
    bench.finish(agent).await;
}

/// Proves that processes that a command leaves have ended before its job completes, although one has left the process
/// group, lost its parent, and keeps the output open.
#[tokio::test]
async fn daemons_end_with_their_command() {
    let bench = Bench::new(
        10_000,
        r#"dir=$(dirname "$0")
        sleep 600 & echo $! > "$dir/child"
        (setsid sh -c 'echo $$ > "$0/daemon"; exec sleep 600' "$dir" &)
        while ! test -s "$dir/daemon"; do sleep 0.01; done
        exit 0"#,
    );
    let settlement = bench.one(job("")).await;
    assert!(matches!(settlement, Settlement::Complete(_)));
    for process in ["child", "daemon"] {
        assert!(!is_alive(&file(&bench.path(process)).await), "{process}");
    }
}

/// Proves that a daemon ends with its command although it continues in a new process all the time.
#[tokio::test]
#[ignore = "needs a writable cgroup v2"]
async fn a_daemon_cannot_outrun_its_end_in_a_control_group() {
    let bench = Bench::new(
        10_000,
        r#"dir=$(dirname "$0")
        grep -q quorate- /proc/self/cgroup || exit 75
        echo 'echo x >> "$0.count" && sh "$0" &' > "$dir/hop"
        setsid sh "$dir/hop"
        while ! test -s "$dir/hop.count"; do sleep 0.01; done"#,
    );
    let settlement = bench.one(job("")).await;
    assert!(
        matches!(settlement, Settlement::Complete(_)),
        "exit code 75 means that this user cannot create a control group: {settlement:?}"
    );
    let hops = || std::fs::metadata(bench.path("hop.count")).unwrap().len();
    let last = hops();
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(hops(), last);
}

/// Starts a supervisor whose command may run for `time`. Returns it with the process IDs of the command and its child.
async fn supervised(dir: &Path, time: Duration) -> (tokio::process::Child, String, String) {
    let (own, child) = (dir.join("self"), dir.join("child"));
    let script = format!(
        "trap '' TERM; setsid sh -c 'echo $$ > {}; exec sleep 600' & echo $$ > {}; wait; wait",
        child.display(),
        own.display()
    );
    let deadline = (quorate_core::clock::boottime() + time).0.to_string();
    let supervisor = tokio::process::Command::new(quorate_harness::built_program("quorate-exec"))
        .args([&deadline, "isolated", "--", "/bin/sh", "-c", &script])
        .stdin(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    (supervisor, file(&own).await, file(&child).await)
}

/// Proves that nothing outlives an agent that is killed: the kernel closes its end of the connection to the supervisor.
#[tokio::test]
async fn the_supervisor_kills_the_group_when_the_agent_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let (mut supervisor, own, child) = supervised(dir.path(), Duration::from_secs(600)).await;
    drop(supervisor.stdin.take());
    gone(&own).await;
    gone(&child).await;
    assert!(supervisor.wait().await.unwrap().success());
}

/// Proves that a command ends with its lease when the agent is paused and extends no deadline.
#[tokio::test]
async fn the_supervisor_kills_the_group_at_its_deadline() {
    let dir = tempfile::tempdir().unwrap();
    let (supervisor, own, child) = supervised(dir.path(), Duration::from_secs(5)).await;
    gone(&own).await;
    gone(&child).await;
    drop(supervisor);
}
