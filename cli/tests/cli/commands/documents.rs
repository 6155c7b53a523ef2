//! Tests that each command prints one document with `-o json`.

use crate::nodes::Nodes;
use crate::support::{Dev, TIMEOUT, command, free_address, poll, quorate, text, wait_for};
use quorate_harness::{Server, clean_command};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// These run until they are stopped. Their stdout is a log, or belongs to another program.
const SERVICES: &str = "serve,sidecar,dev,work,source,run,adapt,pipeline work,pipeline shell,watch-dir,election exec,bench";

/// These print a line for each change.
const STREAMS: &str =
    "queue events,jobs watch,jobs events,batch watch,pipeline watch,election watch";

/// This needs a second cluster. `tests/sites/moves.py` reads its document.
const TWO_CLUSTERS: &str = "queue move";

/// Runs commands in one directory, and records which have printed a document.
struct Session {
    dev: Dev,
    servers: String,
    checked: Vec<String>,
}

impl Session {
    fn attempt(&mut self, line: &str) -> Result<(Option<i32>, Value), String> {
        let mut command = command(&["-o", "json"]);
        command.args(line.split(' ')).current_dir(self.dev.path(""));
        command.env("QUORATE_SERVERS", &self.servers);
        command.env(
            "QUORATE_BLOBS",
            format!("file://{}", self.dev.path("blobs").display()),
        );
        let output = command.output().unwrap();
        let document = serde_json::from_slice(&output.stdout).map_err(|error| {
            format!(
                "{line}: {error}: {}{}",
                text(&output.stdout),
                text(&output.stderr)
            )
        })?;
        self.checked.push(format!("{line} "));
        Ok((output.status.code(), document))
    }

    fn run(&mut self, line: &str) -> Value {
        let (code, document) = self.attempt(line).unwrap();
        assert_eq!(code, Some(0), "{line}: {document}");
        document
    }

    fn run_all(&mut self, lines: &str) {
        for line in lines.split(';') {
            self.run(line.trim());
        }
    }

    /// Repeats a command that needs a process that has just started.
    fn retry(&mut self, line: &str) {
        poll(TIMEOUT, || self.attempt(line));
    }

    fn spawn(&self, log: &str, line: &str) -> Server {
        let mut command = clean_command(&quorate());
        command.args(line.split(' ')).current_dir(self.dev.path(""));
        command.env("QUORATE_SERVERS", &self.servers);
        Server::start(log, command, self.dev.path(log)).unwrap()
    }

    fn queues(&mut self) {
        let job = self.run("submit q 1 --delay 1h")["jobs"][0]["id"].take();
        let job = job.as_str().unwrap();
        self.run_all(&format!(
            "jobs list q; jobs get {job}; jobs retry {job}; jobs cancel {job}; why; queue list; queue get q;
            queue set q --max-attempts 1; queue pause q; queue resume q; queue cancel q --dry-run; queue redrive q; queue causes q;
            queue purge q --yes; queue drain q; blobs usage; blobs configure --keep 7d;
            schedule set s --cron @yearly --queue later; schedule list; schedule get s; schedule pause s; schedule resume s"
        ));
        assert_eq!(
            self.run("schedule delete s"),
            json!({"name": "s", "deleted": true})
        );
        assert_eq!(
            self.run("queue delete q --yes"),
            json!({"name": "q", "deleted": true})
        );
    }

    fn batches_and_workers(&mut self) {
        let _worker = self.spawn("worker", "work fails --name w -- false");
        let submitted = self.run("submit fails 1 --batch --max-attempts 1");
        let [job, batch] =
            [&submitted["jobs"][0]["id"], &submitted["batch"]].map(|it| it.as_str().unwrap());
        self.dev.ends(1, &["jobs", "watch", job]);
        assert_eq!(
            self.run(&format!("jobs log {job}")),
            json!({"job_id": job, "attempt": 1, "log": "", "truncated": false})
        );
        assert_eq!(
            self.attempt(&format!("jobs outputs {job} --to outputs"))
                .unwrap()
                .0,
            Some(1)
        );
        let open = self.run("batch create later")["id"].take();
        let open = open.as_str().unwrap();
        self.run_all(&format!(
            "jobs skip {job}; batch list; batch get {batch}; batch results {batch}; batch cancel {open}; batch seal {batch} 1;
            workers list; workers get w; workers quarantine fails w; workers release fails w"
        ));
    }

    fn pipelines(&mut self) {
        std::fs::write(self.dev.path("p.yaml"), "stages: [{name: a, kind: copier}]").unwrap();
        std::fs::write(
            self.dev.path("idle.yaml"),
            "stages: [{name: a, queue: idle}]",
        )
        .unwrap();
        self.run_all(
            "pipeline apply p.yaml; pipeline list; pipeline show p; pipeline show p --svg; pipeline run p 1; pipeline runs p;
            pipeline get p; pipeline results p; pipeline run idle.yaml 1; pipeline retry idle",
        );
        let run = self.run("pipeline get idle")["id"].take();
        self.run(&format!("pipeline cancel idle {}", run.as_str().unwrap()));
        let files = self.run("pipeline results p --to results");
        assert_eq!(
            std::fs::read(self.dev.path(files["files"][0]["path"].as_str().unwrap())).unwrap(),
            b"1"
        );
        assert_eq!(self.run("pipeline delete idle --yes")["deleted"], true);
        assert_eq!(self.run("pipeline clean p")["pipelines"], json!(["p"]));
        self.run("blobs gc --dry-run");
    }

