//! The rules that compare the clusters of all contexts.

use super::Report;
use crate::view::ContextQueue;
use quorate_core::text::{count, shell_word};
use quorate_proto::cluster::GetResponse;
use quorate_work_queue::machine::{QueueView, ScheduleView};
use std::collections::{BTreeMap, BTreeSet};

/// The facts about the cluster of one context.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(crate) context: String,
    /// Its servers, each with the context of kubectl.
    pub(crate) addresses: BTreeSet<(String, Option<String>)>,
    pub(crate) cluster: GetResponse,
    /// The name and the boot ID of each member's host, if the roles of the context show them.
    pub(crate) hosts: BTreeSet<(String, String)>,
    pub(crate) queues: Vec<ContextQueue>,
    /// The running workers whose queue the cluster does not know yet.
    pub(crate) unassigned_workers: u64,
    pub(crate) schedules: Vec<ScheduleView>,
}

impl Survey {
    /// Whether a queue has waiting jobs and no worker. An unassigned worker of this queue would have taken a ready job.
    fn lacks_workers(&self, ContextQueue { queue, workers, .. }: &ContextQueue) -> bool {
        let has_work = queue.counts.ready > 0 && !queue.paused;
        // These need no worker here, and the hints of their server report their jobs.
        let is_exempt = queue.moved_to.is_some() || queue.is_dead_letter_queue;
        *workers == Some(0)
            && !is_exempt
            && queue.counts.waiting() > 0
            && (has_work || self.unassigned_workers == 0)
    }

    /// Whether both contexts name one cluster, for example with different roles or at different sites.
    fn is_same_cluster(&self, other: &Self) -> bool {
        let (a, b) = (&self.cluster, &other.cluster);
        let peers = |it: &GetResponse| Vec::from_iter(it.members.iter().map(|it| it.peer.clone()));
        // A single node does not use its peer address, so its copy on the same host can look the same.
        let has_same_members = a.members.len() > 1
            && !self.hosts.is_empty()
            && (a.term, a.leader, peers(a), &self.hosts)
                == (b.term, b.leader, peers(b), &other.hosts);
        a.cluster_id == b.cluster_id
            && (has_same_members || !self.addresses.is_disjoint(&other.addresses))
    }
}

impl Report {
    /// Adds the report of one context.
    pub(crate) fn merge(&mut self, context: &str, report: Self) {
        let parts = report.examined.join(", ");
        self.examined.push(format!("context {context} ({parts})"));
        for mut finding in report.findings {
            finding.contexts = vec![context.to_owned()];
            self.findings.push(finding);
        }
    }

    /// Compares the clusters.
    pub(crate) fn compare(&mut self, surveys: &[Survey]) {
        self.identities(surveys);
        self.schedules(surveys);
        self.workers(surveys);
    }

    fn identities(&mut self, surveys: &[Survey]) {
        for (id, copies) in clusters_by(surveys, |it| [&it.cluster.cluster_id]) {
            if copies.len() > 1 {
                self.across(
                    ("duplicate_cluster_id", &format!("cluster {id}"), &copies),
                    "different servers have this ID, so one cluster may be a copy of the other; with one blob store, they delete \
                     each other's files",
                    "give the copy its own ID with `quorate cluster restore` from a backup, or with `quorate store declare copy`; \
                     if they are one cluster, give their contexts a common address",
                );
            }
        }
    }

    fn schedules(&mut self, surveys: &[Survey]) {
        let active = clusters_by(surveys, |survey| {
            let active = survey.schedules.iter().filter(|it| !it.schedule.paused);
            active.map(|it| (&it.name, &it.schedule.queue))
        });
        for ((name, queue), clusters) in active.iter().filter(|(_, it)| it.len() > 1) {
            self.across(
                ("duplicate_schedule", &format!("schedule {name}"), clusters),
                &format!("it is active in {} clusters, and each enqueues its jobs in {queue}", clusters.len()),
                &format!("run `quorate schedule pause {name} --context NAME` for all but one, or give them different names"),
            );
        }
    }

    fn workers(&mut self, surveys: &[Survey]) {
        let is_served = |it: &ContextQueue| it.workers > Some(0) || it.queue.counts.leased > 0;
        let served = clusters_by(surveys, |survey| {
            let served = survey.queues.iter().filter(|it| is_served(it));
            served.map(|it| &it.queue.name)
        });
        let mut reported = BTreeMap::<_, Vec<_>>::new();
        for here in surveys {
            let is_other = |it: &&Survey| !it.is_same_cluster(here);
            let guess = surveys
                .iter()
                .filter(|it| it.unassigned_workers > 0)
                .find(is_other);
            for ContextQueue { queue, .. } in here.queues.iter().filter(|it| here.lacks_workers(it))
            {
                let known = served.get(&queue.name).map_or(&[][..], Vec::as_slice);
                let (there, workers) = match (known.first(), guess) {
                    (Some(there), _) if known.iter().all(is_other) => (*there, "its workers"),
                    (None, Some(there)) if queue.counts.ready > 0 && !queue.paused => (
                        there,
                        "workers that have had no job yet, and may be meant for it",
                    ),
                    _ => continue,
                };
                if insert(reported.entry(&queue.name).or_default(), here) {
                    self.workers_elsewhere(queue, [here, there], workers);
                }
            }
        }
    }

    fn workers_elsewhere(&mut self, queue: &QueueView, clusters: [&Survey; 2], workers: &str) {
        let (name, [from, to]) = (&queue.name, clusters.map(|it| shell_word(&it.context)));
        let jobs = count(queue.counts.waiting(), "waiting job");
        // After a move, the queue is paused where its old workers are.
        let mut there = clusters[1].queues.iter().map(|it| &it.queue);
        let (pause, or) = match there.any(|it| it.name == *name && it.paused) {
            true => (", although it is paused there", String::new()),
            false => (
                "",
                format!(", or run `quorate queue move {name} --context {from} --to-context {to}`"),
            ),
        };
        self.across(
            ("workers_elsewhere", &format!("queue {name}"), &clusters),
            &format!("it has {jobs} and no worker in {from}, but {to} has {workers}{pause}"),
            &format!("start a worker with --context {from}{or}"),
        );
    }

    fn across(&mut self, about: (&str, &str, &[&Survey]), problem: &str, remedy: &str) {
        let (check, subject, clusters) = about;
        self.findings.push(super::Finding {
            contexts: clusters.iter().map(|it| it.context.clone()).collect(),
            ..super::Finding::new(check, subject, problem, remedy)
        });
    }
}

/// Returns, for each key, one context of each cluster that has it.
fn clusters_by<'a, I: IntoIterator<Item: Ord>>(
    surveys: &'a [Survey],
    keys: impl Fn(&'a Survey) -> I,
) -> BTreeMap<I::Item, Vec<&'a Survey>> {
    let mut clusters = BTreeMap::new();
    for survey in surveys {
        for key in keys(survey) {
            insert(clusters.entry(key).or_default(), survey);
        }
    }
    clusters
}

/// Adds a context, unless the list has its cluster. Returns whether it was added.
fn insert<'a>(clusters: &mut Vec<&'a Survey>, survey: &'a Survey) -> bool {
    let is_new = !clusters.iter().any(|it| it.is_same_cluster(survey));
    clusters.extend(is_new.then_some(survey));
    is_new
}
