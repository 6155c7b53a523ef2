//! Removes from an answer what machine level 4 adds. The node that forwarded the query may run an earlier version, which could not
//! decode it.

use super::types::{Answer, JobView, QueueView, Rule, Waiting};

/// Makes an answer fit machine level 3.
pub(super) fn downgrade(answer: &mut Answer) {
    match answer {
        Answer::Queue(queue) => downgrade_queue(queue),
        Answer::Queues(queues, _) => queues.iter_mut().for_each(downgrade_queue),
        Answer::Job(job) => downgrade_job(job),
        Answer::Jobs(jobs, _) => jobs.iter_mut().for_each(downgrade_job),
        _ => {}
    }
}

fn downgrade_queue(queue: &mut QueueView) {
    queue.settings.dead_retention_ms = None;
    queue.dead_removed_at = None;
    queue.is_dead_letter_queue = false;
    queue.waiting.iter_mut().for_each(downgrade_reason);
}

fn downgrade_job(job: &mut JobView) {
    job.last_error = "".into();
    job.attempt_count = 0;
    job.removed_at = None;
    job.waiting.iter_mut().for_each(downgrade_reason);
}

fn downgrade_reason(reason: &mut Waiting) {
    if reason.rule == Rule::Memory {
        reason.detail = "the memory of the nodes is full, so no job is leased; update all nodes and run `quorate cluster upgrade`, \
                         which frees the memory of failed attempts"
            .to_owned();
    }
    if reason.rule == Rule::DeadLetters {
        reason.rule = Rule::NoWorker;
        reason.detail = "no worker has ever requested work from this dead-letter queue; `quorate jobs list` shows the errors of its jobs"
            .to_owned();
    }
    if matches!(reason.rule, Rule::Memory | Rule::Disk) {
        reason.rule = Rule::Other;
    }
}
