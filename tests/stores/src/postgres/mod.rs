//! A server of PostgreSQL, and PgBouncer in front of it.

mod copies;

use crate::Server;
use anyhow::{Result, ensure};
use async_trait::async_trait;
use quorate_core::store::LeaseStore;
use quorate_store_postgres::PostgresStore;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

/// The password of the role `app`, which owns the database `app`.
pub const PASSWORD: &str = "top-secret";

/// The server does not run as root, so root starts it as this user, which every distribution has.
const UNPRIVILEGED: u32 = 65_534;

const START_TIMEOUT: Duration = Duration::from_secs(120);

/// These defaults are the worst for a store: a crash loses the last ten seconds, and a race is an error.
const SETTINGS: &str = "listen_addresses = '127.0.0.1'\nfsync = off\nshared_buffers = 16MB\n\
    synchronous_commit = off\nwal_writer_delay = 10s\ndefault_transaction_isolation = serializable\npassword_encryption = scram-sha-256\n";

/// A process that is stopped at once when this value is dropped, with this signal.
#[derive(Debug)]
pub struct Process(Child, Signal);

impl Drop for Process {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            let _ = kill_process(Pid::from_child(&self.0), self.1);
            let _ = self.0.wait();
        }
    }
}

/// A server. Connections over TCP need a password, and those to its Unix socket do not.
#[derive(Debug)]
pub struct Postgres {
    process: Option<Process>,
    programs: PathBuf,
    port: u16,
    dir: TempDir,
}

impl Postgres {
    /// Starts a server.
    ///
    /// # Panics
    /// The server is missing, or does not start.
    pub async fn new() -> Self {
        let initdb = quorate_harness::find_program("initdb").canonicalize();
        let programs = initdb.expect("it was found").with_file_name("");
        Self::create(programs).await.expect("PostgreSQL starts")
    }

    /// Returns a server that has a port and a directory, but no data.
    fn empty(programs: PathBuf) -> Result<Self> {
        let this = Self {
            process: None,
            programs,
            port: quorate_harness::free_ports(1)?[0],
            // The path of a socket must be short, and TMPDIR may be closed to other users.
            dir: tempfile::tempdir_in("/tmp")?,
        };
        give_to_server(this.dir())?;
        Ok(this)
    }

    fn configure(&self) {
        let (port, dir) = (self.port, self.dir().display());
        self.write(
            "data/postgresql.conf",
            &format!("{SETTINGS}port = {port}\nunix_socket_directories = '{dir}'\n"),
        );
    }

