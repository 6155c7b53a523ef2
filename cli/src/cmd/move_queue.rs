//! `quorate queue move`: runs the steps of a move, waits through outages, and shows the progress.

use crate::connect::{Connection, describe_each};
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::runtime::cannot_start;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use quorate_core::error::{Code, Error, Kind};
use quorate_core::runtime::Settings;
use quorate_core::signals::EndSignals;
use quorate_core::text::{count, on_one_line};
use quorate_core::types::Name;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::limits;
use quorate_work_queue::moving::{Cluster, LATE, Move, Plan, Step, Totals, dead_jobs_advice};
use std::io::Write as _;
use std::time::{Duration, Instant, SystemTime};

/// The time between two steps that find nothing to do, or fail.
const PAUSE: Duration = Duration::from_millis(200);
/// Without `--follow`, a move gives up if its steps have failed for this time.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
/// The time in which a step may end after a signal, so that no job stays in both clusters.
const STOP_MAX: Duration = Duration::from_secs(10);
/// The time in which the nodes of the target must report their memory.
const DESCRIBE_MAX: Duration = Duration::from_secs(3);
/// Without a terminal, the minimum time between two lines of progress.
const LINE_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(super) struct Options {
    /// The queue
    queue: Name,
    /// The cluster that gets the jobs; flags such as --blobs do not apply to it
    #[arg(long, value_name = "NAME")]
    to_context: String,
    /// Also move the jobs that arrive later, until Ctrl-C
    #[arg(long)]
    follow: bool,
    /// Only count the jobs, and look for what cannot move; the right to write is not checked
    #[arg(long)]
    dry_run: bool,
}

impl Options {
    pub(super) async fn run(self, settings: Settings, output: Output) -> Outcome {
        let from = settings.context.clone().ok_or_else(|| {
            Failure::usage("name the cluster that has the queue with --context (QUORATE_CONTEXT)")
        })?;
        let in_target = |failure| Failure {
            context: Some(self.to_context.clone()),
            ..failure
        };
        let to = Connection::of_context(&self.to_context).map_err(in_target)?;
        let source = Box::pin(source(&from, Connection::of_cluster(settings)?)).await?;
        let target = Box::pin(target(&self.to_context, to))
            .await
            .map_err(in_target)?;
        let mut screen = Screen::new(output);
        let progress = |read, all| screen.show(read, all, "checked");
        let plan = Box::pin(Plan::new(&self.queue, source, target, progress)).await;
        let plan = plan.map_err(|error| failure(error, "Nothing was changed."))?;
        plan.warnings.iter().for_each(|text| screen.warn(text));
        if self.dry_run {
            return self.report(&from, plan.totals, plan.running, &screen, output);
        }
        let started = Box::pin(plan.start()).await;
        let mut moving = started.map_err(|error| failure(error, "No job has moved."))?;
        let mut signals = EndSignals::new().map_err(cannot_start)?;
        let outcome = Box::pin(self.steps(&mut moving, &mut signals, &mut screen)).await;
        let (queue, totals) = (&self.queue, moving.totals());
        self.warn_of_jobs(&from, totals, &mut screen);
        if let Err(error) = outcome {
            let state = format!(
                "The move has stopped after {}, and none is lost. The last page of jobs can run twice, unless queue {queue} \
                 stays paused in {from} and you repeat the move within an hour.",
                count(totals.jobs, "job")
            );
            return Err(failure(error, &state));
        }
        if totals.waiting > 0 {
            let jobs = count(totals.waiting, "new job");
            screen.warn(&format!(
                "{from} has {jobs}; switch its producers, or repeat the move with --follow"
            ));
        }
        self.report(&from, totals, 0, &screen, output)
    }

