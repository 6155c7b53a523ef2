//! The output of `quorate pipeline run --dry-run`.

use crate::advice::Adviser;
use crate::output::{Document, Render};
use crate::table::Table;
use quorate_runner::agent::StageForecast;
use quorate_work_queue::Name;
use serde::Serialize;

#[derive(Serialize)]
pub(super) struct Report {
    pub(super) pipeline: Name,
    /// The number of items in the input.
    pub(super) items: usize,
    pub(super) stages: Vec<StageForecast>,
}

impl Document for Report {}

impl Render for Report {
    fn table(&self, _: &Adviser) -> Table {
        let table = Table::of(&self.stages)
            .column("STAGE", |it| &it.name)
            .column(">RUN", |it| {
                format!("{}{}", if it.is_exact { "" } else { "~" }, it.run)
            })
            .column(">CACHED", |it| it.cached)
            .column("WHY", reasons)
            .build();
        match self.stages.iter().all(|it| it.is_exact) {
            true => table,
            false => {
                table.below("~ is an estimate, which depends on earlier jobs or on the workers")
            }
        }
    }
}

fn reasons(stage: &StageForecast) -> String {
    let reasons = stage.reasons.iter();
    let reasons = Vec::from_iter(reasons.map(|(reason, jobs)| format!("{reason} ({jobs})")));
    match reasons.is_empty() {
        true => "-".to_owned(),
        false => reasons.join(", "),
    }
}
