//! The list of the dead jobs of all queues.

use super::rows::Rows;
use super::scan::Scan;
use super::{Visitor, optional};
use crate::machine::{JobId, Query, QueueView, State, limits};
use askama::Template;
use axum::response::Response;
use http::HeaderMap;
use quorate_core::error::Error;
use quorate_core::runtime::dashboard::{Html, Number as _};
use quorate_core::runtime::extract::Query as Params;
use quorate_core::types::Name;
use serde::Deserialize;

/// The limit on the queues whose counts the page shows.
const COUNTS_MAX: usize = 20;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Filter {
    search: String,
    /// Selects a page of the queues.
    after: String,
    /// The queue of that page, and the job in it, at which the previous list has stopped.
    queue: String,
    page_token: String,
}

#[derive(Template)]
#[template(path = "dead.html")]
struct List<'a> {
    search: &'a str,
    /// The first queues that have dead jobs.
    queues: &'a [QueueView],
    other_queues: usize,
    is_empty: bool,
    rows: Html,
    end: Html,
}

/// Scans the queues from a queue and a job in it. Returns such a place if the scan has stopped before their end.
async fn read<'a>(
    scan: &mut Scan,
    visit: &Visitor,
    queues: &'a [QueueView],
    (first, job): (Option<Name>, Option<JobId>),
) -> Result<Option<(&'a Name, Option<JobId>)>, Error> {
    for QueueView { name, .. } in queues {
        if Some(name) < first.as_ref() {
            continue;
        }
        if scan.has_stopped() {
            return Ok(Some((name, None)));
        }
        let after = job.filter(|_| Some(name) == first.as_ref());
        if let Some(last) = scan.read(visit, name, after).await? {
            return Ok(Some((name, Some(last))));
        }
    }
    Ok(None)
}

pub(super) async fn list(
    visit: Visitor,
    Params(filter): Params<Filter>,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let query = Query::Queues {
        after: optional("after", &filter.after)?,
        limit: limits::PAGE_MAX,
    };
    let start = (
        optional("queue", &filter.queue)?,
        optional("page_token", &filter.page_token)?,
    );
    let (mut queues, next) = visit.query(query).await?.queues()?;
    queues.retain(|queue| queue.counts.dead > 0);
    let search = filter.search.trim();
    let mut scan = Scan::new(search, State::Dead, None, &headers);
    let path = |queue| format!("/ui/dead?after={}&queue={queue}", filter.after.trim());
    let stop = match read(&mut scan, &visit, &queues, start).await? {
        Some((queue, Some(job))) => Some((
            format!("after job {job} of {queue}"),
            format!("{}&page_token={job}", path(queue)),
        )),
        Some((queue, None)) => Some((format!("before the queue {queue}"), path(queue))),
        None => next.map(|it| {
            (
                format!("after the queue {it}"),
                format!("/ui/dead?after={it}"),
            )
        }),
    };
    let (shown, others) = queues.split_at(queues.len().min(COUNTS_MAX));
    let page = List {
        search,
        queues: shown,
        other_queues: others.len(),
        is_empty: scan.jobs.is_empty(),
        rows: Rows::of_all_queues(&scan.jobs),
        end: scan.end(stop),
    };
    let json = ["/v1/queues", "/v1/queues/QUEUE/jobs?state=dead"].map(String::from);
    Ok(visit.page("Dead jobs", "Queues", &json, &page))
}
