//! The containers in which the attempts of a command run. The supervisor of each attempt removes its container.

use super::Image;
use super::engine::{CALL_MAX, Engine, PULL_MAX, failed, message};
use super::variables::{self, Variables};
use crate::agent::declared;
use crate::agent::setup::Setup;
use quorate_core::error::Error;
use quorate_core::supervisor::container::{Container, ContainerEnd};
use quorate_core::supervisor::{Isolation, Supervised};
use quorate_core::types::MonoInstant;
use quorate_core::{clock, lock};
use quorate_work_queue::machine::{Failure, RunId, StageResources};
use std::ffi::{OsStr, OsString};
use std::io::{self, Write as _};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The label with the directory that the workers of a user share.
const LABEL: &str = "dev.quorate.work-dir";
/// The name of a container is this, and then the path of its directory below the shared one, with `--` for the slash.
const PREFIX: &str = "quorate-";
/// The file in the directory of the agent that has the variables of its command.
const ENV_FILE: &str = "variables";

const OPTIONS: [&str; 9] = [
    // As process 1, a command would ignore SIGTERM.
    "--init",
    "--env=TINI_KILL_PROCESS_GROUP=1",
    "--entrypoint=",
    "--pull=never",
    "--log-driver=none",
    "--no-healthcheck",
    // After a SIGTERM from an engine that stops, a command might exit with 0 and half a result.
    "--stop-timeout=0",
    // Podman refuses a size for /dev/shm if its configuration shares that of the host.
    "--ipc=private",
    // SELinux would deny access to the directory of the attempt.
    "--security-opt=label=disable",
];

#[derive(Debug)]
pub(in crate::agent) struct Containers {
    engine: Arc<Engine>,
    reference: String,
    pub(super) resources: StageResources,
    /// The image, and the run for which it was looked up.
    last: tokio::sync::Mutex<Option<(Option<RunId>, Image)>>,
    /// Whether the engine has failed since the last [`Containers::recover`].
    has_failed: AtomicBool,
}

/// A call of the engine that runs one container.
pub(in crate::agent) struct Client {
    /// The program, `run`, and its arguments.
    pub(in crate::agent) argv: Vec<OsString>,
    pub(in crate::agent) env: Vec<(OsString, OsString)>,
    container: Container,
    gpus: Gpus,
}

/// The devices of one attempt, which are free again on drop.
#[derive(Debug)]
pub(in crate::agent) struct Gpus(Arc<Engine>, Vec<u32>);

impl Drop for Gpus {
    fn drop(&mut self) {
        lock(&self.0.gpus).retain(|index| !self.1.contains(index));
    }
}

impl Containers {
    pub(super) fn new(engine: Arc<Engine>, reference: &str, resources: StageResources) -> Self {
        Self {
            engine,
            reference: reference.to_owned(),
            resources,
            last: tokio::sync::Mutex::default(),
            has_failed: AtomicBool::new(false),
        }
    }

    /// Returns how many attempts fit into the engine's host, but at least one.
    pub(in crate::agent) fn slots_max(&self) -> usize {
        let by_cpu = self
            .resources
            .millicpus()
            .and_then(|it| self.engine.millicpus.checked_div(it));
        let by_memory = self
            .resources
            .memory_bytes()
            .and_then(|it| self.engine.memory_bytes.checked_div(it));
        let slots = by_cpu.into_iter().chain(by_memory).min();
        slots
            .and_then(|it| it.max(1).try_into().ok())
            .unwrap_or(usize::MAX)
    }

    /// Returns the image for a job. Each run looks it up again, because its tag may have been rebuilt.
    pub(in crate::agent) async fn image(&self, run: Option<RunId>) -> Result<Image, Error> {
        let mut last = self.last.lock().await;
        if let Some((_, image)) = last.as_ref().filter(|it| it.0 == run) {
            return Ok(image.clone());
        }
        let mut image = self.engine.fetch(&self.reference).await?;
        if run.is_none() {
            image.id.clone_from(&self.reference);
        }
        *last = Some((run, image.clone()));
        Ok(image)
    }

    /// Fetches the image, and fails if no container could start.
    pub(in crate::agent) async fn prepare(&self, setup: &Setup) -> Result<(), Error> {
        let dir = setup.workspace.dir.path();
        if dir.to_str().is_none() {
            return Err(Error::invalid(format!(
                "a container cannot mount {}, because the path is not UTF-8; use another directory",
                dir.display()
            )));
        }
        if setup.workspace.config.user.is_some() && self.engine.is_rootless {
            return Err(Error::invalid(
                "a rootless engine runs commands only as its own user; leave out --user",
            ));
        }
        let image = self.image(None).await?;
        self.remove_leftovers(setup).await?;
        let unusable = |error: io::Error| Error::invalid(format!("{}: {error}", dir.display()));
        let lines = variables::file(&setup.env);
        let file = setup.workspace.dir.dir.create_file(ENV_FILE);
        file.and_then(|mut file| file.write_all(lines.as_bytes()))
            .map_err(unusable)?;
        let limits = self.limits(&self.take_gpus());
        if !lock(&self.engine.probed).insert((image.content.clone(), limits)) {
            return Ok(());
        }
        let (end, output) = self.probe(setup, &image).await.map_err(unusable)?;
        if end != Some(ContainerEnd::Exited) {
            return Err(Error::invalid(format!(
                "the container engine failed to start {}; it needs the resources of the command, and access to the work directory ({})",
                self.reference,
                message(&output)
            )));
        }
        // An engine only warns if the kernel cannot enforce a limit.
        for warning in output
            .lines()
            .filter(|it| it.contains("imit") && !it.contains("without swap"))
        {
            tracing::warn!(image = self.reference, "{warning}");
        }
        Ok(())
    }

