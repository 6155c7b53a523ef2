//! Runs the commands in docs/kustomize.md that change a cluster, as they are written, while clients use the cluster.
//!
//! The containers have the names and the settings of the pods in deploy/kubernetes. This module does what Kubernetes would do
//! for each `kubectl` command.

use super::Images;
use super::docker::{self, Network, Run, docker, mounted};
use anyhow::{Context as _, bail, ensure};
use quorate_core::client::{BearerToken, Cluster, Config};
use quorate_core::runtime::healthcheck;
use quorate_core::service::ClusterService as _;
use quorate_core::tls::CertFiles;
use quorate_core::tls::certs::CertificateAuthority;
use quorate_core::types::{Name, NodeId};
use quorate_processes::load::Load;
use quorate_work_queue::Queue;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

const PAGE: &str = include_str!("../../../docs/kustomize.md");
const SETTINGS: &str = include_str!("../../../deploy/kubernetes/base/work-queue/settings.env");
const RESTORE_JOB: &str =
    include_str!("../../../deploy/kubernetes/overlays/work-queue-restore/job.yaml");

/// The sections of the page that run under load, in their order, with the voters after each one.
const SECTIONS: [(&str, &[u64]); 4] = [
    ("## Replacing a lost volume", &[1, 3, 102]),
    ("## Growing to five members", &[1, 3, 4, 5, 102]),
    ("## Shrinking to three members", &[1, 3, 102]),
    ("## An update and its rollback", &[1, 3, 102]),
];

/// The name of the StatefulSet and of its Service, and the highest number of pods.
const NAME: &str = "quorate-work-queue";
const PODS: u8 = 5;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A StatefulSet. Dropping it removes its containers.
struct Pods {
    run: Run,
    network: Network,
    images: Images,
    secrets: tempfile::TempDir,
    running: BTreeSet<u8>,
    /// The volumes that are deleted as soon as no pod uses them.
    deleted: BTreeSet<u8>,
    /// Whether new pods and the command line run the next version. Only images with the features for tests have one.
    next: bool,
}

pub(super) async fn as_documented(images: Images) -> anyhow::Result<String> {
    let mut pods = Pods::new(images)?;
    pods.scale(3)?;
    pods.wait(|reason| reason.is_none()).await?;
    let config = pods.client_config()?;
    let queue = Queue::connect_with(&config)?;
    let load = Load::start(queue.clone(), 4)?;
    for (section, voters) in SECTIONS {
        pods.follow(section, voters).await?;
    }
    let outcome = load.finish(TIMEOUT, 4).await?;
    ensure!(outcome.is_good(), "{outcome}");
    let job = queue.enqueue("backup", &"restored").await?;
    pods.follow("## Restoring a backup", &[1, 2, 3]).await?;
    queue.get(job).await.context("the job in the backup")?;
    Ok(outcome.to_string())
}

/// Returns the commands in a section of the page.
fn commands(heading: &str) -> Vec<String> {
    let page = PAGE.replace("\\\n", "");
    let lines = page.lines().skip_while(|line| *line != heading).skip(1);
    let lines = lines.take_while(|line| !line.starts_with('#'));
    lines
        .filter_map(|line| line.trim_start().strip_prefix("$ "))
        .map(str::to_owned)
        .collect()
}

/// Returns the ordinal at the end of the name of a pod or a volume.
fn ordinal(name: &str) -> anyhow::Result<u8> {
    let (stem, ordinal) = name.rsplit_once('-').context("a name without an ordinal")?;
    ensure!(
        stem.trim_start_matches("data-") == NAME,
        "{name} does not exist"
    );
    Ok(ordinal.parse()?)
}

impl Pods {
    fn new(images: Images) -> anyhow::Result<Self> {
        let run = Run::new("quorate-e2e-operations");
        let (network, secrets) = (run.network("net")?, tempfile::tempdir()?);
        // The containers run as a different user than this test.
        std::fs::set_permissions(secrets.path(), std::fs::Permissions::from_mode(0o755))?;
        let write = |name: &str, text: &str| std::fs::write(secrets.path().join(name), text);
        let authority = CertificateAuthority::create(
            &Name::new("orders").map_err(|error| anyhow::anyhow!(error))?,
        )?;
        write("ca.crt", &authority.issued().cert)?;
        write("token", "e2e-0123456789abcdef0123456789abcdef")?;
        let mut hosts = vec![NAME.to_owned()];
        for pod in 0..PODS {
            let issued = authority.peer(NodeId(u64::from(pod) + 1), 30)?;
            write(&format!("{NAME}-{pod}.crt"), &issued.cert)?;
            write(&format!("{NAME}-{pod}.key"), &issued.key)?;
            hosts.push(network.address(10 + pod).to_string());
        }
        let api = authority.server(&hosts, 30)?;
        write("tls.crt", &api.cert)?;
        write("tls.key", &api.key)?;
        let (running, deleted) = Default::default();
        Ok(Self {
            run,
            network,
            images,
            secrets,
            running,
            deleted,
            next: false,
        })
    }

