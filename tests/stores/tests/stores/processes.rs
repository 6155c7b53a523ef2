//! Proves that real processes elect one leader at a time with nothing but a store, through failures of the processes and of the store.

use crate::contract::{STEP_TIMEOUT, bounded, name, put};
use quorate_core::lock;
use quorate_core::store::Record;
use quorate_store_tests::kubernetes::Kubernetes;
use quorate_store_tests::postgres::{PASSWORD, Postgres};
use quorate_store_tests::{Proxy, Server};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

const TTL: Duration = Duration::from_millis(1_500);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// An application that runs while its file exists, so it cannot outlive the directory of the test.
const APPLICATION: &str =
    r#"env > "$0.new"; mv "$0.new" "$0"; while [ -e "$0" ]; do sleep 0.1; done; exit 7"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn processes_elect_one_leader_on_postgres() {
    let server = Postgres::new().await;
    Box::pin(check(server)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kube-apiserver"]
async fn processes_elect_one_leader_on_kubernetes() {
    let server = Kubernetes::new().await;
    Box::pin(check(server)).await;
}

async fn check(mut server: impl Server) {
    let host = Host(tempfile::tempdir().unwrap());
    let variables = server.variables(server.port());
    let mut group = Group::start(&host, &server).await;
    tokio::join!(
        group.survives_failures_of_candidates(&server),
        the_commands_work(&host, &variables),
        exec_gives_up_only_for_a_leader_that_lives(&host, &variables),
        run_starts_an_application_with_a_sidecar(&host, &variables),
        bounded(an_early_renewal_is_no_write(&host, &server)),
        bounded(the_doctor_examines_the_store(&host, &server)),
    );
    group.survives_failures_of_the_store(&mut server).await;
    group.assert_one_leader_at_a_time();
    drop(group);
    for secret in [PASSWORD, "token-of-"] {
        assert!(!host.logs().contains(secret));
    }
}

/// Returns the program `quorate` of this build.
pub(crate) fn program() -> PathBuf {
    let own = std::env::current_exe().unwrap();
    let program = own.ancestors().nth(2).unwrap().join("quorate");
    assert!(
        program.is_file(),
        "run `cargo build -p quorate` with the same profile first"
    );
    program
}

/// The directory of the processes. Their logs are printed if the test fails.
struct Host(TempDir);

impl Host {
    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns `quorate` with these variables, and with arguments that are separated by spaces.
    fn quorate(&self, variables: &[(String, String)], arguments: &str) -> Command {
        let mut command = Command::from(quorate_harness::clean_command(&program()));
        command
            .envs(variables.iter().cloned())
            .args(arguments.split(' '));
        command
            .current_dir(&self.0)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }

    fn spawn(&self, command: &mut Command, id: &str) -> Child {
        let log = fs::File::options()
            .create(true)
            .append(true)
            .open(self.path(&format!("{id}.log")))
            .unwrap();
        command
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap()
    }

    fn logs(&self) -> String {
        let paths = fs::read_dir(&self.0)
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let logs = paths.filter(|path| path.extension().is_some_and(|it| it == "log"));
        logs.map(|path| {
            format!(
                "{}:\n{}",
                path.display(),
                fs::read_to_string(&path).unwrap()
            )
        })
        .collect()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for line in self.logs().lines().filter(|it| !it.contains("DEBUG")) {
                println!("{line}");
            }
        }
    }
}

/// Returns the arguments of a sidecar, and the port of its API.
fn sidecar_arguments() -> (String, u16) {
    let ports = quorate_harness::free_ports(2).unwrap();
    let (api, ops) = (ports[0], ports[1]);
    (
        format!(
            "leader-election --log debug --listen 127.0.0.1:{api} --ops-listen 127.0.0.1:{ops}"
        ),
        api,
    )
}

/// Returns the body of a sidecar's response. `request` is a method and a path.
async fn call(port: u16, request: &str, body: &str) -> Option<Value> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.ok()?;
    let request = format!(
        "{request} HTTP/1.0\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await.ok()?;
    serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()
}

/// A time in which an application was allowed to act as the leader.
#[derive(Clone, Debug)]
struct Validity {
    candidate: usize,
    token: u64,
    received: Instant,
    until: Instant,
}

