//! Collects the jobs of a list, and searches their inputs and payloads.
//!
//! Payloads have no index, so a search reads the jobs in the order of their IDs. It stops at a limit, and names the place from which
//! the next request continues.

use super::rows::{inputs, unescaped};
use super::{Label, ROWS, Visitor, encoded};
use crate::machine::{JobId, JobView, NewJob, Query, State, limits};
use askama::Template;
use http::HeaderMap;
use http::header::ACCEPT;
use quorate_core::error::Error;
use quorate_core::runtime::dashboard::{Html, Number as _};
use quorate_core::types::Name;

/// The limit on the jobs in a list.
const JOBS_MAX: u32 = ROWS / 2;

/// The number of jobs after which a search sends no further query.
const EXAMINED_MAX: usize = 10_000;

/// The limit on the queries of a scan. The size of each answer is limited, so this also limits the payloads that it reads.
const QUERIES_MAX: usize = 20;

pub(super) struct Scan {
    /// The text to search, in lower case. If it is empty, all jobs match.
    text: String,
    state: State,
    label: Option<Label>,
    /// Whether the request is an update of an open search. A search is too expensive to repeat every second, so the browser keeps
    /// its results.
    is_update: bool,
    queries: usize,
    examined: usize,
    /// The jobs that match.
    pub(super) jobs: Vec<JobView>,
}

#[derive(Template)]
#[template(path = "scan-end.html")]
struct End<'a> {
    scan: &'a Scan,
    stop: Option<(String, String)>,
}

impl Scan {
    pub(super) fn new(text: &str, state: State, label: Option<Label>, headers: &HeaderMap) -> Self {
        let is_stream = (headers.get(ACCEPT)).is_some_and(|it| it == "text/event-stream");
        Self {
            text: text.to_lowercase(),
            state,
            label,
            is_update: is_stream && !text.is_empty(),
            queries: 0,
            examined: 0,
            jobs: Vec::new(),
        }
    }

    /// Whether the list is full, or the scan has reached a limit.
    pub(super) fn has_stopped(&self) -> bool {
        self.room() == 0 || self.examined >= EXAMINED_MAX || self.queries >= QUERIES_MAX
    }

    fn room(&self) -> u32 {
        JOBS_MAX - self.jobs.len() as u32
    }

    /// Adds the matching jobs of a queue after an ID. Returns the last job that it has examined, if others follow.
    pub(super) async fn read(
        &mut self,
        visit: &Visitor,
        queue: &Name,
        mut after: Option<JobId>,
    ) -> Result<Option<JobId>, Error> {
        if self.is_update {
            return Ok(None);
        }
        let is_search = !self.text.is_empty();
        loop {
            let query = Query::Jobs {
                queue: queue.clone(),
                state: Some(self.state),
                label: self.label.clone(),
                after,
                limit: if is_search {
                    limits::PAGE_MAX
                } else {
                    self.room()
                },
            };
            self.queries += 1;
            let (jobs, next) = visit.query(query).await?.jobs()?;
            for job in jobs {
                if self.room() == 0 {
                    return Ok(after);
                }
                self.examined += 1;
                after = Some(job.id);
                if !is_search || self.matches(&job.job) {
                    self.jobs.push(job);
                }
            }
            if next.is_none() || !is_search || self.has_stopped() {
                return Ok(next);
            }
            after = next;
        }
    }

    fn matches(&self, job: &NewJob) -> bool {
        let contains = |text: &str| text.to_lowercase().contains(&self.text);
        let payload = String::from_utf8_lossy(&job.payload);
        inputs(job).into_iter().any(contains)
            || contains(&payload)
            || matches!(unescaped(job, &payload), std::borrow::Cow::Owned(text) if contains(&text))
    }

    /// Returns the end of the list. If more jobs follow, `stop` has the place in words, and the path that continues there.
    pub(super) fn end(&self, stop: Option<(String, String)>) -> Html {
        Html::of(&End { scan: self, stop })
    }
}
