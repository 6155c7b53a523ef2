//! The rules of `quorate doctor`. They are pure functions. Their input is the *facts* that were collected about hosts and
//! members, and their output is *findings*, the problems that they detect.

mod clocks;
mod cluster;
mod host;
#[cfg(test)]
mod tests;

use serde::Serialize;

/// A problem and its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    /// The name of the check, for scripts.
    pub(crate) check: &'static str,
    /// The node, server or cluster that has the problem.
    pub(crate) subject: String,
    pub(crate) problem: String,
    pub(crate) remedy: String,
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
    pub(crate) fn add(&mut self, check: &'static str, subject: &str, problem: &str, remedy: &str) {
        let finding = Finding {
            check,
            subject: subject.to_owned(),
            problem: problem.to_owned(),
            remedy: remedy.to_owned(),
        };
        if !self.findings.contains(&finding) {
            self.findings.push(finding);
        }
    }
}

/// Returns the subject of the findings about a member.
fn node(id: u64) -> String {
    format!("node {id}")
}
