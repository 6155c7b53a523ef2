//! An API server of Kubernetes with its etcd, as plain processes. It has RBAC and static tokens, and no nodes.

use crate::Server;
use anyhow::{Context as _, Result, bail, ensure};
use async_trait::async_trait;
use quorate_core::store::LeaseStore;
use quorate_core::tls::certs::CertificateAuthority;
use quorate_store_kubernetes::KubernetesStore;
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The namespace of the Leases.
pub const NAMESPACE: &str = "default";

/// The user who may do everything.
pub const ADMIN: &str = "admin";

/// The user of [`Server::store`], who has the documented verbs and `list` on all Leases of [`NAMESPACE`].
pub const CANDIDATE: &str = "candidate";

/// Users without permissions, to whom a test can bind roles.
pub const GUESTS: [&str; 5] = ["guest-0", "guest-1", "guest-2", "guest-3", "guest-4"];

/// A start takes a few seconds on an idle machine.
const START_TIMEOUT: Duration = Duration::from_secs(180);

/// A process that is killed when this value is dropped.
#[derive(Debug)]
pub struct Daemon(pub Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The control plane.
#[derive(Debug)]
pub struct Kubernetes {
    api_server: Option<Daemon>,
    etcd: Option<Daemon>,
    programs: PathBuf,
    port: u16,
    etcd_port: u16,
    dir: TempDir,
}

impl Kubernetes {
    /// Starts the servers.
    ///
    /// # Panics
    /// The servers do not start, or the programs are missing.
    pub async fn new() -> Self {
        let default = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/kube/tools");
        let tools = std::env::var_os("KUBE_TOOLS").map_or(default, PathBuf::from);
        let programs = tools.join("bin");
        let names = ["etcd", "kube-apiserver", "kube-scheduler", "kubectl"];
        for name in names {
            assert!(
                programs.join(name).exists(),
                "{name} is missing; run make setup"
            );
        }
        Self::create(programs).await.expect("Kubernetes starts")
    }

    async fn create(programs: PathBuf) -> Result<Self> {
        let ports = quorate_harness::free_ports(3)?;
        let mut this = Self {
            api_server: None,
            etcd: None,
            programs,
            port: ports[0],
            etcd_port: ports[1],
            dir: tempfile::tempdir()?,
        };
        this.write_credentials()?;
        let (clients, peers) = (loopback(ports[1]), loopback(ports[2]));
        let arguments = format!(
            "--data-dir etcd --unsafe-no-fsync --listen-client-urls {clients} --advertise-client-urls {clients} \
             --listen-peer-urls {peers} --initial-advertise-peer-urls {peers} --initial-cluster default={peers}"
        );
        this.etcd = Some(this.spawn("etcd", &arguments)?);
        this.start_api_server().await?;
        this.grant(CANDIDATE, "get,watch,create,update,list", None)
            .await;
        Ok(this)
    }

    fn write_credentials(&self) -> Result<()> {
        let authority = CertificateAuthority::create(&"kubernetes".parse()?)?;
        let server = authority.server(&["127.0.0.1".to_owned()], 1)?;
        let mut tokens = format!("token-of-{ADMIN},{ADMIN},{ADMIN},system:masters\n");
        for user in GUESTS.iter().chain([&CANDIDATE]) {
            tokens += &format!("token-of-{user},{user},{user}\n");
        }
        for (name, text) in [
            ("ca.crt", authority.issued().cert),
            ("api.crt", server.cert),
            ("api.key", server.key),
            ("tokens.csv", tokens),
        ] {
            fs::write(self.dir.path().join(name), text)?;
        }
        Ok(())
    }

    async fn start_api_server(&mut self) -> Result<()> {
        // WatchList needs a newer etcd. Without an identity, the server writes no Lease of its own.
        let arguments = format!(
            "--etcd-servers {} --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --secure-port {} \
             --endpoint-reconciler-type none --service-cluster-ip-range 10.96.0.0/24 --feature-gates WatchList=false,APIServerIdentity=false \
             --tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens.csv --authorization-mode RBAC \
             --service-account-key-file api.crt --service-account-signing-key-file api.key --service-account-issuer test",
            loopback(self.etcd_port),
            self.port
        );
        let mut daemon = self.spawn("kube-apiserver", &arguments)?;
        let admin = self.kubeconfig(ADMIN, self.port);
        let client = quorate_core::kubernetes::Kubernetes::of_kubeconfig(Some(&admin)).await?;
        let namespace = format!("/api/v1/namespaces/{NAMESPACE}");
        let deadline = Instant::now() + START_TIMEOUT;
        // The first condition is the cheaper one.
        while !matches!(
            client.get::<serde_json::Value>(&namespace).await,
            Ok(Some(_))
        ) || self.kubectl("get --raw /readyz").await.is_err()
        {
            if daemon.0.try_wait()?.is_some() || Instant::now() > deadline {
                let logs = ["etcd", "kube-apiserver"].map(|it| self.log(it));
                bail!("the API server has not started:\n{}", logs.join("\n"));
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        self.api_server = Some(daemon);
        Ok(())
    }

    /// Starts a program of Kubernetes with arguments that are separated by spaces.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn spawn(&self, program: &str, arguments: &str) -> Result<Daemon> {
        let log = fs::File::create(self.dir.path().join(format!("{program}.log")))?;
        let child = Command::new(self.programs.join(program))
            .args(arguments.split_whitespace())
            .env_clear()
            .current_dir(&self.dir)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn();
        Ok(Daemon(child.context(program.to_owned())?))
    }

    /// Returns the output of the latest process of a program.
    pub fn log(&self, program: &str) -> String {
        fs::read_to_string(self.dir.path().join(format!("{program}.log"))).unwrap_or_default()
    }

    /// Returns the kubeconfig with which a user connects to this port of 127.0.0.1. The server rejects the token of an unknown user.
    ///
    /// # Panics
    /// The file cannot be written.
    pub fn kubeconfig(&self, user: &str, port: u16) -> PathBuf {
        let path = self.dir.path().join(format!("{user}-{port}.kubeconfig"));
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{ "name": "test", "cluster": {
                "server": format!("https://127.0.0.1:{port}"),
                "certificate-authority": self.dir.path().join("ca.crt"),
            } }],
            "users": [{ "name": user, "user": { "token": format!("token-of-{user}") } }],
            "contexts": [{ "name": "test", "context": { "cluster": "test", "user": user, "namespace": NAMESPACE } }],
            "current-context": "test",
        });
        // Another process may be reading the file.
        if !path.exists() {
            fs::write(&path, config.to_string()).expect("the directory is writable");
        }
        path
    }

    /// Runs kubectl as [`ADMIN`] with arguments that are separated by spaces, and returns its output.
    ///
    /// # Errors
    /// It fails.
    pub async fn kubectl(&self, arguments: &str) -> Result<String> {
        let output = tokio::process::Command::new(self.programs.join("kubectl"))
            .args(arguments.split_whitespace())
            .arg("--request-timeout=30s")
            .env_clear()
            .env("HOME", self.dir.path())
            .env("KUBECONFIG", self.kubeconfig(ADMIN, self.port))
            .kill_on_drop(true)
            .output()
            .await?;
        let problem = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "kubectl {arguments}: {problem}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Allows a user the verbs, which are separated by commas, on one Lease or on all. Call it once for each user.
    ///
    /// # Panics
    /// The server does not accept or apply the Role.
    pub async fn grant(&self, user: &str, verbs: &str, lease: Option<&str>) {
        let limit = lease.map_or(String::new(), |it| format!("--resource-name {it}"));
        for command in [
            format!("create role {user} --resource leases --verb {verbs} {limit}"),
            format!("create rolebinding {user} --role {user} --user {user}"),
        ] {
            self.kubectl(&command).await.expect("the role is valid");
        }
        let verb = verbs.split(',').next().unwrap_or_default();
        let name = lease.unwrap_or("any");
        let question = format!("auth can-i {verb} leases/{name} --as {user}");
        let deadline = Instant::now() + START_TIMEOUT;
        while let Err(error) = self.kubectl(&question).await {
            assert!(Instant::now() < deadline, "{error}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

fn loopback(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

#[async_trait]
impl Server for Kubernetes {
    fn port(&self) -> u16 {
        self.port
    }

    fn store(&self, port: u16) -> Arc<dyn LeaseStore> {
        let store = KubernetesStore::open("kubernetes").expect("the URL is valid");
        Arc::new(store.with_kubeconfig(self.kubeconfig(CANDIDATE, port)))
    }

    fn variables(&self, port: u16) -> Vec<(String, String)> {
        let kubeconfig = self.kubeconfig(CANDIDATE, port).display().to_string();
        vec![
            ("QUORATE_STORE".to_owned(), "kubernetes".to_owned()),
            ("KUBECONFIG".to_owned(), kubeconfig),
        ]
    }

    async fn delete(&self, election: &str) {
        let command = format!("delete lease {election} --wait=false");
        self.kubectl(&command).await.expect("the Lease exists");
    }

    /// Kills the API server. etcd keeps running.
    async fn kill(&mut self) {
        self.api_server = None;
    }

    async fn start(&mut self) {
        self.start_api_server().await.expect("the server starts");
    }
}
