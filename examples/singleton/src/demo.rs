//! The demo: an election server or a store, four instances, faults, and a check of the table.

use crate::proxy::Link;
use crate::{app, journal};
use anyhow::{Context as _, Result, bail};
use quorate_core::runtime::settings::FlagValues;
use quorate_core::runtime::{
    ContainerSpec, Pattern, ProcessRole, Settings, Shutdown, run as container,
};
use quorate_leader_election::Election;
use quorate_leader_election::server;
use rustix::process::{Pid, Signal, kill_process};
use std::fmt;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long an instance is paused or disconnected. This is longer than the leases, which last one second.
const OUTAGE: Duration = Duration::from_millis(2_500);
/// Maximum time for each step.
const PATIENCE: Duration = Duration::from_secs(30);
/// Number of instances in Python.
const PYTHONS: usize = 3;

/// Prints a line.
pub fn say(line: &str) {
    let mut out = std::io::stdout().lock();
    // The output may be closed. The demo then continues without it.
    let _ = writeln!(out, "{line}");
    let _ = out.flush();
}

/// The result of the demo.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Number of rows in the table.
    pub rows: usize,
    /// Number of fencing tokens with at least one write.
    pub leaders: usize,
    /// Number of instances that wrote.
    pub writers: usize,
    /// Writes with a lower token after one with a higher token. Must be 0.
    pub stale_writes: usize,
    /// Rows whose number does not follow the previous one. Must be 0.
    pub gaps: usize,
    /// Writes of a stale leader that the table rejected.
    pub refused: usize,
    /// Number of kills, pauses, and disconnections.
    pub faults: [usize; 3],
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [kills, stops, cuts] = self.faults;
        write!(
            f,
            "{} rows by {} leaders on {} copies; {kills} kills, {stops} stops, {cuts} cuts\n\
             stale writes in the table  {}\nrows out of order          {}\nstale writes refused       {}",
            self.rows, self.leaders, self.writers, self.stale_writes, self.gaps, self.refused
        )
    }
}

impl Report {
    /// Checks the result.
    ///
    /// # Errors
    /// The table accepted a stale write, or there were too few leaders or writers.
    pub fn verdict(&self) -> Result<()> {
        if self.stale_writes > 0 || self.gaps > 0 {
            bail!("the table accepted a stale write");
        }
        if self.leaders < 3 || self.writers < 2 {
            bail!("there were too few leaders or writes for a result");
        }
        Ok(())
    }
}

/// One instance of the application.
struct Copy {
    id: String,
    /// The network to its server or sidecar. An instance that uses a store directly has none.
    link: Option<Link>,
    command: Box<dyn Fn() -> Command + Send>,
    child: Child,
    said: Arc<Mutex<Vec<String>>>,
}

impl Copy {
    fn start(
        id: &str,
        link: Option<Link>,
        command: Box<dyn Fn() -> Command + Send>,
    ) -> Result<Self> {
        let said = Arc::default();
        let child = spawn(&command, &said)?;
        Ok(Self {
            id: id.to_owned(),
            link,
            command,
            child,
            said,
        })
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
        Ok(kill_process(pid.context("a process id")?, signal)?)
    }

    fn restart(&mut self) -> Result<()> {
        self.child = spawn(&self.command, &self.said)?;
        Ok(())
    }

    fn refused(&self) -> usize {
        let said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        said.iter()
            .filter(|line| line.starts_with("stale "))
            .count()
    }
}

