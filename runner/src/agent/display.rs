//! The display of a running agent on standard error. On a terminal it shows a live bar for each busy slot. Otherwise it
//! logs a line when a job starts and ends, and regularly in between.

use console::Term;
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use quorate_core::lock;
use quorate_core::output::Destination;
use quorate_core::text::{count, on_one_line};
use quorate_work_queue::Context;
use quorate_work_queue::machine::{Item, Lease, Progress, Settlement};
use quorate_work_queue::workers::StopReason;
use std::io;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// How the agent displays its jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DisplayMode {
    /// Bars on a terminal, otherwise lines.
    #[default]
    Auto,
    /// Lines through `tracing`.
    Lines,
    /// No output.
    Off,
}

/// The target of the lines about each job, which the log never suppresses as repetitions.
const JOBS: &str = "quorate::jobs";
/// Interval between two lines about the same job when there are no bars.
const LINE_EVERY: Duration = Duration::from_secs(10);
/// Maximum number of redraws per second.
const DRAWS_PER_SECOND: u8 = 8;

/// The display of one agent.
#[derive(Debug)]
pub(crate) struct ProgressDisplay {
    bars: Option<MultiProgress>,
    lines: bool,
}

/// A job on the display. Dropping it removes its bar.
#[derive(Debug)]
pub(crate) struct Entry<'a> {
    display: &'a ProgressDisplay,
    /// The fields that identify the job in log lines.
    span: tracing::Span,
    /// The text that identifies the job above the bars: its ID, its place in a batch, and its input.
    name: String,
    /// The text next to the bar: the path of the input of its item, the name of its first input file, or else the job ID.
    title: String,
    bar: Option<ProgressBar>,
    began: Instant,
    line_at: Mutex<Instant>,
}

impl ProgressDisplay {
    pub(crate) fn new(display: DisplayMode) -> Self {
        let stderr = Destination::Stderr;
        let bars = (display == DisplayMode::Auto && stderr.is_terminal()).then(|| {
            // Writes through `Destination`, so that a slow terminal does not block jobs.
            let terminal = Term::read_write_pair(io::stdin(), stderr);
            MultiProgress::with_draw_target(ProgressDrawTarget::term(terminal, DRAWS_PER_SECOND))
        });
        Self {
            lines: bars.is_none() && display != DisplayMode::Off,
            bars,
        }
    }

    /// Shows that a job starts in `slot`.
    pub(crate) fn begin(&self, slot: usize, lease: &Lease) -> Entry<'_> {
        let mut name = match lease.batch {
            Some((_, index)) => format!("{} #{index}", lease.job),
            None if lease.joins.is_some() => format!("{} join", lease.job),
            None => lease.job.to_string(),
        };
        let mut title = lease.job.to_string();
        let path = lease.labels.iter().find(|(key, _)| &**key == Item::INPUT);
        let path = path.map(|(_, path)| &**path);
        let file = lease
            .inputs
            .first()
            .and_then(|file| file.uri.rsplit('/').next());
        if let Some(input) = path.or(file) {
            title = on_one_line(input);
            name = format!("{name} {title}");
        }
        if let Some(stage) = &lease.stage {
            (name, title) = (
                format!("{} {name}", stage.name),
                format!("{} {title}", stage.name),
            );
        }
        if lease.attempt > 1 {
            title = format!("{title}, attempt {}", lease.attempt);
        }
        let bar = self.bars.as_ref().map(|bars| {
            let bar = bars.add(ProgressBar::no_length());
            bar.set_style(style(false));
            bar.set_prefix(format!("[{slot}]"));
            bar.set_message(title.clone());
            bar.enable_steady_tick(Duration::from_millis(250));
            bar
        });
        let span = tracing::warn_span!(
            target: JOBS,
            "job",
            queue = %lease.queue,
            job = %lease.job,
            attempt = lease.attempt,
            batch = lease.batch.map(|(batch, _)| batch).or(lease.joins).map(tracing::field::display),
            index = lease.batch.map(|(_, index)| index),
            run = lease.stage.as_ref().map(|stage| tracing::field::display(stage.run)),
            stage = lease.stage.as_ref().map(|stage| stage.name.as_str()),
            input = file,
            input_path = path,
        );
        if self.lines {
            tracing::info!(target: JOBS, parent: &span, slot, "job begins");
        }
        Entry {
            display: self,
            name,
            span,
            title,
            bar,
            began: Instant::now(),
            line_at: Mutex::new(Instant::now()),
        }
    }
}

