//! Collects the jobs of a list.
//!
//! Payloads and errors have no index, so a search examines the jobs in the order of their IDs. It stops at a limit, and names the
//! place from which the next request continues.

use super::filter::{EXACT, Filter, LOOSE};
use super::rows::{inputs, unescaped};
use super::{ROWS, SEARCH_TIME_MAX, Visitor, by_state};
use crate::machine::types::JobFilter;
use crate::machine::{JobId, JobView, NewJob, Query, QueueView, limits};
use askama::Template;
use quorate_core::error::Error;
use quorate_core::runtime::dashboard::{Html, Number as _};
use quorate_core::types::Name;
use std::time::Duration;
use tokio::time::Instant;

/// The limit on the jobs in a list.
pub(super) const JOBS_MAX: u32 = ROWS / 2;

/// The time after which a search that has found something shows it, instead of looking for more.
const FOUND_TIME_MAX: Duration = Duration::from_secs(5);

/// The limit on the queries of a list without a search, which an open page repeats every second.
const LIVE_QUERIES_MAX: usize = 20;

/// The number of jobs up to which a search also compares them loosely without being asked, for which it reads all of them.
const LOOSE_JOBS_MAX: u64 = 10_000;

pub(super) struct Scan<'a> {
    filter: &'a Filter,
    parsed: JobFilter,
    jobs_max: u32,
    /// Whether the request is an update of an open search. A search is too expensive to repeat every second, so the browser keeps
    /// its results.
    is_update: bool,
    started: Instant,
    queries: usize,
    /// Whether this process compares the payloads, as [`LOOSE`] describes.
    pub(super) is_loose: bool,
    /// The jobs that match.
    pub(super) jobs: Vec<JobView>,
}

/// The place at which a list ends although jobs follow.
pub(super) struct Stop {
    /// The place in words.
    pub(super) place: String,
    /// The page that continues there.
    pub(super) path: String,
}

#[derive(Template)]
#[template(path = "scan-end.html")]
struct End<'a> {
    scan: &'a Scan<'a>,
    page: &'a str,
    stop: Option<Stop>,
}

impl<'a> Scan<'a> {
    pub(super) fn new(visit: &Visitor, filter: &'a Filter, jobs_max: u32) -> Result<Self, Error> {
        Ok(Self {
            filter,
            parsed: filter.parsed()?,
            jobs_max,
            is_update: visit.is_update && filter.is_search(),
            started: Instant::now(),
            queries: 0,
            is_loose: filter.matching == LOOSE && !filter.search.is_empty(),
            jobs: Vec::new(),
        })
    }

    /// Whether the list is full, or the scan has reached a limit.
    pub(super) fn has_stopped(&self) -> bool {
        if self.room() == 0 {
            true
        } else if !self.filter.is_search() {
            self.queries >= LIVE_QUERIES_MAX
        } else if self.jobs.is_empty() {
            self.started.elapsed() >= SEARCH_TIME_MAX
        } else {
            self.started.elapsed() >= FOUND_TIME_MAX
        }
    }

    fn room(&self) -> u32 {
        self.jobs_max - self.jobs.len() as u32
    }

    /// Adds the matching jobs of a queue after an ID. Returns the last job that it has examined, if others follow.
    pub(super) async fn read(
        &mut self,
        visit: &Visitor,
        queue: &QueueView,
        after: Option<JobId>,
    ) -> Result<Option<JobId>, Error> {
        if self.is_update {
            return Ok(None);
        }
        let earlier = self.jobs.len();
        let next = self.read_pages(visit, &queue.name, after).await?;
        if next.is_some() || !self.tries_loosely(queue) {
            return Ok(next);
        }
        let exact = self.jobs.split_off(earlier);
        self.is_loose = true;
        let next = self.read_pages(visit, &queue.name, after).await?;
        if self.jobs.len() > earlier + exact.len() {
            return Ok(next);
        }
        self.is_loose = false;
        self.jobs.truncate(earlier);
        self.jobs.extend(exact);
        Ok(None)
    }

    /// Whether a loose comparison follows the exact one in a queue.
    fn tries_loosely(&self, queue: &QueueView) -> bool {
        let counts = by_state(&queue.counts).into_iter();
        let selected =
            counts.filter(|(state, _)| self.parsed.state.is_none_or(|own| own == *state));
        let is_few = selected.map(|(_, count)| count).sum::<u64>() <= LOOSE_JOBS_MAX;
        let is_open = !self.filter.search.is_empty() && self.filter.matching != EXACT;
        is_few && is_open && !self.is_loose
    }

    /// Returns the filter with which the list continues.
    pub(super) fn used_filter(&self) -> Filter {
        if self.is_loose {
            self.filter.with_matching(LOOSE)
        } else {
            self.filter.clone()
        }
    }

    async fn read_pages(
        &mut self,
        visit: &Visitor,
        queue: &Name,
        mut after: Option<JobId>,
    ) -> Result<Option<JobId>, Error> {
        loop {
            let (jobs, next) = self.page(visit, queue, after).await?;
            for job in jobs {
                if self.room() == 0 {
                    return Ok(after);
                }
                after = Some(job.id);
                if self.matches(&job) {
                    self.jobs.push(job);
                }
            }
            if next.is_none() || !self.filter.is_search() || self.has_stopped() {
                return Ok(next);
            }
            after = next;
        }
    }

    async fn page(
        &mut self,
        visit: &Visitor,
        queue: &Name,
        after: Option<JobId>,
    ) -> Result<(Vec<JobView>, Option<JobId>), Error> {
        self.queries += 1;
        let mut filter = self.parsed.clone();
        let mut limit = self.room();
        if self.is_loose {
            filter.payload_contains = None;
            limit = limits::PAGE_MAX;
        }
        let query = Query::jobs(queue.clone(), filter, after, limit);
        visit.search(query).await?.jobs()
    }

    /// Whether a job of a page passes the part of the filter that the cluster has not applied.
    fn matches(&self, job: &JobView) -> bool {
        let has_text = |text: &str| has_text(&job.job, &text.to_lowercase());
        !self.is_loose || self.parsed.payload_contains.as_deref().is_none_or(has_text)
    }

    /// Returns the end of the list, which has the address `page`.
    pub(super) fn end(&self, page: &str, stop: Option<Stop>) -> Html {
        Html::of(&End {
            scan: self,
            page,
            stop,
        })
    }
}

/// Whether the inputs or the payload contain a text, which is in lower case.
fn has_text(job: &NewJob, lowercase: &str) -> bool {
    let contains = |text: &str| text.to_lowercase().contains(lowercase);
    let payload = String::from_utf8_lossy(&job.payload);
    inputs(job).into_iter().any(contains)
        || contains(&payload)
        || matches!(unescaped(job, &payload), std::borrow::Cow::Owned(text) if contains(&text))
}
