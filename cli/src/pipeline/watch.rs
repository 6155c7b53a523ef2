//! Shows all stages of a run on one screen.

mod failures;
mod lack;
pub(crate) mod release;

use crate::connect::Connection;
use crate::errors::{Failure, Outcome};
use crate::output::{Output, terminal_width};
use crate::progress::{Progress, Snapshot, watch};
use crate::view::{RunReport, details, log_line, run_line, stage_table};
use clap::Args;
use failures::{Failures, held, with_blobs};
use lack::Reports;
use quorate_core::error::Hint;
use quorate_core::fixed_words::{Lack, lack_in};
use quorate_core::text::on_one_line;
use quorate_runner::failures::{
    DeclineWatcher, check_no_dead_jobs, disagreement, is_stuck, skip_dead_jobs,
};
use quorate_work_queue::Queue;
use quorate_work_queue::jobs::{AttemptOutcome, JobFilter, State};
use quorate_work_queue::pipelines::{Run, RunId, RunState, RunView, StageInfo, StageView};
use quorate_work_queue::queues::Name;
use std::collections::BTreeMap;
use std::io::Write as _;
use std::time::{Duration, Instant};

/// The time between two screens.
const REFRESH: Duration = Duration::from_millis(300);
/// The minimum time between two lines that replace the screen in a log.
const LINE_EVERY: Duration = Duration::from_secs(10);
/// How many of the oldest jobs of a queue are searched for a job that has failed or was returned.
const JOBS_EXAMINED_MAX: usize = 10;

#[derive(Debug, Args)]
pub(crate) struct WatchOptions {
    /// Exit with 1 once only dead jobs are left, which is the default
    #[arg(long = "exit-when-held", id = "exit_when_held")]
    _exit_when_held: bool,
    /// Complete the run without its dead jobs, name them, and exit with 1
    #[arg(long)]
    keep_going: bool,
}

/// The place in which a watched run executes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// In a cluster. The text says how to return to the run after Ctrl-C.
    Cluster(&'static str),
    /// In this process. No other command can retry or skip a job until it ends.
    Local,
}

impl Mode {
    /// Returns the failure after Ctrl-C.
    pub(super) fn interrupted(self, RunView { id, pipeline, .. }: &RunView) -> Failure {
        let way_back = match self {
            Self::Cluster(text) => text,
            Self::Local => "the same command continues it",
        };
        let cancel = ["pipeline", "cancel", pipeline.as_str(), &id.to_string()];
        Failure::temporary(format!("{id} is not cancelled; {way_back}"))
            .with_hint(Hint::command("", cancel, "ends it"))
    }
}

impl WatchOptions {
    /// Watches a run, of which `first` is a recent state, until it ends or cannot progress.
    pub(crate) async fn watch(
        &self,
        to: &Connection,
        (run, first): (&Run, &RunView),
        mode: Mode,
        output: Output,
    ) -> Outcome {
        let following = self.follow(to, (run, first), mode, output);
        Box::pin(following).await?.map_or(Ok(()), Err)?;
        let view = run.view().await?;
        if let Some(cause) = disagreement(&view, first.environment.as_ref()) {
            let problem = format!("the results of run {} are outdated: {cause}", view.id);
            return Err(Failure::refused(problem));
        }
        self.check_completed(to, run, output).await
    }

    /// Fails if `--keep-going` has completed a run without some jobs. Call it after the results are written.
    pub(super) async fn check_completed(
        &self,
        to: &Connection,
        run: &Run,
        output: Output,
    ) -> Outcome {
        if !self.keep_going {
            return Ok(());
        }
        check_no_dead_jobs(&to.runner(), run)
            .await
            .map_err(|error| {
                let mut failure = Failure::from(error);
                for hint in &mut failure.hints {
                    *hint = with_blobs(hint, output.adviser());
                }
                failure
            })
    }

