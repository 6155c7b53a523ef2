//! Shows a batch: a line on standard output for each film that ends, and on a terminal the running films and the totals below them.
//! Without a terminal, the [`progress_log`] gets those.

use super::summary;
use super::tally::{Row, State, Totals};
use crate::job::watch::FilmProgress;
use crate::run::ADVICE_DELAY;
use crate::say::{self, progress_log};
use anyhow::anyhow;
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::{Duration, Instant};

/// The time between two updates of the totals.
const INTERVAL: Duration = Duration::from_millis(250);
/// The share of the chunks in the work for a film. The rest are its copies, its split and its last checks.
const ENCODING: f64 = 0.9;
/// The first chunks wait for copies and splits, so they would give too long an estimate.
const ESTIMATE_DELAY: Duration = Duration::from_secs(15);
/// The columns before the name of a running film, with that of an ellipsis.
const INDENT: usize = 15;
/// The number of running films that have a line.
const LINES_MAX: usize = 12;
/// The number of running films that a line of the log names.
const LOGGED_MAX: usize = 3;

pub(super) struct Screen {
    lines: MultiProgress,
    totals: ProgressBar,
    is_dry_run: bool,
    films: RefCell<Films>,
}

#[derive(Default)]
struct Films {
    rows: Vec<Row>,
    running: BTreeMap<usize, Running>,
    /// The share of each film that was encoded when it was first seen in the queue, and now.
    shares: BTreeMap<usize, (f64, f64)>,
    /// When a film last entered the queue or a job completed.
    advanced: Option<Instant>,
    has_seen_worker: bool,
}

struct Running {
    line: ProgressBar,
    /// Its completed jobs and all its jobs, while it is in the queue.
    jobs: Option<(u64, u64)>,
}

fn styled(line: ProgressBar, template: &str) -> ProgressBar {
    line.with_style(ProgressStyle::with_template(template).expect("the templates are constants"))
}

/// Shortens a path to the width of the terminal. Its end tells episodes apart.
fn tail(path: &str) -> String {
    let width = usize::from(console::Term::stderr().size().1).saturating_sub(INDENT);
    let mut ends = path.char_indices().map(|(at, _)| &path[at..]);
    match ends.find(|it| console::measure_text_width(it) <= width) {
        Some(end) if end != path => format!("…{end}"),
        _ => path.to_owned(),
    }
}

impl Screen {
    pub(super) fn new(films: usize, is_dry_run: bool) -> Self {
        let lines = MultiProgress::new();
        let totals = lines.add(styled(
            ProgressBar::new(films as u64),
            "Examining the films: {pos} of {len}",
        ));
        totals.tick();
        progress_log::set(format!("examining the films, 0 of {films}"));
        Self {
            lines,
            totals,
            is_dry_run,
            films: RefCell::default(),
        }
    }

    pub(super) fn line(&self, text: impl Display) {
        self.lines.suspend(|| say::line(text));
    }

    /// Adds a film that was examined.
    pub(super) fn add(&self, row: Row) {
        if let Some(text) = self
            .is_dry_run
            .then(|| row.forecast())
            .or_else(|| row.ending())
        {
            self.line(text);
        }
        self.films.borrow_mut().rows.push(row);
        self.totals.inc(1);
        progress_log::set(format!(
            "examining the films, {} of {}",
            self.totals.position(),
            self.totals.length().unwrap_or_default()
        ));
    }

    pub(super) fn row(&self, at: usize) -> Row {
        self.films.borrow().rows[at].clone()
    }

    pub(super) fn has_failed(&self, at: usize) -> bool {
        self.films.borrow().rows[at].has_failed()
    }

    pub(super) fn update(&self, at: usize, change: impl FnOnce(&mut Row)) {
        change(&mut self.films.borrow_mut().rows[at]);
    }

    /// Shows the warnings that the examination has found, so that the user can stop the command before it works for hours.
    pub(super) fn warn(&self) {
        for warning in summary::warnings(&self.films.borrow().rows) {
            self.line(warning);
        }
    }

    /// Shows what a film does outside the queue.
    pub(super) fn step(&self, at: usize, step: &'static str) {
        let Films { rows, running, .. } = &mut *self.films.borrow_mut();
        let shown = running.values().filter(|it| !it.line.is_hidden()).count();
        let film = running.entry(at).or_insert_with(|| {
            let mut line = styled(ProgressBar::hidden(), "{prefix:13} {wide_msg}")
                .with_message(tail(&rows[at].source));
            if shown < LINES_MAX {
                line = self.lines.insert_before(&self.totals, line);
            }
            Running { line, jobs: None }
        });
        film.jobs = None;
        film.line.set_prefix(step);
    }

    pub(super) fn progress(&self, at: usize, progress: FilmProgress) {
        let films = &mut *self.films.borrow_mut();
        let Some(film) = films.running.get_mut(&at) else {
            return;
        };
        let (jobs, share) = ((progress.done, progress.jobs), progress.share());
        if film.jobs.replace(jobs) != Some(jobs) {
            films.advanced = Some(Instant::now());
        }
        films.has_seen_worker |= progress.running > 0;
        films.shares.entry(at).or_insert((share, share)).1 = share;
        film.line.set_prefix(match progress {
            FilmProgress {
                running: 0,
                done: 0,
                ..
            } => "queued".to_owned(),
            FilmProgress { jobs: 0, .. } => "splitting".to_owned(),
            FilmProgress { done, jobs, .. } if done == jobs => "joining".to_owned(),
            _ => format!("encoding {:3.0}%", share * 100.0),
        });
    }

