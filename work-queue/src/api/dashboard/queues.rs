//! The overview, the list of queues, and the page of a queue with its actions.

use super::causes::{Failures, dead_letters};
use super::filter::Filter;
use super::jobs::Tabs;
use super::rows::Rows;
use super::workers::{resources, state as worker_state};
use super::{Paging, ROWS, Visitor, attention, no_such_action, optional, word, worker_page};
use crate::machine::{Command, Query, QueueView, Rule, State, WorkerQueue, WorkerView, limits};
use askama::Template;
use axum::response::Response;
use quorate_core::access::Role;
use quorate_core::error::Error;
use quorate_core::runtime::dashboard::{
    Form, Html, Instant as _, Number as _, Plot, Shape, Visit, chart, sentence, spark,
};
use quorate_core::runtime::extract::{Path, Query as Params};
use quorate_core::runtime::monitor::{Hint, MINUTES, Series, last};
use quorate_core::types::{LogTime, Name};
use serde::Deserialize;
use std::cmp::Reverse;
use std::sync::Arc;

/// The limit on the queues of the overview, and on the workers and jobs on the page of a queue.
const PREVIEW_ROWS: usize = 12;
/// The limit on the queues whose longest waits the overview shows.
const OLDEST_MAX: usize = 5;
/// The number of workers, by name, from which the page of a queue chooses those that it shows.
const WORKERS_COMPARED_MAX: u32 = 100;

#[derive(Template)]
#[template(path = "queue-table.html")]
struct Table {
    queues: Vec<QueueView>,
    series: Vec<Arc<Series>>,
    hints: Vec<Hint>,
}

impl Table {
    /// Returns a page of the queues, and the `after` value of the next page.
    async fn load(
        visit: &Visitor,
        after: Option<Name>,
        limit: u32,
    ) -> Result<(Self, Option<Name>), Error> {
        let (queues, next) = visit
            .query(Query::Queues { after, limit })
            .await?
            .queues()?;
        let mut hints = visit.hints(None);
        // The dead jobs of later queues are known only from their hints.
        let is_later = |hint: &Hint| {
            next.as_ref()
                .is_some_and(|last| *hint.name > *last.as_str())
        };
        hints.retain(|hint| !attention::replaces(hint) || is_later(hint));
        let table = Self {
            queues,
            series: visit.series("queue", None),
            hints,
        };
        Ok((table, next))
    }

    fn series(&self, queue: &QueueView) -> Option<&Series> {
        let found =
            (self.series).binary_search_by(|it| it.key.name.as_str().cmp(queue.name.as_str()));
        found.ok().map(|at| &*self.series[at])
    }

    fn spark(&self, queue: &QueueView) -> Html {
        self.series(queue)
            .map_or_else(Html::default, |it| spark(&it.levels("ready")))
    }

    fn completed(&self, queue: &QueueView) -> Option<f64> {
        self.series(queue)?.rate("completed", last(2))
    }

    fn class(&self, queue: &QueueView) -> &'static str {
        match () {
            () if self.hints.iter().any(|it| it.name == queue.name.as_str()) => "warn",
            () if queue.paused => "paused",
            () if queue.counts.dead > 0 || dead_letters(queue) > 0 => "dead",
            () if queue.counts.unfinished() == 0 => "ready",
            () => "held",
        }
    }
}

/// Returns the sum of a column of several series for each minute.
fn total(series: &[Arc<Series>], values: impl Fn(&Series) -> Vec<Option<f64>>) -> Vec<Option<f64>> {
    let mut sums = vec![None; MINUTES];
    for series in series {
        for (sum, value) in sums.iter_mut().zip(values(series)) {
            *sum = value.map(|value| value + sum.unwrap_or(0.0)).or(*sum);
        }
    }
    sums
}

fn rates(series: &[Arc<Series>]) -> Html {
    let rates = |column| total(series, |it| it.rates(column));
    let plots = [
        Plot("enqueued", "l-ink", Shape::Line, rates("enqueued")),
        Plot("completed", "f-ready", Shape::Bars, rates("completed")),
        Plot("failed or lost", "f-dead", Shape::Bars, rates("failed")),
    ];
    chart("Jobs per minute", "", &plots)
}

fn states(series: &[Arc<Series>]) -> Html {
    let states = [
        ("leased", "f-leased"),
        ("ready", "f-ready"),
        ("delayed", "f-delayed"),
        ("blocked", "f-blocked"),
    ];
    let plot = |(state, class)| {
        Plot(
            state,
            class,
            Shape::Area,
            total(series, |it| it.levels(state)),
        )
    };
    chart("Jobs by state", "", &states.map(plot))
}

