//! Runs the nodes of a cluster as real processes.

use crate::support::{TIMEOUT, command, expect_exit, poll, quorate};
use quorate_harness::{Server, clean_command, free_ports};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;
use tempfile::TempDir;

/// The nodes of one cluster. Dropping them stops them.
pub(crate) struct Nodes {
    pub(crate) running: BTreeMap<usize, Server>,
    pattern: &'static str,
    /// The API port and the peer port of each node.
    ports: Vec<u16>,
    dir: TempDir,
}

impl Nodes {
    /// Chooses the ports and directories of `count` nodes, without starting them.
    pub(crate) fn new(pattern: &'static str, count: usize) -> Self {
        Self {
            running: BTreeMap::new(),
            pattern,
            ports: free_ports(2 * count).unwrap(),
            dir: tempfile::tempdir().unwrap(),
        }
    }

    fn ids(&self) -> std::ops::RangeInclusive<usize> {
        1..=self.ports.len() / 2
    }

    /// Returns a path in the directory of this cluster.
    pub(crate) fn path(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().unwrap().to_owned()
    }

    pub(crate) fn data_dir(&self, id: usize) -> String {
        self.path(&format!("data-{id}"))
    }

    pub(crate) fn api(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.ports[2 * id - 2])
    }

    pub(crate) fn servers(&self) -> String {
        Vec::from_iter(self.ids().map(|id| self.api(id))).join(",")
    }

    pub(crate) fn peers(&self) -> String {
        let peer = |id: usize| format!("{id}=127.0.0.1:{}", self.ports[2 * id - 1]);
        Vec::from_iter(self.ids().map(peer)).join(",")
    }

    /// Starts a node with additional variables.
    pub(crate) fn start(&mut self, id: usize, variables: &[(&str, &str)]) {
        let mut command = clean_command(&quorate());
        command
            .args(["serve", self.pattern])
            .env("QUORATE_OPS_LISTEN", "127.0.0.1:0")
            .args(["--listen", &self.api(id), "--node-id", &id.to_string()])
            .args(["--data-dir", &self.data_dir(id)])
            .env("QUORATE_PEERS", self.peers())
            .envs(variables.iter().copied());
        let log = PathBuf::from(self.path(&format!("log-{id}")));
        self.running
            .insert(id, Server::start("node", command, log).unwrap());
    }

    /// Starts the nodes that do not run, and waits until all are ready voters. Returns the cluster ID.
    pub(crate) fn start_all(&mut self, variables: &[(&str, &str)]) -> Value {
        for id in self.ids() {
            if !self.running.contains_key(&id) {
                self.start(id, variables);
            }
        }
        self.wait_for(|| {
            let views = self
                .ids()
                .map(|id| self.describe(id))
                .collect::<Option<Vec<_>>>()?;
            let is_complete = |view: &Value| {
                let members = view["members"].as_array().unwrap();
                let voters = members
                    .iter()
                    .filter(|it| it["role"] == "voter" && it["state"] == "ready");
                voters.count() == views.len() && view["config"]["changing"] == false
            };
            views
                .iter()
                .all(is_complete)
                .then(|| views[0]["cluster_id"].clone())
        })
    }

    /// Returns `GET /v1/cluster` of a node, if it responds.
    pub(crate) fn describe(&self, id: usize) -> Option<Value> {
        let response = quorate_core::runtime::healthcheck::get(
            self.api(id).parse().unwrap(),
            "/v1/cluster",
            TIMEOUT,
        );
        let (_, body) = response.ok().filter(|(status, _)| *status == 200)?;
        Some(serde_json::from_str(&body).unwrap())
    }

    /// Waits until `found` returns a value. Panics with the logs if it does not.
    pub(crate) fn wait_for<T>(&self, mut found: impl FnMut() -> Option<T>) -> T {
        let logs = || Vec::from_iter(self.running.values().map(Server::log_tail)).join("\n\n");
        poll(TIMEOUT, || found().ok_or_else(logs))
    }
}

/// Runs a command that must exit with `code`, and returns the JSON that it prints.
pub(crate) fn json(code: i32, args: &[&str]) -> Value {
    let output = expect_exit(code, command(&[args, &["-o", "json"]].concat()));
    serde_json::from_slice(&output.stdout).unwrap()
}
