//! The list of pipelines, and the pages of a pipeline and of a run.

use super::rows::{excerpt, input, payload};
use super::{Paging, ROWS, Visitor, class, no_such_action, optional};
use crate::graph::{Layout, notes};
use crate::machine::{Answer, Command, JobView, PipelineView, Query, RunId, RunView, StageState};
use askama::Template;
use axum::response::Response;
use quorate_core::access::Role;
use quorate_core::error::{Code, Error};
use quorate_core::runtime::dashboard::{Html, Instant as _, Number as _, Visit};
use quorate_core::runtime::extract::{Path, Query as Params};
use quorate_core::types::{Name, Slot};

/// The size of a box in the graph, and the distance from one box to the next, in pixels.
const WIDTH: usize = 160;
const HEIGHT: usize = 68;
const STEP_X: usize = WIDTH + 44;
const STEP_Y: usize = HEIGHT + 20;

/// The limit on the characters of a name in a box.
const NAME_CHARS_MAX: usize = 18;

/// The limit on the dead jobs whose errors the page of a run shows. Each needs a query.
const ERRORS_MAX: usize = 10;

#[derive(Template)]
#[template(path = "graph.html")]
struct Graph {
    width: usize,
    height: usize,
    edges: String,
    nodes: Vec<Node>,
}

struct Node {
    x: usize,
    y: usize,
    name: String,
    lines: [String; 2],
    is_held: bool,
}

/// Returns the graph of a pipeline, with the numbers of a run if there is one.
fn graph(pipeline: &PipelineView, run: Option<&RunView>) -> Html {
    let stages = &pipeline.spec.stages;
    let sources = (0..stages.len()).map(|stage| pipeline.spec.sources(stage).collect());
    let layout = Layout::new(&Vec::from_iter(sources));
    let corner = |cell: usize| {
        let cell = &layout.cells[cell];
        (1 + cell.column * STEP_X, 1 + cell.half_rows * STEP_Y / 2)
    };
    let (mut edges, mut nodes) = (String::new(), Vec::new());
    for (at, cell) in layout.cells.iter().enumerate() {
        let (x, y) = corner(at);
        for (from, _) in &cell.from {
            let (left, from) = (x + WIDTH - STEP_X, corner(*from).1 + HEIGHT / 2);
            let (middle, to) = (left.midpoint(x), y + HEIGHT / 2);
            edges += &format!(
                "M{left} {from}C{middle} {from} {middle} {to} {} {to}H{x}",
                x - 6
            );
            edges += &cell
                .node
                .map_or_else(|| format!("h{WIDTH}"), |_| "m-6 -4l6 4l-6 4".to_owned());
        }
        let Some(index) = cell.node else { continue };
        let (stage, status) = (&stages[index], run.and_then(|run| run.stages.get(index)));
        let kind = format!("{}{}", stage.kind, stage.by.map_or("", |_| " by input"));
        let lines = match status {
            Some(it) => [
                format!("{}, {}", it.kind, it.state),
                format!("{} in, {} out", it.items_in.number(), it.items_out.number()),
            ],
            None if stage.has_jobs() => [kind, "runs on workers".to_owned()],
            None => [kind, "runs in the cluster".to_owned()],
        };
        let mut name = stage.name.to_string();
        if name.len() > NAME_CHARS_MAX {
            name.replace_range(NAME_CHARS_MAX - 1.., "…");
        }
        let is_held = status.is_some_and(|it| it.state == StageState::Held);
        nodes.push(Node {
            x,
            y,
            name,
            lines,
            is_held,
        });
    }
    Html::of(&Graph {
        width: 2 + (layout.columns - 1) * STEP_X + WIDTH,
        height: 2 + (layout.rows - 1) * STEP_Y + HEIGHT,
        edges,
        nodes,
    })
}

#[derive(Template)]
#[template(path = "pipelines.html")]
struct List {
    pipelines: Vec<PipelineView>,
    next: Option<Name>,
}

pub(super) async fn list(
    visit: Visitor,
    Params(paging): Params<Paging>,
) -> Result<Response, Error> {
    let after = optional("page_token", &paging.page_token)?;
    let query = Query::Pipelines { after, limit: ROWS };
    let (pipelines, next) = visit.query(query).await?.pipelines()?;
    let json = ["/v1/pipelines".to_owned()];
    Ok(visit.page("Pipelines", "Pipelines", &json, &List { pipelines, next }))
}

#[derive(Template)]
#[template(path = "pipeline.html")]
struct Page {
    pipeline: PipelineView,
    graph: Html,
    /// The stages that have notes, with these notes.
    notes: Vec<(Name, String)>,
    runs: Vec<RunView>,
    next: Option<RunId>,
}