    /// Starts a container like that of a job. Its program does not exist, so nothing of the image runs.
    async fn probe(
        &self,
        setup: &Setup,
        image: &Image,
    ) -> io::Result<(Option<ContainerEnd>, String)> {
        // For the first container that keeps the IDs of its user, Podman may copy the whole image.
        let time_max = self.engine.kept_ids.map_or(CALL_MAX, |_| PULL_MAX);
        let deadline = clock::boottime() + time_max;
        let dir = setup.workspace.dir.path().join("probe");
        let probe = setup.workspace.dir.dir.create_dir("probe")?;
        probe.make_searchable()?;
        let argv = [dir.join("none").into_os_string()];
        let (mut command, container, _gpus) =
            self.command(setup, &dir, (image, &argv), Vec::new(), deadline);
        command
            .stdout(Stdio::null())
            .stderr(probe.create_file("output")?);
        let mut running = Supervised::start_in(Some(container), command).await?;
        running.wait(|| deadline).await?;
        let output = std::fs::read(dir.join("output"))?;
        Ok((
            running.container_end(),
            String::from_utf8_lossy(&output).into_owned(),
        ))
    }

    /// Returns the failure of an attempt whose engine has failed with this output.
    pub(in crate::agent) fn failure(output: &str) -> Failure {
        // The output of the command precedes that of the engine, which may have printed nothing.
        let last = output.lines().map(message).rfind(|it| !it.is_empty());
        let reason = last.filter(|it| {
            ["error", "docker", "podman"]
                .iter()
                .any(|word| it.to_lowercase().contains(word))
        });
        super::engine_failure(failed(
            reason.as_deref().unwrap_or("it has lost the container"),
        ))
    }

    /// Whether the kernel has killed a process of the container in `dir`. Podman 4 tells this only by an empty file.
    pub(in crate::agent) fn has_memory_mark(&self, dir: &Path) -> bool {
        self.engine.is_podman()
            && dir
                .join("oom")
                .symlink_metadata()
                .is_ok_and(|it| it.len() == 0)
    }

    /// Whether the first process of a container reports that it cannot start the command. That of Podman then exits
    /// with 1, which would make a filter drop its item.
    pub(in crate::agent) fn is_start_error(output: &str) -> bool {
        let last = output.lines().last().unwrap_or_default();
        last.starts_with("[FATAL tini ") || last.starts_with("ERROR (catatonit:")
    }

    pub(in crate::agent) fn note_failure(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }

    /// After a failure, removes the containers that the engine has kept, and forgets the image, which may have been deleted.
    pub(in crate::agent) async fn recover(&self, setup: &Setup) -> Result<(), Error> {
        if self.has_failed.swap(false, Ordering::Relaxed) {
            *self.last.lock().await = None;
            self.remove_leftovers(setup)
                .await
                .inspect_err(|_| self.note_failure())?;
        }
        Ok(())
    }

    /// Removes the containers whose attempts have no directory anymore. The start of an agent removes those of dead agents.
    async fn remove_leftovers(&self, setup: &Setup) -> Result<(), Error> {
        let shared = shared_dir(setup);
        let filter = format!("--filter=label={}", label(shared));
        let names = self
            .engine
            .call(&["ps", "--all", "--format={{.Names}}", &filter])
            .await;
        for name in names.map_err(|it| failed(&it))?.lines() {
            let dir = name
                .strip_prefix(PREFIX)
                .map(|it| shared.join(it.replace("--", "/")));
            if dir.is_some_and(|it| matches!(it.try_exists(), Ok(false)))
                && let Err(error) = self
                    .engine
                    .call(&["rm", "--force", "--volumes", name])
                    .await
            {
                tracing::warn!(container = name, %error, "the container of an ended attempt was not removed");
            }
        }
        Ok(())
    }

    /// Prepares the supervisor for a container in `dir`. `env` has the variables of the job.
    pub(in crate::agent) fn command(
        &self,
        setup: &Setup,
        dir: &Path,
        (image, argv): (&Image, &[OsString]),
        env: Vec<(OsString, OsString)>,
        deadline: MonoInstant,
    ) -> (tokio::process::Command, Container, Gpus) {
        let client = self.client(setup, dir, (image, argv), env);
        let container = Some(&client.container);
        let mut command =
            setup
                .helper
                .command_in(container, &client.argv, deadline, Isolation::Isolated);
        command.current_dir(dir).envs(client.env);
        (command, client.container, client.gpus)
    }

