//! The tables and documents of pipelines, their runs, and their results.

use super::Item;
use super::text::{age, duration, excerpt, file_names, instant, joined, more_dead, or_dash};
use crate::advice::Adviser;
use crate::output::{Document, Render};
use crate::pipeline::graph::{self, Node};
use crate::table::Table;
use quorate_core::text::count;
use quorate_runner::inputs::input_of;
use quorate_work_queue::graph::notes;
use quorate_work_queue::jobs::JobView;
use quorate_work_queue::pipelines::{
    ItemView, PipelineSpec, PipelineView, RunView, Stage, StageKind, StageState, StageView,
};
use quorate_work_queue::{JobId, Queue};
use serde::Serialize;

/// Width of a progress bar in characters.
const BAR: u64 = 12;

/// Returns the stages of a checked definition for drawing.
pub(crate) fn nodes(spec: &PipelineSpec) -> Vec<Node> {
    let node = |stage: &Stage| {
        let sources = spec
            .stages
            .iter()
            .enumerate()
            .filter(|(_, it)| stage.from.contains(&it.name));
        let from = sources.map(|(place, source)| {
            let routes = source.routes.iter().filter(|(_, to)| **to == stage.name);
            (place, joined(routes.map(|(route, _)| route), ","))
        });
        Node {
            name: stage.name.to_string(),
            kind: stage.kind.to_string(),
            notes: notes(stage),
            detail: detail(stage),
            queue: stage.queue.as_ref().map(ToString::to_string),
            from: from.collect(),
        }
    };
    spec.stages.iter().map(node).collect()
}

/// Returns the rule of a stage, and its command or endpoint.
fn detail(stage: &Stage) -> String {
    let mut parts = Vec::from_iter(stage.shards.map(|shards| count(shards, "shard")));
    parts.extend(stage.label.as_ref().map(|label| match stage.kind {
        StageKind::Filter if stage.values.is_empty() => format!("keeps {label}"),
        StageKind::Filter => format!("keeps {label}={}", stage.values.join(",")),
        _ => format!("by {label}"),
    }));
    parts.extend(stage.http.iter().map(|url| format!("POST {url}")));
    let words = match &stage.command[..] {
        [_, option, script] if option == "-c" => std::slice::from_ref(script),
        [shell @ .., script] if shell == Stage::SHELL || shell == Stage::BASH => {
            std::slice::from_ref(script)
        }
        words => words,
    };
    parts.extend(words.iter().map(|word| word.trim().replace('\n', "; ")));
    parts.join(" ")
}

impl Document for PipelineSpec {}

impl Render for PipelineSpec {
    fn table(&self, _: &Adviser) -> Table {
        graph::table(&nodes(self))
    }
}

impl Render for PipelineView {
    fn table(&self, adviser: &Adviser) -> Table {
        Table::fields()
            .field("pipeline", &self.name)
            .field("version", self.version)
            .field_if("edition", self.spec.edition)
            .field("created", instant(self.created))
            .then(self.spec.table(adviser))
    }
}

impl Item for PipelineView {
    fn list(pipelines: &[Self]) -> Table {
        let stages = |it: &Self| joined(it.spec.stages.iter().map(|stage| &stage.name), " ");
        Table::of(pipelines)
            .column("PIPELINE", |pipeline| &pipeline.name)
            .column(">VERSION", |pipeline| pipeline.version)
            .column(">AGE", |pipeline| age(pipeline.created))
            .column("STAGES", stages)
            .build()
    }
}

/// Returns the heading of the screen of a run.
pub(crate) fn run_line(run: &RunView) -> String {
    let left = run.eta_ms.map(|eta| format!(", {} left", duration(eta)));
    let (items, age) = (count(run.items, "item"), age(run.created));
    format!(
        "{} {}: {}, {items}, started {age} ago{}",
        run.pipeline,
        run.id,
        run.state,
        left.unwrap_or_default()
    )
}

/// Returns the progress of a run in one line.
pub(crate) fn log_line(run: &RunView) -> String {
    let stages = run.stages.iter().filter(|stage| stage.queue.is_some());
    let stages = stages.map(|stage| {
        let counts = match (stage.cached, stage.counts.dead) {
            (0, 0) => String::new(),
            (0, dead) => format!(" ({dead} dead)"),
            (cached, 0) => format!(" ({cached} cached)"),
            (cached, dead) => format!(" ({cached} cached, {dead} dead)"),
        };
        format!(", {} {}{counts}", stage.name, progress(stage).1)
    });
    let left = run.eta_ms.map(|eta| format!(", {} left", duration(eta)));
    let (stages, left) = (String::from_iter(stages), left.unwrap_or_default());
    format!(
        "{} of {}: {}{stages}{left}",
        run.id, run.pipeline, run.state
    )
}

/// Returns a progress bar and the numbers of finished and of all jobs. Earlier stages can still add jobs.
fn progress(stage: &StageView) -> (String, String) {
    if stage.queue.is_none() {
        return (String::new(), "-".to_owned());
    }
    let counts = stage.counts;
    let done = counts.completed + stage.skipped.min(counts.dead);
    let total = counts.unfinished() + counts.completed + counts.dead + counts.cancelled;
    let full = match stage.state {
        StageState::Completed => BAR,
        _ => (done * BAR).checked_div(total).unwrap_or(0).min(BAR - 1),
    };
    let bar = (0..BAR).map(|place| if place < full { '█' } else { '░' });
    (bar.collect(), format!("{done}/{total}"))
}