#[derive(Template)]
#[template(path = "overview.html")]
struct Overview<'a> {
    visit: &'a Visit,
    headline: String,
    hints: &'a [Hint],
    /// The held runs and the dead jobs.
    dead: Vec<Hint>,
    rates: Html,
    table: Html,
    /// The number of queues that the page has read, if its table lacks some.
    compared: Option<usize>,
    /// The last of these queues, if others follow.
    next: Option<Name>,
    /// The queues whose ready jobs have waited longest.
    oldest: Vec<QueueView>,
    /// The number of queues with ready jobs.
    waiting: usize,
    cluster: Html,
}

pub(super) async fn overview(visit: Visitor) -> Result<Response, Error> {
    let table = Table::load(&visit, None, limits::PAGE_MAX);
    let (table, cluster) = futures::join!(table, visit.cluster_summary());
    let (mut table, next) = table?;
    let mut queues = std::mem::take(&mut table.queues);
    let dead = attention::load(&visit, &queues).await?;
    let has_wait = |queue: &&QueueView| queue.counts.ready > dead_letters(queue);
    let mut oldest: Vec<_> = queues.iter().filter(has_wait).cloned().collect();
    let waiting = oldest.len();
    oldest.sort_by_key(|queue| Reverse(queue.oldest_age_ms));
    oldest.truncate(OLDEST_MAX);
    queues.sort_by_key(|it| {
        (
            table.class(it) != "warn",
            it.counts.dead == 0,
            it.counts.unfinished() == 0,
        )
    });
    let compared = (next.is_some() || queues.len() > PREVIEW_ROWS).then_some(queues.len());
    queues.truncate(PREVIEW_ROWS);
    table.queues = queues;
    let page = Overview {
        visit: &visit,
        headline: visit.headline(&[&table.hints[..], &dead[..]].concat()),
        hints: &table.hints,
        dead,
        rates: rates(&table.series),
        table: Html::of(&table),
        compared,
        next,
        oldest,
        waiting,
        cluster,
    };
    let json = ["/v1/hints", "/v1/queues", "/v1/history?kind=queue"].map(String::from);
    Ok(visit.page("Overview", "Overview", &json, &page))
}

#[derive(Template)]
#[template(path = "queues.html")]
struct List {
    table: Html,
    next: Option<Name>,
}

pub(super) async fn list(
    visit: Visitor,
    Params(paging): Params<Paging>,
) -> Result<Response, Error> {
    let after = optional("page_token", &paging.page_token)?;
    let (table, next) = Table::load(&visit, after, ROWS).await?;
    let table = Html::of(&table);
    let json = ["/v1/queues", "/v1/history?kind=queue"].map(String::from);
    Ok(visit.page("Queues", "Queues", &json, &List { table, next }))
}

#[derive(Template)]
#[template(path = "queue.html")]
struct Page<'a> {
    visit: &'a Visit,
    queue: &'a QueueView,
    hints: Vec<Hint>,
    charts: [Html; 2],
    failures: Html,
    tabs: Html,
    filter: &'a Filter,
    rows: Html,
    /// The numbers of the jobs in the rows, and of all jobs in their state.
    shown: u64,
    total: u64,
    workers: Vec<(&'a WorkerView, &'a WorkerQueue)>,
    /// The number of workers, if the page shows only some of them.
    workers_total: Option<String>,
    is_operator: bool,
}

/// A rule that holds jobs back.
struct Reason {
    jobs: u64,
    rule: String,
    detail: String,
    since: Option<LogTime>,
}

impl Page<'_> {
    /// Whether no job runs, although jobs are ready or the queue is paused.
    fn is_idle(&self) -> bool {
        self.queue.counts.leased == 0 && (self.queue.counts.ready > 0 || self.queue.paused)
    }

    fn has_dead_jobs(&self) -> bool {
        self.queue.held_dead > 0 || dead_letters(self.queue) > 0
    }

    /// Returns the waiting jobs by rule. While other jobs are ready, the queue reports delayed and blocked jobs only as counts.
    fn reasons(&self) -> Vec<Reason> {
        let (counts, waiting) = (self.queue.counts, &self.queue.waiting);
        // The top of the page explains dead letters.
        let rules = waiting
            .iter()
            .filter(|reason| reason.rule != Rule::DeadLetters);
        let mut reasons = Vec::from_iter(rules.map(|it| Reason {
            jobs: it.jobs,
            rule: word(&it.rule),
            detail: sentence(&it.detail),
            since: Some(it.since),
        }));
        for (rule, jobs, detail) in [
            (
                Rule::Delayed,
                counts.delayed,
                "They wait for their start time or for a retry.",
            ),
            (
                Rule::Dependency,
                counts.blocked,
                "They wait for other jobs or batches.",
            ),
        ] {
            if jobs > 0 && waiting.iter().all(|it| it.rule != rule) {
                let (rule, detail) = (word(&rule), detail.to_owned());
                reasons.push(Reason {
                    jobs,
                    rule,
                    detail,
                    since: None,
                });
            }
        }
        reasons
    }
}