/// Asks a sidecar whether its application leads.
async fn ask(candidate: usize, port: u16) -> Option<Validity> {
    let sent = Instant::now();
    let body = call(port, "GET /", "").await?;
    let received = Instant::now();
    let until = sent + Duration::from_millis(body["valid_for_ms"].as_u64()?);
    (received < until).then(|| Validity {
        candidate,
        token: body["fencing_token"].as_u64().unwrap(),
        received,
        until,
    })
}

/// A sidecar with its application. The process of the application only exists, and a task asks in its place.
struct Candidate {
    asking: AbortOnDropHandle<()>,
    sidecar: Child,
    application: Child,
}

/// Three candidates, each with its own network to the store.
struct Group<'a> {
    host: &'a Host,
    networks: Vec<(Proxy, Vec<(String, String)>)>,
    candidates: Vec<Candidate>,
    validities: Arc<Mutex<Vec<Validity>>>,
}

impl<'a> Group<'a> {
    async fn start(host: &'a Host, server: &impl Server) -> Self {
        let mut group = Self {
            host,
            networks: Vec::new(),
            candidates: Vec::new(),
            validities: Arc::default(),
        };
        for index in 0..3 {
            let proxy = Proxy::to(server.port()).await;
            let variables = server.variables(proxy.port());
            group.networks.push((proxy, variables));
            group.candidates.push(group.candidate(index));
        }
        group
    }

