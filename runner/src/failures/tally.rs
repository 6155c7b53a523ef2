//! Counts the failed jobs of each stage by their cause, and decides what is worth a line. It does no I/O.

use quorate_core::text::count;
use quorate_work_queue::JobId;
use quorate_work_queue::queues::Name;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The causes of a stage that are shown. The jobs of all further ones are counted together.
const CAUSES_MAX: usize = 5;
/// The number of jobs of a cause at which counting stops.
const JOBS_MAX: usize = 10_000;
/// The minimum time between two lines about one cause. Jobs that fail together then get one line.
const LINE_EVERY: Duration = Duration::from_secs(3);

/// The groups of each stage, in the order of their first failures.
#[derive(Default)]
pub(super) struct Tally(BTreeMap<Name, Vec<Group>>);

/// The jobs of a stage that have failed in the same way.
struct Group {
    /// `None` for all causes beyond [`CAUSES_MAX`].
    cause: Option<String>,
    jobs: BTreeSet<JobId>,
    /// The number of jobs that the user has learned of, and when.
    reported: usize,
    reported_at: Instant,
}

impl Tally {
    /// Counts a job once for each cause. Returns whether this failure is to be shown.
    pub(super) fn add(&mut self, stage: &Name, job: JobId, cause: String, now: Instant) -> bool {
        let groups = self.0.entry(stage.clone()).or_default();
        let takes_it = |group: &&mut Group| group.cause.as_ref().is_none_or(|own| *own == cause);
        if let Some(group) = groups.iter_mut().find(takes_it) {
            if group.jobs.len() < JOBS_MAX {
                group.jobs.insert(job);
            }
            return false;
        }
        let is_shown = groups.len() < CAUSES_MAX;
        groups.push(Group {
            cause: is_shown.then_some(cause),
            jobs: BTreeSet::from([job]),
            reported: usize::from(is_shown),
            reported_at: now,
        });
        is_shown
    }

    /// Returns a line for each group that has jobs which were not shown.
    pub(super) fn counts(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (stage, groups) in &self.0 {
            let has_hidden_jobs = |group: &&Group| group.jobs.len() > 1 || group.cause.is_none();
            let groups = groups.iter().filter(has_hidden_jobs);
            lines.extend(groups.map(|group| group.line(stage)));
        }
        lines
    }

    /// Returns the lines that are due. Before the end, a count must double first, so that a long run writes few of them.
    pub(super) fn new_counts(&mut self, is_end: bool, now: Instant) -> Vec<String> {
        let mut lines = Vec::new();
        for (stage, groups) in &mut self.0 {
            for group in groups {
                let jobs = group.jobs.len();
                let is_due = jobs >= 2 * group.reported && now >= group.reported_at + LINE_EVERY;
                if jobs > group.reported && (is_end || is_due) {
                    group.reported = jobs;
                    group.reported_at = now;
                    lines.push(group.line(stage));
                }
            }
        }
        lines
    }
}

impl Group {
    fn line(&self, stage: &Name) -> String {
        let mut jobs = count(self.jobs.len() as u64, "job");
        if self.jobs.len() == JOBS_MAX {
            jobs = format!("at least {jobs}");
        }
        match &self.cause {
            Some(cause) => format!("stage {stage}: {jobs} failed in the same way: {cause}"),
            None => format!("stage {stage}: {jobs} failed with further causes"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(tally: &mut Tally, stage: &str, job: u64, cause: &str, now: Instant) -> bool {
        let stage = Name::new(stage).unwrap();
        tally.add(&stage, JobId::from(job), cause.to_owned(), now)
    }

    #[test]
    fn only_the_first_failure_of_a_stage_with_a_cause_is_shown() {
        let (mut tally, now) = (Tally::default(), Instant::now());
        for (stage, job, cause, is_shown) in [
            ("a", 1, "typo", true),
            ("a", 1, "typo", false),
            ("a", 2, "typo", false),
            ("a", 2, "broken", true),
            ("b", 3, "typo", true),
        ] {
            assert_eq!(add(&mut tally, stage, job, cause, now), is_shown);
        }
        let line = "stage a: 2 jobs failed in the same way: typo";
        assert_eq!(tally.counts(), [line]);
        assert_eq!(tally.new_counts(false, now), [""; 0]);
        assert_eq!(tally.new_counts(true, now), [line]);
        assert_eq!(tally.new_counts(true, now), [""; 0]);
    }

    #[test]
    fn many_causes_in_a_long_run_write_few_lines() {
        let (mut tally, mut now) = (Tally::default(), Instant::now());
        let (mut shown, mut lines) = (0, Vec::new());
        for job in 0..2 * JOBS_MAX as u64 {
            now += LINE_EVERY;
            shown += usize::from(add(&mut tally, "a", job, &job.to_string(), now));
            lines.extend(tally.new_counts(false, now));
        }
        assert_eq!(shown, CAUSES_MAX);
        assert!(lines.len() < 20, "{lines:?}");
        assert_eq!(
            tally.counts(),
            ["stage a: at least 10000 jobs failed with further causes"]
        );
    }
}
