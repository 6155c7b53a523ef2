//! `quorate why`: the rules that hold work back.

use crate::advice::Adviser;
use crate::connect::{Connection, Target};
use crate::doctor::{MEMORY_HINT, largest_queues};
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::progress::{CHILDREN_MAX, DEAD_MAX};
use crate::view::{List, Reason, more_dead, unskipped_dead};
use clap::Args;
use quorate_core::client::Cluster;
use quorate_core::error::Hint;
use quorate_core::runtime::cluster::usage_hints;
use quorate_runner::definition::Definition;
use quorate_runner::failures::declines;
use quorate_work_queue::batches::BatchId;
use quorate_work_queue::errors::Code;
use quorate_work_queue::jobs::{Rule, State};
use quorate_work_queue::pipelines::{RunId, RunView};
use quorate_work_queue::{JobId, Queue};
use std::collections::BTreeSet;
use std::time::Duration;

/// Interval between two requests with `--watch`. The command polls, because reasons also change as time passes, without any
/// event.
const INTERVAL: Duration = Duration::from_secs(1);
/// The limit on the time in which the cluster reports its memory. The other reasons do not wait longer for a member that hangs.
const USAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of runs of a pipeline to describe.
const RUNS_MAX: usize = 10;

/// Explain why a job, a queue or a pipeline makes no progress
///
/// Without a subject, it examines all queues and schedules.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate why
  quorate why transcode --watch
  quorate why j10000000000000007 -o json")]
pub(crate) struct Diagnosis {
    /// A queue, a job, a batch, a pipeline or a run
    subject: Option<String>,
    /// Print the reasons again whenever other rules apply, until Ctrl-C
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    target: Target,
}