    /// Returns the call of the engine that runs a container. It must start in `dir`.
    pub(in crate::agent) fn client(
        &self,
        setup: &Setup,
        dir: &Path,
        (image, argv): (&Image, &[OsString]),
        env: Vec<(OsString, OsString)>,
    ) -> Client {
        let (shared, gpus) = (shared_dir(setup), self.take_gpus());
        let path = dir.strip_prefix(shared).unwrap_or(dir).to_string_lossy();
        let container = Container {
            engine: self.engine.program.clone().into(),
            name: format!("{PREFIX}{}", path.replace('/', "--")),
        };
        let mut args = vec![
            "run".to_owned(),
            format!("--name={}", container.name),
            format!("--label={}", label(shared)),
            format!("--workdir={}", dir.display()),
            // Podman splits this path at commas, so it is relative.
            format!("--env-file=../{ENV_FILE}"),
            mount(dir.as_os_str()),
        ];
        args.extend(OPTIONS.map(str::to_owned));
        args.extend(self.user(setup));
        args.extend(self.limits(&gpus));
        let files = env.iter().find(|it| it.0 == declared::VARIABLE);
        args.extend(files.map(|it| mount(&it.1) + ",readonly"));
        // A secret is not written to the file, which would remain after a crash.
        let private = [setup.workspace.config.secrets.variables(), env].concat();
        let has_gpu = !gpus.1.is_empty();
        let variables = Variables::new(self.engine.kind, image, has_gpu, &setup.env, &private);
        args.extend(variables.args);
        args.push(image.id.clone());

        let mut all = vec![container.engine.clone()];
        all.extend(
            args.into_iter()
                .map(OsString::from)
                .chain(argv.iter().cloned()),
        );
        let mut env: Vec<_> = variables::of_client().collect();
        env.extend(variables.values);
        Client {
            argv: all,
            env,
            container,
            gpus,
        }
    }

    /// Returns the options with which the files of a command belong to the user of the worker, or to that of `--user`.
    fn user(&self, setup: &Setup) -> [String; 2] {
        // As root of a rootless engine, `tar` and `cp -p` would create files that the worker can neither read nor remove.
        if let Some((uid, gid)) = self.engine.kept_ids {
            return [format!("--user={uid}:{gid}"), "--userns=keep-id".to_owned()];
        }
        let (uid, gid) = match &setup.workspace.config.user {
            _ if self.engine.is_rootless => (0, 0),
            Some(user) => (user.uid, user.gid),
            None => (
                rustix::process::geteuid().as_raw(),
                rustix::process::getegid().as_raw(),
            ),
        };
        // An engine that maps its users would deny access to the directory of the attempt.
        [format!("--user={uid}:{gid}"), "--userns=host".to_owned()]
    }

    /// The queue leases no more jobs than the worker has devices for, so the lowest free indexes exist.
    fn take_gpus(&self) -> Gpus {
        let mut used = lock(&self.engine.gpus);
        let free = (0..).filter(|index| used.insert(*index));
        let taken = free
            .take(self.resources.gpu.unwrap_or(0) as usize)
            .collect();
        Gpus(Arc::clone(&self.engine), taken)
    }

    fn limits(&self, gpus: &Gpus) -> Vec<String> {
        let mut args = Vec::new();
        // Docker refuses more processors than its host has.
        if let Some(milli) = self
            .resources
            .millicpus()
            .filter(|it| *it <= self.engine.millicpus)
        {
            args.push(format!("--cpus={}.{:03}", milli / 1_000, milli % 1_000));
        }
        if let Some(bytes) = self.resources.memory_bytes() {
            args.extend(["memory", "memory-swap"].map(|it| format!("--{it}={bytes}")));
        }
        // The default of 64 MiB is too small for the data loaders of PyTorch. Without a limit, this is the default of Linux.
        let shared_bytes = self.resources.memory_bytes();
        let shared_bytes = shared_bytes.unwrap_or(self.engine.memory_bytes / 2);
        args.push(format!("--shm-size={shared_bytes}"));
        let devices = Vec::from_iter(gpus.1.iter().map(u32::to_string));
        if self.engine.is_podman() {
            args.extend(
                devices
                    .iter()
                    .map(|it| format!("--device=nvidia.com/gpu={it}")),
            );
        } else if !devices.is_empty() {
            args.push(format!("--gpus=\"device={}\"", devices.join(",")));
        }
        args
    }
}

fn shared_dir(setup: &Setup) -> &Path {
    setup
        .workspace
        .dir
        .path()
        .parent()
        .unwrap_or(Path::new("/"))
}

/// Podman reads a filter as CSV, so the label has no commas and quotes.
fn label(dir: &Path) -> String {
    let dir = dir.to_string_lossy().replace('%', "%25");
    format!("{LABEL}={}", dir.replace(',', "%2C").replace('"', "%22"))
}

/// Returns the option that gives a directory the same path in the container. Its value is a line of CSV.
fn mount(dir: &OsStr) -> String {
    let dir = dir.to_string_lossy().replace('"', "\"\"");
    format!("--mount=type=bind,\"source={dir}\",\"target={dir}\"")
}
