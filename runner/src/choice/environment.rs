//! What the host that starts a run decides for all its workers: the scripts, the locale and the time zone.

use crate::agent::{Locale, project_scripts};
use crate::definition::Definition;
use quorate_work_queue::pipelines::RunEnvironment;
use std::collections::BTreeMap;

/// Returns the environment for a run. It leaves out each stage of which this host has no script, and so all stages of a pipeline
/// without its file. Each worker then uses its own scripts.
pub(crate) fn of(definition: &Definition) -> RunEnvironment {
    let mut environment = RunEnvironment {
        scripts: BTreeMap::new(),
        variables: Locale::of_host().for_run(),
    };
    for stage in definition.spec.iter().flat_map(|spec| &spec.stages) {
        let scripts = project_scripts(stage, &definition.dir);
        if !scripts.is_empty() {
            environment.scripts.insert(stage.name.to_string(), scripts);
        }
    }
    environment
}

/// Returns each stage in which this host has a script that a run lacks or has in another version, with the path of the first.
pub(crate) fn changed_scripts(
    own: &RunEnvironment,
    of_run: Option<&RunEnvironment>,
) -> BTreeMap<String, String> {
    let Some(of_run) = of_run else {
        return BTreeMap::new();
    };
    let mut changed = BTreeMap::new();
    for (stage, scripts) in &own.scripts {
        let old = of_run.scripts.get(stage);
        let is_same = |path: &String, hash| old.and_then(|old| old.get(path)) == Some(hash);
        if let Some((path, _)) = scripts.iter().find(|(path, hash)| !is_same(path, *hash)) {
            changed.insert(stage.clone(), path.clone());
        }
    }
    changed
}
