//! Validates what edition 2 adds to pipelines: `shell`, `bash`, parameters, declared files and the cache.
//!
//! Each file has edition 2. A definition that a program builds, or sends as JSON, has it only if it says so.

use super::field::{COUNT_MAX, at_most, blob, blobs, range, text, within};
use crate::machine::{CacheKey, CacheNote, CacheOrigin, PipelineSpec, Stage, limits};
use quorate_core::error::{Error, Hint};
use quorate_core::types::Name;
use std::collections::{BTreeMap, BTreeSet};

impl PipelineSpec {
    /// Checks the edition and the settings of the cache, and fills in their defaults.
    pub(super) fn check_edition(&mut self) -> Result<(), Error> {
        self.edition.take_if(|edition| *edition == 1);
        let Some(edition) = self.edition else {
            return unset(&[
                ("cache_retention_ms", self.cache_retention_ms.is_some()),
                ("cache_max_bytes", self.cache_max_bytes.is_some()),
            ]);
        };
        ensure!(
            edition == 2,
            InvalidArgument,
            "edition: this version of Quorate has no edition {edition}; leave the field out, or update Quorate"
        );
        let retention_ms = *self
            .cache_retention_ms
            .get_or_insert(limits::CACHE_RETENTION_MS);
        range("cache_retention_ms", retention_ms, limits::RETENTION_MS)?;
        let max_bytes = *self.cache_max_bytes.get_or_insert(limits::CACHE_BYTES);
        range("cache_max_bytes", max_bytes, 0..=COUNT_MAX)?;
        let files = self
            .stages
            .iter()
            .map(|it| it.files.len().max(it.stored_files.len()));
        at_most(
            "files, in all stages",
            files.sum(),
            limits::DECLARED_FILES_MAX,
        )
    }

    /// Checks the fields of a stage that need edition 2, and turns its `shell` or `bash` into a command.
    pub(super) fn check_edition_of_stage(&mut self, index: usize) -> Result<(), Error> {
        let is_freed = self.free_intermediate_files && self.consumers(index).next().is_some();
        let stage = &mut self.stages[index];
        if self.edition.is_none() {
            return unset(&[
                ("shell", stage.shell.is_some()),
                ("bash", stage.bash.is_some()),
                ("keep_times", stage.keep_times),
                ("params", !stage.params.is_empty()),
                ("files", !stage.files.is_empty()),
                ("stored_files", !stage.stored_files.is_empty()),
                ("cache", stage.cache.is_some()),
            ]);
        }
        ensure!(
            stage.shell.is_none() || stage.bash.is_none(),
            InvalidArgument,
            "bash: the stage also has shell; keep only one of them"
        );
        if let Some(script) = stage.shell.take() {
            set_script(stage, "shell", Stage::SHELL, script)?;
        }
        if let Some(script) = stage.bash.take() {
            set_script(stage, "bash", Stage::BASH, script)?;
        }
        if stage.has_jobs() && stage.cache.is_none() {
            // An entry would keep the files that the pipeline wants to free.
            let is_cached = !stage.command.is_empty() && (stage.publish || !is_freed);
            stage.cache = Some(is_cached);
            stage.cache_origin = CacheOrigin::Default;
        }
        params(&stage.params)?;
        files(stage).map_err(|e| within("files", e))
    }

    /// Fails if a declared file has no content. The file of a worker needs none, so [`PipelineSpec::check`] accepts that.
    pub(crate) fn check_stored_files(&self) -> Result<(), Error> {
        for stage in &self.stages {
            for path in &stage.files {
                if !stage
                    .stored_files
                    .keys()
                    .any(|stored| is_within(stored, path))
                {
                    let problem = format!("stage {}: files: {path:?} has no content", stage.name);
                    let hint = Hint::command(
                        "store the pipeline with",
                        ["pipeline", "apply"],
                        ", or upload the file and name it in stored_files",
                    );
                    return Err(Error::invalid(problem).with_hint(hint));
                }
            }
        }
        Ok(())
    }

