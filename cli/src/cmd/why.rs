//! `quorate why`: the rules that hold work back.

use crate::connect;
use crate::errors::Outcome;
use crate::output::Output;
use crate::progress::{CHILDREN_MAX, DEAD_MAX};
use crate::view::{List, Reason};
use clap::Args;
use quorate_core::runtime::settings::ClientFlags;
use quorate_work_queue::{BatchId, JobId, Queue, State};
use std::time::Duration;

/// Interval between two requests with `--watch`. The command polls, because reasons also change as time passes, without any
/// event.
const INTERVAL: Duration = Duration::from_secs(1);

/// Explain why nothing is happening: for all queues and schedules, or for one queue, job or batch
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate why
  quorate why transcode --watch
  quorate why j10000000000000007 -o json")]
pub(crate) struct Diagnosis {
    /// A queue, a job or a batch
    subject: Option<String>,
    /// Print the reasons again whenever other rules apply, until Ctrl-C
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl Diagnosis {
    pub(crate) async fn run(self, output: Output) -> Outcome {
        let client = connect::queue(&self.client)?;
        let mut printed = None;
        loop {
            let mut reasons = reasons(&client, self.subject.as_deref()).await?;
            if reasons.is_empty() && printed.is_none() {
                output.note("There are no queues. The first job of a queue creates it.");
            }
            // The other reasons are useful even if this request fails.
            if let Ok(store) = client.blob_store().await {
                reasons.extend(Reason::of_files(&store));
            }
            if !self.watch {
                return output.print(&List(reasons));
            }
            let rules = Some(reasons.iter().map(Reason::identity).collect::<Vec<_>>());
            if printed != rules {
                output.print_next(&List(reasons))?;
                printed = rules;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

async fn reasons(client: &Queue, subject: Option<&str>) -> Outcome<Vec<Reason>> {
    let queues = match subject {
        Some(text) => match (text.parse::<JobId>(), text.parse::<BatchId>()) {
            (Ok(job), _) => return Ok(Reason::of_job(client.get(job).await?)),
            (_, Ok(batch)) => return of_batch(client, batch).await,
            _ => vec![client.inspect(text).await?],
        },
        None => client.queues().await?,
    };
    let mut reasons: Vec<_> = queues.into_iter().flat_map(Reason::of_queue).collect();
    let schedules = client.schedules().await?.into_iter();
    let schedules =
        schedules.filter(|view| subject.is_none_or(|queue| view.schedule.queue.as_str() == queue));
    reasons.extend(schedules.flat_map(Reason::of_schedule));
    Ok(reasons)
}

/// Returns the state of a batch. For a batch that is not final, also returns the reasons of its join job. If there is no join
/// job yet, returns those of its first dead jobs and of its first waiting job instead.
async fn of_batch(client: &Queue, id: BatchId) -> Outcome<Vec<Reason>> {
    let batch = client.open_batch(id);
    let view = batch.view().await?;
    let mut reasons = vec![Reason::of_batch(&view)];
    let mut jobs = Vec::from_iter(view.join.filter(|_| !view.state.is_final()));
    if jobs.is_empty() && !view.state.is_final() {
        let children = batch.children(CHILDREN_MAX).await?;
        let dead = children
            .iter()
            .filter(|child| child.state == State::Dead)
            .take(DEAD_MAX);
        let waiting = children.iter().find(|child| child.state.is_waiting());
        jobs.extend(dead.chain(waiting).map(|child| child.job));
    }
    for job in jobs {
        reasons.extend(Reason::of_job(client.get(job).await?));
    }
    Ok(reasons)
}
