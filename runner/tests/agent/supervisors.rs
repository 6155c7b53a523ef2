//! Proves that short commands share a supervisor, and that none of them notices it.

use super::Bench;
use super::processes::{gone, is_alive};
use quorate_runner::agent::JobExecutor;
use quorate_work_queue::machine::Settlement;
use rustix::process::{Pid, Signal, kill_process};
use std::path::Path;
use std::time::Duration;

/// Runs its payload as a script. The result is the ID of its supervisor, and what the script prints.
const SCRIPT: &str = r#"dir=$(dirname "$0")
    echo "[\"$PPID\", \"$(. "$WORK_ITEM_FILE")\"]" > "$WORK_OUTPUT_DIR/result.json""#;

async fn run(bench: &Bench, script: &str) -> (String, String) {
    match bench.fake.outcome(bench.fake.push(script)).await {
        Settlement::Complete(done) => serde_json::from_slice(&done.result).unwrap(),
        other => panic!("{script}: {other:?}"),
    }
}

/// Returns a supervisor that has run two commands. On a busy host, not each command is short.
async fn reused(bench: &Bench) -> String {
    let mut last = String::new();
    for _ in 0..20 {
        let (supervisor, _) = run(bench, "true").await;
        if std::mem::replace(&mut last, supervisor) == last {
            return last;
        }
    }
    panic!("each command has a new supervisor");
}

fn has_control_group(supervisor: &str) -> bool {
    let own = std::fs::read_to_string("/proc/self/cgroup").unwrap();
    let own = own.lines().find_map(|line| line.strip_prefix("0::"));
    let name = format!("{}/quorate-{supervisor}", own.unwrap_or_default());
    let mounts = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];
    (mounts.iter()).any(|mount| Path::new(&format!("{mount}{name}")).exists())
}

#[tokio::test]
async fn a_later_command_starts_like_the_first_and_the_supervisor_ends_with_its_agent() {
    let mut bench = Bench::new(10_000, SCRIPT);
    // Together, they exceed the buffer of a socket.
    for name in ["A", "B", "C"] {
        let value = name.repeat(100_000);
        bench.config.env.push((name.into(), value.into()));
    }
    let agent = bench.start();
    let state = r#"test "$WORK_OUTPUT_DIR" = "$(pwd -P)/output" && echo ${#C} $(umask) \
        $(ls /proc/self/fd) $(grep -E '^Sig(Blk|Ign)' /proc/self/status) $(env | wc -l)"#;
    let (_, first) = run(&bench, state).await;
    assert!(first.starts_with("100000 0077 0 1 2 "), "{first}");
    let supervisor = reused(&bench).await;
    assert_eq!(run(&bench, state).await.1, first);
    bench.finish(agent).await;
    gone(&supervisor).await;
    assert!(!has_control_group(&supervisor));
}

#[tokio::test]
async fn a_supervisor_ends_with_a_command_that_is_long_or_leaves_a_process() {
    let bench = Bench::new(10_000, SCRIPT);
    let agent = bench.start();
    let daemon = r#"(setsid sh -c 'echo $$ > "$0/daemon"; exec sleep 600' "$dir" > /dev/null &)
        while ! test -s "$dir/daemon"; do sleep 0.01; done; cat "$dir/daemon""#;
    for script in [daemon, "sleep 1.5; echo $$"] {
        reused(&bench).await;
        let (supervisor, process) = run(&bench, script).await;
        assert!(!is_alive(&process) && !is_alive(&supervisor), "{script}");
        assert!(!has_control_group(&supervisor), "{script}");
    }
    bench.finish(agent).await;
}

#[tokio::test]
async fn a_signal_to_an_idle_supervisor_costs_no_attempt() {
    let bench = Bench::new(10_000, SCRIPT);
    let agent = bench.start();
    for signal in [Signal::TERM, Signal::KILL, Signal::STOP] {
        let supervisor = reused(&bench).await;
        let pid = Pid::from_raw(supervisor.parse().unwrap()).unwrap();
        // This fails if the last command was not short.
        let _ = kill_process(pid, signal);
        let has_changed = || {
            let threads = std::fs::read_dir(format!("/proc/{supervisor}/task"));
            threads.into_iter().flatten().flatten().all(|thread| {
                let stat = std::fs::read_to_string(thread.path().join("stat"));
                stat.is_ok_and(|it| it.contains(") T ") || it.contains(") Z "))
            })
        };
        while !has_changed() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_ne!(run(&bench, "true").await.0, supervisor, "{signal:?}");
        gone(&supervisor).await;
    }
    bench.finish(agent).await;
}

#[tokio::test]
async fn other_signals_to_the_supervisor_of_a_command_do_not_affect_its_job() {
    let bench = Bench::new(10_000, SCRIPT);
    let agent = bench.start();
    for signal in ["TSTP", "USR1"] {
        // The supervisor blocks signals once it has started the command, and then starts a third thread.
        let script = format!(
            "until test $(ls /proc/$PPID/task | wc -l) -ge 3; do sleep 0.01; done; kill -{signal} $PPID"
        );
        let (supervisor, _) = run(&bench, &script).await;
        assert!(is_alive(&supervisor) || !has_control_group(&supervisor));
    }
    bench.finish(agent).await;
}

/// Proves that a command starts in its directory although its user could not enter it.
#[tokio::test]
#[ignore = "needs root"]
async fn the_work_directory_of_another_user_can_be_below_a_private_one() {
    let mut bench = Bench::new(10_000, "");
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    std::fs::set_permissions(bench.dir.path(), private).unwrap();
    let argv = ["sh", "-c", "cat item* > output/result.json"];
    bench.config.task = JobExecutor::Command(argv.map(Into::into).to_vec());
    bench.config.user = Some("65533:65533".parse().unwrap());
    let settlement = bench.one(super::job("7")).await;
    let is_done = matches!(&settlement, Settlement::Complete(done) if done.result == "7");
    assert!(is_done, "{settlement:?}");
}
