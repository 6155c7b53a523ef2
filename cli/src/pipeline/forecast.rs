//! The output of `quorate pipeline run --dry-run`.

use crate::advice::Adviser;
use crate::output::{Document, Render};
use crate::table::Table;
use quorate_core::text::on_one_line;
use quorate_runner::{Removals, StageForecast};
use quorate_work_queue::queues::Name;
use serde::Serialize;
use std::path::PathBuf;

/// The limit on the named files that a job will probably write again. With `--prune`, there is none.
const UNCERTAIN_NAMED_MAX: usize = 20;

#[derive(Serialize)]
pub(super) struct Report {
    pub(super) pipeline: Name,
    /// The number of items in the input.
    pub(super) items: usize,
    pub(super) stages: Vec<StageForecast>,
    #[serde(flatten)]
    pub(super) removals: Removals,
    #[serde(skip)]
    pub(super) prunes: bool,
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
        let mut lines = Vec::new();
        if !self.stages.iter().all(|stage| stage.is_exact) {
            lines.push(
                "~ is an estimate, which depends on earlier jobs or on the workers".to_owned(),
            );
        }
        for stage in &self.stages {
            let named = stage
                .changes
                .iter()
                .filter(|change| !stage.reasons.contains_key(*change));
            lines.extend(named.map(|change| format!("stage {}: {change}", stage.name)));
        }
        let line = |verb: &str, path: &PathBuf| {
            format!("would {verb} {}", on_one_line(&path.to_string_lossy()))
        };
        let uncertain = &self.removals.replaced_or_removed;
        let named_max = if self.prunes {
            usize::MAX
        } else {
            UNCERTAIN_NAMED_MAX
        };
        lines.extend(
            uncertain
                .iter()
                .take(named_max)
                .map(|path| line("replace or remove", path)),
        );
        if uncertain.len() > named_max {
            let more = uncertain.len() - named_max;
            lines.push(format!(
                "would replace or remove {more} more, which -o json lists"
            ));
        }
        lines.extend(
            self.removals
                .removed
                .iter()
                .map(|path| line("remove", path)),
        );
        let blocked = self.removals.blocked.iter();
        lines.extend(blocked.map(|reason| format!("would fail: {reason}")));
        lines.iter().fold(table, |table, line| table.below(line))
    }
}

fn reasons(stage: &StageForecast) -> String {
    let reasons = stage.reasons.iter();
    let reasons: Vec<String> = reasons
        .map(|(reason, jobs)| format!("{reason} ({jobs})"))
        .collect();
    if reasons.is_empty() {
        return "-".to_owned();
    }
    reasons.join(", ")
}
