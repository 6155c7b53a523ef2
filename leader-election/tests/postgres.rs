//! Proves the fence with a real PostgreSQL server. The driver is psql, so that no other one must be compiled.

use quorate_leader_election::FencingToken;
use quorate_leader_election::guard::sql::{AsyncStatements, Fence, SqlError, postgres};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

/// The server does not run as root, so root starts it as this user, which every distribution has.
const UNPRIVILEGED: u32 = 65_534;

/// A server that listens only on a socket in its directory.
struct Server {
    programs: PathBuf,
    dir: TempDir,
}

impl Server {
    async fn start() -> Self {
        let initdb = quorate_harness::find_program("initdb");
        let server = Self {
            programs: initdb.canonicalize().unwrap().with_file_name(""),
            // The path of a socket must be short, and TMPDIR may be closed to other users.
            dir: tempfile::tempdir_in("/tmp").unwrap(),
        };
        let options = format!("-F -h '' -k {}", server.dir.path().display());
        for args in [
            ["init", "-o", "-N -A trust -U postgres"].as_slice(),
            &["start", "-l", "log", "-o", &options],
        ] {
            let output = server.pg_ctl(args).output().await.unwrap();
            assert!(output.status.success(), "{output:?}");
        }
        server
    }

    fn pg_ctl(&self, args: &[&str]) -> Command {
        let mut command = Command::new(self.programs.join("pg_ctl"));
        command.env_clear().env("PGDATA", "data");
        command.current_dir(&self.dir).args(args);
        if rustix::process::geteuid().is_root() {
            std::os::unix::fs::chown(&self.dir, Some(UNPRIVILEGED), None).unwrap();
            command.uid(UNPRIVILEGED).gid(UNPRIVILEGED);
        }
        command
    }

    fn connect(&self) -> Psql {
        let mut command = Command::new(self.programs.join("psql"));
        command.env_clear().env("PGHOST", self.dir.path());
        command.args(["-XAt", "-U", "postgres"]).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(Stdio::null()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Psql { child, lines }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self
            .pg_ctl(&["stop", "-m", "immediate"])
            .as_std_mut()
            .output();
    }
}

struct Psql {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Psql {
    /// Returns the last row or command tag, or the SQLSTATE of an error.
    async fn run(&mut self, sql: &str) -> Result<String, String> {
        let input = format!("{sql};\n\\echo state :SQLSTATE\n");
        let stdin = self.child.stdin.as_mut().unwrap();
        stdin.write_all(input.as_bytes()).await.unwrap();
        let mut last = String::new();
        loop {
            let line = self.lines.next_line().await.unwrap().unwrap();
            match line.strip_prefix("state ") {
                Some("00000") => return Ok(last),
                Some(state) => return Err(state.to_owned()),
                None => last = line,
            }
        }
    }

    async fn prepared(&mut self, sql: &str, values: &str) -> Result<String, String> {
        self.run(&format!("DEALLOCATE ALL; PREPARE s AS {sql}"))
            .await?;
        self.run(&format!("EXECUTE s ({values})")).await
    }

    /// Commits when `other` waits for a lock, and returns the result of `other`.
    async fn commit_during<T>(&mut self, other: impl Future<Output = T>) -> T {
        let commit = async {
            let waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted";
            while self.run(waiting).await.unwrap() == "0" {}
            assert_eq!(self.run("COMMIT").await.unwrap(), "COMMIT");
        };
        let both = futures::future::join(other, commit);
        let both = tokio::time::timeout(Duration::from_secs(60), both).await;
        both.expect("the other connection waits for a lock").0
    }
}

impl AsyncStatements for &mut Psql {
    type Error = String;

    async fn create(&mut self) -> Result<(), String> {
        self.run(postgres::CREATE).await.map(drop)
    }

    async fn raise(&mut self, resource: &str, token: i64) -> Result<bool, String> {
        let values = format!("'{resource}', {token}");
        Ok(self.prepared(postgres::RAISE, &values).await? == "INSERT 0 1")
    }

    async fn highest(&mut self, resource: &str) -> Result<Option<i64>, String> {
        let values = format!("'{resource}'");
        Ok(self
            .prepared(postgres::HIGHEST, &values)
            .await?
            .parse()
            .ok())
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn no_old_leader_passes_the_fence_at_any_isolation_level() {
    let server = Server::start().await;
    let (mut old, mut new) = (server.connect(), server.connect());
    let (low, high) = (FencingToken(1 << 52), FencingToken((1 << 52) + 1));

    // Two processes start at the same time.
    old.run("BEGIN").await.unwrap();
    Fence::install_async(&mut old, "r").await.unwrap();
    let install = Fence::install_async(&mut new, "r");
    old.commit_during(install).await.unwrap();

    for level in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] {
        // Each resource has its own token, and a leader passes more than once.
        let fence = Fence::new(level);
        fence.seal_async(&mut old, low).await.unwrap();
        let begin = format!("BEGIN ISOLATION LEVEL {level}");
        old.run(&begin).await.unwrap();
        fence.seal_async(&mut old, low).await.unwrap();

        // The new leader waits for the transaction of the old one.
        new.run("BEGIN").await.unwrap();
        let seal = fence.seal_async(&mut new, high);
        old.commit_during(seal).await.unwrap();

        // The next transaction of the old leader begins while its token is still the highest committed one.
        old.run(&begin).await.unwrap();
        match new.commit_during(fence.seal_async(&mut old, low)).await {
            Err(SqlError::Stale(_)) if level == "READ COMMITTED" => {}
            Err(SqlError::Database(state)) if state == "40001" => {}
            other => panic!("{level}: {other:?}"),
        }
        old.run(&format!("ROLLBACK; {begin}")).await.unwrap();
        match fence.seal_async(&mut old, low).await {
            Err(SqlError::Stale(stale)) => assert_eq!((stale.token, stale.highest), (low, high)),
            other => panic!("{level}: {other:?}"),
        }
        old.run("ROLLBACK").await.unwrap();
    }
}
