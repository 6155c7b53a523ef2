//! Tests one container from outside.

use super::Images;
use super::docker::{Run, docker, inspect, logs, run};
use anyhow::{Context as _, ensure};
use std::time::{Duration, Instant};

/// Timeout of `docker stop` in seconds. A shutdown takes a fraction of it.
const STOP_SECONDS: &str = "20";

/// Waits for the health check of the engine.
const HEALTHY_MAX: Duration = Duration::from_secs(40);

pub(super) async fn from_outside(images: Images) -> anyhow::Result<String> {
    let (_, image) = images.work_queue();
    let image = image.as_str();
    let e2e = Run::new("quorate-e2e-image");
    let (name, label) = (e2e.named("one"), e2e.label());
    let data = format!("{}:/var/lib/quorate", e2e.volume("data", None)?);
    docker(&[
        "run",
        "--detach",
        "--name",
        &name,
        "--label",
        &label,
        "--network",
        "none",
        "--read-only",
        "--cap-drop",
        "ALL",
        "--security-opt",
        "no-new-privileges",
        "--volume",
        &data,
        image,
    ])?;
    until_healthy(&name).await?;

    // Reads the values from the kernel, not from the configuration.
    let pid = inspect(&name, "{{.State.Pid}}")?;
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).context(
        "this test must see the processes of the engine: run it on the same host, as root",
    )?;
    let field = |name: &str| {
        status
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
            .map(|value| value.split_whitespace().collect::<Vec<_>>().join(" "))
            .with_context(|| format!("no {name} in the status of process {pid}"))
    };
    ensure!(
        field("Uid")? == "65532 65532 65532 65532",
        "uid {}",
        field("Uid")?
    );
    ensure!(
        field("Gid")? == "65532 65532 65532 65532",
        "gid {}",
        field("Gid")?
    );
    for set in ["CapEff", "CapPrm", "CapInh", "CapBnd", "CapAmb"] {
        let bits = u64::from_str_radix(&field(set)?, 16)?;
        ensure!(bits == 0, "{set} is {bits:x}");
    }
    ensure!(
        field("NoNewPrivs")? == "1",
        "the process can gain privileges"
    );
    ensure!(field("Seccomp")? == "2", "no seccomp filter");
    let mounts = std::fs::read_to_string(format!("/proc/{pid}/mountinfo"))?;
    let root = mounts
        .lines()
        .find(|line| line.split(' ').nth(4) == Some("/"))
        .context("no root in the mounts")?;
    ensure!(
        root.split(' ')
            .nth(5)
            .is_some_and(|options| options.split(',').any(|o| o == "ro")),
        "the root file system is writable: {root}"
    );
    let labels = inspect(image, "{{json .Config.Labels}}")?;
    for label in [
        "title",
        "description",
        "version",
        "revision",
        "source",
        "licenses",
    ] {
        ensure!(
            labels.contains(&format!("org.opencontainers.image.{label}")),
            "no label {label}"
        );
    }
    let ports = inspect(image, "{{json .Config.ExposedPorts}}")?;
    for port in ["7072/tcp", "7172/tcp", "7272/tcp"] {
        ensure!(ports.contains(port), "{port} is not exposed: {ports}");
    }

    let begin = Instant::now();
    docker(&["stop", "-t", STOP_SECONDS, &name])?;
    let took = begin.elapsed();
    let exit = inspect(&name, "{{.State.ExitCode}} {{.State.OOMKilled}}")?;
    ensure!(
        exit == "0 false",
        "after docker stop: {exit}\n{}",
        logs(&name)?
    );
    let printed = logs(&name)?;
    ensure!(
        printed.contains("\"stopped\""),
        "the log contains no graceful shutdown:\n{printed}"
    );
    // It starts again with the same volume.
    docker(&["start", &name])?;
    until_healthy(&name).await?;
    docker(&["stop", "-t", STOP_SECONDS, &name])?;
    ensure!(
        inspect(&name, "{{.State.ExitCode}}")? == "0",
        "after the second start:\n{}",
        logs(&name)?
    );

    as_an_arbitrary_user_without_ipv6(&e2e, image).await?;

    let wrong = run(&[
        "run",
        "--rm",
        "--label",
        &label,
        "--env",
        "QUORATE_LISTN=x",
        image,
    ])?;
    ensure!(
        wrong.status.code() == Some(78),
        "exit code for a wrong setting: {:?}",
        wrong.status.code()
    );
    let open = run(&[
        "run",
        "--rm",
        "--label",
        &label,
        "--env",
        "QUORATE_LISTEN=0.0.0.0:7072",
        image,
    ])?;
    ensure!(
        open.status.code() == Some(78),
        "exit code for an API without authentication: {:?}",
        open.status.code()
    );
    Ok(format!("drained in {} ms", took.as_millis()))
}

/// OpenShift chooses the user, with the group 0, and gives the volume to a supplementary group.
async fn as_an_arbitrary_user_without_ipv6(e2e: &Run, image: &str) -> anyhow::Result<()> {
    let (name, label) = (e2e.named("arbitrary"), e2e.label());
    let mut arguments: Vec<&str> = vec![
        "run",
        "--detach",
        "--name",
        &name,
        "--label",
        &label,
        "--network=none",
        "--read-only",
        "--user=1000680000:0",
        "--group-add=1000680000",
        "--tmpfs=/data:uid=0,gid=1000680000,mode=2770",
        "--env=QUORATE_DATA_DIR=/data",
    ];
    if std::path::Path::new("/proc/sys/net/ipv6").exists() {
        arguments.push("--sysctl=net.ipv6.bindv6only=1");
        arguments.push("--sysctl=net.ipv6.conf.lo.disable_ipv6=1");
    }
    arguments.push(image);
    docker(&arguments)?;
    until_healthy(&name).await?;
    let printed = logs(&name)?;
    ensure!(
        !printed.contains("chmod go-w"),
        "the group of the volume counts as other users:\n{printed}"
    );
    Ok(())
}

async fn until_healthy(name: &str) -> anyhow::Result<()> {
    let end = Instant::now() + HEALTHY_MAX;
    loop {
        let health = inspect(name, "{{.State.Health.Status}}")?;
        if health == "healthy" {
            break;
        }
        ensure!(
            Instant::now() < end,
            "the health check reports {health}: {}\n{}",
            inspect(name, "{{json .State.Health.Log}}")?,
            logs(name)?
        );
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}