    /// Fails if a run overrides a parameter that no stage declares, or forces a stage that does not exist.
    #[doc(hidden)]
    pub fn check_run(
        &self,
        overrides: &BTreeMap<String, String>,
        from: Option<&Name>,
    ) -> Result<(), Error> {
        let known = self.stages.iter().flat_map(|stage| stage.params.keys());
        let known = BTreeSet::from_iter(known.map(String::as_str));
        if let Some(name) = overrides.keys().find(|it| !known.contains(it.as_str())) {
            let remedy = match Vec::from_iter(known).join(", ") {
                names if names.is_empty() => "declare it in the params of a stage".to_owned(),
                names => format!("choose from {names}"),
            };
            bail!(
                InvalidArgument,
                "no stage has the parameter {name:?}; {remedy}"
            );
        }
        if let Some(from) = from {
            ensure!(
                self.stages.iter().any(|stage| stage.name == *from),
                InvalidArgument,
                "from: there is no stage {from}; name a stage of this pipeline"
            );
        }
        params(overrides)
    }
}

/// Makes the script in a field the command of its stage.
fn set_script(
    stage: &mut Stage,
    field: &str,
    interpreter: &[&str],
    script: String,
) -> Result<(), Error> {
    ensure!(
        !stage.is_runnable(),
        InvalidArgument,
        "{field}: the stage also has command or http; keep only one of them"
    );
    ensure!(
        !script.trim().is_empty() && !script.contains('\0'),
        InvalidArgument,
        "{field}: the script is empty or contains a NUL character; write the commands of the stage"
    );
    stage.command = interpreter.iter().map(|&word| word.to_owned()).collect();
    stage.command.push(script);
    Ok(())
}

/// Fails if one of these fields is set.
fn unset(fields: &[(&str, bool)]) -> Result<(), Error> {
    for (field, is_set) in fields {
        ensure!(
            !is_set,
            InvalidArgument,
            "{field}: the field needs edition 2; set edition to 2 in the definition"
        );
    }
    Ok(())
}

pub(super) fn params(params: &BTreeMap<String, String>) -> Result<(), Error> {
    at_most("params", params.len(), limits::PARAMS_MAX)?;
    let mut variables = BTreeSet::new();
    for (name, value) in params {
        text("params", name)?;
        ensure!(
            name.bytes()
                .all(|it| it.is_ascii_alphanumeric() || b"_-".contains(&it)),
            InvalidArgument,
            "params: {name:?} cannot be a part of the name of a variable; use ASCII letters, digits, _ and -"
        );
        let variable = Stage::param_variable(name);
        ensure!(
            variables.insert(variable.clone()),
            InvalidArgument,
            "params: {name} and another parameter would both be {variable}; rename one of them"
        );
        ensure!(
            value.len() <= limits::TEXT_BYTES_MAX && !value.contains('\0'),
            InvalidArgument,
            "params: the value of {name} has more than {} bytes, or a NUL character; put it into a file, and declare that in files",
            limits::TEXT_BYTES_MAX
        );
    }
    Ok(())
}

/// Checks the declared files, and gives each path one spelling.
fn files(stage: &mut Stage) -> Result<(), Error> {
    for path in &mut stage.files {
        *path = relative(path)?;
    }
    for (path, file) in &stage.stored_files {
        blob(file)?;
        ensure!(
            relative(path)? == *path && stage.files.iter().any(|it| is_within(path, it)),
            InvalidArgument,
            "{path:?} is in stored_files, but is not declared; add it to files"
        );
        ensure!(
            !file.sha256.is_empty(),
            InvalidArgument,
            "{path:?} has no sha256, so a change would go unnoticed; add the hash that its upload has returned"
        );
    }
    Ok(())
}

/// Returns a path without `.` and repeated slashes. Fails if it could lead out of a directory.
fn relative(path: &str) -> Result<String, Error> {
    text("path", path)?;
    let parts = Vec::from_iter(path.split('/').filter(|it| !matches!(*it, "" | ".")));
    ensure!(
        !(parts.is_empty()
            || path.starts_with('/')
            || parts.contains(&"..")
            || path.contains('\0')),
        InvalidArgument,
        "{path:?} is not a relative path below the directory of the pipeline; move the file there, or make a link to it"
    );
    Ok(parts.join("/"))
}

/// Whether a path is `declared`, or is below that directory.
fn is_within(path: &str, declared: &str) -> bool {
    let rest = path.strip_prefix(declared);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

pub(super) fn cache_key(key: &CacheKey) -> Result<(), Error> {
    text("key.item", &key.item)?;
    text("key.recipe", &key.recipe)
}

pub(super) fn cache_note(note: &CacheNote) -> Result<(), Error> {
    cache_key(&note.key)?;
    ensure!(
        note.items.len() <= limits::PAYLOAD_BYTES_MAX,
        TooLarge,
        "cache.items: the record has more than {} bytes; store it as a file",
        limits::PAYLOAD_BYTES_MAX
    );
    blobs("cache.files", &note.files)
}