/// Returns a row for each stage of a run.
pub(crate) fn stage_table(run: &RunView) -> Table {
    let rate = |stage: &StageView| match stage.per_second {
        10.0.. => format!("{:.0}/s", stage.per_second),
        0.1.. => format!("{:.1}/s", stage.per_second),
        rate if rate > 0.0 => format!("{:.1}/h", rate * 3_600.0),
        _ => "-".to_owned(),
    };
    let mut columns = Table::of(&run.stages)
        .column("STAGE", |stage| &stage.name)
        .column("STATE", |stage| stage.state)
        .column(">", |stage| progress(stage).0)
        .column(">JOBS", |stage| progress(stage).1);
    if run.stages.iter().any(|stage| stage.cached > 0) {
        columns = columns.column(">CACHED", |stage| stage.cached);
    }
    columns
        .column(">BUSY", |stage| stage.counts.leased)
        .column(">DEAD", |stage| stage.counts.dead)
        .column(">OUT", |stage| stage.items_out)
        .column(">RATE", rate)
        .column(">LEFT", |stage| or_dash(stage.eta_ms.map(duration)))
        .build()
}

/// A run with the dead jobs that its view names.
#[derive(Serialize)]
pub(crate) struct RunReport {
    pub(crate) view: RunView,
    pub(crate) dead: Vec<JobView>,
}

impl RunReport {
    /// Reads the dead jobs that `previous` does not have, and skips those that cannot be read.
    pub(crate) async fn read(queue: &Queue, view: RunView, previous: Option<&Self>) -> Self {
        let mut dead = Vec::new();
        for &id in view.stages.iter().flat_map(|stage| &stage.dead_jobs) {
            match previous.and_then(|it| it.dead.iter().find(|job| job.id == id)) {
                Some(job) => dead.push(job.clone()),
                None => dead.extend(queue.get(id).await),
            }
        }
        Self { view, dead }
    }

    fn inputs(&self) -> Vec<(JobId, &str)> {
        let jobs = self.dead.iter();
        Vec::from_iter(jobs.filter_map(|job| Some((job.id, input_of(&job.job.labels)?))))
    }
}

impl Document for RunReport {
    fn document(&self) -> impl Serialize {
        let mut document = super::rest::to_value(self.view.document());
        for (job, input) in self.inputs() {
            document["dead_inputs"][job.to_string()] = input.into();
        }
        document
    }
}

impl Render for RunReport {
    fn table(&self, _: &Adviser) -> Table {
        let inputs = self.inputs().into_iter();
        let inputs = inputs.map(|(job, input)| format!("{input} ({job})"));
        let fields = run_fields(&self.view).field_each("dead input", inputs);
        fields.then(stage_table(&self.view))
    }
}

impl Render for RunView {
    fn table(&self, _: &Adviser) -> Table {
        run_fields(self).then(stage_table(self))
    }
}

/// Returns the number of dead jobs for which a run waits.
pub(crate) fn unskipped_dead(run: &RunView) -> u64 {
    let dead = |stage: &StageView| stage.counts.dead.saturating_sub(stage.skipped);
    run.stages.iter().map(dead).sum()
}

fn run_fields(run: &RunView) -> Table {
    let dead = run.stages.iter().flat_map(|stage| &stage.dead_jobs);
    let more = more_dead(unskipped_dead(run), dead.clone().count());
    let dead = joined(dead.map(ToString::to_string).chain(more), " ");
    let params = run.params.iter().map(|(name, it)| format!("{name}={it}"));
    let mixed = run.stages.iter().filter(|stage| stage.mixed);
    let mixed = mixed.map(|stage| {
        format!(
            "{} (its jobs differ in their command, image, scripts, files, parameters or variables)",
            stage.name
        )
    });
    let unpinned = run.stages.iter().filter(|stage| stage.unpinned);
    let unpinned = unpinned.map(|it| format!("{} (the digest of its image is unknown)", it.name));
    let took = run
        .finished
        .map(|end| duration(end.saturating_ms_since(run.created)));
    Table::fields()
        .field("run", run.id)
        .field_if("key", run.key.as_ref())
        .field(
            "pipeline",
            format!("{}, version {}", run.pipeline, run.version),
        )
        .field("state", run.state)
        .field("items", run.items)
        .field_each("param", params)
        .field_each("mixed stage", mixed)
        .field_each("declined", quorate_runner::failures::declines(run))
        .field_each("uncached stage", unpinned)
        .field("created", instant(run.created))
        .field_if("took", took)
        .field_if("time left", run.eta_ms.map(duration))
        .field_if("dead jobs", Some(dead).filter(|dead| !dead.is_empty()))
}

impl Item for RunView {
    fn list(runs: &[Self]) -> Table {
        let dead = |run: &Self| run.stages.iter().map(|it| it.counts.dead).sum::<u64>();
        Table::of(runs)
            .column("RUN", |run| run.id)
            .column("STATE", |run| run.state)
            .column(">VERSION", |run| run.version)
            .column(">ITEMS", |run| run.items)
            .column(">DEAD", dead)
            .column(">AGE", |run| age(run.created))
            .column("KEY", |run| or_dash(run.key.as_ref()))
            .build()
    }
}

impl Item for ItemView {
    fn list(items: &[Self]) -> Table {
        Table::of(items)
            .column("STAGE", |view| &view.stage)
            .column("PATH", |view| joined(view.path.iter(), "."))
            .column("PAYLOAD", |view| excerpt(&view.item.payload))
            .column("FILES", |view| file_names(&view.item.inputs))
            .column_if_any("INPUT", |view| input_of(&view.item.labels))
            .build()
    }
}
