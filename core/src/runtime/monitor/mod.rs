//! The history of the last hour, and *hints*: the anomalies that simple rules find in it.
//!
//! A server takes a sample every ten seconds with the queries that clients use, so requests do no additional work. The rules
//! are pure functions of a sample and the [`History`]. Both the history and the hints are in the memory of one process, and
//! begin again when it restarts.

mod certificates;
mod events;
mod history;
#[cfg(feature = "replica")]
mod log_time;
pub mod recording;
mod rest;

pub(super) use certificates::certificates;
pub use history::{History, MINUTE_MS, MINUTES, SERIES_MAX, Sample, Series, SeriesKey, last};
#[cfg(feature = "replica")]
pub(super) use log_time::log_time;
pub use rest::ApiDoc;
pub(super) use rest::router;

use super::Pattern;
use super::dashboard::Number as _;
use crate::access::{Role, Scope};
use crate::clock;
use crate::error::Error;
use crate::lock;
use crate::service::RequestContext;
use crate::text::on_one_line;
use crate::types::LogTime;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

/// The time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// The hints of a sampler end after this number of failed samples in a row, because their evidence is stale.
const FAILURES_MAX: u32 = 3;

/// The limit on the hints of one kind. A longer list would not be read. One more hint counts the others.
const HINTS_MAX: usize = 50;

/// An anomaly with its evidence.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Hint {
    /// The name of the rule.
    pub kind: &'static str,
    /// The queue, election or fan-out. A client sees the hint only if it has the role `reader` for this name. If the name is
    /// empty, as for a node, that role for any name is enough.
    pub name: String,
    /// The object of the anomaly, such as `queue emails`.
    pub subject: String,
    /// A predicate that continues the subject, such as `is far slower than the other shards`.
    pub problem: String,
    /// The evidence in a sentence.
    pub detail: String,
    /// The advice for an operator.
    pub remedy: &'static str,
    /// The numbers that the rule has compared.
    pub evidence: Vec<(&'static str, u64)>,
    /// The path of the page with more information.
    pub page: String,
    /// The time of the first sample that showed it. The monitor sets it.
    pub since: LogTime,
}

impl Hint {
    /// Returns the hint in a list that concerns the same anomaly, whatever its evidence.
    fn find_in<'a>(&self, hints: &'a [Self]) -> Option<&'a Self> {
        let key = (self.kind, &self.name, &self.subject);
        (hints.iter()).find(|it| (it.kind, &it.name, &it.subject) == key)
    }
}

/// Takes samples of one source and applies its rules, for as long as it is polled.
pub struct Sampler(Box<dyn FnOnce(Monitor) -> BoxFuture<'static, ()> + Send>);

impl Sampler {
    /// Returns a sampler that passes each result of `sample` to `examine`, which records it and returns hints of these `kinds`.
    pub fn new<T: Send + 'static, F: Future<Output = Result<T, Error>> + Send + 'static>(
        kinds: &'static [&'static str],
        sample: impl Fn() -> F + Send + 'static,
        mut examine: impl FnMut(&T, &mut History) -> Vec<Hint> + Send + 'static,
    ) -> Self {
        Self(Box::new(move |monitor| {
            Box::pin(async move {
                let mut failures = 0;
                monitor.replace(kinds, &[]);
                loop {
                    let next = sample();
                    match next.await {
                        Ok(sample) => {
                            failures = 0;
                            let hints = examine(&sample, lock(&monitor.state).advance());
                            monitor.replace(kinds, &hints);
                        }
                        Err(error) => {
                            tracing::debug!(%error, "a sample for the history has failed");
                            failures = FAILURES_MAX.min(failures + 1);
                            if failures == FAILURES_MAX {
                                monitor.replace(kinds, &[]);
                            }
                        }
                    }
                    tokio::time::sleep(SAMPLE_INTERVAL).await;
                }
            })
        }))
    }

    pub(super) fn run(self, monitor: &Monitor) -> BoxFuture<'static, ()> {
        (self.0)(monitor.clone())
    }
}

/// The history and the hints of a container. Clones share them.
#[derive(Clone, Debug)]
pub struct Monitor {
    pattern: Pattern,
    started: LogTime,
    state: Arc<Mutex<Observations>>,
    /// Signals that a hint has begun or ended.
    changed: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Observations {
    history: History,
    hints: BTreeMap<&'static str, Vec<Hint>>,
}

impl Observations {
    /// Returns the history, which ends with the present minute.
    fn advance(&mut self) -> &mut History {
        self.history.advance(LogTime(clock::wall_ms()));
        &mut self.history
    }
}

fn may_read(caller: &RequestContext, name: &str) -> bool {
    let scope = match name {
        "" => Scope::Any,
        name => Scope::Name(name),
    };
    caller.may(Role::Reader, scope)
}

impl Monitor {
    pub(super) fn new(pattern: Pattern) -> Self {
        Self {
            pattern,
            started: LogTime(clock::wall_ms()),
            state: Arc::default(),
            changed: watch::Sender::new(()),
        }
    }