pub(super) async fn show(visit: Visitor, Path(name): Path<Name>) -> Result<Response, Error> {
    let queue = visit.queue(&name).await?;
    let state = [
        State::Ready,
        State::Leased,
        State::Dead,
        State::Delayed,
        State::Blocked,
    ];
    let counts = super::by_state(&queue.counts);
    let has_jobs = |state: &State| counts.iter().any(|it| it.0 == *state && it.1 > 0);
    let state = state.into_iter().find(has_jobs).unwrap_or(State::Completed);
    let query = Query::Jobs {
        queue: name.clone(),
        state: Some(state),
        label: None,
        after: None,
        limit: PREVIEW_ROWS as u32 / 2,
    };
    let (jobs, _) = visit.query(query).await?.jobs()?;
    let query = Query::Workers {
        after: None,
        limit: WORKERS_COMPARED_MAX,
        queue: Some(name.clone()),
    };
    let (all_workers, next) = visit.query(query).await?.workers()?;
    let workers = all_workers.iter();
    let workers =
        workers.filter_map(|it| Some((it, it.queues.iter().find(|it| it.queue == name)?)));
    let mut workers = Vec::from_iter(workers);
    workers.sort_by_key(|(worker, record)| (record.reason.is_empty(), worker.sessions == 0));
    let workers_total = match next {
        Some(_) => Some(format!("at least {}", workers.len())),
        None => (workers.len() > PREVIEW_ROWS).then(|| workers.len().to_string()),
    };
    workers.truncate(PREVIEW_ROWS);
    let series = visit.series("queue", Some(name.as_str()));
    let mut hints = visit.hints(Some(name.as_str()));
    hints.retain(|hint| !attention::replaces(hint));
    let filter = Filter::of_state(state);
    let in_state = counts.iter().find(|(other, _)| *other == state);
    let page = Page {
        visit: &visit,
        queue: &queue,
        hints,
        charts: [states(&series), rates(&series)],
        failures: Failures::summary(&queue),
        tabs: Html::of(&Tabs {
            queue: &queue,
            filter: &filter,
        }),
        filter: &filter,
        rows: Html::of(&Rows::new(&jobs, &filter)),
        shown: jobs.len() as u64,
        total: in_state.map_or(0, |(_, count)| *count),
        workers,
        workers_total,
        is_operator: visit.may(Role::Operator, name.as_str()),
    };
    let json = [
        format!("/v1/queues/{name}"),
        format!("/v1/history?name={name}"),
        format!("/v1/workers?queue={name}"),
    ];
    Ok(visit.page(name.as_str(), "Queues", &json, &page))
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Confirmation {
    confirm: String,
}

pub(super) async fn act(
    visit: Visitor,
    Path((name, action)): Path<(Name, String)>,
    Form(form): Form<Confirmation>,
) -> Result<Response, Error> {
    let queue = name.clone();
    let (command, outcome) = match &*action {
        "pause" => (Command::Pause { queue }, "is paused"),
        "resume" => (Command::Resume { queue }, "accepts and grants jobs"),
        "drain" => (
            Command::Drain { queue },
            "rejects new jobs until it is empty",
        ),
        "purge" if form.confirm == name.as_str() => (Command::Purge { queue }, "is purged"),
        "purge" => bail!(
            InvalidArgument,
            "nothing was cancelled; type {name} to confirm the purge"
        ),
        _ => return Err(no_such_action()),
    };
    let count = visit.execute(command).await?.count();
    let count = count.map_or_else(
        |_| String::new(),
        |count| format!(" Cancelled {}.", count.of("job")),
    );
    Ok(visit.done(
        format!("The queue {name} {outcome}.{count}"),
        &format!("/ui/queues/{name}"),
    ))
}
