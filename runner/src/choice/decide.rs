//! Decides which run serves a request, and which runs it replaces. It does no I/O.
//!
//! An unfinished run continues only if its results will equal those of a new run. In any doubt a new run starts, which costs
//! little, because the cache has the finished work. Only `--resume` and `--key` keep a run whose work may be outdated.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use super::key::{FROM, is_work_key, resumed_key, work_of};
use super::known::{KnownRun, cancel_hint, check_alone};
use super::resume::ResumeOptions;
use crate::error::{Error, Result};
use quorate_core::error::Hint;
use quorate_work_queue::pipelines::{PipelineSpec, RunId, RunState, Stage};
use quorate_work_queue::queues::Name;
use std::collections::BTreeMap;

const OTHER_WORK: &str =
    "it has other inputs, parameters, commands, images, scripts, files or variables";
const FORCED: &str = "--from starts a new run";
const LOST_FILES: &str = "some of its files are no longer in the blob store";

/// The key of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Key<'a> {
    /// The hash of all work, from [`work_key`](super::key::work_key).
    Derived(&'a str),
    /// The key that the user has chosen.
    Own(&'a str),
}

/// A request, and the earlier runs of its pipeline.
pub(super) struct Choice<'a> {
    pub(super) pipeline: &'a Name,
    /// The stored definition, and the number of its version.
    pub(super) spec: &'a PipelineSpec,
    pub(super) version: u64,
    /// Oldest first.
    pub(super) runs: &'a [KnownRun],
    pub(super) key: Key<'a>,
    /// The hash of the items and the parameters.
    pub(super) fingerprint: u64,
    pub(super) options: &'a ResumeOptions,
    pub(super) is_local: bool,
}

/// The facts about the [candidate](Choice::candidate) that cost further requests.
pub(super) struct Inspection {
    /// The definition in the version of that run.
    pub(super) spec: PipelineSpec,
    pub(super) has_lost_files: bool,
    /// The stages whose scripts on this host differ from those that the run carries, each with one such path.
    pub(super) changed_scripts: BTreeMap<String, String>,
    /// Whether the run has another locale or time zone than this host.
    pub(super) has_other_locale: bool,
    /// Whether a dead job has emitted items. Its retry would have to emit the same ones.
    pub(super) has_dead_emitter: bool,
}

/// An action of the runner. Each decision has exactly one `Start` or `Resume`, whose run serves the request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Notice(String),
    Cancel {
        run: RunId,
        reason: &'static str,
    },
    /// Lets a run go on whose work is unchanged. A `Start` with its key follows.
    Continue {
        run: RunId,
        retries_dead_jobs: bool,
        changes_version: bool,
    },
    /// Moves a run to the current commands, keeps its completed jobs, and gives it this key.
    Resume {
        run: RunId,
        key: Option<String>,
    },
    /// Starts a run, or returns the one with this key. With `again`, a completed one does not count.
    Start {
        key: String,
        from: Option<Name>,
        again: bool,
    },
}