    async fn steps(
        &self,
        moving: &mut Move,
        signals: &mut EndSignals,
        screen: &mut Screen,
    ) -> Result<(), Error> {
        // The wall clock includes the time for which this host was suspended.
        let (mut pause, mut failing_since) = (Duration::ZERO, None::<SystemTime>);
        let mut is_warned = false;
        loop {
            let (step, is_interrupted) = step_after(pause, moving, signals).await?;
            let outage = failing_since
                .and_then(|it| it.elapsed().ok())
                .unwrap_or_default();
            if outage >= LATE && !std::mem::replace(&mut is_warned, true) {
                screen.warn(&format!(
                    "the move has stalled for about an hour, so its last page of up to {} jobs can run twice",
                    limits::PAGE_MAX
                ));
            }
            let has_expired = outage > OUTAGE_MAX && !self.follow;
            let state = match &step {
                Ok(Step::Done) if is_interrupted || !self.follow => return Ok(()),
                Err(error) if error.outcome == Kind::Rejected || has_expired => {
                    return step.map(drop);
                }
                _ if is_interrupted => return Err(interrupted()),
                Ok(Step::More) => "moved".to_owned(),
                Ok(Step::Running(jobs)) => {
                    format!("moved; waiting for {}", count(*jobs, "running job"))
                }
                Ok(Step::Done) => "moved; waiting for new jobs".to_owned(),
                Err(error) => format!("moved; retrying: {}", error.detail),
            };
            let totals = moving.totals();
            screen.show(totals.jobs, totals.jobs + totals.waiting, &state);
            pause = if step == Ok(Step::More) {
                Duration::ZERO
            } else {
                PAUSE
            };
            failing_since = step
                .err()
                .map(|_| failing_since.unwrap_or_else(SystemTime::now));
        }
    }

    fn warn_of_jobs(&self, from: &str, totals: Totals, screen: &mut Screen) {
        let to = &self.to_context;
        if totals.died > 0 {
            let jobs = count(totals.died, "job");
            let advice = dead_jobs_advice(self.queue.as_str(), from);
            screen.warn(&format!(
                "{from} keeps {jobs} that died during the move; {advice}"
            ));
        }
        if totals.removed > 0 {
            let jobs = count(totals.removed, "job");
            screen.warn(&format!(
                "{to} got {jobs} before an interruption, and no longer stores the outcome; if you have purged the queue there, \
                 enqueue the cancelled jobs of {from} again"
            ));
        }
        if totals.revived > 0 {
            let jobs = count(totals.revived, "job");
            screen.warn(&format!(
                "{to} got {jobs} again whose copy was cancelled there after an interruption; repeat each cancellation that still applies"
            ));
        }
        if totals.merged > 0 {
            let jobs = count(totals.merged, "job");
            screen.warn(&format!(
                "{to} already had {jobs} with the same dedupe key and content, and got no second one"
            ));
        }
        if totals.without_key > 0 {
            let jobs = count(totals.without_key, "job");
            screen.warn(&format!(
                "{to} got {jobs} without the dedupe key, because it has another job with that key"
            ));
        }
    }

    fn report(
        &self,
        from: &str,
        totals: Totals,
        running: u64,
        screen: &Screen,
        output: Output,
    ) -> Outcome {
        screen.bar.finish_and_clear();
        let (queue, to) = (&self.queue, &self.to_context);
        let mut text = count(totals.jobs, "job");
        if totals.jobs_with_files > 0 {
            text += &format!(" ({} with files)", totals.jobs_with_files);
        }
        text += &match self.dry_run {
            true => format!(" would move from {from} to {to}\n"),
            false => format!(" moved from {from} to {to}; queue {queue} stays paused in {from}\n"),
        };
        if running > 0 {
            text += &format!(
                "The move would wait for {}.\n",
                count(running, "running job")
            );
        }
        let document = serde_json::json!({
            "queue": queue,
            "from": from,
            "to": to,
            "dry_run": self.dry_run,
            "count": totals.jobs,
            "with_files": totals.jobs_with_files,
            "warnings": screen.warnings,
        });
        output.print_text(&text, &document)
    }
}