    pub(super) fn end(&self, at: usize, state: State) {
        let films = &mut *self.films.borrow_mut();
        if let Some(film) = films.running.remove(&at) {
            self.lines.remove(&film.line);
        }
        films.rows[at].state = state;
        self.line(films.rows[at].ending().unwrap_or_default());
    }

    /// Updates the totals until films are in the queue and no job has completed for `patience`. `advice` says how to start workers.
    pub(super) async fn watch(&self, patience: Duration, advice: Option<String>) -> anyhow::Error {
        let (began, mut unsaid) = (Instant::now(), advice.clone());
        styled(self.totals.clone(), "\n{prefix}\n{wide_bar} {msg}");
        loop {
            self.draw(began.elapsed());
            tokio::time::sleep(INTERVAL).await;
            let films = self.films.borrow();
            let is_queued = films.running.values().any(|it| it.jobs.is_some());
            let idle = films.advanced.filter(|_| is_queued).map(|it| it.elapsed());
            if idle > Some(patience) {
                let advice = String::from_iter(advice.map(|it| format!(", or {it}")));
                return anyhow!(
                    "no job was completed for {} s; increase --patience{advice}",
                    patience.as_secs()
                );
            }
            if let Some(advice) =
                unsaid.take_if(|_| idle > Some(ADVICE_DELAY) && !films.has_seen_worker)
            {
                self.line(format_args!(
                    "No worker has taken a film yet; if none is running, {advice}"
                ));
            }
        }
    }

    fn draw(&self, elapsed: Duration) {
        let films = self.films.borrow();
        let (all, running, (done, left)) =
            (Totals::of(&films.rows), films.running.len(), films.work());
        self.totals.set_prefix(format!(
            "{} done, {running} running, {} waiting, {} failed",
            all.done + all.renewed + all.unchanged,
            all.waiting - running,
            all.failed
        ));
        let time = match done > 0.0 && (all.done > 0 || elapsed > ESTIMATE_DELAY) {
            true => format!(
                "{} left",
                say::duration((elapsed.as_secs_f64() * left / done).ceil())
            ),
            false => "estimating the time left".to_owned(),
        };
        self.totals.set_length((done + left) as u64);
        self.totals.set_position(done as u64);
        self.totals.set_message(format!("{time}, {}", all.saved()));
        if self.totals.is_hidden() {
            let totals = format!("{}; {time}", self.totals.prefix());
            progress_log::set(status(&totals, &films.steps()));
        }
    }

    /// Clears the terminal, and returns the films.
    pub(super) fn finish(&self) -> Vec<Row> {
        self.totals.finish_and_clear();
        self.films.take().rows
    }
}

/// Returns the state of a batch as one line. Each running film comes with its step.
fn status(totals: &str, steps: &[(&str, String)]) -> String {
    let mut text = totals.to_owned();
    for (film, step) in steps.iter().take(LOGGED_MAX) {
        // The percentage is padded for the terminal.
        let words: Vec<&str> = step.split_whitespace().collect();
        text += &format!("; {film}: {}", words.join(" "));
    }
    if steps.len() > LOGGED_MAX {
        text += &format!("; and {} more", steps.len() - LOGGED_MAX);
    }
    text
}

impl Films {
    /// Returns the name and the step of each running film.
    fn steps(&self) -> Vec<(&str, String)> {
        let running = self.running.iter();
        running
            .map(|(at, film)| (self.rows[*at].source.as_str(), film.line.prefix()))
            .collect()
    }

    /// Returns the work that this command has done, and the work that is left.
    fn work(&self) -> (f64, f64) {
        let known = self
            .rows
            .iter()
            .filter_map(|it| Some((it.pixel_seconds?, it.bytes as f64)));
        let (pixel_seconds, bytes) = known.fold((1.0, 1.0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
        self.rows
            .iter()
            .enumerate()
            .fold((0.0, 0.0), |(done, left), (at, row)| {
                let work = (row.pixel_seconds).unwrap_or(row.bytes as f64 * pixel_seconds / bytes);
                let (before, now) = self.shares.get(&at).copied().unwrap_or_default();
                let (done, rest) = (
                    done + work * ENCODING * (now - before),
                    work * (1.0 - ENCODING * now),
                );
                match row.state {
                    State::Waiting(_) => (done, left + rest),
                    State::Done(_) | State::Renewed(_) => (done + rest, left),
                    State::Unchanged(_) | State::Failed(_) => (done, left),
                }
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_the_log_names_only_the_first_running_films() {
        let steps = [
            ("a", "encoding   5%"),
            ("b", "checking"),
            ("c", "copying"),
            ("d", "queued"),
        ];
        let steps = steps.map(|(film, step)| (film, step.to_owned()));
        for (films, expected) in [
            (0, "totals"),
            (1, "totals; a: encoding 5%"),
            (
                4,
                "totals; a: encoding 5%; b: checking; c: copying; and 1 more",
            ),
        ] {
            assert_eq!(status("totals", &steps[..films]), expected);
        }
    }

    #[test]
    fn the_estimate_ignores_the_chunks_of_an_earlier_command_and_the_rest_of_a_failed_film() {
        let row = |state| Row {
            state,
            ..Row::new("film".into(), 1000)
        };
        let films = Films {
            rows: [
                State::Waiting(""),
                State::Waiting(""),
                State::Failed(String::new()),
            ]
            .map(row)
            .into(),
            shares: [(0, (0.25, 0.5))].into(),
            ..Films::default()
        };
        assert_eq!(films.work(), (225.0, 1550.0));
    }
}
