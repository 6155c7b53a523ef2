//! Collects and prints the results of the comparisons.

use super::diff::{self, Diff, Difference, Ignored};
use super::requests::Request;
use crate::cmd::scatter::{header, warnings};
use crate::errors::{Exit, Failure, Outcome};
use crate::output::Output;
use quorate_core::text::count;
use quorate_scatter_gather::pool::Reply;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;

/// The length of the reason for an error status. It is enough for the root's explanations with their remedies.
const REASON_BYTES: usize = 600;
/// The limits on the members that are counted for hints. One that differs in most responses appears early.
const MEMBERS_MAX: usize = 1_024;
const POINTER_BYTES_MAX: usize = 200;
/// The number of hints that are shown.
const HINTS_MAX: usize = 5;
/// The number of different warnings that are shown. Each request can cause its own.
const WARNINGS_MAX: usize = 20;

/// The result of a run.
#[derive(Default, Serialize)]
pub(super) struct Report {
    requests: usize,
    equal: usize,
    /// The requests with a 2xx status on both sides, whether they are equal or not.
    succeeded: usize,
    different: Vec<Mismatch>,
    /// The members that differ in most successful requests.
    ignore_hints: Vec<String>,
    /// The number of successful requests in which each member differs.
    #[serde(skip)]
    members: BTreeMap<String, usize>,
    /// The first error on which both sides agree.
    #[serde(skip)]
    common_error: Option<String>,
    /// The different warnings of the root, each with the first line that has caused it.
    #[serde(skip)]
    warnings: Vec<(usize, String)>,
    #[serde(skip)]
    has_more_warnings: bool,
}

/// A request whose responses differ.
#[derive(Serialize)]
struct Mismatch {
    line: usize,
    request: String,
    root: Status,
    against: Status,
    /// The header `Quorate-Shards`, if the response of the root is partial.
    partial: Option<String>,
    differences: Vec<Difference>,
    differences_total: usize,
}

#[derive(Serialize)]
struct Status {
    status: u16,
    /// The explanation of a status other than 2xx.
    reason: Option<String>,
}

impl Status {
    fn of(reply: &Reply) -> Self {
        let has_reason = !reply.status.is_success() && !reply.body.is_empty();
        let reason = has_reason.then(|| {
            let problem: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
            let detail = problem["detail"].as_str();
            let reason = detail.map_or(reply.body.trim_ascii(), str::as_bytes);
            diff::part(reason, 0, REASON_BYTES)
        });
        Self {
            status: reply.status.as_u16(),
            reason,
        }
    }
}

impl Report {
    pub(super) fn new(requests: usize) -> Self {
        Self {
            requests,
            ..Self::default()
        }
    }

    /// Compares the responses to a request.
    pub(super) fn add(
        &mut self,
        request: &Request,
        root: &Reply,
        against: &Reply,
        ignored: &[Ignored],
    ) {
        self.add_warnings(request.line, root);
        let succeeded = root.status.is_success() && against.status.is_success();
        self.succeeded += usize::from(succeeded);
        // A rejection by all shards has no merged shard, but nothing is missing from it.
        let is_partial =
            header(root, "quorate-complete") == "false" && !root.status.is_client_error();
        let same_status = root.status == against.status;
        let diff = if succeeded || same_status {
            diff::compare(&root.body, &against.body, ignored)
        } else {
            Diff::default()
        };
        if same_status && !is_partial && diff.count == 0 {
            self.equal += 1;
            if !succeeded && self.common_error.is_none() {
                self.common_error = Some(format!(
                    "line {} has the status {}",
                    request.line,
                    Status::of(root)
                ));
            }
            return;
        }
        if succeeded && !is_partial {
            for pointer in diff.members.into_iter().filter(|it| is_plain(it)) {
                if self.members.len() < MEMBERS_MAX || self.members.contains_key(&pointer) {
                    *self.members.entry(pointer).or_default() += 1;
                }
            }
        }
        self.different.push(Mismatch {
            line: request.line,
            request: request.shown.clone(),
            root: Status::of(root),
            against: Status::of(against),
            partial: is_partial.then(|| diff::excerpt(header(root, "quorate-shards").as_bytes())),
            differences: diff.first,
            differences_total: diff.count,
        });
    }