    fn candidate(&self, index: usize) -> Candidate {
        let id = format!("app-{index}");
        let application = Command::new("cat")
            .stdin(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let (arguments, port) = sidecar_arguments();
        let arguments = format!(
            "sidecar {arguments} --election planner --candidate-id {id} --session-ttl-ms {} --app-pid {}",
            TTL.as_millis(),
            application.id().unwrap()
        );
        let sidecar = self.host.spawn(
            &mut self.host.quorate(&self.networks[index].1, &arguments),
            &id,
        );
        let validities = Arc::clone(&self.validities);
        let asking = tokio::spawn(async move {
            loop {
                let validity = ask(index, port).await;
                lock(&validities).extend(validity);
                sleep(POLL_INTERVAL).await;
            }
        });
        Candidate {
            asking: AbortOnDropHandle::new(asking),
            sidecar,
            application,
        }
    }

    /// Waits for a response to some application that meets the condition.
    async fn leader(&self, what: &str, condition: impl Fn(&Validity) -> bool) -> Validity {
        let begin = Instant::now();
        loop {
            let last = lock(&self.validities).last().cloned();
            if let Some(leader) = last.filter(|it| it.received > begin && condition(it)) {
                println!(
                    "{what}: app-{} leads after {:?}",
                    leader.candidate,
                    begin.elapsed()
                );
                return leader;
            }
            assert!(begin.elapsed() < STEP_TIMEOUT, "{what}: there is no leader");
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn successor(&self, what: &str, old: usize) -> usize {
        self.leader(what, |it| it.candidate != old).await.candidate
    }

    async fn survives_failures_of_candidates(&mut self, server: &impl Server) {
        let mut leader = self.leader("start", |_| true).await.candidate;
        for signal in [Signal::TERM, Signal::KILL] {
            let sidecar = &mut self.candidates[leader].sidecar;
            let pid = Pid::from_raw(sidecar.id().unwrap().cast_signed());
            kill_process(pid.unwrap(), signal).unwrap();
            let status = bounded(sidecar.wait()).await.unwrap();
            assert_eq!(status.success(), signal == Signal::TERM, "{status}");
            let next = self.successor("signal", leader).await;
            self.candidates[leader] = self.candidate(leader);
            leader = next;
        }

        self.end_application(leader).await;
        let next = self.successor("exit of the application", leader).await;
        self.candidates[leader] = self.candidate(leader);
        leader = next;

        // Without the record, the others cannot know that the leader still acts.
        for deletes in [false, true] {
            self.networks[leader].0.cut();
            if deletes {
                server.delete("planner").await;
            }
            let next = self.successor("partition", leader).await;
            self.networks[leader].0.heal();
            leader = next;
        }
    }

    /// An application that has exited no longer acts, so its validities end early.
    async fn end_application(&mut self, index: usize) {
        let candidate = &mut self.candidates[index];
        candidate.asking.abort();
        (&mut candidate.asking).await.unwrap_err();
        for validity in lock(&self.validities)
            .iter_mut()
            .filter(|it| it.candidate == index)
        {
            validity.until = validity.until.min(Instant::now());
        }
        candidate.application.kill().await.unwrap();
    }

    async fn survives_failures_of_the_store(&self, server: &mut impl Server) {
        server.delete("planner").await;
        let expired = Instant::now() + TTL;
        self.leader("deletion", |it| it.until > expired).await;

        server.kill().await;
        let expired = Instant::now() + TTL;
        sleep(TTL).await;
        assert!(lock(&self.validities).iter().all(|it| it.until <= expired));
        server.start().await;
        self.leader("restart", |it| it.until > expired).await;
    }

    fn assert_one_leader_at_a_time(&self) {
        let mut validities = lock(&self.validities).clone();
        validities.sort_by_key(|it| it.received);
        // The validity that ends last among the earlier ones.
        let (mut longest, mut changes) = (&validities[0], 0);
        for next in &validities {
            if (next.candidate, next.token) != (longest.candidate, longest.token) {
                assert!(
                    longest.until <= next.received,
                    "{longest:?} overlaps {next:?}"
                );
                assert!(longest.token < next.token, "{longest:?} precedes {next:?}");
                changes += 1;
            }
            if next.until > longest.until {
                longest = next;
            }
        }
        assert!(changes >= 5, "{changes}");
    }
}

/// Waits until an [`APPLICATION`] has started, and returns its environment.
async fn environment(file: &Path) -> String {
    bounded(async {
        loop {
            match fs::read_to_string(file) {
                Ok(text) => return text,
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    })
    .await
}

async fn run_starts_an_application_with_a_sidecar(host: &Host, variables: &[(String, String)]) {
    let (arguments, port) = sidecar_arguments();
    let mut command = host.quorate(variables, &format!("run {arguments} -- sh -c"));
    let mut run = host.spawn(command.args([APPLICATION, "wrapped"]), "run");
    let environment = environment(&host.path("wrapped")).await;
    assert!(
        environment.contains(&format!("QUORATE_SERVERS=http://127.0.0.1:{port}")),
        "{environment}"
    );
    assert!(!environment.contains("QUORATE_STORE"), "{environment}");
    let campaign = format!(r#"{{"ttl_ms":{},"wait_ms":30000}}"#, TTL.as_millis());
    // On a busy machine, a session can expire before its candidate leads.
    bounded(async {
        for number in 0.. {
            let request = format!("PUT /v1/elections/wrapped/candidates/run-{number}");
            let answer = call(port, &request, &campaign).await.unwrap();
            if answer["self"] == "leader" {
                break;
            }
            println!("{answer}");
            sleep(TTL).await;
        }
    })
    .await;
    fs::remove_file(host.path("wrapped")).unwrap();
    assert_eq!(bounded(run.wait()).await.unwrap().code(), Some(7));
}

async fn the_commands_work(host: &Host, variables: &[(String, String)]) {
    let election = async |arguments: &str, code: i32| {
        let mut command = host.quorate(variables, &format!("election {arguments}"));
        let output = bounded(command.output()).await.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{arguments}: {text}");
        assert!(!text.contains(PASSWORD), "{text}");
        text
    };
    // This lease must not expire on a busy machine, and the first leader waits for one TTL. So a short lease creates the record.
    election("exec job --ttl 1500ms --kill-grace 100ms -- sh -c exit", 0).await;
    let mut command = host.quorate(
        variables,
        "election exec job --once --ttl 10s --candidate worker --metadata here -- sh -c",
    );
    let mut exec = host.spawn(command.args([APPLICATION, "job"]), "exec");
    let environment = environment(&host.path("job")).await;
    let token = environment
        .lines()
        .find_map(|it| it.strip_prefix("ELECTION_FENCING_TOKEN="));
    let token: u64 = token.unwrap().parse().unwrap();

    let shown: Value = serde_json::from_str(&election("get job -o json", 0).await).unwrap();
    assert_eq!(shown["fencing_token"], token, "{shown}");
    assert_eq!(shown["leader"]["metadata"], "here", "{shown}");
    let list = election("list --prefix j", 0).await;
    assert!(
        list.contains("worker") && !list.contains("planner"),
        "{list}"
    );
    election(&format!("check job {token}"), 0).await;
    election(&format!("check job {}", token - 1), 1).await;
    let refusal = election("transfer job worker", 1).await;
    assert!(refusal.contains("a store does not support"), "{refusal}");

    election("revoke job", 0).await;
    assert_eq!(bounded(exec.wait()).await.unwrap().code(), Some(75));
    election(&format!("check job {token}"), 1).await;
}

/// A store shows a dead leader for as long as no candidate has waited for its lease.
async fn exec_gives_up_only_for_a_leader_that_lives(host: &Host, variables: &[(String, String)]) {
    let exec = |options: &str| host.quorate(variables, &format!("election exec cron {options}"));
    let tick = async || {
        let mut tick = host.spawn(&mut exec("--ttl 5s --wait 0s -- true"), "tick");
        bounded(tick.wait()).await.unwrap().code()
    };
    let mut command = exec("--ttl 5s -- sh -c");
    let mut leader = host.spawn(command.args([APPLICATION, "cron"]), "cron");
    environment(&host.path("cron")).await;
    assert_eq!(tick().await, Some(73));
    leader.kill().await.unwrap();
    // This candidate waits for longer than its own lease, and must not take itself for another leader. It holds until a renewal.
    let mut command = exec("--ttl 4s --candidate next --wait 0s --hold 1ms -- sh -c");
    let mut next = host.spawn(command.args(["env > $0.new; mv $0.new $0", "next"]), "next");
    environment(&host.path("next")).await;
    assert_eq!(bounded(next.wait()).await.unwrap().code(), Some(0));
    assert!(host.logs().contains("because of --hold"));
    assert_eq!(tick().await, Some(0));
}

/// The Python package renews each second, whatever its TTL is.
async fn an_early_renewal_is_no_write(host: &Host, server: &impl Server) {
    let (arguments, port) = sidecar_arguments();
    let variables = server.variables(server.port());
    let mut sidecar = host.quorate(&variables, &format!("sidecar {arguments}"));
    let _sidecar = host.spawn(&mut sidecar, "early");
    // The record is created as vacant, because a missing one would be waited for.
    let store = server.store(server.port());
    put(&*store, "early", &Record::default()).await.unwrap();
    let path = "/v1/elections/early/candidates/a";
    let mut body = r#"{"ttl_ms":600000,"wait_ms":30000}"#.to_owned();
    let session = loop {
        match call(port, &format!("PUT {path}"), &body).await {
            Some(state) if state["self"] == "leader" => break state["session"].clone(),
            Some(state) if state["session"].is_string() => {
                body = format!(r#"{{"session":{},"wait_ms":30000}}"#, state["session"]);
            }
            _ => sleep(POLL_INTERVAL).await,
        }
    };
    let (renew, body) = (
        format!("POST {path}/renew"),
        format!(r#"{{"session":{session}}}"#),
    );
    let version = async || store.get(&name("early")).await.unwrap().unwrap().version;
    // On a busy host, a read that takes too long is followed by a write.
    loop {
        let before = version().await;
        let state = call(port, &renew, &body).await.unwrap();
        assert_eq!(state["self"], "leader");
        if version().await == before {
            let valid_for_ms = state["valid_for_ms"].as_u64().unwrap();
            return assert!((400_000..594_000).contains(&valid_for_ms), "{state}");
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn the_doctor_examines_the_store(host: &Host, server: &impl Server) {
    let closed = server.variables(quorate_harness::free_ports(1).unwrap()[0]);
    let checks = async |variables: &[(String, String)], arguments: &str| {
        let mut doctor = host.quorate(variables, &format!("doctor -o json{arguments}"));
        let report = doctor.output().await.unwrap().stdout;
        let report: Value = serde_json::from_slice(&report).unwrap();
        let findings = report["findings"].as_array().unwrap().iter();
        let checks = findings.map(|it| it["check"].as_str().unwrap().to_owned());
        Vec::from_iter(checks.filter(|it| it == "store" || it == "servers"))
    };
    assert_eq!(checks(&closed, "").await, ["store"]);
    while !checks(&server.variables(server.port()), "")
        .await
        .is_empty()
    {}
}
