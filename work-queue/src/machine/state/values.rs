//! Lists the fields of replies and answers that come from a value, so that the replica can fill them. `damage` relies on their order.
//!
//! The job of a schedule and a join job that is not enqueued yet contain their payloads themselves.
#![deny(
    clippy::wildcard_enum_match_arm,
    reason = "each new response needs a decision"
)]

use crate::machine::types::{Answer, JobView, Reply};
use quorate_core::value::Field;

pub(in crate::machine) fn reply_fields(reply: &mut Reply, visit: &mut impl FnMut(Field<'_>)) {
    match reply {
        Reply::Settled { leased, .. } => {
            for lease in leased.iter_mut().flat_map(|(_, leases)| leases) {
                visit(Field::Bytes(&mut lease.payload));
                lease
                    .checkpoint
                    .iter_mut()
                    .map(Field::Bytes)
                    .for_each(&mut *visit);
            }
        }
        Reply::Done
        | Reply::Enqueued(_)
        | Reply::Session(_)
        | Reply::Batch(..)
        | Reply::Count(_)
        | Reply::LeaseUpdated { .. }
        | Reply::Redriven(..)
        | Reply::Run(..)
        | Reply::Folders(_) => {}
    }
}

pub(in crate::machine) fn answer_fields(answer: &mut Answer, visit: &mut impl FnMut(Field<'_>)) {
    match answer {
        Answer::Job(job) => job_fields(job, visit),
        Answer::Jobs(jobs, _) => jobs.iter_mut().for_each(|job| job_fields(job, visit)),
        Answer::BatchResults(children, _) => {
            let results = children
                .iter_mut()
                .filter_map(|child| child.result.as_mut());
            results.map(Field::Bytes).for_each(visit);
        }
        Answer::Items(items, _) => {
            let payloads = items.iter_mut().map(|view| &mut view.item.payload);
            payloads.map(Field::Bytes).for_each(visit);
        }
        Answer::Scanned(jobs, _) => {
            let payloads = jobs.iter_mut().map(|(_, payload)| payload);
            payloads.map(Field::Bytes).for_each(visit);
        }
        Answer::CacheEntry(found) => {
            for done in found.entry.iter_mut().chain(&mut found.evicted) {
                visit(Field::Bytes(&mut done.result));
                if let Some(note) = &mut done.cache {
                    visit(Field::Bytes(&mut note.items));
                }
            }
        }
        Answer::Queue(_)
        | Answer::Queues(..)
        | Answer::Batch(_)
        | Answer::Batches(..)
        | Answer::Events(..)
        | Answer::Schedule(_)
        | Answer::Schedules(..)
        | Answer::Worker(_)
        | Answer::Workers(..)
        | Answer::Owners(_)
        | Answer::Causes(..)
        | Answer::ReadyQueues(_)
        | Answer::Pipeline(_)
        | Answer::Pipelines(..)
        | Answer::Run(_)
        | Answer::Runs(..)
        | Answer::BlobStore(_) => {}
    }
}

fn job_fields(job: &mut JobView, visit: &mut impl FnMut(Field<'_>)) {
    visit(Field::Bytes(&mut job.job.payload));
    job.result
        .iter_mut()
        .map(Field::Bytes)
        .for_each(&mut *visit);
    for attempt in &mut job.attempts {
        visit(Field::Text(&mut attempt.log_tail));
    }
}
