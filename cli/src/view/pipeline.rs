//! The tables and documents of pipelines, their runs, and their results.

use super::text::{age, duration, excerpt, file_name, instant};
use super::{Item, rest};
use crate::output::{Document, Render};
use crate::pipeline::graph::{self, Node};
use crate::table::Table;
use quorate_core::text::count;
use quorate_work_queue::api::rest as api;
use quorate_work_queue::{
    ItemView, PipelineSpec, PipelineView, RunView, Stage, StageKind, StageState, StageView,
};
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
            (
                place,
                Vec::from_iter(routes.map(|(route, _)| route.as_str())).join(","),
            )
        });
        Node {
            name: stage.name.to_string(),
            kind: stage.kind.to_string(),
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
        words => words,
    };
    parts.extend(words.iter().map(|word| word.trim().replace('\n', "; ")));
    parts.join(" ")
}

impl Document for PipelineSpec {
    fn document(&self) -> impl Serialize {
        self
    }
}

impl Render for PipelineSpec {
    fn table(&self) -> Table {
        graph::table(&nodes(self))
    }
}

impl Document for PipelineView {
    fn document(&self) -> impl Serialize {
        rest::<api::Pipeline, _>(self)
    }
}

impl Render for PipelineView {
    fn table(&self) -> Table {
        let mut table = Table::fields();
        table
            .field("pipeline", &self.name)
            .field("version", &self.version)
            .field("created", &instant(self.created))
            .then(&self.spec.table());
        table
    }
}

impl Item for PipelineView {
    const HEADS: &'static [&'static str] = &["PIPELINE", ">VERSION", ">AGE", "STAGES"];

    fn row(&self, table: &mut Table) {
        let stages = Vec::from_iter(self.spec.stages.iter().map(|stage| stage.name.as_str()));
        table.row([
            &self.name,
            &self.version,
            &age(self.created),
            &stages.join(" "),
        ]);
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
    let mut table = Table::new(&[
        "STAGE", "STATE", ">", ">JOBS", ">BUSY", ">DEAD", ">OUT", ">RATE", ">LEFT",
    ]);
    for stage in &run.stages {
        let (bar, jobs) = progress(stage);
        let rate = match stage.per_second {
            10.0.. => format!("{:.0}/s", stage.per_second),
            0.1.. => format!("{:.1}/s", stage.per_second),
            rate if rate > 0.0 => format!("{:.1}/h", rate * 3_600.0),
            _ => "-".to_owned(),
        };
        table.row([
            &stage.name,
            &stage.state,
            &bar,
            &jobs,
            &stage.counts.leased,
            &stage.counts.dead,
            &stage.items_out,
            &rate,
            &stage.eta_ms.map_or_else(|| "-".to_owned(), duration),
        ]);
    }
    table
}

impl Document for RunView {
    fn document(&self) -> impl Serialize {
        rest::<api::Run, _>(self)
    }
}

impl Render for RunView {
    fn table(&self) -> Table {
        let dead = self.stages.iter().flat_map(|stage| &stage.dead_jobs);
        let dead = Vec::from_iter(dead.map(ToString::to_string)).join(" ");
        let took = self
            .finished
            .map(|end| duration(end.saturating_ms_since(self.created)));
        let mut table = Table::fields();
        table
            .field("run", &self.id)
            .field_if("key", self.key.as_ref())
            .field(
                "pipeline",
                &format!("{}, version {}", self.pipeline, self.version),
            )
            .field("state", &self.state)
            .field("items", &self.items)
            .field("created", &instant(self.created))
            .field_if("took", took)
            .field_if("time left", self.eta_ms.map(duration))
            .field_if("dead jobs", Some(dead).filter(|dead| !dead.is_empty()))
            .then(&stage_table(self));
        table
    }
}

impl Item for RunView {
    const HEADS: &'static [&'static str] =
        &["RUN", "STATE", ">VERSION", ">ITEMS", ">DEAD", ">AGE", "KEY"];

    fn row(&self, table: &mut Table) {
        table.row([
            &self.id,
            &self.state,
            &self.version,
            &self.items,
            &self
                .stages
                .iter()
                .map(|stage| stage.counts.dead)
                .sum::<u64>(),
            &age(self.created),
            &self.key.as_deref().unwrap_or("-"),
        ]);
    }
}

impl Document for ItemView {
    fn document(&self) -> impl Serialize {
        rest::<api::RunItem, _>(self)
    }
}

impl Item for ItemView {
    const HEADS: &'static [&'static str] = &["STAGE", "PATH", "PAYLOAD", "FILES"];

    fn row(&self, table: &mut Table) {
        let path = Vec::from_iter(self.path.iter().map(u32::to_string)).join(".");
        let files = Vec::from_iter(self.item.inputs.iter().map(file_name)).join(" ");
        table.row([&self.stage, &path, &excerpt(&self.item.payload), &files]);
    }
}
