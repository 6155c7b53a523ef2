//! Names the queues that hold the most jobs when a cluster lacks memory.

use super::{Finding, Report};
use quorate_core::text::count;
use quorate_work_queue::jobs::Rule;
use quorate_work_queue::queues::QueueView;

/// The kind of the hint about a lack of memory for jobs.
pub(crate) const MEMORY_HINT: &str = "state_memory";
/// The number of queues that a sentence names.
const NAMED_MAX: usize = 3;

/// Returns a sentence with the queues that store the most jobs, in any state.
pub(crate) fn largest_queues(queues: &[QueueView]) -> Option<String> {
    let stored = |queue: &QueueView| queue.counts.by_state().iter().map(|(_, jobs)| jobs).sum();
    let mut sizes: Vec<(u64, _)> = queues.iter().map(|queue| (stored(queue), queue)).collect();
    sizes.retain(|(jobs, _)| *jobs > 0);
    sizes.sort_by_key(|(jobs, _)| std::cmp::Reverse(*jobs));
    let describe = |(jobs, queue): &(u64, &QueueView)| {
        let dead = queue.counts.dead;
        format!("{} ({}, {dead} dead)", queue.name, count(*jobs, "job"))
    };
    let largest: Vec<String> = sizes.iter().take(NAMED_MAX).map(describe).collect();
    (!largest.is_empty()).then(|| format!("The most jobs are in {}.", largest.join(", ")))
}

impl Report {
    /// Whether a finding is about a lack of memory.
    pub(crate) fn lacks_memory(&self) -> bool {
        self.findings.iter().any(is_about_memory)
    }

    /// Adds the largest queues to that finding. It replaces the hint of each queue that gets no leases for the same reason.
    pub(crate) fn explain_memory(&mut self, queues: &[QueueView]) {
        let is_refused = |queue: &&QueueView| {
            let mut reasons = queue.waiting.iter();
            reasons.any(|reason| reason.rule == Rule::Memory)
        };
        let refused = queues.iter().filter(is_refused);
        let refused: Vec<String> = refused
            .map(|queue| format!("queue {}", queue.name))
            .collect();
        self.findings.retain(|finding| {
            finding.check != "refused_leases" || !refused.contains(&finding.subject)
        });
        let Some(finding) = self
            .findings
            .iter_mut()
            .find(|finding| is_about_memory(finding))
        else {
            return;
        };
        if !refused.is_empty() {
            let queues = count(refused.len() as u64, "queue");
            finding.problem += &format!(" It grants no leases for the ready jobs of {queues}.");
        }
        if let Some(sentence) = largest_queues(queues) {
            finding.problem += &format!(" {sentence}");
        }
    }
}

fn is_about_memory(finding: &Finding) -> bool {
    finding.check == MEMORY_HINT
}
