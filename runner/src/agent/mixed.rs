//! Decides whether the differences between the jobs of a stage make its results unreliable.
//!
//! Each host has its own programs and packages, so those may differ. So may the scripts outside the directory of the pipeline.

use super::cache::key::Part;
use quorate_work_queue::machine::{RunEnvironment, RunView};

const SAME_SCRIPTS: &str =
    "give all workers the same ones, or start the run with the file of the pipeline";

/// The parts of a recipe in which all jobs of a stage must agree, each with its name and its remedy.
const SHARED: [(Part, &str, &str); 5] = [
    (Part::Scripts, "scripts", SAME_SCRIPTS),
    (Part::Modules, "modules", SAME_SCRIPTS),
    (
        Part::Variables,
        "variables or locales",
        "give all workers the same --env, and pass with --secret what may differ; if one lacks your locale, install it, or set LC_ALL=C.UTF-8 for the run",
    ),
    (
        Part::Options,
        "options of the workers",
        "start all workers with the same ones",
    ),
    (
        Part::Image,
        "builds of its image",
        "pull the image on each host, or pin it, as in NAME@sha256:DIGEST",
    ),
];

/// Describes the first stage whose jobs disagree. `environment` is what the run has carried, which a final run no longer shows.
pub fn disagreement(view: &RunView, environment: Option<&RunEnvironment>) -> Option<String> {
    view.stages.iter().find_map(|stage| {
        let name = stage.name.as_str();
        // The workers have compared their scripts with those of such a run.
        let has_scripts = environment.is_some_and(|run| run.scripts.contains_key(name));
        let differs = |part: Part| stage.mixed_parts & (1 << part as u32) != 0;
        let is_verified = |part: Part| has_scripts && matches!(part, Part::Scripts | Part::Modules);
        let is_fault = |part: Part| differs(part) && !is_verified(part);
        let (_, what, remedy) = SHARED.into_iter().find(|(part, ..)| is_fault(*part))?;
        Some(format!(
            "stage {name}: its jobs ran with different {what}; {remedy}"
        ))
    })
}