    fn local(&mut self) {
        std::fs::write(self.dev.path("roles.toml"), "[app]\ncertificates = ['app']").unwrap();
        self.run_all(&format!(
            "config show; config docs; config roles --roles-file roles.toml; completions bash; healthcheck --ops-listen {};
            cluster certs --dir certs --cluster c --nodes 1",
            self.dev.ops
        ));
        assert!(self.run("store schema")["sql"].is_string());
        self.run("man pages");
        let page = std::fs::read_to_string(self.dev.path("pages/quorate-jobs-list.1")).unwrap();
        assert!(page.contains(r"\-\-state"), "{page}");
        let plain = self.dev.ends(
            0,
            &[
                "config",
                "hash",
                self.dev.path("certs/token").to_str().unwrap(),
            ],
        );
        assert_eq!(text(&plain.stderr), "", "only its owner can read the token");
        assert_eq!(
            self.run("config hash certs/token"),
            json!({"hashes": [text(&plain.stdout).trim()]})
        );
        // The exit code depends on the host.
        self.attempt("doctor").unwrap();
    }

    fn elections(&mut self) {
        self.servers = self.dev.election.clone();
        let _candidates = ["a", "b"].map(|id| {
            self.spawn(
                id,
                &format!("election exec e --candidate {id} --ttl 1m -- sleep 600"),
            )
        });
        let election = wait_for("two candidates and a leader", || {
            let (_, election) = self.attempt("election get e").ok()?;
            let is_ready =
                election["candidates"][1].is_object() && election["fencing_token"].is_u64();
            is_ready.then_some(election)
        });
        let check = format!("election check e {}", election["fencing_token"]);
        assert_eq!(self.run(&check), json!({"current": true}));
        assert_eq!(
            self.attempt("election check e 1"),
            Ok((Some(1), json!({"current": false})))
        );
        let next = if election["leader"]["id"] == "a" {
            "b"
        } else {
            "a"
        };
        self.run_all(&format!(
            "election list; election transfer e {next} --drain 0s; election revoke e"
        ));
    }

    fn scatter(&mut self) {
        let shards = json!([{"id": "0", "replicas": [self.dev.api]}]);
        let request = json!({"method": "GET", "path": "/v1/info"});
        let fanouts = json!({"f": {"shards": shards, "request": request, "merge": "first", "timeout_ms": 20_000}});
        std::fs::write(self.dev.path("fanouts.json"), fanouts.to_string()).unwrap();
        let root = free_address();
        let _root = self.spawn("root", &format!("serve scatter-gather --listen {root} --ops-listen 127.0.0.1:0 --fanouts-file fanouts.json"));
        self.servers = format!("http://{root}");
        self.retry("scatter query f");
        self.run("scatter explain f");
        std::fs::write(self.dev.path("requests"), "GET /v1/info").unwrap();
        let check = format!("scatter check f requests --against {}", self.dev.api);
        assert_eq!(self.attempt(&check).unwrap().1["succeeded"], 1);
    }

    fn cluster(&mut self) {
        let mut nodes = Nodes::new("work-queue", 1);
        nodes.start_all(&[]);
        self.servers = nodes.api(1);
        let peer = free_address();
        let serve = format!(
            "serve work-queue --listen {} --ops-listen 127.0.0.1:0 --peer-listen {peer} --node-id 2 --data-dir new --join {}",
            free_address(),
            self.servers
        );
        let new = self.spawn("new.log", &serve);
        self.retry(&format!("cluster replace 1 {peer} --dry-run"));
        self.run_all(&format!(
            "cluster status; cluster upgrade; cluster snapshot --to backup; cluster verify backup;
            cluster restore work-queue --from backup --data-dir restored; cluster add {peer} --learner"
        ));
        for line in [
            format!("promote {peer}"),
            format!("remove {peer} --dry-run"),
            "transfer".to_owned(),
        ] {
            self.retry(&format!("cluster {line}"));
        }
        drop(new);
        nodes.running.clear();
        self.run(&format!(
            "cluster unsafe-recover work-queue --dry-run --data-dir {}",
            nodes.data_dir(1)
        ));
    }
}

/// The commands that the Helm chart runs. They report in the log of their container.
const HOOKS: &str = "kubernetes check,kubernetes environment,kubernetes install,kubernetes restore,kubernetes secrets";

/// These need PostgreSQL, so the tests of the stores check their documents.
const IN_STORE: &str = "store declare";

/// Returns the commands that have no subcommands, from the page that is generated from their definitions.
fn all_commands() -> BTreeSet<&'static str> {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/cli.md"));
    let page: &'static str = page.unwrap().leak();
    let headings = page.lines().filter(|line| line.starts_with("##"));
    let mut all =
        BTreeSet::from_iter(headings.filter_map(|line| Some(line.split_once("# quorate ")?.1)));
    for command in all.clone() {
        all.remove(command.rsplit_once(' ').unwrap_or_default().0);
    }
    all
}

#[test]
fn each_command_prints_one_json_document() {
    let dev = crate::election::start();
    std::fs::create_dir(dev.path("blobs")).unwrap();
    let (servers, checked) = (dev.api.clone(), Vec::new());
    let mut session = Session {
        dev,
        servers,
        checked,
    };
    session.queues();
    session.batches_and_workers();
    session.pipelines();
    session.local();
    session.elections();
    session.scatter();
    session.cluster();

    let is_checked = |command: &&str| {
        session
            .checked
            .iter()
            .any(|line| line.starts_with(&format!("{command} ")))
    };
    let unchecked = BTreeSet::from_iter(all_commands().into_iter().filter(|it| !is_checked(it)));
    assert_eq!(
        unchecked,
        BTreeSet::from_iter(
            [SERVICES, STREAMS, HOOKS, IN_STORE, TWO_CLUSTERS]
                .into_iter()
                .flat_map(|it| it.split(','))
        )
    );
}
