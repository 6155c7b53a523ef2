//! Finds the queues from which dead letters have come, and to which they cannot return.

use quorate_work_queue::errors::Code;
use quorate_work_queue::jobs::{JobFilter, State};
use quorate_work_queue::queues::Name;
use quorate_work_queue::{Error, Queue};
use std::collections::BTreeSet;

/// The number of jobs in each state whose origins are read. Each comes with its payload.
const SAMPLE_MAX: usize = 100;
/// The states in which a dead letter can return.
const LETTER_STATES: [State; 3] = [State::Ready, State::Delayed, State::Dead];

/// Returns the origins of the jobs in `queue` that no longer exist. With `only`, it examines only that origin.
pub(super) async fn deleted(
    client: &Queue,
    queue: &str,
    only: Option<&Name>,
) -> Result<Vec<Name>, Error> {
    let origins = match only {
        Some(origin) => BTreeSet::from([origin.clone()]),
        None => all(client, queue).await?,
    };
    let mut deleted = Vec::new();
    for origin in origins {
        let view = client.inspect(origin.as_str()).await;
        if view.is_err_and(|error| error.code == Code::NotFound) {
            deleted.push(origin);
        }
    }
    Ok(deleted)
}

/// Whether the filter selects a letter in `queue` that has come from one of these origins.
pub(super) async fn has_letters(
    client: &Queue,
    queue: &str,
    mut filter: JobFilter,
    origins: Vec<Name>,
) -> bool {
    let states = filter
        .state
        .map_or(LETTER_STATES.to_vec(), |state| vec![state]);
    for origin in origins {
        filter.origin = Some(origin);
        for &state in &states {
            filter.state = Some(state);
            let jobs = client.jobs(queue, filter.clone(), SAMPLE_MAX).await;
            if jobs.iter().flatten().any(|job| job.moved_to.is_none()) {
                return true;
            }
        }
    }
    false
}

/// A cause names the origin only of letters without an attempt in a dead-letter queue, so this also reads the oldest jobs.
async fn all(client: &Queue, queue: &str) -> Result<BTreeSet<Name>, Error> {
    let causes = client.causes(queue).await?.items.into_iter();
    let mut origins: BTreeSet<Name> = causes.filter_map(|cause| cause.origin).collect();
    for state in LETTER_STATES {
        let mut filter = JobFilter::default();
        filter.state = Some(state);
        let jobs = client.jobs(queue, filter, SAMPLE_MAX).await?;
        let present = jobs.into_iter().filter(|job| job.moved_to.is_none());
        origins.extend(present.filter_map(|job| Some(job.origin?.queue)));
    }
    Ok(origins)
}