    /// Like [`Self::watch`], but the failure for a run that cannot progress is its result.
    pub(super) async fn follow(
        &self,
        to: &Connection,
        (run, first): (&Run, &RunView),
        mode: Mode,
        output: Output,
    ) -> Outcome<Option<Failure>> {
        let is_local = mode == Mode::Local;
        let queue = &to.queue;
        let mut log = Log::default();
        let mut obstacle = None;
        let mut failures = Failures::new(&to.runner(), output);
        let mut declines = DeclineWatcher::new(is_local, release::file());
        let mut reports = Reports::default();
        let get = async |previous: Option<&RunReport>| {
            if previous.is_some() {
                // The next request reports any error.
                let _ = tokio::time::timeout(REFRESH, run.wait()).await;
            }
            let report = RunReport::read(queue, run.view().await?, previous).await;
            let view = &report.view;
            if !output.interactive() && !output.streams() {
                log.print(view);
            }
            if self.keep_going {
                skip_dead_jobs(queue, run, view).await?;
            }
            // The cluster creates the jobs of a reduce stage and of a retry in steps, so a single view proves nothing.
            let is_unchanged = previous.is_some_and(|it| it.view.revision == view.revision);
            let has_stopped = is_unchanged && is_stuck(view) && !self.keep_going;
            let declined = declines.failure(view).map(Failure::from);
            let is_end = view.state.is_final() || has_stopped || declined.is_some();
            let mut notice = Box::pin(failures.next(&report, is_end)).await;
            for line in declines.new_lines(view) {
                notice += &format!("{line}\n");
            }
            let holder = failures.first_dead().filter(|_| has_stopped);
            obstacle = holder.map(|job| held(first, job, mode)).or(declined);
            let (mut waiting, lacks) = waiting(queue, view).await;
            // The workers of a local run are still checking their images.
            waiting.retain(|reason| !is_local || lack_in(reason) != Some(Lack::Workers));
            notice += &Box::pin(reports.next(queue, view, mode, &lacks, output.adviser())).await;
            let stages = stage_table(view).to_text(false, terminal_width(std::io::stderr()));
            let reasons = [failures.counts(), waiting.clone()].concat().join("\n");
            let reasons = output.adviser().of_worker(&reasons);
            let screen = format!("{}\n\n{stages}\n{reasons}", run_line(view));
            Ok(Snapshot {
                progress: Progress::Screen(screen),
                waiting: waiting.join("; "),
                notice,
                succeeded: is_end.then_some(view.state == RunState::Completed),
                view: report,
            })
        };
        let change = |report: &RunReport| report.view.revision;
        let outcome = tokio::select! {
            outcome = watch(output, format!("run {}", first.id), get, change) => outcome,
            // The workers of a local run handle the signals.
            Ok(()) = tokio::signal::ctrl_c(), if !is_local => Err(mode.interrupted(first)),
        };
        match obstacle {
            Some(failure) => Ok(Some(failure)),
            None => outcome.map(|()| None),
        }
    }
}

/// The lines that show a run in a log.
#[derive(Default)]
struct Log {
    /// The last line, and when it was printed.
    last: Option<(String, Instant)>,
}

impl Log {
    fn print(&mut self, view: &RunView) {
        let line = log_line(view);
        let is_due = |(last, at): &(String, Instant)| *last != line && at.elapsed() >= LINE_EVERY;
        if self.last.as_ref().is_none_or(is_due) {
            // A closed log is no reason to fail.
            let _ = writeln!(std::io::stderr(), "{line}");
            self.last = Some((line, Instant::now()));
        }
    }
}

/// Returns the reason for each stage that makes no progress, and the stages among them that lack their workers.
async fn waiting(queue: &Queue, view: &RunView) -> (Vec<String>, BTreeMap<Name, Lack>) {
    let (mut reasons, mut lacks) = (Vec::new(), BTreeMap::new());
    // The workers that decline a stage have their own lines.
    for stage in view.stages.iter().filter(|stage| !stage.is_declined) {
        let found = [
            idle(queue, stage).await,
            returned(queue, view.id, stage).await,
        ];
        // A worker that has returned a job pauses, so its reason has precedence.
        if let Some(lack) = found
            .iter()
            .rev()
            .flatten()
            .find_map(|reason| lack_in(reason))
        {
            lacks.insert(stage.name.clone(), lack);
        }
        let lines = found.into_iter().flatten();
        reasons.extend(lines.map(|it| on_one_line(&format!("stage {}: {it}", stage.name))));
    }
    (reasons, lacks)
}

/// Returns the reason why a stage has ready jobs and runs none, for example because no worker serves it.
async fn idle(queue: &Queue, stage: &StageView) -> Option<String> {
    let is_idle = stage.counts.ready > 0 && stage.counts.leased == 0;
    let name = stage.queue.as_ref().filter(|_| is_idle)?;
    let waiting = queue.inspect(name.as_str()).await.ok()?.waiting;
    (!waiting.is_empty()).then(|| details(&waiting))
}

/// Returns the reason that a worker gave when it returned a job of a stage to the queue. This is not a failed attempt, so a job
/// that is returned again and again would otherwise appear neither as dead nor as waiting.
async fn returned(queue: &Queue, run: RunId, stage: &StageView) -> Option<String> {
    let counts = &stage.counts;
    let states = [
        (State::Delayed, counts.delayed),
        (State::Leased, counts.leased),
        (State::Ready, counts.ready),
    ];
    let (state, _) = states.into_iter().find(|(_, jobs)| *jobs > 0)?;
    let mut filter = JobFilter::default();
    filter.state = Some(state);
    let jobs = queue
        .jobs(stage.queue.as_ref()?.as_str(), filter, JOBS_EXAMINED_MAX)
        .await
        .ok()?;
    let is_own = |info: &StageInfo| info.run == run && info.name == stage.name;
    let job = jobs
        .iter()
        .find(|job| job.stage.as_deref().is_some_and(is_own))?;
    let ended = job.attempts.iter().rfind(|it| it.outcome.is_some())?;
    let is_returned = ended.outcome == Some(AttemptOutcome::Released) && !ended.error.is_empty();
    // The reason is outdated if another worker has leased the job since.
    (is_returned && job.attempts.last()?.worker == ended.worker).then(|| {
        format!(
            "worker {} has returned a job: {}",
            ended.worker, ended.error
        )
    })
}