    /// Returns the time at which this process began to take samples.
    pub(super) fn started(&self) -> LogTime {
        self.started
    }

    /// Returns the kinds of series of which the history may lack some, because it has reached [`SERIES_MAX`].
    pub(super) fn full_kinds(&self) -> Vec<&'static str> {
        lock(&self.state).history.full_kinds()
    }

    /// Returns the hints that a caller may read, oldest first.
    pub(super) fn hints(&self, caller: &RequestContext) -> Vec<Hint> {
        let mut hints = Vec::from_iter(lock(&self.state).hints.values().flatten().cloned());
        hints.retain(|hint| may_read(caller, &hint.name));
        hints.sort_by_key(|hint| hint.since);
        hints
    }

    /// Returns the selected series that a caller may read, and a time in their last minute.
    pub(super) fn series(
        &self,
        caller: &RequestContext,
        is_selected: impl Fn(&SeriesKey) -> bool,
    ) -> (Vec<Arc<Series>>, LogTime) {
        let mut state = lock(&self.state);
        let history = state.advance();
        let all = history.all();
        let all = all.filter(|it| is_selected(&it.key) && may_read(caller, &it.key.name));
        (all.cloned().collect(), history.now())
    }

    /// Replaces the hints of some kinds, logs and signals those that begin or end, and updates the metric.
    fn replace(&self, kinds: &[&'static str], found: &[Hint]) {
        let mut state = lock(&self.state);
        let now = state.advance().now();
        for &kind in kinds {
            let old = state.hints.remove(kind).unwrap_or_default();
            let of_kind = || found.iter().filter(|hint| hint.kind == kind);
            let mut new = Vec::from_iter(of_kind().take(HINTS_MAX).cloned());
            new.extend(omitted(kind, of_kind().count()));
            for hint in &mut new {
                let known = hint.find_in(&old);
                hint.since = known.map_or(now, |known| known.since);
                if known.is_none() {
                    let [subject, problem, detail] =
                        [&hint.subject, &hint.problem, &hint.detail].map(|it| on_one_line(it));
                    tracing::warn!(target: "hint", kind, subject, problem, detail, "anomaly found");
                    self.changed.send_replace(());
                }
            }
            for hint in &old {
                if hint.find_in(&new).is_none() {
                    let subject = on_one_line(&hint.subject);
                    tracing::info!(target: "hint", kind, subject, "anomaly no longer found");
                    self.changed.send_replace(());
                }
            }
            metrics::gauge!("quorate_hints", "pattern" => self.pattern.as_str(), "kind" => kind)
                .set(of_kind().count() as f64);
            state.hints.insert(kind, new);
        }
    }
}

/// Returns the hint that counts those of a kind which exceed [`HINTS_MAX`]. It names none, because each reader sees it.
fn omitted(kind: &'static str, found: usize) -> Option<Hint> {
    let omitted = found.checked_sub(HINTS_MAX).filter(|count| *count > 0)?;
    Some(Hint {
        kind,
        subject: "this list".to_owned(),
        problem: format!("omits {} of the kind {kind}", omitted.of("further hint")),
        detail: format!("A server keeps {HINTS_MAX} hints of each kind."),
        remedy: "resolve the listed ones, and the others take their places",
        evidence: vec![("omitted", omitted as u64)],
        ..Hint::default()
    })
}

/// Returns the median of some numbers. Of two in the middle, it returns the lower one.
pub fn median(numbers: impl IntoIterator<Item = u64>) -> Option<u64> {
    let mut numbers = Vec::from_iter(numbers);
    let middle = numbers.len().checked_sub(1)? / 2;
    Some(*numbers.select_nth_unstable(middle).1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Code;
    use std::sync::atomic::{AtomicU32, Ordering};

    #[test]
    fn the_hints_above_the_limit_are_counted() {
        assert_eq!(omitted("test", HINTS_MAX), None);
        assert_eq!(
            omitted("test", HINTS_MAX + 3).unwrap().problem,
            "omits 3 further hints of the kind test"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_hint_survives_two_failed_samples_but_not_three() {
        let taken = AtomicU32::new(0);
        let sample = move || {
            std::future::ready(match taken.fetch_add(1, Ordering::Relaxed) {
                0 => Ok(()),
                _ => Err(Error::new(Code::NoQuorum, "")),
            })
        };
        let examine = |(): &(), _: &mut History| {
            let hint = |n: usize| Hint {
                kind: "test",
                subject: n.to_string(),
                ..Hint::default()
            };
            Vec::from_iter((0..2 * HINTS_MAX).map(hint))
        };
        let monitor = Monitor::new(Pattern::WorkQueue);
        tokio::spawn(Sampler::new(&["test"], sample, examine).run(&monitor));
        tokio::time::sleep(SAMPLE_INTERVAL / 2).await;
        for expected in [HINTS_MAX + 1, HINTS_MAX + 1, HINTS_MAX + 1, 0] {
            assert_eq!(monitor.hints(&RequestContext::default()).len(), expected);
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }
}
