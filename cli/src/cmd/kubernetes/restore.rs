//! `quorate kubernetes restore`: the init container that restores a backup once.
//!
//! It runs at each start of each pod for as long as the value is set. A ConfigMap, which no release owns, therefore records the backups
//! that must not be restored again.

use super::report;
use crate::cmd::backup::{self, Replicated};
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::rest;
use crate::runtime::{cannot_start, on_this_thread};
use clap::Args;
use futures::future::join_all;
use quorate_core::kubernetes::Kubernetes;
use quorate_core::node::backup::Content;
use quorate_core::runtime::settings::{BackupLocation, ClientFlags, Value as _};
use quorate_core::runtime::{Pattern, Settings};
use quorate_core::text::hex;
use quorate_core::types::NodeId;
use serde::Deserialize;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// The limit on the response time of a pod, and the pause between two rounds of requests.
const POD_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_secs(1);

/// Restore a backup into the empty volume of the first pod, once
///
/// It needs the variables of the replica. It restores only when all other pods respond without a cluster. It never restores a
/// backup that it has restored before, or that was named while a cluster existed. With an empty volume, it then waits until a
/// member responds, so that no second cluster can start.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  quorate kubernetes restore work-queue --from s3://backups/queue/")]
pub(super) struct Restore {
    /// The pattern
    #[arg(value_enum)]
    pattern: Replicated,
    /// The backup: a path, file:///path, s3://bucket/name, or s3://bucket/folder/ for its newest one
    #[arg(long, value_name = "FILE", value_parser = BackupLocation::parse)]
    from: BackupLocation,
    #[command(flatten)]
    client: ClientFlags,
}

/// The state of one backup in the ConfigMap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Record {
    Absent,
    Begun,
    Used,
}

/// The state of the other pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Others {
    /// At least one is a member of a cluster.
    Member,
    /// All run with empty volumes.
    Empty,
    /// At least one does not respond.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decision {
    Restore,
    Skip,
    Wait(&'static str),
}

fn decide(content: Content, record: Record, others: Others) -> Decision {
    match (content, record, others) {
        (Content::Member, ..) | (Content::Restored, Record::Absent | Record::Used, _) => {
            Decision::Skip
        }
        (Content::Empty, _, Others::Member) => Decision::Skip,
        (_, Record::Used, _) => Decision::Wait(
            "this backup was used before, so this pod waits for a member of that cluster; to create another cluster from it, \
             delete the ConfigMap {records}",
        ),
        (_, _, Others::Empty) => Decision::Restore,
        _ => Decision::Wait("the restore waits until all other pods run with empty volumes"),
    }
}

impl Restore {
    pub(super) fn run(self, output: Output) -> Outcome {
        let pattern = match self.pattern {
            Replicated::LeaderElection => Pattern::LeaderElection,
            Replicated::WorkQueue => Pattern::WorkQueue,
        };
        let settings = Settings::load_without_context(pattern, &self.client.values)?;
        let (Some(name), Some(dir), Some(node)) =
            (&settings.stateful_set, &settings.data_dir, settings.node_id)
        else {
            return Err(Failure::config(
                "set QUORATE_STATEFUL_SET, QUORATE_DATA_DIR and QUORATE_NODE_ID as for the replica",
            ));
        };
        if node != NodeId(1) {
            return Ok(());
        }
        let (runtime, content) = (on_this_thread().map_err(cannot_start)?, Content::of(dir)?);
        let records = Records {
            name: format!("{name}-restores"),
            backup: &self.from.0,
        };
        if runtime.block_on(should_restore(&settings, name, content, &records))? {
            runtime.block_on(records.write(Record::Begun))?;
            Content::clear(dir)?;
            let restore = backup::Restore {
                accept_damage: false,
                pattern: self.pattern,
                from: self.from.clone(),
                data_dir: Some(dir.clone()),
                store: None,
                store_password_file: None,
                node_id: node,
            };
            restore.run(output)?;
        } else {
            report("nothing is restored, because the data of a cluster exists");
        }
        let recorded = runtime.block_on(records.write(Record::Used));
        match (recorded, content) {
            // A member must be able to start while Kubernetes does not respond.
            (Err(failure), Content::Member) => {
                report(failure);
                Ok(())
            }
            (recorded, _) => recorded,
        }
    }
}