impl Entry<'_> {
    /// Shows the progress of the job.
    pub(crate) fn progress(&self, progress: &Progress) {
        if let Some(bar) = &self.bar {
            let known = progress.total > 0.0;
            if known != bar.length().is_some() {
                bar.set_style(style(known));
            }
            // The bar counts thousandths, so that it shows fractions of a unit.
            if known {
                bar.set_length(thousandths(progress.total));
                bar.set_position(thousandths(progress.done.min(progress.total)));
            }
            bar.set_message(format!("{}: {}", self.title, text(progress)));
        } else if self.display.lines {
            let mut at = lock(&self.line_at);
            if at.elapsed() >= LINE_EVERY {
                *at = Instant::now();
                tracing::info!(target: JOBS, parent: &self.span, progress = %text(progress), "job runs");
            }
        }
    }

    /// Shows that the job has ended, and how.
    pub(crate) fn end(&self, settlement: &Settlement, context: &Context) {
        let how = match (settlement, context.stop_reason()) {
            (Settlement::Complete(done), _) if done.outputs.is_empty() => "done".to_owned(),
            (Settlement::Complete(done), _)
                if quorate_work_queue::internal::is_list(&done.outputs[0].uri) =>
            {
                "done, a list of files".to_owned()
            }
            (Settlement::Complete(done), _) => {
                format!("done, {}", count(done.outputs.len() as u64, "file"))
            }
            (_, Some(StopReason::LeaseEnded)) => "stopped: the lease ended".to_owned(),
            (Settlement::Fail(failure), _) => {
                let outcome = match (failure.retry, failure.is_release()) {
                    (false, _) => "dead",
                    (true, false) => "failed",
                    (true, true) => "returned to the queue",
                };
                format!("{outcome} ({})", failure.error)
            }
            (Settlement::Release, Some(StopReason::Cancelled)) => "cancelled".to_owned(),
            (Settlement::Release, Some(StopReason::Unreachable)) => {
                "stopped: the queue cannot be reached".to_owned()
            }
            (Settlement::Release, _) => "returned to the queue".to_owned(),
        };
        let how = on_one_line(&how);
        let took_ms = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let took = quorate_core::text::duration(took_ms);
        if let Some(bars) = &self.display.bars {
            // The line stays above the bars. A closed terminal is no reason to fail.
            let _ = bars.println(format!("{} {how} after {took}", self.name));
        } else if self.display.lines
            && matches!(settlement, Settlement::Fail(failure) if !failure.is_release())
        {
            tracing::warn!(target: JOBS, parent: &self.span, %took, "job {how}");
        } else if self.display.lines {
            tracing::info!(target: JOBS, parent: &self.span, %took, "job {how}");
        }
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

fn thousandths(amount: f64) -> u64 {
    // The conversion saturates, and amounts are checked to be finite and not negative.
    (amount * 1000.0) as u64
}

/// Returns the progress as one line that is safe for a terminal or a log, because its texts come from the command.
fn text(progress: &Progress) -> String {
    on_one_line(&progress.to_string())
}

fn style(known: bool) -> ProgressStyle {
    let template = match known {
        true => "{prefix} {bar:10.cyan/dim} {percent:>3}% {elapsed} {wide_msg}",
        false => "{prefix} {spinner} {elapsed} {wide_msg}",
    };
    ProgressStyle::with_template(template)
        .unwrap_or_else(|_| ProgressStyle::default_bar())
        .progress_chars("=> ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_cannot_control_the_terminal_with_its_progress() {
        let progress = Progress::new(1.0, 2.0, "\x1b[2Jframes", "\x07done\r\nforged");
        assert_eq!(text(&progress), "1/2 [2Jframes, done forged");
    }
}
