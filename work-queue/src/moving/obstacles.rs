//! Finds what cannot move: the work that refers to jobs by their IDs, which change.

use super::page::Page;
use super::{Cluster, found};
use crate::machine::{DependencyId, JobView, QueueView, State, limits};
use quorate_core::error::{Code, Error};
use quorate_core::text::count;
use quorate_core::types::{Name, Slot};

/// `cancel` is the command that removes the obstacle.
fn refusal(obstacle: &str, cancel: &str) -> Error {
    let remedy = format!(
        "let it finish in this cluster, cancel it with `quorate {cancel}`, or split the cluster from a backup instead"
    );
    Error::new(
        Code::NotEmpty,
        format!("{obstacle}, and that cannot move; {remedy}"),
    )
}

pub(super) fn of_queue(queue: &QueueView) -> Result<(), Error> {
    let (name, blocked) = (&queue.name, queue.counts.blocked);
    ensure!(
        queue.temporary_ms.is_none(),
        NotEmpty,
        "queue {name} is temporary; start its consumer with the other cluster, which creates the queue there"
    );
    if blocked > 0 {
        let jobs = count(blocked, "blocked job");
        let obstacle = format!("queue {name} has work that waits for dependencies ({jobs})");
        return Err(refusal(
            &obstacle,
            &format!("queue cancel {name} --state blocked"),
        ));
    }
    Ok(())
}

pub(super) fn of_job(job: &JobView) -> Result<(), Error> {
    let id = job.id;
    if let Some((batch, _)) = job.job.batch {
        let obstacle = format!("job {id} belongs to the unfinished batch {batch}");
        return Err(refusal(&obstacle, &format!("batch cancel {batch}")));
    }
    if job.stage.is_some() {
        let obstacle = format!("job {id} belongs to an unfinished run");
        return Err(refusal(&obstacle, &format!("jobs cancel {id}")));
    }
    ensure!(
        !job.has_lost("payload"),
        NotEmpty,
        "the payload of job {id} is damaged; cancel the job with `quorate jobs cancel {id}`, and enqueue it again"
    );
    Ok(())
}

/// Searches the whole source for batches, runs and jobs that need the queue.
pub(super) async fn search(source: &Cluster, queue: &Name) -> Result<(), Error> {
    let all = futures::future::try_join3(
        batches(source, queue),
        runs(source, queue),
        dependents(source, queue),
    );
    Box::pin(all).await.map(drop)
}

async fn batches(source: &Cluster, queue: &Name) -> Result<(), Error> {
    for batch in source.named(source.client.batches(usize::MAX).await)? {
        let uses_queue = batch.queue == *queue || batch.join_queue.as_ref() == Some(queue);
        if uses_queue && !batch.state.is_final() {
            let obstacle = format!("queue {queue} serves the unfinished batch {}", batch.id);
            return Err(refusal(&obstacle, &format!("batch cancel {}", batch.id)));
        }
    }
    Ok(())
}

async fn runs(source: &Cluster, queue: &Name) -> Result<(), Error> {
    for pipeline in source.named(source.client.pipelines().await)? {
        let runs = source.client.runs(pipeline.name.as_str(), usize::MAX).await;
        for run in source.named(found(runs))?.unwrap_or_default() {
            let uses_queue = run.stages.iter().any(|it| it.queue.as_ref() == Some(queue));
            if uses_queue && !run.state.is_final() {
                let (name, id) = (run.pipeline, run.id);
                let obstacle = format!("queue {queue} serves the unfinished run {id} of {name}");
                return Err(refusal(&obstacle, &format!("pipeline cancel {name} {id}")));
            }
        }
    }
    Ok(())
}

async fn dependents(source: &Cluster, queue: &Name) -> Result<(), Error> {
    let all = source.named(source.client.queues().await)?;
    for other in all.iter().filter(|it| it.counts.blocked > 0) {
        let mut after = None;
        loop {
            let page = Page::in_state(source, &other.name, State::Blocked, after, limits::PAGE_MAX);
            let page = page.await?;
            for job in &page.jobs {
                dependencies(source, queue, job).await?;
            }
            after = page.next;
            if after.is_none() {
                break;
            }
        }
    }
    Ok(())
}

/// Fails if a blocked job depends on an unfinished job of the queue.
async fn dependencies(source: &Cluster, queue: &Name, blocked: &JobView) -> Result<(), Error> {
    for dependency in &blocked.job.rules().depends_on {
        if let DependencyId::Job(id) = dependency.id
            && Slot::of_id(id.0) == Slot::of(queue)
            && let Some(job) = source.job(id).await?
            && job.queue == *queue
            && !job.state.is_final()
        {
            let (other, name) = (blocked.id, &blocked.queue);
            let obstacle = format!("job {other} of queue {name} has a dependency on job {id}");
            return Err(refusal(&obstacle, &format!("jobs cancel {other}")));
        }
    }
    Ok(())
}