/// Runs a step after a pause. Returns its result, and whether a signal has arrived meanwhile.
async fn step_after(
    pause: Duration,
    moving: &mut Move,
    signals: &mut EndSignals,
) -> Result<(Result<Step, Error>, bool), Error> {
    let mut step = Box::pin(async {
        tokio::time::sleep(pause).await;
        moving.step().await
    });
    tokio::select! {
        result = &mut step => return Ok((result, false)),
        _ = signals.next() => {}
    }
    tokio::select! {
        result = step => Ok((result, true)),
        _ = tokio::time::timeout(STOP_MAX, signals.next()) => Err(interrupted()),
    }
}

fn interrupted() -> Error {
    Error::new(Code::Stopped, "interrupted").outcome(Kind::Retryable)
}

/// `state` replaces the general hints, which are about one request.
fn failure(error: Error, state: &str) -> Failure {
    Failure::from(error)
        .without_hints_for(Code::ALL)
        .with_line(state)
}

async fn source(name: &str, connection: Connection) -> Outcome<Cluster> {
    check(name, &connection).await?;
    let blobs = connection.existing_blobs().await;
    Ok(cluster(name, connection, blobs))
}

async fn target(name: &str, connection: Connection) -> Outcome<Cluster> {
    check(name, &connection).await?;
    let blobs = connection.blobs().await;
    let config = connection.settings.cluster()?;
    // The move also works if the servers offer no store, or no node reports its memory.
    let served = match connection.settings.blobs {
        Some(_) => Box::pin(Blobs::of_servers(&config)).await.ok().flatten(),
        None => None,
    };
    let states = describe_each(&config, DESCRIBE_MAX).await;
    let usage = states.into_iter().find_map(|it| it.ok()?.1.usage);
    Ok(Cluster {
        served,
        memory: usage.map(|it| (it.state_bytes, it.state_bytes_max)),
        ..cluster(name, connection, blobs)
    })
}

/// Fails unless the cluster responds, because a missing blob store is reported only for a job with files.
async fn check(name: &str, connection: &Connection) -> Outcome {
    let response = connection.queue.blob_store().await;
    response
        .map_err(|error| failure(error.in_context(name), "Nothing was changed.").within(name))?;
    Ok(())
}

fn cluster(name: &str, connection: Connection, blobs: Outcome<Option<Blobs>>) -> Cluster {
    Cluster {
        name: name.to_owned(),
        client: connection.queue,
        served: None,
        memory: None,
        blobs: blobs.map_err(|failure| Error::not_found(failure.to_string()).in_context(name)),
    }
}

/// The progress and the warnings on stderr: a bar in a terminal, and otherwise a line for each change.
struct Screen {
    bar: ProgressBar,
    /// The last line of progress, and its time.
    line: (String, Instant),
    warnings: Vec<String>,
}

impl Screen {
    fn new(output: Output) -> Self {
        let style = ProgressStyle::with_template("{pos}/{len} [{bar:16}] {wide_msg}");
        let bar = match style {
            Ok(style) if output.interactive() => ProgressBar::new(0).with_style(style),
            _ => ProgressBar::hidden(),
        };
        Self {
            bar,
            line: (String::new(), Instant::now()),
            warnings: Vec::new(),
        }
    }

    fn show(&mut self, done: u64, all: u64, state: &str) {
        let all = all.max(done);
        self.bar.set_length(all);
        self.bar.set_position(done);
        self.bar.set_message(on_one_line(state));
        let line = format!("{done} of {} {state}", count(all, "job"));
        if self.bar.is_hidden() && line != self.line.0 && self.line.1.elapsed() >= LINE_INTERVAL {
            self.print(&line);
            self.line = (line, Instant::now());
        }
    }

    fn warn(&mut self, text: &str) {
        self.print(&format!("warning: {text}"));
        self.warnings.push(text.to_owned());
    }

    fn print(&self, line: &str) {
        // A closed terminal is no reason to fail.
        let _ = self
            .bar
            .suspend(|| writeln!(std::io::stderr(), "{}", on_one_line(line)));
    }
}