impl<'a> Choice<'a> {
    /// Returns the unfinished run that continues unless its [`Inspection`] shows an obstacle.
    pub(super) fn candidate(&self) -> Option<&'a KnownRun> {
        if self.options.resume {
            return None;
        }
        match self.key {
            Key::Derived(work) => {
                let key = with_from(work, self.forced_stage(work).map(|(stage, _)| stage));
                self.replaceable().find(|run| run.key == key)
            }
            Key::Own(key) => self
                .with_own_key(key)
                .filter(|run| !run.state.is_final() && self.has_input_of(run)),
        }
    }

    /// Returns the steps in their order, or the reason why the request is refused. `inspection` describes the candidate.
    pub(super) fn decide(&self, inspection: Option<&Inspection>) -> Result<Vec<Step>> {
        let candidate = self.candidate().zip(inspection);
        match self.key {
            Key::Derived(work) => self.by_work(work, candidate),
            Key::Own(key) => self.by_own_key(key, candidate),
        }
    }

    fn by_work(
        &self,
        work: &str,
        candidate: Option<(&KnownRun, &Inspection)>,
    ) -> Result<Vec<Step>> {
        let mut steps = Vec::new();
        let forced = self.forced_stage(work);
        if let Some((stage, Some(run))) = forced {
            let text = format!("--from {stage} still applies, because run {run} is unfinished");
            steps.push(Step::Notice(text));
        }
        let from = forced.map(|(stage, _)| stage);
        let key = with_from(work, from);
        let start = Step::Start {
            key: key.clone(),
            from: from.cloned(),
            again: true,
        };
        let others = || self.runs.iter().filter(|run| !self.may_replace(run));

        let resumed = self.resumable(&key);
        if let Some(old) = resumed {
            // On a cluster, the workers may have changed even if the key has not.
            let is_unchanged = self.is_local && old.key == key;
            let key = (!is_unchanged).then(|| resumed_key(old.id));
            steps.push(Step::Resume { run: old.id, key });
        } else if let Some((old, inspection)) = candidate {
            if let Some(reason) = self.obstacle(old, inspection) {
                // The new run needs the key of the old one, so that one ends first.
                self.check_alone(others())?;
                steps.push(Step::Cancel {
                    run: old.id,
                    reason,
                });
            } else {
                steps.push(self.continued(old));
            }
            steps.push(start);
        } else {
            self.check_alone(others())?;
            steps.push(start);
            if self.options.resume {
                let text = "no unfinished run has this input and these parameters, so a new one has started";
                steps.push(Step::Notice(text.to_owned()));
            }
        }

        // The other runs end last, so that a request that fails leaves them as they are.
        let resumed = resumed.map(|run| run.id);
        for old in self.replaceable() {
            if old.key != key && Some(old.id) != resumed {
                let reason = self.reason_to_replace(old);
                steps.push(Step::Cancel {
                    run: old.id,
                    reason,
                });
            }
        }
        Ok(steps)
    }

    fn by_own_key(
        &self,
        key: &str,
        candidate: Option<(&KnownRun, &Inspection)>,
    ) -> Result<Vec<Step>> {
        let is_replaced =
            |run: &&KnownRun| self.is_local && self.may_replace(run) && run.key != key;
        let start = |from: Option<&Name>| Step::Start {
            key: key.to_owned(),
            from: from.cloned(),
            again: from.is_some(),
        };
        let resume = |old: &KnownRun| Step::Resume {
            run: old.id,
            key: None,
        };

        let mut steps = Vec::new();
        if let Some((old, inspection)) = candidate {
            self.check_unchanged(old, inspection)?;
            let text = "with --key, a run keeps its completed jobs even if programs or variables have changed";
            steps.push(Step::Notice(text.to_owned()));
            if self.options.from.is_some() {
                steps.push(resume(old));
            } else {
                steps.extend([self.continued(old), start(None)]);
            }
        } else if let Some(old) = self.with_own_key(key) {
            if !self.has_input_of(old) {
                return Err(self.refusal(old, "has another input or other parameters"));
            }
            if old.state.is_final() {
                let text = format!(
                    "run {} has the same key and is completed; for results of the current commands, omit --key or pass another one",
                    old.id
                );
                return Ok(vec![Step::Notice(text), start(None)]);
            }
            // An unfinished run with this input is no candidate only because of `--resume`.
            steps.push(resume(old));
        } else {
            self.check_alone(self.runs.iter().filter(|run| !is_replaced(run)))?;
            steps.push(start(self.options.from.as_ref()));
        }

        for old in self.runs.iter().filter(is_replaced) {
            let reason = "it has another key";
            steps.push(Step::Cancel {
                run: old.id,
                reason,
            });
        }
        Ok(steps)
    }

    /// Whether a run may be cancelled in favor of this request. On a cluster, a run with another input belongs to another request.
    fn may_replace(&self, run: &KnownRun) -> bool {
        !run.state.is_final() && is_work_key(&run.key) && (self.is_local || self.has_input_of(run))
    }

    fn replaceable(&self) -> impl DoubleEndedIterator<Item = &'a KnownRun> {
        self.runs.iter().filter(|run| self.may_replace(run))
    }

    fn has_input_of(&self, run: &KnownRun) -> bool {
        run.fingerprint == Some(self.fingerprint)
    }

    /// Returns the run that `--resume` continues: the one with this key, or else the newest with the same input.
    fn resumable(&self, key: &str) -> Option<&'a KnownRun> {
        if !self.options.resume {
            return None;
        }
        let same = self.replaceable().find(|run| run.key == key);
        same.or_else(|| self.replaceable().rfind(|run| self.has_input_of(run)))
    }

    /// Returns the newest run that has the key of the user and still counts. A completed one does not count after `--from`.
    fn with_own_key(&self, key: &str) -> Option<&'a KnownRun> {
        let keeps_completed = self.options.from.is_none();
        self.runs.iter().rfind(|run| {
            let counts =
                !run.state.is_final() || (run.state == RunState::Completed && keeps_completed);
            run.key == key && counts
        })
    }

    /// Returns the first stage that takes nothing from the cache, and the unfinished run from which the request inherits that.
    /// Without it, the jobs that this run has not reached would take the results that the user wanted to replace.
    fn forced_stage(&self, work: &str) -> Option<(&'a Name, Option<RunId>)> {
        if let Some(stage) = &self.options.from {
            return Some((stage, None));
        }
        self.replaceable().rev().find_map(|run| {
            let (old_work, from) = run.key.split_once(FROM)?;
            let stage = self
                .spec
                .stages
                .iter()
                .find(|stage| stage.name.as_str() == from)?;
            // A stuck run has reached all jobs that it can, and new work is the correction for its dead ones.
            let still_forces = old_work == work || !run.is_stuck;
            still_forces.then_some((&stage.name, Some(run.id)))
        })
    }

    /// Returns the reason why an unfinished run with the same derived key does not continue.
    fn obstacle(&self, run: &KnownRun, inspection: &Inspection) -> Option<&'static str> {
        let new = &self.spec.stages;
        let old = &inspection.spec.stages;
        if self.options.from.is_some() && run.is_stuck {
            Some(FORCED)
        } else if run.mixed.contains(&true) {
            Some("its jobs ran with different images, scripts or variables")
        } else if new.iter().map(work_of).ne(old.iter().map(work_of)) {
            // Another client has moved it to another version.
            Some(OTHER_WORK)
        } else if !inspection.changed_scripts.is_empty() {
            Some(OTHER_WORK)
        } else if inspection.has_other_locale {
            Some("it has another locale or time zone")
        } else if inspection.has_dead_emitter {
            Some("a dead job has emitted items, and its retry may emit others")
        } else if new
            .iter()
            .zip(old)
            .any(|(new, old)| new.job.requires != old.job.requires)
        {
            Some("its jobs require other resources")
        } else if !self.is_local && run.is_stuck && is_cheap_to_repeat(self.spec, run) {
            Some("only dead jobs are left, and the workers may have changed")
        } else if inspection.has_lost_files {
            Some(LOST_FILES)
        } else {
            None
        }
    }

    fn reason_to_replace(&self, old: &KnownRun) -> &'static str {
        if old.key == resumed_key(old.id) {
            "it was resumed, and may have results of old commands"
        } else if self.options.from.is_some() {
            FORCED
        } else {
            OTHER_WORK
        }
    }

    fn continued(&self, run: &KnownRun) -> Step {
        Step::Continue {
            run: run.id,
            retries_dead_jobs: run.state == RunState::Held,
            changes_version: run.version != self.version,
        }
    }

    fn check_alone(&self, others: impl Iterator<Item = &'a KnownRun>) -> Result<()> {
        if self.is_local {
            check_alone(self.pipeline, others)?;
        }
        Ok(())
    }

    /// Fails if a run with the key of the user would keep outdated work, or cannot be completed.
    fn check_unchanged(&self, run: &KnownRun, inspection: &Inspection) -> Result<()> {
        if !self.spec.has_graph_of(&inspection.spec) {
            return Err(self.refusal(run, "has other stages"));
        }
        let repeated = self.spec.stages_from(self.options.from.as_ref());
        let pairs = self.spec.stages.iter().zip(&inspection.spec.stages);
        for (((new, old), is_mixed), is_repeated) in pairs.zip(&run.mixed).zip(repeated) {
            let has_other_scripts = inspection.changed_scripts.contains_key(new.name.as_str());
            if !is_repeated && (*is_mixed || has_other_scripts || work_of(new) != work_of(old)) {
                return Err(Error::refused(format!(
                    "run {} has the same key, but the work of stage {name} has changed; add `--from {name}` to repeat that stage, \
                     or --resume to keep its completed jobs",
                    run.id,
                    name = new.name
                )));
            }
        }
        if self.options.from.is_none() && inspection.has_lost_files {
            return Err(self.refusal(run, LOST_FILES));
        }
        Ok(())
    }

    fn refusal(&self, run: &KnownRun, problem: &str) -> Error {
        let hint = if run.state.is_final() {
            Hint::new("pass another --key")
        } else {
            cancel_hint(self.is_local, "end it with", self.pipeline, run.id, "")
        };
        Error::refused(format!("run {} has the same key, but {problem}", run.id)).with_hint(hint)
    }
}

/// Whether a new run would take all valid work of this one from the cache, and would not try a skipped job again.
pub(crate) fn is_cheap_to_repeat(spec: &PipelineSpec, run: &KnownRun) -> bool {
    let repeats_no_job = |stage: &Stage| !stage.has_jobs() || stage.cache == Some(true);
    spec.stages.iter().all(repeats_no_job) && !run.has_uncached_jobs
}

fn with_from(work: &str, from: Option<&Name>) -> String {
    match from {
        Some(stage) => format!("{work}{FROM}{stage}"),
        None => work.to_owned(),
    }
}
