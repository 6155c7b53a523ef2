//! The clusters and the queues of all contexts.

use super::cluster::UsageDocument;
use super::text::{duration, or_dash, size};
use crate::advice::Adviser;
use crate::output::{Document, Render};
use crate::table::Table;
use quorate_core::text::on_one_line;
use quorate_proto::cluster::GetResponse;
use quorate_work_queue::machine::QueueView;
use serde::{Serialize, Serializer};
use std::collections::BTreeSet;

/// The cluster of one context.
#[derive(Debug, Default, Serialize)]
pub(crate) struct ContextCluster {
    pub(crate) context: String,
    /// The reason why `cluster status` fails for it.
    pub(crate) error: Option<String>,
    cluster_id: Option<String>,
    leader: Option<u64>,
    members: usize,
    ready_members: usize,
    versions: BTreeSet<String>,
    level: Option<u32>,
    usage: Option<UsageDocument>,
    learners: Vec<Learner>,
}

#[derive(Debug, Serialize)]
struct Learner {
    node_id: u64,
    responds: bool,
    /// `None` without a leader.
    lag_ms: Option<u64>,
}

impl From<&GetResponse> for ContextCluster {
    fn from(cluster: &GetResponse) -> Self {
        let members = || cluster.members.iter();
        let states = members().filter_map(|it| it.state.as_ref());
        let versions = members().map(|it| it.version.clone());
        let learners = members().filter(|it| it.learner).map(|it| Learner {
            node_id: it.node_id,
            responds: it.state.is_some(),
            lag_ms: it.progress.map(|progress| progress.lag_ms),
        });
        Self {
            cluster_id: Some(cluster.cluster_id.clone()).filter(|id| !id.is_empty()),
            leader: Some(cluster.leader).filter(|leader| *leader != 0),
            members: cluster.members.len(),
            ready_members: states.filter(|it| it.ready).count(),
            versions: versions.filter(|it| !it.is_empty()).collect(),
            level: Some(cluster.level).filter(|level| *level != 0),
            usage: cluster.usage.map(Into::into),
            learners: learners.collect(),
            ..Self::default()
        }
    }
}

impl ContextCluster {
    pub(crate) fn with_error(self, error: Option<String>) -> Self {
        Self { error, ..self }
    }

    fn state(&self) -> &'static str {
        match self.error {
            Some(_) => "failed",
            None if self.ready_members < self.members => "degraded",
            None => "ok",
        }
    }
}

impl Document for ContextCluster {}

impl super::Item for ContextCluster {
    fn list(clusters: &[Self]) -> Table {
        let memory = |it: &UsageDocument| {
            format!("{} of {}", size(it.state_bytes), size(it.state_bytes_max))
        };
        // A learner that is down has no lag while its cluster is idle.
        let lag = |it: &Learner| match it.responds {
            true => or_dash(it.lag_ms.map(duration)),
            false => "down".to_owned(),
        };
        let table = Table::of(clusters)
            .column("CONTEXT", |it| &it.context)
            .column("STATE", Self::state)
            .column(">READY", |it| match it.members {
                0 => "-".to_owned(),
                members => format!("{}/{members}", it.ready_members),
            })
            .column(">LEADER", |it| or_dash(it.leader))
            .column("VERSION", |it| joined(it.versions.iter().cloned()))
            .column(">LEVEL", |it| or_dash(it.level))
            .column("MEMORY", |it| or_dash(it.usage.as_ref().map(memory)))
            .column(">ROOM", |it| {
                or_dash(it.usage.as_ref().and_then(|it| it.room_bytes).map(size))
            })
            .column(">LAG", |it| joined(it.learners.iter().map(lag)))
            .build();
        clusters.iter().fold(table, |table, it| match &it.error {
            Some(error) => with_reason(table, &it.context, error),
            None => table,
        })
    }
}

fn joined(texts: impl Iterator<Item = String>) -> String {
    or_dash(texts.reduce(|all, text| format!("{all},{text}")))
}

fn with_reason(table: Table, context: &str, reason: &str) -> Table {
    let reason = reason.replace('\n', "\n  ");
    table.below(&format!("\n{}: {reason}", on_one_line(context)))
}

/// The queues of all contexts, and the contexts whose queues are missing.
#[derive(Default, Serialize)]
pub(crate) struct AllQueues {
    pub(crate) items: Vec<ContextQueue>,
    pub(crate) errors: Vec<ContextError>,
}

#[derive(Debug, Serialize)]
pub(crate) struct ContextQueue {
    pub(crate) context: String,
    /// The number of running workers. `None` if the roles of the context do not show them.
    pub(crate) workers: Option<u64>,
    #[serde(flatten, serialize_with = "as_document")]
    pub(crate) queue: QueueView,
}

#[derive(Serialize)]
pub(crate) struct ContextError {
    pub(crate) context: String,
    pub(crate) error: String,
}

fn as_document<S: Serializer>(queue: &QueueView, serializer: S) -> Result<S::Ok, S::Error> {
    queue.document().serialize(serializer)
}

impl Document for AllQueues {}

impl Render for AllQueues {
    fn table(&self, _: &Adviser) -> Table {
        let columns = Table::of(&self.items).column("CONTEXT", |it| &it.context);
        let mut table = super::queue::columns(columns, |it| &it.queue)
            .column(">WORKERS", |it| or_dash(it.workers))
            .build();
        for ContextError { context, error } in &self.errors {
            table.row([context, &"(failed)"]);
            table = with_reason(table, context, error);
        }
        table
    }
}
