//! The rules of `quorate doctor`. They are pure functions. Their input is the *facts* that were collected about hosts and
//! members, and their output is *findings*, the problems that they detect.

mod clocks;
mod cluster;
mod contexts;
mod host;
mod memory;
#[cfg(test)]
mod tests;

pub(crate) use contexts::Survey;
pub(crate) use memory::{MEMORY_HINT, largest_queues};

use crate::advice::Adviser;
use quorate_core::error::Hint;
use serde::{Deserialize, Serialize};

/// The kind of the hint about dead jobs.
const DEAD_JOBS_HINT: &str = "dead_jobs";

/// A problem and its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    /// The name of the check, for scripts.
    pub(crate) check: String,
    /// The node, server or cluster that has the problem.
    pub(crate) subject: String,
    pub(crate) problem: String,
    pub(crate) remedy: String,
    /// The remedy as data, if it names a command of a client or a setting.
    #[serde(skip)]
    hints: Vec<Hint>,
    /// With `--all-contexts`, the contexts that it concerns.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) contexts: Vec<String>,
}

impl Finding {
    /// Whether it makes the command fail. A healthy cluster has dead jobs for weeks, and scripts use the exit code as a health check.
    pub(crate) fn is_failure(&self) -> bool {
        self.check != DEAD_JOBS_HINT
    }

    fn new(check: &str, subject: &str, problem: &str, remedy: &str) -> Self {
        Self {
            check: check.to_owned(),
            subject: subject.to_owned(),
            problem: problem.to_owned(),
            remedy: remedy.to_owned(),
            hints: Vec::new(),
            contexts: Vec::new(),
        }
    }
}

/// An anomaly that a server has found.
#[derive(Debug, Deserialize)]
pub(crate) struct Anomaly {
    kind: String,
    subject: String,
    problem: String,
    detail: String,
    remedy: String,
}

/// The result of an examination.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Report {
    /// The parts that were examined.
    pub(crate) examined: Vec<String>,
    pub(crate) findings: Vec<Finding>,
}

impl Report {
    /// Adds a finding, unless the report already contains it.
    pub(crate) fn add(&mut self, check: &str, subject: &str, problem: &str, remedy: &str) {
        self.insert(Finding::new(check, subject, problem, remedy));
    }

    /// Like [`Self::add`], for a remedy that depends on the selected cluster.
    pub(crate) fn advise(&mut self, check: &str, subject: &str, problem: &str, hints: &[Hint]) {
        let texts: Vec<&str> = hints.iter().map(|hint| hint.text.as_str()).collect();
        self.insert(Finding {
            hints: hints.to_vec(),
            ..Finding::new(check, subject, problem, &texts.join("; "))
        });
    }

    fn insert(&mut self, finding: Finding) {
        if !self.findings.contains(&finding) {
            self.findings.push(finding);
        }
    }

    /// Makes all advice act on the cluster that was examined.
    pub(crate) fn render_advice(&mut self, adviser: &Adviser) {
        for finding in &mut self.findings {
            finding.problem = adviser.foreign(&finding.problem);
            finding.remedy = if finding.hints.is_empty() {
                adviser.foreign(&finding.remedy)
            } else {
                let texts: Vec<String> = finding
                    .hints
                    .iter()
                    .filter_map(|hint| adviser.hint(hint))
                    .collect();
                texts.join("; ")
            };
        }
    }

    /// Adds the hints of a server, except those that another server or another check has already reported.
    pub(crate) fn hints(&mut self, hints: &[Anomaly]) {
        for hint in hints {
            let is_known = |it: &Finding| {
                it.check == hint.kind
                    && (it.subject == hint.subject || it.problem.contains(&hint.subject))
            };
            if !self.findings.iter().any(is_known) {
                self.hint(
                    &hint.kind,
                    &hint.subject,
                    &hint.problem,
                    &hint.detail,
                    &hint.remedy,
                );
            }
        }
    }

    fn hint(&mut self, kind: &str, subject: &str, problem: &str, detail: &str, remedy: &str) {
        self.add(kind, subject, &format!("it {problem}. {detail}"), remedy);
    }
}

/// Returns the subject of the findings about a member.
fn node(id: u64) -> String {
    format!("node {id}")
}