    /// Runs a program of PostgreSQL with arguments that are separated by spaces, and returns its output.
    async fn run(&self, program: &str, arguments: &str) -> Result<String> {
        let mut command = tokio::process::Command::from(self.command(program));
        let output = command.args(arguments.split(' ')).output().await?;
        ensure!(output.status.success(), "{output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    async fn create(programs: PathBuf) -> Result<Self> {
        let mut this = Self::empty(programs)?;
        let arguments =
            "-D data -N -E UTF8 -U postgres --auth-local trust --auth-host scram-sha-256";
        this.run("initdb", arguments).await?;
        this.configure();
        this.start().await;
        let client = this.connect("postgres").await?;
        client
            .batch_execute(&format!("CREATE USER app PASSWORD '{PASSWORD}'"))
            .await?;
        client
            .batch_execute("CREATE DATABASE app OWNER app")
            .await?;
        this.write("password", &format!("{PASSWORD}\n"));
        Ok(this)
    }

    /// Returns the directory with the Unix socket, and with the files of the server in `data`.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Writes a file below [`Postgres::dir`] that only the server and this process can read, and returns its path.
    ///
    /// # Panics
    /// It cannot be written.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.dir().join(name);
        fs::write(&path, text)
            .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o600)))
            .and_then(|()| give_to_server(&path))
            .expect("the directory is writable");
        path
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.env_clear().current_dir(&self.dir);
        if geteuid().is_root() {
            command.uid(UNPRIVILEGED).gid(UNPRIVILEGED);
        }
        command
    }

    /// Connects to a database as the superuser.
    ///
    /// # Errors
    /// The server is not ready.
    pub async fn connect(&self, database: &str) -> Result<Client> {
        let mut config = Config::new();
        config
            .host_path(self.dir())
            .port(self.port)
            .user("postgres")
            .dbname(database);
        config.options("-csynchronous_commit=on -cdefault_transaction_isolation=read\\ committed");
        let (client, connection) = config.connect(NoTls).await?;
        tokio::spawn(connection);
        Ok(client)
    }

    /// Runs statements as the superuser in the database `app`, and returns the rows as `psql -At` prints them.
    ///
    /// # Panics
    /// A statement fails.
    pub async fn sql(&self, statements: &str) -> String {
        let client = self.connect("app").await.expect("the server runs");
        let messages = client.simple_query(statements).await.expect(statements);
        let rows = messages.iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some(
                Vec::from_iter((0..row.len()).map(|it| row.get(it).unwrap_or_default())).join("|"),
            ),
            _ => None,
        });
        Vec::from_iter(rows).join("\n")
    }

    /// Starts PgBouncer in transaction mode with two server connections, and returns its port.
    ///
    /// # Panics
    /// It is missing, or does not start.
    pub async fn pgbouncer(&self) -> (u16, Process) {
        let program = quorate_harness::find_program("pgbouncer");
        let port = quorate_harness::free_ports(1).expect("a port is free")[0];
        self.write("users", &format!("\"app\" \"{PASSWORD}\"\n"));
        let settings = format!(
            "[databases]\napp = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n\
             unix_socket_dir =\nauth_type = scram-sha-256\nauth_file = users\npool_mode = transaction\n\
             default_pool_size = 2\nserver_round_robin = 1\n",
            self.port
        );
        let libraries = format!("../lib/{}-linux-gnu", std::env::consts::ARCH);
        let mut command = Command::new(&program);
        command
            .env_clear()
            .env("LD_LIBRARY_PATH", program.with_file_name(libraries));
        command
            .current_dir(&self.dir)
            .arg(self.write("pgbouncer.ini", &settings));
        if geteuid().is_root() {
            command.uid(UNPRIVILEGED).gid(UNPRIVILEGED);
        }
        let is_ready = || async {
            tokio::net::TcpStream::connect(("127.0.0.1", port))
                .await
                .is_ok()
        };
        // It has no handler for SIGQUIT, which a background job of a script ignores.
        let process = self.spawn(command, Signal::KILL, "pgbouncer.log", is_ready);
        (port, process.await)
    }

    async fn spawn<F: Future<Output = bool>>(
        &self,
        mut command: Command,
        stop: Signal,
        log: &str,
        is_ready: impl Fn() -> F,
    ) -> Process {
        let log = self.dir().join(log);
        let file = fs::File::create(&log).expect("the directory is writable");
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(file);
        let mut process = Process(command.spawn().expect("the program exists"), stop);
        let deadline = Instant::now() + START_TIMEOUT;
        while !is_ready().await {
            let is_starting = matches!(process.0.try_wait(), Ok(None)) && Instant::now() < deadline;
            assert!(
                is_starting,
                "{}",
                fs::read_to_string(&log).unwrap_or_default()
            );
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
        process
    }
}

fn give_to_server(path: &Path) -> std::io::Result<()> {
    let owner = geteuid().is_root().then_some(UNPRIVILEGED);
    std::os::unix::fs::chown(path, owner, None)
}

#[async_trait]
impl Server for Postgres {
    fn port(&self) -> u16 {
        self.port
    }

    fn store(&self, port: u16) -> Arc<dyn LeaseStore> {
        let url = format!("postgres://app:{PASSWORD}@127.0.0.1:{port}/app");
        Arc::new(PostgresStore::open(&url, None).expect("the URL is valid"))
    }

    /// The password is in the URL for a proxy, and in a file otherwise, so that the tests of processes use both.
    fn variables(&self, port: u16) -> Vec<(String, String)> {
        let store = |login: &str| {
            (
                "QUORATE_STORE".to_owned(),
                format!("postgres://{login}@127.0.0.1:{port}/app"),
            )
        };
        if port != self.port {
            return vec![store(&format!("app:{PASSWORD}"))];
        }
        let file = self.dir().join("password").display().to_string();
        vec![
            store("app"),
            ("QUORATE_STORE_PASSWORD_FILE".to_owned(), file),
        ]
    }

    async fn delete(&self, election: &str) {
        self.sql(&format!(
            "DELETE FROM quorate_elections WHERE election = '{election}'"
        ))
        .await;
    }

    async fn kill(&mut self) {
        self.process = None;
    }

    async fn start(&mut self) {
        let mut command = self.command("postgres");
        command.args(["-D", "data"]);
        let is_ready = || async { self.connect("postgres").await.is_ok() };
        // After SIGKILL, the children of the server would remain.
        let process = self.spawn(command, Signal::QUIT, "postgres.log", is_ready);
        self.process = Some(process.await);
    }
}
