//! Proves that the binary works as process 1 in the container of an application: it reaps orphans, forwards signals,
//! and returns the exit code.

use super::Images;
use super::docker::{Run, docker, inspect, log_tail};
use anyhow::ensure;
use std::time::{Duration, Instant};

/// The example image with a shell and the quorate binary (`deploy/worker/build-image.sh`).
const IMAGE: &str = "example/worker:0.2.0";

/// Starts three orphans, which end after a moment, and runs until it receives a signal. Then it exits with 7.
const APPLICATION: &str = r#"
trap 'exit 7' TERM
for n in 1 2 3; do (sh -c 'i=0; while [ $i -lt 20000 ]; do i=$((i+1)); done; echo orphan ended' &); done
echo started
while :; do i=0; while [ $i -lt 1000000 ]; do i=$((i+1)); done; done
"#;

const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn process_one(_: Images) -> anyhow::Result<String> {
    let e2e = Run::new("quorate-e2e-init");
    let (name, label) = (e2e.named("one"), e2e.label());
    let help = docker(&["run", "--rm", "--label", &label, IMAGE, "work", "--help"])?;
    ensure!(help.contains("Usage: quorate work"), "{help}");
    #[rustfmt::skip]
    docker(&[
        "run", "--detach", "--name", &name, "--label", &label, "--network", "none", "--read-only", "--cpus", "0.5",
        IMAGE,
        "run", "work-queue", "--servers", "http://127.0.0.1:1", "--wait", "100ms", "--", "/bin/sh", "-c", APPLICATION,
    ])?;
    let end = Instant::now() + TIMEOUT;
    loop {
        let ended = log_tail(&name).matches("orphan ended").count();
        if ended == 3 {
            break;
        }
        ensure!(
            Instant::now() < end,
            "{ended} of 3 orphans have ended:\n{}",
            log_tail(&name)
        );
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    // The last orphan is reaped shortly after its end.
    tokio::time::sleep(Duration::from_secs(1)).await;
    // On a busy host, this can take longer.
    let end = Instant::now() + TIMEOUT;
    let processes = loop {
        let processes = docker(&["top", &name, "-eo", "pid,stat,args"])?;
        let has_zombies = processes.lines().skip(1).any(|line| {
            line.split_whitespace()
                .nth(1)
                .is_some_and(|stat| stat.starts_with('Z'))
        });
        if !has_zombies {
            break processes;
        }
        ensure!(
            Instant::now() < end,
            "orphans were not reaped:\n{processes}"
        );
        tokio::time::sleep(Duration::from_millis(200)).await;
    };
    ensure!(
        processes.contains("/bin/sh"),
        "the application has ended:\n{processes}"
    );

    let begin = Instant::now();
    docker(&["stop", "-t", "20", &name])?;
    let exit = inspect(&name, "{{.State.ExitCode}}")?;
    ensure!(exit == "7", "exits {exit}:\n{}", log_tail(&name));
    Ok(format!(
        "3 orphans reaped, stopped with the exit code of the application in {} ms",
        begin.elapsed().as_millis()
    ))
}