    fn add_warnings(&mut self, line: usize, root: &Reply) {
        for warning in warnings(root) {
            if self.warnings.iter().any(|(_, known)| *known == warning) {
                continue;
            }
            if self.warnings.len() < WARNINGS_MAX {
                self.warnings.push((line, warning));
            } else {
                self.has_more_warnings = true;
            }
        }
    }

    /// Selects the hints, and prints the report and the warnings.
    pub(super) fn print(&mut self, output: Output) -> Outcome {
        let half = (self.succeeded / 2).max(1);
        let frequent = self.members.iter().filter(|(_, times)| **times > half);
        self.ignore_hints = frequent
            .take(HINTS_MAX)
            .map(|(pointer, _)| pointer.clone())
            .collect();
        output.print_text(&self.to_string(), &*self)?;

        for (line, warning) in &self.warnings {
            output.warn(format_args!("line {line}: {warning}"));
        }
        if self.has_more_warnings {
            output.warn(format_args!(
                "only the first {WARNINGS_MAX} different warnings are shown"
            ));
        }
        Ok(())
    }

    /// Returns whether the check has passed. Equal errors alone, such as those for a missing key, say nothing about a definition.
    pub(super) fn verdict(&self) -> Outcome {
        if self.succeeded == 0 {
            let mut message = "no request succeeded on both sides".to_owned();
            message.extend(self.common_error.iter().map(|error| format!("; {error}")));
            return Err(Failure::refused(message));
        }
        if self.different.is_empty() {
            Ok(())
        } else {
            Err(Failure::silent(Exit::Refused))
        }
    }
}

/// Whether a pointer can be copied into a shell as it is.
fn is_plain(pointer: &str) -> bool {
    (1..=POINTER_BYTES_MAX).contains(&pointer.len())
        && pointer
            .chars()
            .all(|c| c.is_alphanumeric() || "/_-.:@~".contains(c))
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for mismatch in &self.different {
            writeln!(f, "{mismatch}")?;
        }
        let requests = count(self.requests as u64, "request");
        let (equal, different) = (self.equal, self.different.len());
        write!(f, "{requests}: {equal} equal, {different} different")?;
        let left = self.requests - equal - different;
        if left > 0 {
            write!(f, ", {left} not compared")?;
        }
        writeln!(f, "; {} succeeded on both sides", self.succeeded)?;
        for pointer in &self.ignore_hints {
            writeln!(
                f,
                "{pointer} differs in most responses. If that is expected, add --ignore {pointer}"
            )?;
        }
        Ok(())
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "line {}: {}", self.line, self.request)?;
        if let Some(shards) = &self.partial {
            writeln!(f, "  the response of the root is partial: {shards}")?;
        }
        if self.root.status != self.against.status || self.root.reason.is_some() {
            write_pair(f, "status", [&self.root, &self.against])?;
        }
        for difference in &self.differences {
            let place = match difference.pointer.as_str() {
                "" => "body",
                pointer => pointer,
            };
            let values = [&difference.root, &difference.against];
            write_pair(
                f,
                place,
                values.map(|it| it.as_deref().unwrap_or("(absent)")),
            )?;
        }
        match self.differences_total - self.differences.len() {
            0 => Ok(()),
            more => writeln!(f, "  and {more} more"),
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.reason {
            Some(reason) => write!(f, "{}: {reason}", self.status),
            None => write!(f, "{}", self.status),
        }
    }
}

fn write_pair(
    f: &mut fmt::Formatter<'_>,
    place: &str,
    [root, against]: [impl fmt::Display; 2],
) -> fmt::Result {
    writeln!(f, "  {place}\n    root:    {root}\n    against: {against}")
}
