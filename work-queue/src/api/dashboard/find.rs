//! The search at the top of each page. It opens what a name or an ID identifies, and looks for any other text in the jobs of the
//! queues that the user may read.

use super::filter::{ANY, Filter, LOOSE};
use super::rows::Rows;
use super::scan::{JOBS_MAX, Scan};
use super::{SEARCH_TIME_MAX, Visitor, by_state, encoded, optional, pipelines};
use crate::machine::{BatchId, JobId, Query, QueueView, RunId, limits};
use askama::Template;
use axum::response::{IntoResponse as _, Redirect, Response};
use quorate_core::access::Role;
use quorate_core::error::{Code, Error};
use quorate_core::runtime::dashboard::{Html, Number as _};
use quorate_core::runtime::extract::Query as Params;
use quorate_core::types::Name;
use serde::Deserialize;
use tokio::time::Instant;

/// The limit on the jobs of one queue that match in their payloads, and on those that match in their errors. The list of the
/// queue has the others.
const MATCHES_MAX: u32 = 10;

#[derive(Deserialize)]
pub(super) struct Request {
    q: String,
    /// The queue after which an earlier search has stopped.
    #[serde(default)]
    after: String,
    /// See [`Filter::matching`].
    #[serde(default)]
    matching: String,
}

/// The jobs of one queue that match in the same way.
struct Matches {
    queue: Name,
    /// `payload` or `error`.
    place: &'static str,
    count: usize,
    rows: Html,
    /// Whether all jobs of the queue were examined.
    is_complete: bool,
    /// The list with all these jobs, or the rest of the search if it has found none yet.
    path: String,
}

#[derive(Default, Template)]
#[template(path = "find.html")]
struct Results<'a> {
    text: &'a str,
    matching: &'a str,
    /// Whether the browser keeps its results, because a search is too expensive to repeat every second.
    is_update: bool,
    /// The searched queues whose names contain the text.
    names: Vec<Name>,
    groups: Vec<Matches>,
    queues: usize,
    /// The last searched queue, if others follow.
    next: Option<Name>,
}

impl Results<'_> {
    fn jobs(&self) -> usize {
        self.groups.iter().map(|group| group.count).sum()
    }

    /// Searches the queues after a name, until the page is full or its time is over.
    async fn search(&mut self, visit: &Visitor, after: Option<Name>) -> Result<(), Error> {
        let deadline = Instant::now() + SEARCH_TIME_MAX;
        let limit = limits::PAGE_MAX;
        let (queues, next) = visit
            .query(Query::Queues { after, limit })
            .await?
            .queues()?;
        self.next = next;
        let any = Filter::default().in_state(ANY);
        let in_payloads = Filter {
            search: self.text.to_owned(),
            matching: self.matching.to_owned(),
            ..any.clone()
        };
        let in_errors = Filter {
            error_contains: self.text.to_owned(),
            ..any
        };
        for queue in &queues {
            let name = &queue.name;
            self.queues += 1;
            if name.as_str().contains(&self.text.to_lowercase()) {
                self.names.push(name.clone());
            }
            if by_state(&queue.counts).iter().any(|(_, count)| *count > 0) {
                let (payloads, errors) = futures::try_join!(
                    matches(visit, queue, "payload", &in_payloads),
                    matches(visit, queue, "error", &in_errors),
                )?;
                self.groups.extend(payloads.into_iter().chain(errors));
            }
            let is_over = self.jobs() >= JOBS_MAX as usize || Instant::now() >= deadline;
            if is_over && self.queues < queues.len() {
                self.next = Some(name.clone());
                break;
            }
        }
        Ok(())
    }
}

/// Returns the first jobs of a queue that match a filter, or `None` if it is certain that none does.
async fn matches(
    visit: &Visitor,
    queue: &QueueView,
    place: &'static str,
    filter: &Filter,
) -> Result<Option<Matches>, Error> {
    let mut scan = Scan::new(visit, filter, MATCHES_MAX)?;
    let next = match scan.read(visit, queue, None).await {
        // The queue was deleted during the search.
        Err(error) if error.code == Code::NotFound => return Ok(None),
        next => next?,
    };
    let list = scan.used_filter().path(&queue.name);
    let path = match next {
        None if scan.jobs.is_empty() => return Ok(None),
        Some(job) if scan.jobs.is_empty() => format!("{list}&page_token={job}"),
        _ => list,
    };
    Ok(Some(Matches {
        queue: queue.name.clone(),
        place,
        count: scan.jobs.len(),
        rows: Html::of(&Rows::new(&scan.jobs, filter)),
        is_complete: next.is_none(),
        path,
    }))
}

/// Returns the page of what a text identifies. A queue comes before a pipeline with the same name.
async fn page_of(visit: &Visitor, text: &str) -> Result<Option<String>, Error> {
    if let Ok(job) = text.parse::<JobId>() {
        return Ok(Some(format!("/ui/jobs/{job}")));
    }
    if let Ok(batch) = text.parse::<BatchId>() {
        return Ok(Some(format!("/ui/batches/{batch}")));
    }
    if let Ok(run) = text.parse::<RunId>() {
        let pipeline = pipelines::of_run(visit, run).await?;
        return Ok(Some(format!("/ui/pipelines/{pipeline}/runs/{run}")));
    }
    let name = Name::new(text).ok();
    let Some(name) = name.filter(|name| visit.may(Role::Reader, name.as_str())) else {
        return Ok(None);
    };
    // Any other error is left to the search.
    if visit.queue(&name).await.is_ok() {
        return Ok(Some(format!("/ui/queues/{name}")));
    }
    let is_pipeline = visit.pipeline(&name, None).await.is_ok();
    Ok(is_pipeline.then(|| format!("/ui/pipelines/{name}")))
}

pub(super) async fn find(
    visit: Visitor,
    Params(request): Params<Request>,
) -> Result<Response, Error> {
    let mut results = Results {
        text: request.q.trim(),
        matching: &request.matching,
        is_update: visit.is_update,
        ..Results::default()
    };
    if results.text.is_empty() {
        return Ok(Redirect::to("/ui").into_response());
    }
    if !visit.is_update {
        if let Some(path) = page_of(&visit, results.text).await? {
            return Ok(Redirect::to(&path).into_response());
        }
        let after = optional("after", &request.after)?;
        results.search(&visit, after).await?;
    }
    let json = ["payload", "error"].map(|place| {
        format!(
            "/v1/queues/QUEUE/jobs?{place}_contains={}",
            encoded(results.text)
        )
    });
    Ok(visit.page("Search", "", &json, &results))
}
