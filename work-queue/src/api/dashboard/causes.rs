//! The failed jobs of a queue, grouped by their causes.

use super::filter::{ANY, Filter};
use super::rows::excerpt;
use super::{SEARCH_TIME_MAX, Visitor};
use crate::machine::{Cause, Causes, Query, QueueView, Rule};
use askama::Template;
use axum::response::Response;
use quorate_core::access::Role;
use quorate_core::clock;
use quorate_core::error::Error;
use quorate_core::runtime::dashboard::{Html, Instant as _, Number as _, Visit};
use quorate_core::runtime::extract::Path;
use quorate_core::types::{LogTime, Name};
use tokio::time::Instant;

/// The numbers of the dead jobs and dead letters of a queue, and the time of the next deletion.
#[derive(Template)]
#[template(path = "failures.html")]
pub(super) struct Failures<'a> {
    queue: &'a QueueView,
}

impl Failures<'_> {
    /// Returns sentences about a queue, or nothing if it has neither dead jobs nor dead letters.
    pub(super) fn summary(queue: &QueueView) -> Html {
        Html::of(&Failures { queue })
    }
}

/// Returns the number of jobs that wait in a dead-letter queue for an operator, and not for its workers.
pub(crate) fn dead_letters(queue: &QueueView) -> u64 {
    let mut rules = queue.waiting.iter().map(|reason| reason.rule);
    let is_unserved =
        rules.any(|rule| matches!(rule, Rule::DeadLetters | Rule::Paused | Rule::Resources));
    if queue.is_dead_letter_queue && is_unserved && queue.counts.leased == 0 {
        queue.counts.ready
    } else {
        0
    }
}

/// Returns a sentence about when the next dead job of a queue is deleted.
pub(crate) fn deletion(queue: &QueueView, now: LogTime) -> String {
    let Some(at) = queue.dead_removed_at else {
        let kept = queue.settings.kept_dead_ms().duration();
        return format!("A dead job is deleted after {kept}, unless its batch or run needs it.");
    };
    let minute = at.rfc3339()[..16].replace('T', " ");
    let left = at
        .saturating_ms_since(now)
        .next_multiple_of(1000)
        .duration();
    format!("The first is deleted at {minute} UTC, in {left}.")
}

fn now() -> LogTime {
    LogTime(clock::wall_ms())
}

/// The table of the causes of a queue.
#[derive(Template)]
#[template(path = "cause-table.html")]
pub(super) struct Table<'a> {
    visit: &'a Visit,
    queue: &'a Name,
    causes: Causes,
    /// The number of further causes, which the page of the causes lists.
    omitted: usize,
    /// Whether all jobs were examined.
    is_complete: bool,
}

impl<'a> Table<'a> {
    /// Groups the jobs of a queue until a deadline.
    pub(super) async fn load(
        visit: &'a Visitor,
        queue: &'a Name,
        deadline: Instant,
    ) -> Result<Self, Error> {
        let query = |after| {
            let queue = queue.clone();
            visit.search(Query::Causes { queue, after })
        };
        let (mut causes, mut next) = query(None).await?.causes()?;
        while next.is_some() && Instant::now() < deadline {
            let (part, after) = query(next).await?.causes()?;
            causes.merge(part);
            next = after;
        }
        Ok(Self {
            visit,
            queue,
            causes,
            omitted: 0,
            is_complete: next.is_none(),
        })
    }

    /// Keeps only the causes with the most jobs.
    pub(super) fn truncated(mut self, causes_max: usize) -> Self {
        let items = &mut self.causes.items;
        let others = items.split_off(items.len().min(causes_max));
        self.omitted = others.len();
        self.causes.other_jobs += others.iter().map(Cause::jobs).sum::<u64>();
        self
    }

    fn can_act(&self) -> bool {
        self.visit.may(Role::Operator, self.queue.as_str())
    }
}

/// Returns the filter for the jobs of a cause.
fn filter(cause: &Cause) -> Filter {
    let origin = cause.origin.as_ref();
    Filter {
        state: ANY.to_owned(),
        cause: cause.id.to_string(),
        origin: origin.map(Name::to_string).unwrap_or_default(),
        ..Filter::default()
    }
}

/// Describes the jobs of a cause, as in `3 dead, 2 retrying`.
fn kinds(cause: &Cause) -> String {
    let kinds = [
        (cause.dead, format!("{} dead", cause.dead.number())),
        (
            cause.retrying,
            format!("{} retrying", cause.retrying.number()),
        ),
        (cause.dead_letters, cause.dead_letters.of("dead letter")),
    ];
    let present = kinds.into_iter().filter(|(count, _)| *count > 0);
    let texts: Vec<_> = present.map(|(_, text)| text).collect();
    texts.join(", ")
}

#[derive(Template)]
#[template(path = "causes.html")]
struct Page<'a> {
    queue: &'a QueueView,
    failures: Html,
    /// `None` in an update of the page. The browser keeps its table, because grouping is too expensive to repeat every second.
    table: Option<Html>,
}

pub(super) async fn show(visit: Visitor, Path(name): Path<Name>) -> Result<Response, Error> {
    let queue = visit.queue(&name).await?;
    let table = if visit.is_update {
        None
    } else {
        Some(Table::load(&visit, &name, Instant::now() + SEARCH_TIME_MAX).await?)
    };
    let page = Page {
        queue: &queue,
        failures: Failures::summary(&queue),
        table: table.as_ref().map(Html::of),
    };
    let json = [format!("/v1/queues/{name}/causes")];
    Ok(visit.page(&format!("Causes in {name}"), "Queues", &json, &page))
}