pub(super) async fn show(
    visit: Visitor,
    Path(name): Path<Name>,
    Params(paging): Params<Paging>,
) -> Result<Response, Error> {
    let pipeline = visit.pipeline(&name, None).await?;
    let after = optional("page_token", &paging.page_token)?;
    let query = Query::Runs {
        pipeline: name.clone(),
        after,
        limit: ROWS / 2,
    };
    let (runs, next) = visit.query(query).await?.runs()?;
    let graph = graph(&pipeline, None);
    let json = ["", "/runs"].map(|end| format!("/v1/pipelines/{name}{end}"));
    let stages = pipeline.spec.stages.iter();
    let noted = stages.map(|it| (it.name.clone(), notes(it)));
    let notes = Vec::from_iter(noted.filter(|(_, text)| !text.is_empty()));
    let page = Page {
        pipeline,
        graph,
        notes,
        runs,
        next,
    };
    Ok(visit.page(name.as_str(), "Pipelines", &json, &page))
}

/// Returns the pipeline of a run, among those that the user may read. The ID of a run contains the `Slot` of its pipeline's name,
/// so only the pipelines with that slot are queried.
pub(super) async fn of_run(visit: &Visitor, run: RunId) -> Result<Name, Error> {
    let mut after = None;
    loop {
        let query = Query::Pipelines { after, limit: ROWS };
        let (pipelines, next) = visit.query(query).await?.pipelines()?;
        for PipelineView { name, .. } in pipelines {
            if Slot::of(&name) != Slot::of_id(run.0) {
                continue;
            }
            let query = Query::run(name.clone(), run);
            match visit.query(query).await {
                Ok(_) => return Ok(name),
                Err(error) if error.code == Code::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        if next.is_none() {
            return Err(Error::not_found(format!(
                "no pipeline that you may read has the run {run}"
            )));
        }
        after = next;
    }
}

#[derive(Template)]
#[template(path = "run.html")]
struct RunPage<'a> {
    visit: &'a Visit,
    run: &'a RunView,
    graph: Html,
    /// The number of jobs that wait or run, and of dead jobs that hold the run.
    unfinished: u64,
    dead: u64,
    /// The first dead jobs, each with its stage.
    errors: Vec<(&'a Name, JobView)>,
    has_cached: bool,
    can_act: bool,
}

impl RunPage<'_> {
    fn can_skip(&self, job: &JobView) -> bool {
        !self.run.state.is_final() && self.visit.may(Role::Producer, job.queue.as_str())
    }
}

/// Returns the number of the dead jobs of a run that were not skipped.
pub(super) fn dead(run: &RunView) -> u64 {
    let stages = run.stages.iter();
    stages
        .map(|it| it.counts.dead.saturating_sub(it.skipped))
        .sum()
}

pub(super) async fn show_run(
    visit: Visitor,
    Path((name, id)): Path<(Name, RunId)>,
) -> Result<Response, Error> {
    let run = visit.query(Query::run(name.clone(), id)).await?.run()?;
    let pipeline = visit.pipeline(&name, Some(run.version)).await?;
    let mut errors = Vec::new();
    for stage in &run.stages {
        let queue = stage.queue.as_ref();
        if !queue.is_some_and(|queue| visit.may(Role::Reader, queue.as_str())) {
            continue;
        }
        for &job in stage.dead_jobs.iter().take(ERRORS_MAX - errors.len()) {
            // The job may have been removed since the run was read.
            let answer = visit.query(Query::Job { job }).await;
            if let Ok(view) = answer.and_then(Answer::job) {
                errors.push((&stage.name, view));
            }
        }
    }
    let page = RunPage {
        visit: &visit,
        run: &run,
        graph: graph(&pipeline, Some(&run)),
        unfinished: run.stages.iter().map(|it| it.counts.unfinished()).sum(),
        dead: dead(&run),
        errors,
        has_cached: run.stages.iter().any(|it| it.cached > 0),
        can_act: !run.state.is_final() && visit.may(Role::Producer, name.as_str()),
    };
    let json = [format!("/v1/pipelines/{name}/runs/{id}")];
    Ok(visit.page(&format!("Run of {name}"), "Pipelines", &json, &page))
}

pub(super) async fn act(
    visit: Visitor,
    Path((pipeline, run, action)): Path<(Name, RunId, String)>,
) -> Result<Response, Error> {
    let path = format!("/ui/pipelines/{pipeline}/runs/{run}");
    let (command, outcome) = match &*action {
        "cancel" => (
            Command::CancelRun { pipeline, run },
            "The run is cancelled.",
        ),
        "retry" => (
            Command::RetryRun { pipeline, run },
            "The dead jobs are retried.",
        ),
        _ => return Err(no_such_action()),
    };
    visit.execute(command).await?;
    Ok(visit.done(outcome.to_owned(), &path))
}