async fn should_restore(
    settings: &Settings,
    name: &str,
    content: Content,
    records: &Records<'_>,
) -> Outcome<bool> {
    if content == Content::Member {
        return Ok(false);
    }
    let (api, mut logged) = (Kubernetes::of_pod()?, "");
    loop {
        let record = records.state_in(&records.read(&api).await?);
        let missing = || Failure::config(format!("the StatefulSet {name} does not exist"));
        let hosts = api.pods_of(name).await?.ok_or_else(missing)?;
        match decide(content, record, others(settings, &hosts).await) {
            Decision::Wait(reason) if std::mem::replace(&mut logged, reason) != reason => {
                report(reason.replace("{records}", &records.name));
            }
            Decision::Wait(_) => {}
            decision => return Ok(decision == Decision::Restore),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn others(settings: &Settings, hosts: &[String]) -> Others {
    let scheme = settings.tls_cert.as_ref().map_or("http", |_| "https");
    let requests = hosts
        .iter()
        .zip(1_u64..)
        .skip(1)
        .map(async |(host, number)| {
            let server = format!("{scheme}://{host}:{}", settings.listen.port());
            match tokio::time::timeout(POD_TIMEOUT, rest::get(settings, &server, "/v1/info")).await
            {
                Ok(Ok(info)) if info["cluster_id"].is_string() => Others::Member,
                // A replica reports no number until it has opened its data directory. An old address in DNS can lead to another pod.
                Ok(Ok(info)) if info["node_id"] == number => Others::Empty,
                _ => Others::Unknown,
            }
        });
    let states = join_all(requests).await;
    let mut by_priority = [Others::Member, Others::Unknown, Others::Empty].into_iter();
    by_priority
        .find(|it| states.contains(it))
        .unwrap_or(Others::Unknown)
}

/// The entry of one backup in the ConfigMap.
struct Records<'a> {
    name: String,
    backup: &'a Path,
}

#[derive(Default, Deserialize)]
struct ConfigMap {
    #[serde(default)]
    data: BTreeMap<String, String>,
}

impl Records<'_> {
    fn path(&self, api: &Kubernetes) -> String {
        format!(
            "/api/v1/namespaces/{}/configmaps/{}",
            api.namespace(),
            self.name
        )
    }

    /// A key cannot contain the characters of a URL.
    fn key(&self) -> String {
        hex(&Sha256::digest(self.backup.as_os_str().as_encoded_bytes())[..16])
    }

    async fn read(&self, api: &Kubernetes) -> Outcome<ConfigMap> {
        Ok(api.get(&self.path(api)).await?.unwrap_or_default())
    }

    fn state_in(&self, map: &ConfigMap) -> Record {
        match map.data.get(&self.key()) {
            None => Record::Absent,
            Some(text) if text.starts_with("Begun") => Record::Begun,
            Some(_) => Record::Used,
        }
    }

    async fn write(&self, record: Record) -> Outcome {
        let api = Kubernetes::of_pod()?;
        let mut data = self.read(&api).await?.data;
        data.insert(self.key(), format!("{record:?}: {}", self.backup.display()));
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": self.name}, "data": data});
        Ok(api.apply(&self.path(&api), &map).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_runs_once_and_no_pod_starts_a_second_cluster() {
        for content in [Content::Empty, Content::Restored, Content::Member] {
            for record in [Record::Absent, Record::Begun, Record::Used] {
                for others in [Others::Member, Others::Empty, Others::Unknown] {
                    let is_interrupted = content == Content::Restored && record == Record::Begun;
                    let has_no_data = content == Content::Empty || is_interrupted;
                    let decision = decide(content, record, others);
                    let case = format!("{content:?} {record:?} {others:?}");
                    let is_due = has_no_data && record != Record::Used && others == Others::Empty;
                    assert_eq!(decision == Decision::Restore, is_due, "{case}");
                    let may_start = !has_no_data || (!is_interrupted && others == Others::Member);
                    assert_eq!(decision == Decision::Skip, may_start, "{case}");
                }
            }
        }
    }
}
