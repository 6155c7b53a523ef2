//! The list of the jobs of a queue, below its filter and its actions.

use super::causes::Failures;
use super::filter::{ANY, Filter};
use super::rows::Rows;
use super::scan::{JOBS_MAX, Scan, Stop};
use super::{Paging, Visitor, by_state, optional};
use crate::machine::{QueueView, State};
use askama::Template;
use axum::response::Response;
use quorate_core::access::Role;
use quorate_core::error::Error;
use quorate_core::runtime::dashboard::{Html, Number as _, Visit};
use quorate_core::runtime::extract::{Path, Query as Params};
use quorate_core::types::Name;

/// The links to the same filter in each state.
#[derive(Template)]
#[template(path = "job-tabs.html")]
pub(super) struct Tabs<'a> {
    pub(super) queue: &'a QueueView,
    pub(super) filter: &'a Filter,
}

impl Tabs<'_> {
    /// Returns the title and the filter of each tab. The counts of the queue would be wrong for a search.
    fn tabs(&self) -> Vec<(String, Filter)> {
        let mut tabs = vec![("Any state".to_owned(), self.filter.in_state(ANY))];
        for (state, count) in by_state(&self.queue.counts) {
            let title = if self.filter.is_search() {
                state.to_string()
            } else {
                format!("{state} {}", count.number())
            };
            tabs.push((title, self.filter.in_state(state)));
        }
        tabs
    }
}

/// The actions for all jobs of a list that can have an effect.
#[derive(Default)]
struct Actions {
    can_retry: bool,
    can_move: bool,
    can_cancel: bool,
}

impl Actions {
    fn of(queue: &QueueView, filter: &Filter, scan: &Scan<'_>) -> Result<Self, Error> {
        let parsed = filter.parsed()?;
        let have_all_moved = queue.held_dead == 0 && queue.counts.dead > 0;
        if scan.is_loose || (parsed.state == Some(State::Dead) && have_all_moved) {
            return Ok(Self::default());
        }
        Ok(Self {
            can_retry: match parsed.state {
                None | Some(State::Dead | State::Delayed) => true,
                Some(State::Ready) => queue.is_dead_letter_queue,
                Some(_) => false,
            },
            can_move: matches!(
                parsed.state,
                None | Some(State::Dead | State::Ready | State::Delayed)
            ),
            can_cancel: !matches!(parsed.state, Some(State::Completed | State::Cancelled)),
        })
    }
}

#[derive(Template)]
#[template(path = "jobs.html")]
struct List<'a> {
    visit: &'a Visit,
    queue: &'a QueueView,
    filter: &'a Filter,
    failures: Html,
    actions: Actions,
    tabs: Html,
    is_empty: bool,
    rows: Html,
    /// Whether the rows have checkboxes.
    can_select: bool,
    end: Html,
}

pub(super) async fn list(
    visit: Visitor,
    Path(name): Path<Name>,
    Params(filter): Params<Filter>,
    Params(paging): Params<Paging>,
) -> Result<Response, Error> {
    let queue = visit.queue(&name).await?;
    let filter = filter.or_state(State::Ready);
    let mut scan = Scan::new(&visit, &filter, JOBS_MAX)?;
    let after = optional("page_token", &paging.page_token)?;
    let next = scan.read(&visit, &queue, after).await?;
    let stop = next.map(|job| Stop {
        place: format!("after job {job}"),
        path: format!("{}&page_token={job}", scan.used_filter().path(&name)),
    });
    let has_jobs = !scan.jobs.is_empty() || next.is_some();
    let actions = if has_jobs && visit.may(Role::Operator, name.as_str()) {
        Actions::of(&queue, &filter, &scan)?
    } else {
        Actions::default()
    };
    let rows = Rows::new(&scan.jobs, &filter).selectable(&visit);
    let page = List {
        visit: &visit,
        queue: &queue,
        filter: &filter,
        failures: Failures::summary(&queue),
        actions,
        tabs: Html::of(&Tabs {
            queue: &queue,
            filter: &filter,
        }),
        is_empty: !has_jobs,
        can_select: rows.has_checkboxes(),
        rows: Html::of(&rows),
        end: scan.end(&format!("/ui/queues/{name}/jobs"), stop),
    };
    let json = [filter.rest_path(name.as_str())];
    Ok(visit.page(&format!("Jobs of {name}"), "Queues", &json, &page))
}
