//! Names the variable, parameter or file by which two recipes differ.
//!
//! A recipe has only one hash for all variables, one for all scripts, and so on. The client therefore keeps a file with the members
//! of the last such parts that it has seen. Without that file, a change is described without a name.

use super::key::{Part, Recipe, keyed_variables};
use crate::agent::scripts::{Dependencies, Lookup, Snapshot};
use crate::agent::{Config, Locale};
use crate::hashes::{key, user_cache};
use quorate_core::lock;
use quorate_core::text::on_one_line;
use quorate_core::types::Name;
use quorate_work_queue::machine::Stage;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// The number of parts that the file keeps.
const PARTS_MAX: usize = 256;
/// The number of members of one part that are named.
const NAMED_MAX: usize = 5;

/// A hash of the value of each member of a part, by a text such as "the variable TOKEN".
type Members = BTreeMap<String, String>;

/// What this client knows about the parts of recipes.
#[derive(Debug, Default)]
pub struct KnownRecipes {
    file: Option<PathBuf>,
    /// The hash and the members of each part, from the one that was used longest ago.
    parts: Mutex<Vec<(String, Members)>>,
}

/// What a recipe is made of.
pub(in crate::agent) struct Ingredients<'a> {
    pub(in crate::agent) pipeline: &'a Name,
    pub(in crate::agent) stage: &'a Stage,
    pub(in crate::agent) params: &'a BTreeMap<String, String>,
    pub(in crate::agent) config: &'a Config,
    pub(in crate::agent) locale: &'a Locale,
    pub(in crate::agent) scripts: &'a Snapshot,
    pub(in crate::agent) dependencies: &'a Dependencies,
}

impl Ingredients<'_> {
    fn members(&self, part: Part) -> Members {
        let mut members = Members::new();
        let mut add = |kind: &str, name: &str, value: &[u8]| {
            let hash = key(
                "",
                &[self.pipeline.as_str().as_bytes(), name.as_bytes(), value],
            );
            members.insert(on_one_line(&format!("the {kind} {name}")), hash);
        };
        match part {
            Part::Scripts | Part::Programs => {
                let is_program = part == Part::Programs;
                let kind = if is_program { "program" } else { "script" };
                for (script, _, content) in self.scripts {
                    if (script.lookup == Lookup::Environment) == is_program {
                        add(kind, &script.word, content.as_bytes());
                    }
                }
            }
            Part::Files => {
                for (path, file) in &self.stage.stored_files {
                    add("declared file", path, file.sha256.as_bytes());
                }
            }
            Part::Params => {
                for (name, value) in self.params {
                    add("parameter", name, value.as_bytes());
                }
            }
            Part::Variables => {
                for (name, value) in keyed_variables(self.stage, self.config, self.locale) {
                    add(
                        "variable",
                        &name.to_string_lossy(),
                        value.as_encoded_bytes(),
                    );
                }
            }
            Part::Modules | Part::Packages | Part::Data => {
                let list = self.dependencies.list.iter();
                for dependency in list.filter(|dependency| Part::of(dependency.kind) == part) {
                    // Two environments can have the same package.
                    let hash = members.entry(on_one_line(&dependency.name)).or_default();
                    *hash = key("", &[hash.as_bytes(), dependency.content.as_bytes()]);
                }
            }
            Part::Command | Part::Rules | Part::Options | Part::Image => {}
        }
        members
    }
}

impl KnownRecipes {
    /// Loads the file of a local state, or else that for the runs on clusters.
    pub(crate) fn load(local_dir: Option<&Path>) -> Self {
        let dir = local_dir.map(Path::to_owned).or_else(user_cache);
        let file = dir.map(|dir| dir.join("recipes"));
        let json = file.as_ref().and_then(|file| std::fs::read(file).ok());
        let parts = json.and_then(|json| serde_json::from_slice(&json).ok());
        Self {
            file,
            parts: Mutex::new(parts.unwrap_or_default()),
        }
    }

    /// Replaces the file, which only its owner can read.
    pub(crate) fn save(&self) -> io::Result<()> {
        let Some(file) = &self.file else {
            return Ok(());
        };
        let json = serde_json::to_vec(&*lock(&self.parts))?;
        if std::fs::read(file).is_ok_and(|old| old == json) {
            return Ok(());
        }
        let dir = file.with_file_name("");
        std::fs::create_dir_all(&dir)?;
        let mut new = tempfile::NamedTempFile::new_in(dir)?;
        new.write_all(&json)?;
        new.persist(file)?;
        Ok(())
    }

    pub(in crate::agent) fn remember(&self, recipe: &Recipe, ingredients: &Ingredients<'_>) {
        let mut parts = lock(&self.parts);
        for part in [
            Part::Scripts,
            Part::Programs,
            Part::Files,
            Part::Params,
            Part::Variables,
            Part::Modules,
            Part::Packages,
            Part::Data,
        ] {
            let hash = recipe.hash_of(part);
            parts.retain(|(known, _)| known != hash);
            parts.push((hash.to_owned(), ingredients.members(part)));
        }
        let excess = parts.len().saturating_sub(PARTS_MAX);
        parts.drain(..excess);
    }

    /// Describes all differences of a remembered recipe from the text of another one.
    pub(in crate::agent) fn changes(&self, recipe: &Recipe, other: &str) -> Vec<String> {
        let parts = lock(&self.parts);
        let members = |hash: &str| parts.iter().find(|(known, _)| known == hash);
        let mut changes = Vec::new();
        for (general, new, old) in recipe.differences(other) {
            let named = match (members(old), members(new)) {
                (_, Some((_, new))) if old.is_empty() => vec![now_covered(new)],
                (Some((_, old)), Some((_, new))) => compare(old, new),
                _ => Vec::new(),
            };
            if named.is_empty() {
                changes.push(general.to_owned());
            }
            changes.extend(named);
        }
        changes
    }
}

/// Describes a part that the other recipe lacks.
fn now_covered(members: &Members) -> String {
    let names: Vec<&str> = members.keys().take(NAMED_MAX).map(String::as_str).collect();
    let mut text = format!("its key now covers {}", names.join(", "));
    if members.len() > NAMED_MAX {
        text += &format!(" and {} more", members.len() - NAMED_MAX);
    }
    text
}

fn compare(old: &Members, new: &Members) -> Vec<String> {
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let mut changes = Vec::new();
    for name in names {
        changes.push(match (old.get(name), new.get(name)) {
            (None, _) => format!("{name} is new"),
            (_, None) => format!("{name} is gone"),
            (old, new) if old != new => format!("{name} has changed"),
            _ => continue,
        });
    }
    if changes.len() > NAMED_MAX + 1 {
        let more = changes.split_off(NAMED_MAX).len();
        changes.push(format!("there are {more} more changes"));
    }
    changes
}
