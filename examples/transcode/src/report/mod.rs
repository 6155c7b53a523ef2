//! The final report of a film: jobs, attempts, times, and checks. This module has the tables for the terminal.

pub(crate) mod batch;
pub mod html;
mod plot;

use crate::film::summary::Summary;
use crate::film::verify::{self, Check};
use crate::job::history::{self, Kind};
use crate::say;
use quorate_work_queue::jobs::{AttemptOutcome, JobView};
use std::path::PathBuf;

/// Tables longer than this show only the jobs that needed more than one attempt.
const ROWS_MAX: usize = 40;

/// Everything that is known about a finished film.
#[derive(Clone, Debug)]
pub struct Account {
    /// The source.
    pub source: PathBuf,
    /// The size of the source.
    pub source_bytes: u64,
    /// The path or the URL of the result that a player opens.
    pub film: PathBuf,
    /// The size of all files of the result.
    pub film_bytes: u64,
    /// How it was cut and encoded.
    pub summary: Summary,
    /// Its jobs, as the queue recorded them.
    pub jobs: Vec<JobView>,
    /// The checks.
    pub checks: Vec<Check>,
    /// The seconds for which the checks decoded the source, and the result.
    pub checks_s: [f64; 2],
}

/// One row for each rendition.
pub fn renditions(summary: &Summary) -> String {
    let renditions = summary.recipe.renditions.iter().zip(&summary.encoded);
    let rows = renditions.map(|(rendition, chunks)| {
        let ssim = summary.quality(chunks, |quality| quality.ssim);
        vec![
            rendition.name(),
            format!("{}x{}", rendition.width, rendition.height),
            format!("{:.0}", summary.kbps(chunks)),
            ssim.map_or("not measured".to_owned(), |(mean, _)| format!("{mean:.4}")),
        ]
    });
    let head = ["rendition", "size", "kbit/s", "SSIM"];
    say::table(&head, &rows.collect::<Vec<_>>())
}

/// One row for each job: attempts, worker, duration of the successful attempt, and earlier failures.
pub fn jobs(jobs: &[JobView]) -> String {
    let interesting = |job: &&JobView| jobs.len() <= ROWS_MAX || job.attempts.len() > 1;
    let rows: Vec<Vec<String>> = jobs.iter().filter(interesting).map(row).collect();
    let mut text = say::table(
        &["job", "attempts", "worker", "seconds", "earlier attempts"],
        &rows,
    );
    let hidden = jobs.len() - rows.len();
    if hidden > 0 {
        text.push_str(&format!(
            "\n    and {hidden} jobs done at the first attempt"
        ));
    }
    text
}

fn row(job: &JobView) -> Vec<String> {
    let last = job.attempts.last();
    let before: Vec<String> = job
        .attempts
        .iter()
        .filter(|attempt| attempt.outcome != Some(AttemptOutcome::Completed))
        .map(|attempt| {
            let outcome = attempt.outcome.map_or("running", outcome_name);
            format!("{outcome} on {}", attempt.worker)
        })
        .collect();
    vec![
        history::name(job),
        job.attempts.len().to_string(),
        last.map_or_else(String::new, |attempt| attempt.worker.to_string()),
        last.and_then(history::seconds)
            .map_or_else(String::new, |seconds| format!("{seconds:.1}")),
        before.join(", "),
    ]
}

fn outcome_name(outcome: AttemptOutcome) -> &'static str {
    match outcome {
        AttemptOutcome::Completed => "completed",
        AttemptOutcome::Failed => "failed",
        AttemptOutcome::Lost => "lost",
        AttemptOutcome::Released => "released",
        AttemptOutcome::Unclaimed => "unclaimed",
        AttemptOutcome::Stalled => "stalled",
        AttemptOutcome::Cancelled => "cancelled",
        _ => "unknown",
    }
}

/// Returns the checks in the order of their first appearance, with the names of their renditions. Renditions with the same
/// outcome share an entry.
fn grouped(checks: &[Check]) -> Vec<(String, &Check)> {
    let mut groups: Vec<(String, &Check)> = Vec::new();
    for check in checks {
        let outcome = |it: &Check| (it.name, it.passed, it.seen.clone());
        let is_same = |(names, it): &&mut (String, &Check)| {
            outcome(it) == outcome(check) && !names.ends_with(&check.rendition)
        };
        match groups.iter_mut().find(is_same) {
            Some((names, _)) => *names += &format!(", {}", check.rendition),
            None => groups.push((check.rendition.clone(), check)),
        }
    }
    groups.sort_by_key(|(_, check)| checks.iter().position(|it| it.name == check.name));
    groups
}

/// One row for each check.
pub fn checks(checks: &[Check]) -> String {
    let rows: Vec<Vec<String>> = grouped(checks)
        .into_iter()
        .map(|(renditions, check)| {
            let verdict = match check.passed {
                Some(true) => "ok",
                Some(false) => "FAILED",
                None => "skipped",
            };
            vec![
                format!("{} {renditions}", check.name).trim_end().to_owned(),
                verdict.to_owned(),
                check.seen.clone(),
            ]
        })
        .collect();
    say::table(&["check", "", "seen"], &rows)
}

/// The durations of the stages and the checks, and of each named run of one ffmpeg in `baselines`.
pub fn speed(account: &Account, baselines: &[(String, f64)]) -> String {
    let stage_s = |kinds: &[Kind]| {
        history::span_s((account.jobs.iter()).filter(|job| kinds.contains(&history::kind(job))))
    };
    let total_s = history::span_s(&account.jobs);
    let stages = format!(
        "split {:.1}, encode {:.1}, join {:.1}",
        stage_s(&[Kind::Split]),
        stage_s(&[Kind::Chunk, Kind::Tracks]),
        stage_s(&[Kind::Join])
    );
    let row = |name: &str, seconds: f64, note| vec![name.to_owned(), format!("{seconds:.1}"), note];
    let mut rows = vec![row("this queue", total_s, stages)];
    for (name, seconds) in baselines {
        let speed_up = format!("the speed-up of the queue is {:.2}", seconds / total_s);
        rows.push(row(name, *seconds, speed_up));
    }
    let [source_s, film_s] = account.checks_s;
    let note = if verify::has_used_verdicts(&account.checks) {
        "only key frames; the jobs include the other checks".to_owned()
    } else {
        String::new()
    };
    rows.push(row("checks: decode the source", source_s, note));
    rows.push(row("checks: decode the result", film_s, String::new()));
    say::table(&["", "seconds", ""], &rows)
}