    /// Returns the APIs of the pods that exist during the whole test.
    fn servers(&self) -> String {
        let servers = (0..3).map(|pod| format!("https://{}:7072", self.network.address(10 + pod)));
        Vec::from_iter(servers).join(",")
    }

    fn client_config(&self) -> anyhow::Result<Config> {
        let token = BearerToken::open(&self.secrets.path().join("token"))?;
        let tls = CertFiles::default().with_ca(self.secrets.path().join("ca.crt"));
        Ok(Config::servers(&self.servers())
            .with_token(token)
            .with_tls(tls))
    }

    /// Runs the commands of a section, and waits until these are the voters.
    async fn follow(&mut self, section: &str, voters: &[u64]) -> anyhow::Result<()> {
        let commands = commands(section);
        ensure!(
            !commands.is_empty(),
            "the page has no commands under {section:?}"
        );
        for command in commands {
            self.execute(&command).await.context(command)?;
        }
        self.wait(|reason| reason.is_none()).await?;
        let (cluster, begin) = (Cluster::new(&self.client_config()?)?, Instant::now());
        loop {
            let members = cluster.describe().await?.members;
            let found = members
                .iter()
                .filter(|member| !member.learner && member.state.is_some());
            if found
                .map(|member| member.node_id)
                .eq(voters.iter().copied())
            {
                return Ok(());
            }
            ensure!(begin.elapsed() < TIMEOUT, "after {section:?}: {members:?}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn execute(&mut self, command: &str) -> anyhow::Result<()> {
        let words = Vec::from_iter(
            command
                .trim_start_matches("kubectl -n quorate ")
                .split_whitespace(),
        );
        match words[..] {
            ["quorate", ref arguments @ ..] => self.command_line(Vec::new(), arguments)?,
            [
                "kubectl",
                "apply",
                "-k",
                "deploy/kubernetes/overlays/work-queue-restore",
            ] => {
                let mut lines = RESTORE_JOB.lines();
                let arguments =
                    lines.find_map(|line| line.split_once("args: [")?.1.strip_suffix(']'));
                let arguments = arguments.context("the Job has no arguments")?;
                let backups = format!("--volume={}:/backups:ro", self.run.volume("backups", None)?);
                let volumes = vec![self.data_volume(0)?, backups];
                self.command_line(volumes, &Vec::from_iter(arguments.split(", ")))?;
            }
            // The container of the Job has already ended.
            ["wait" | "logs", .., "job/quorate-restore"] | ["delete", "job", _] => {}
            ["scale", "statefulset", NAME, "--replicas", count] => self.scale(count.parse()?)?,
            ["delete", "pvc", ref names @ ..] => {
                let names = names.iter().filter(|name| !name.starts_with("--"));
                self.deleted.extend(
                    names
                        .map(|name| ordinal(name))
                        .collect::<Result<Vec<_>, _>>()?,
                );
            }
            ["delete", "pod", name] => {
                self.stop(ordinal(name)?)?;
                self.start(ordinal(name)?)?;
            }
            ["set", "image", "statefulset", NAME, _] | ["rollout", "undo", "statefulset", NAME] => {
                self.next = words[0] == "set";
                for pod in self.running.clone().into_iter().rev() {
                    self.stop(pod)?;
                    self.start(pod)?;
                    self.wait(|reason| reason.is_none()).await?;
                }
            }
            ["rollout", "status", "statefulset", NAME] => {
                self.wait(|reason| reason.is_none()).await?;
            }
            // The operator waits until each new pod names the command that admits it.
            ["logs", _] => {
                self.wait(|reason| {
                    reason.is_none_or(|reason| reason.contains("`quorate cluster "))
                })
                .await?;
            }
            _ => bail!("this test does not know the command"),
        }
        Ok(())
    }

    /// Runs `quorate` in a container with these additional volumes.
    fn command_line(&self, volumes: Vec<String>, arguments: &[&str]) -> anyhow::Result<()> {
        let settings = [
            format!("--volume={}:/tmp", self.run.volume("backups", None)?),
            "--workdir=/tmp".to_owned(),
            format!("--env=QUORATE_SERVERS={}", self.servers()),
            "--env=QUORATE_SERVERS_CA=/run/quorate/api/ca.crt".to_owned(),
            "--env=QUORATE_SERVERS_TOKEN_FILE=/run/quorate/api/token".to_owned(),
            "--rm".to_owned(),
            format!("quorate/quorate:{}", self.images.tag),
        ];
        let arguments = arguments.iter().map(|word| (*word).to_owned());
        self.docker_run(volumes.into_iter().chain(settings).chain(arguments))?;
        Ok(())
    }

    fn scale(&mut self, replicas: u8) -> anyhow::Result<()> {
        (0..PODS).try_for_each(|pod| match (pod < replicas, self.running.contains(&pod)) {
            (true, false) => self.start(pod),
            (false, true) => self.stop(pod),
            _ => Ok(()),
        })
    }

    /// Returns the argument that mounts the data volume of a pod.
    fn data_volume(&mut self, pod: u8) -> anyhow::Result<String> {
        let volume = format!("data-{pod}");
        if self.deleted.remove(&pod) {
            docker(&["volume", "rm", &self.run.named(&volume)])?;
        }
        Ok(format!(
            "--volume={}:/var/lib/quorate",
            self.run.volume(&volume, None)?
        ))
    }

    fn start(&mut self, pod: u8) -> anyhow::Result<()> {
        let (name, data) = (format!("{NAME}-{pod}"), self.data_volume(pod)?);
        // These containers have no API of Kubernetes.
        let variables = SETTINGS
            .lines()
            .filter_map(|line| line.strip_prefix("QUORATE_"))
            .filter(|line| !line.starts_with("STATEFUL_SET="));
        let arguments = variables
            .map(|variable| format!("--env=QUORATE_{variable}"))
            .chain([
                format!("--env=QUORATE_PEER_TLS_CERT=/run/quorate/peer/{name}.crt"),
                format!("--env=QUORATE_PEER_TLS_KEY=/run/quorate/peer/{name}.key"),
                format!(
                    "--volume={}",
                    mounted(self.secrets.path(), "/run/quorate/peer")
                ),
                data,
                format!("--name={}", self.run.named(&name)),
                format!("--hostname={name}"),
                format!("--network-alias={name}.{NAME}-peers"),
                format!("--network-alias={NAME}"),
                format!("--ip={}", self.network.address(10 + pod)),
                "--detach".to_owned(),
                self.images.work_queue().1,
                "serve".to_owned(),
            ]);
        self.docker_run(arguments)?;
        self.running.insert(pod);
        Ok(())
    }

    fn stop(&mut self, pod: u8) -> anyhow::Result<()> {
        let container = self.run.named(&format!("{NAME}-{pod}"));
        docker(&["stop", "-t", "30", &container])?;
        docker(&["rm", &container])?;
        self.running.remove(&pod);
        Ok(())
    }

    fn docker_run(&self, arguments: impl Iterator<Item = String>) -> anyhow::Result<String> {
        let common = [
            format!("--label={}", self.run.label()),
            format!("--network={}", self.network.name),
            format!(
                "--volume={}",
                mounted(self.secrets.path(), "/run/quorate/api")
            ),
        ];
        let version = self
            .next
            .then(|| format!("--env={}=1", quorate_core::next_level::VARIABLE));
        let arguments = Vec::from_iter(common.into_iter().chain(version).chain(arguments));
        let arguments = arguments.iter().map(String::as_str);
        docker(&Vec::from_iter(
            ["run", "--read-only", "--cap-drop=ALL"]
                .into_iter()
                .chain(arguments),
        ))
    }

    /// Waits until `accepts` accepts each pod. It receives the reason why the pod is not ready, or `None` if it is.
    async fn wait(&self, accepts: fn(Option<&str>) -> bool) -> anyhow::Result<()> {
        let begin = Instant::now();
        for pod in &self.running {
            let ops = SocketAddr::new(self.network.address(10 + pod), 7172);
            let probe = || {
                tokio::task::block_in_place(|| {
                    healthcheck::get(ops, "/readyz", Duration::from_secs(1))
                })
            };
            while !probe().is_ok_and(|(status, body)| accepts((status != 200).then_some(&*body))) {
                let log = || docker::log_tail(&self.run.named(&format!("{NAME}-{pod}")));
                ensure!(
                    begin.elapsed() < TIMEOUT,
                    "pod {pod} does not reach its state:\n{}",
                    log()
                );
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        Ok(())
    }
}