impl Drop for Copy {
    fn drop(&mut self) {
        // The process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn spawn(command: &dyn Fn() -> Command, said: &Arc<Mutex<Vec<String>>>) -> Result<Child> {
    let mut command = command();
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot start {:?}", command.get_program()))?;
    let out = BufReader::new(child.stdout.take().context("a pipe")?);
    let said = Arc::clone(said);
    std::thread::spawn(move || {
        for line in out.lines().map_while(Result::ok) {
            said.lock()
                .unwrap_or_else(PoisonError::into_inner)
                .push(line);
        }
    });
    Ok(child)
}

/// Runs the demo for about this number of seconds. `program` is the path of this example. The election is in `QUORATE_STORE`
/// if that is set.
///
/// # Errors
/// A process cannot be started, or no instance becomes the leader.
pub async fn run(program: PathBuf, seconds: u64) -> Result<Report> {
    let dir = tempfile::tempdir()?;
    let db = dir.path().join("journal.sqlite");
    journal::create(&db)?;
    let (store, shutdown) = (app::store()?, Shutdown::manual());
    let (watching, server) = match store {
        Some(store) => {
            // A wrong password or a missing permission is reported here.
            store.get("singleton").await?;
            (store, None)
        }
        None => {
            let server = serve(false, &shutdown)?;
            (Election::connect(&server.to_string())?, Some(server))
        }
    };
    let mut copies = Vec::new();
    for number in 1..=PYTHONS {
        let api = server.map_or_else(|| serve(true, &shutdown), Ok)?;
        let link = Link::to(api).await?;
        copies.push(python(&format!("python-{number}"), link, &db)?);
    }
    let link = match server {
        Some(server) => Some(Link::to(server).await?),
        None => None,
    };
    copies.push(rust(program, "rust-4", link, &db)?);

    let end = Instant::now() + Duration::from_secs(seconds);
    let mut faults = [0; 3];
    while Instant::now() < end || faults.contains(&0) {
        let leader = leader(&watching, &copies).await?;
        // The leader has written before the fault.
        tokio::time::sleep(Duration::from_millis(300)).await;
        let copy = &mut copies[leader];
        // The rarest fault is next. An instance without a link cannot be disconnected.
        let kinds = 0..if copy.link.is_some() { 3 } else { 2 };
        let kind = kinds.min_by_key(|kind| faults[*kind]).unwrap_or(0);
        faults[kind] += 1;
        match kind {
            0 => {
                say(&format!("SIGKILL {}", copy.id));
                copy.child.kill()?;
                copy.child.wait()?;
            }
            1 => {
                say(&format!("SIGSTOP {}", copy.id));
                copy.signal(Signal::STOP)?;
            }
            _ => {
                say(&format!("disconnected {}", copy.id));
                copy.link.iter().for_each(Link::cut);
            }
        }
        tokio::time::sleep(OUTAGE).await;
        match kind {
            0 => copy.restart()?,
            1 => copy.signal(Signal::CONT)?,
            _ => copy.link.iter().for_each(Link::mend),
        }
    }
    // Gives the last paused instance time to attempt its stale write.
    leader(&watching, &copies).await?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let refused = copies.iter().map(Copy::refused).sum();
    drop(copies);
    shutdown.trigger();
    report(&db, refused, faults)
}

fn report(db: &Path, refused: usize, faults: [usize; 3]) -> Result<Report> {
    let rows = journal::rows(db)?;
    let tokens: std::collections::BTreeSet<_> = rows.iter().map(|row| row.token).collect();
    let writers: std::collections::BTreeSet<_> = rows.iter().map(|row| &row.writer).collect();
    let pairs = || rows.iter().zip(rows.iter().skip(1));
    Ok(Report {
        rows: rows.len(),
        leaders: tokens.len(),
        writers: writers.len(),
        stale_writes: pairs().filter(|(a, b)| b.token < a.token).count(),
        gaps: pairs().filter(|(a, b)| b.seq != a.seq + 1).count(),
        refused,
        faults,
    })
}

/// Starts an election server in memory, or a sidecar for the store, in this process. Returns the address of its API.
fn serve(is_sidecar: bool, shutdown: &Shutdown) -> Result<SocketAddr> {
    let role = if is_sidecar {
        ProcessRole::Sidecar
    } else {
        ProcessRole::Dev
    };
    let settings = Settings::load_without_context(Pattern::LeaderElection, &FlagValues::new())
        .map_err(|error| anyhow::anyhow!("{error}"))?;
    let api = TcpListener::bind("127.0.0.1:0")?;
    let address = api.local_addr()?;
    let spec = ContainerSpec {
        api: Some(api),
        ops: Some(TcpListener::bind("127.0.0.1:0")?),
        ..ContainerSpec::new(Pattern::LeaderElection, role, server::VERSION)
    };
    if is_sidecar {
        tokio::spawn(container(spec, settings, shutdown.clone(), server::sidecar));
    } else {
        tokio::spawn(container(spec, settings, shutdown.clone(), server::replica));
    }
    Ok(address)
}

fn python(id: &str, link: Link, db: &Path) -> Result<Copy> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("app.py");
    let (api, db, name) = (
        format!("http://{}", link.address),
        db.to_owned(),
        id.to_owned(),
    );
    let command = move || {
        let mut command = Command::new("python3");
        command.arg(&script);
        command
            .args(["--api", &api, "--id", &name])
            .arg("--db")
            .arg(&db);
        command
    };
    Copy::start(id, Some(link), Box::new(command))
}

fn rust(program: PathBuf, id: &str, link: Option<Link>, db: &Path) -> Result<Copy> {
    let server = link.as_ref().map(|link| link.address.to_string());
    let (db, name) = (db.to_owned(), id.to_owned());
    let command = move || {
        let mut command = Command::new(&program);
        command.args(["app", &name]).arg(&db);
        command.envs(server.iter().map(|server| ("QUORATE_SERVERS", server)));
        command
    };
    Copy::start(id, link, Box::new(command))
}

/// Waits for a leader and returns it.
async fn leader(election: &Election, copies: &[Copy]) -> Result<usize> {
    let end = Instant::now() + PATIENCE;
    while Instant::now() < end {
        if let Ok(view) = election.get("singleton").await
            && let Some(leader) = view.leader
            && let Some(index) = copies
                .iter()
                .position(|copy| copy.id == leader.candidate.as_str())
        {
            return Ok(index);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    bail!("no instance leads after {PATIENCE:?}")
}
