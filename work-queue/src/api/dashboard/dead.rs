//! The dead jobs of all queues: first their causes, and then their list.

use super::causes::{Failures, Table, dead_letters};
use super::filter::Filter;
use super::rows::Rows;
use super::scan::{JOBS_MAX, Scan, Stop};
use super::{SEARCH_TIME_MAX, Visitor, optional};
use crate::machine::{JobId, Query, QueueView, State, limits};
use askama::Template;
use axum::response::Response;
use quorate_core::error::Error;
use quorate_core::runtime::dashboard::{Html, Number as _, Visit};
use quorate_core::runtime::extract::Query as Params;
use quorate_core::types::Name;
use serde::Deserialize;
use std::cmp::Reverse;
use tokio::time::Instant;

/// The limit on the queues whose causes the page shows. Each needs a pass over its failed jobs. The others get a link.
const QUEUES_MAX: usize = 10;

/// The limit on the causes of each queue, so that the next queue is in sight.
const CAUSES_MAX: usize = 10;

/// The place at which the previous page has stopped.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Start {
    /// Selects a page of the queues.
    after: String,
    /// The queue of that page, and the job in it.
    queue: String,
    page_token: String,
}

/// A queue with its causes.
struct Section<'a> {
    queue: &'a Name,
    failures: Html,
    table: Html,
}

#[derive(Template)]
#[template(path = "dead.html")]
struct List<'a> {
    visit: &'a Visit,
    filter: &'a Filter,
    sections: Vec<Section<'a>>,
    /// The queues whose causes are not shown, each with its number of dead jobs and dead letters.
    others: Vec<(&'a Name, u64)>,
    /// The last queue of this page, if others follow.
    last_queue: Option<&'a Name>,
    is_empty: bool,
    rows: Html,
    can_select: bool,
    end: Html,
}

/// Returns the queues with dead jobs or dead letters and the number of these, most first.
fn failing(queues: &[QueueView]) -> Vec<(&QueueView, u64)> {
    let counted = queues
        .iter()
        .map(|queue| (queue, queue.held_dead + dead_letters(queue)));
    let mut failing: Vec<_> = counted.filter(|(_, count)| *count > 0).collect();
    failing.sort_by_key(|(_, count)| Reverse(*count));
    failing
}

/// Returns the causes of the first queues.
async fn sections<'a>(
    visit: &'a Visitor,
    queues: &[(&'a QueueView, u64)],
) -> Result<Vec<Section<'a>>, Error> {
    let deadline = Instant::now() + SEARCH_TIME_MAX;
    let mut sections = Vec::new();
    for (queue, _) in queues.iter().take(QUEUES_MAX) {
        let table = Table::load(visit, &queue.name, deadline).await?;
        sections.push(Section {
            queue: &queue.name,
            failures: Failures::summary(queue),
            table: Html::of(&table.truncated(CAUSES_MAX)),
        });
        if Instant::now() >= deadline {
            break;
        }
    }
    Ok(sections)
}

/// Scans the queues from a queue and a job in it. Returns such a place if the scan has stopped before their end.
async fn read<'a>(
    scan: &mut Scan<'_>,
    visit: &Visitor,
    queues: &'a [QueueView],
    (first, job): (Option<Name>, Option<JobId>),
) -> Result<Option<(&'a Name, Option<JobId>)>, Error> {
    for queue in queues {
        let name = &queue.name;
        if queue.counts.dead == 0 || Some(name) < first.as_ref() {
            continue;
        }
        if scan.has_stopped() {
            return Ok(Some((name, None)));
        }
        let after = job.filter(|_| Some(name) == first.as_ref());
        if let Some(last) = scan.read(visit, queue, after).await? {
            return Ok(Some((name, Some(last))));
        }
    }
    Ok(None)
}

pub(super) async fn list(
    visit: Visitor,
    Params(filter): Params<Filter>,
    Params(start): Params<Start>,
) -> Result<Response, Error> {
    let query = Query::Queues {
        after: optional("after", &start.after)?,
        limit: limits::PAGE_MAX,
    };
    let place = (
        optional("queue", &start.queue)?,
        optional("page_token", &start.page_token)?,
    );
    let (queues, next) = visit.query(query).await?.queues()?;
    let filter = filter.in_state(State::Dead).or_state(State::Dead);
    // The browser keeps the causes during an update, and a later page or a search is about single jobs.
    let failing = if visit.is_update || filter.is_search() || place.0.is_some() {
        Vec::new()
    } else {
        failing(&queues)
    };
    let sections = sections(&visit, &failing).await?;
    let others = failing[sections.len()..].iter();
    let mut scan = Scan::new(&visit, &filter, JOBS_MAX)?;
    let stopped = read(&mut scan, &visit, &queues, place).await?;
    let base = format!("/ui/dead?{}&after=", scan.used_filter().query());
    let path = |queue| format!("{base}{}&queue={queue}", start.after.trim());
    let stop = match stopped {
        Some((queue, Some(job))) => Some(Stop {
            place: format!("after job {job} of {queue}"),
            path: format!("{}&page_token={job}", path(queue)),
        }),
        Some((queue, None)) => Some(Stop {
            place: format!("before the queue {queue}"),
            path: path(queue),
        }),
        None => next.as_ref().map(|queue| Stop {
            place: format!("after the queue {queue}"),
            path: format!("{base}{queue}"),
        }),
    };
    let rows = Rows::new(&scan.jobs, &filter).with_queues();
    let rows = rows.selectable(&visit);
    let page = List {
        visit: &visit,
        filter: &filter,
        sections,
        others: others.map(|(queue, count)| (&queue.name, *count)).collect(),
        last_queue: next.as_ref(),
        is_empty: scan.jobs.is_empty(),
        can_select: rows.has_checkboxes(),
        rows: Html::of(&rows),
        end: scan.end("/ui/dead", stop),
    };
    let json = [
        "/v1/queues".to_owned(),
        "/v1/queues/QUEUE/causes".to_owned(),
        filter.rest_path("QUEUE"),
    ];
    Ok(visit.page("Dead jobs", "Queues", &json, &page))
}
