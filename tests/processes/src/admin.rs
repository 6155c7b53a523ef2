//! Changes the members and the leader of a cluster of processes, as an operator does.

use super::cluster::Cluster;
use anyhow::ensure;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// The pause before a request is repeated.
const PAUSE: Duration = Duration::from_millis(100);

impl Cluster {
    /// Replaces a member with a node from [`Cluster::join`], and waits until that node votes.
    ///
    /// # Errors
    /// The cluster rejects the change, or does not finish it within `timeout`.
    pub async fn replace(&self, old: u64, new: u64, timeout: Duration) -> anyhow::Result<()> {
        self.wait_reason(new, "quorate cluster add", timeout)
            .await?;
        let replacing = tokio::process::Command::new(self.binary())
            .args(["cluster", "replace", &old.to_string(), &self.peer(new)])
            .args(["--servers", &self.urls().join(",")])
            .kill_on_drop(true)
            .output();
        let output = tokio::time::timeout(timeout, replacing).await??;
        ensure!(
            output.status.success(),
            "{}\n{}",
            String::from_utf8_lossy(&output.stderr),
            self.log_tail(new)
        );
        Ok(())
    }

    /// Transfers the leadership to a node as soon as it has caught up.
    ///
    /// # Errors
    /// The node does not lead within `timeout`.
    pub async fn make_leader(&self, id: u64, timeout: Duration) -> anyhow::Result<()> {
        let (request, deadline) = (json!({"to": id}).to_string(), Instant::now() + timeout);
        self.wait_node_ready(id, timeout).await?;
        loop {
            let (_, text) = self.post(id, "/v1/cluster/transfer", &request).await?;
            if serde_json::from_str::<Value>(&text)?["leader"]["node_id"] == id {
                return Ok(());
            }
            ensure!(
                Instant::now() < deadline,
                "node {id} does not lead: {text}\n{}",
                self.log_tail(id)
            );
            tokio::time::sleep(PAUSE).await;
        }
    }
}