impl Diagnosis {
    pub(crate) async fn run(self, output: Output) -> Outcome {
        if self.watch {
            self.target.check_watchable()?;
        }
        let to = self.target.connect_to_read().await?;
        let client = &to.queue;
        let adviser = output.adviser();
        let mut printed = None;
        loop {
            let mut reasons = reasons(client, self.subject.as_deref(), adviser).await?;
            for reason in &mut reasons {
                reason.render_advice(adviser);
            }
            if reasons.is_empty() && printed.is_none() {
                output.note("There are no queues. The first job of a queue creates it.");
            }
            // The other reasons are useful even if this request fails.
            if let Ok(store) = client.blob_store().await {
                reasons.extend(Reason::of_files(&store, adviser));
            }
            let is_refused = reasons
                .iter()
                .any(|reason| reason.rule() == Some(Rule::Memory));
            if !self.target.local && (is_refused || self.subject.is_none()) {
                reasons.extend(of_memory(&to, is_refused).await);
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

async fn reasons(client: &Queue, subject: Option<&str>, adviser: &Adviser) -> Outcome<Vec<Reason>> {
    let queues = match subject {
        Some(text) => match (text.parse::<JobId>(), text.parse::<BatchId>()) {
            (Ok(job), _) => return Ok(Reason::of_job(client.get(job).await?)),
            (_, Ok(batch)) => return of_batch(client, batch, adviser).await,
            _ => match client.inspect(text).await {
                Err(error) if matches!(error.code, Code::NotFound | Code::InvalidArgument) => {
                    let found = of_pipeline_or_run(client, text, adviser).await?;
                    return found.ok_or_else(|| error.into());
                }
                queue => vec![queue?],
            },
        },
        None => client.queues().await?,
    };
    let mut reasons: Vec<_> = queues
        .into_iter()
        .flat_map(|queue| Reason::of_queue(queue, adviser))
        .collect();
    if subject.is_none() {
        reasons.extend(of_declined_runs(client).await);
    }
    let schedules = client.schedules().await?.into_iter();
    let schedules =
        schedules.filter(|view| subject.is_none_or(|queue| view.schedule.queue.as_str() == queue));
    reasons.extend(schedules.flat_map(Reason::of_schedule));
    Ok(reasons)
}

/// Returns why workers take no jobs of unfinished runs. It leaves out the pipelines that this client cannot read.
async fn of_declined_runs(client: &Queue) -> Vec<Reason> {
    let mut reasons = Vec::new();
    for pipeline in client.pipelines().await.unwrap_or_default() {
        let runs = client.runs(pipeline.name.as_str(), usize::MAX).await;
        let unfinished = runs.iter().flatten().filter(|run| !run.state.is_final());
        reasons.extend(unfinished.take(RUNS_MAX).flat_map(of_declining_workers));
    }
    reasons
}

fn of_declining_workers(run: &RunView) -> impl Iterator<Item = Reason> {
    let texts = declines(run).into_iter();
    texts.map(|text| Reason::remark("run", &run.id, &text))
}

/// Returns the largest queues if the memory of the cluster is almost full. `is_refused` says that leases are refused for it.
async fn of_memory(to: &Connection, is_refused: bool) -> Option<Reason> {
    let cluster = Cluster::new(&to.settings.cluster().ok()?).ok()?;
    let state = cluster.describe_once(USAGE_TIMEOUT).await.ok()?;
    let mut hints = usage_hints(&state).into_iter();
    let problem = match hints.find(|hint| hint.kind == MEMORY_HINT) {
        Some(hint) => format!("it {}. {}", hint.problem, hint.detail),
        None if is_refused => "it lacks memory.".to_owned(),
        None => return None,
    };
    let largest = largest_queues(&to.queue.queues().await.unwrap_or_default());
    let text = format!("{problem} {}", largest.unwrap_or_default());
    Some(Reason::remark(
        "cluster",
        &state.cluster_id,
        text.trim_end(),
    ))
}

/// Returns the state of a batch. For a batch that is not final, also returns the reasons of its join job. If there is no join
/// job yet, returns those of its first dead jobs and of its first waiting job instead.
async fn of_batch(client: &Queue, id: BatchId, adviser: &Adviser) -> Outcome<Vec<Reason>> {
    let batch = client.open_batch(id);
    let view = batch.view().await?;
    let mut reasons = vec![Reason::of_batch(&view, adviser)];
    let mut jobs = Vec::from_iter(view.join.filter(|_| !view.state.is_final()));
    let mut more = None;
    if jobs.is_empty() && !view.state.is_final() {
        let children = batch.children(CHILDREN_MAX).await?;
        let dead = children
            .iter()
            .filter(|child| child.state == State::Dead)
            .take(DEAD_MAX);
        let shown = dead.clone().count();
        more = more_dead(view.counts.dead.saturating_sub(view.skipped), shown);
        let waiting = children.iter().find(|child| child.state.is_waiting());
        jobs.extend(dead.chain(waiting).map(|child| child.job));
    }
    for job in jobs {
        reasons.extend(Reason::of_job(client.get(job).await?));
    }
    let hint = Hint::command("", ["batch", "results", &id.to_string()], "lists all jobs");
    let more = more.map(|more| adviser.remark(&more, &hint));
    reasons.extend(more.map(|more| Reason::remark("batch", &id, &more)));
    Ok(reasons)
}

/// Returns `None` if the subject is neither a run, nor the name or the file of a stored pipeline.
async fn of_pipeline_or_run(
    client: &Queue,
    subject: &str,
    adviser: &Adviser,
) -> Outcome<Option<Vec<Reason>>> {
    if let Ok(id) = subject.parse::<RunId>() {
        // The ID of a run does not reveal its pipeline.
        for pipeline in client.pipelines().await? {
            match client.open_run(pipeline.name.as_str(), id)?.view().await {
                Err(error) if error.code == Code::NotFound => {}
                view => return Ok(Some(of_runs(client, &[view?], adviser).await?)),
            }
        }
        let hint = Hint::command("", ["pipeline", "runs"], "lists those of a pipeline");
        return Err(Failure::refused(format!("there is no run {id}")).with_hint(hint));
    }
    let Ok(Definition { name, .. }) = Definition::of(subject) else {
        return Ok(None);
    };
    let mut runs = match client.runs(name.as_str(), usize::MAX).await {
        // A client with roles for some queues may have none for a pipeline with this name.
        Err(error) if matches!(error.code, Code::NotFound | Code::Forbidden) => return Ok(None),
        runs => runs?,
    };
    runs.retain(|run| !run.state.is_final());
    let mut reasons = vec![Reason::of_pipeline(&name, runs.len(), RUNS_MAX, adviser)];
    runs.truncate(RUNS_MAX);
    reasons.extend(of_runs(client, &runs, adviser).await?);
    Ok(Some(reasons))
}

/// Returns the state and the first dead jobs of each run, and the reasons of the queues in which their jobs wait.
async fn of_runs(client: &Queue, runs: &[RunView], adviser: &Adviser) -> Outcome<Vec<Reason>> {
    let (mut reasons, mut queues) = (Vec::new(), BTreeSet::new());
    for run in runs {
        reasons.push(Reason::of_run(run));
        reasons.extend(of_declining_workers(run));
        let dead = run.stages.iter().flat_map(|stage| &stage.dead_jobs);
        let more = more_dead(unskipped_dead(run), dead.clone().take(DEAD_MAX).count());
        for &job in dead.take(DEAD_MAX) {
            let mut job = client.get(job).await?;
            // The run already says that it waits for this job. Without that rule, the job shows its error and its input.
            job.waiting.clear();
            reasons.extend(Reason::of_job(job));
        }
        reasons.extend(more.map(|more| Reason::remark("run", &run.id, &more)));
        let waiting = run.stages.iter().filter(|it| it.counts.waiting() > 0);
        queues.extend(waiting.filter_map(|stage| stage.queue.as_ref()));
    }
    for queue in queues {
        reasons.extend(Reason::of_queue(
            client.inspect(queue.as_str()).await?,
            adviser,
        ));
    }
    Ok(reasons)
}
