//! Finds the modules that the scripts of a stage load, and that no key covers.
//!
//! A script that is copied into the directory of a job lacks such a module there. One that runs in its own place finds it, and
//! its cached results outlast a change. The search reads the text of the scripts, so it misses a name that a script computes.

mod node;
mod python;
mod sourced;

use super::{Lookup, Script, Scripts, shell};
use quorate_work_queue::machine::Stage;
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::io::Read as _;
use std::path::{Path, PathBuf};

/// Maximum number of files that are read for one stage, and of the bytes of each. Each run repeats the search.
const FILES_MAX: usize = 1_000;
const BYTES_MAX: u64 = 1 << 20;
/// The directories of package managers, and those of the system. Nobody corrects a module there.
const PACKAGE_DIRS: [&str; 3] = ["dist-packages", "node_modules", "site-packages"];
const SYSTEM_ROOTS: [&str; 7] = ["/bin", "/etc", "/lib", "/nix", "/opt", "/sbin", "/usr"];

#[derive(Clone, Copy, Debug)]
enum Language {
    Node,
    Python,
    Shell,
}

impl Language {
    /// Returns the language that the extension of a file names, or else its first line.
    fn of(path: &Path, text: &str) -> Option<Self> {
        match path.extension().and_then(OsStr::to_str) {
            Some("cjs" | "js" | "mjs" | "ts") => return Some(Self::Node),
            Some("py") => return Some(Self::Python),
            Some("bash" | "sh") => return Some(Self::Shell),
            _ => {}
        }
        let first_line = text.strip_prefix("#!")?.lines().next()?;
        first_line.split([' ', '/']).find_map(|word| match word {
            "node" | "nodejs" => Some(Self::Node),
            _ if word.starts_with("python") => Some(Self::Python),
            _ => shell::is_shell(word).then_some(Self::Shell),
        })
    }
}

/// A file that a job loads.
struct Module {
    path: PathBuf,
    /// The script that has loaded it, directly or not. It is `None` for a file that runs as a program.
    main: Option<(PathBuf, Language)>,
}

/// Returns the undeclared modules of a checked stage. Their paths start at `dir`, the directory of the pipeline file, or are
/// absolute if they are outside of it.
pub(crate) fn undeclared_modules(
    stage: &Stage,
    dir: &Path,
    env: &[(OsString, OsString)],
) -> Vec<PathBuf> {
    let Ok(project) = Path::new(".").join(dir).canonicalize() else {
        return Vec::new();
    };
    let scripts = Scripts::of_stage(stage, dir, env).find();
    let own = scripts.iter().filter(|script| is_own(script, &project));
    let loaded = loaded_by(own.map(|script| &script.path), &project);

    let declared = stage.files.iter().map(|path| dir.join(path));
    let covered = declared.chain(scripts.into_iter().map(|script| script.path));
    let covered: Vec<PathBuf> = covered
        .filter_map(|path| path.canonicalize().ok())
        .collect();
    let mut undeclared = Vec::new();
    for (real, path) in loaded {
        // A declared directory also covers the targets of the links in it.
        let is_covered = |known: &PathBuf| real.starts_with(known) || path.starts_with(known);
        if !covered.iter().any(is_covered) {
            let relative = path.strip_prefix(&project).or(real.strip_prefix(&project));
            undeclared.push(relative.unwrap_or(&real).to_owned());
        }
    }
    undeclared.sort();
    undeclared
}

/// Whether a script is the user's own. `PATH` mostly finds installed programs.
fn is_own(script: &Script, project: &Path) -> bool {
    let is_from_path = script.lookup == Lookup::Environment && !script.word.contains(['/', '$']);
    let is_in_project = || {
        script
            .path
            .canonicalize()
            .is_ok_and(|real| real.starts_with(project))
    };
    !is_from_path || is_in_project()
}

/// Returns these scripts and all that they load, each with its real path and the one by which it is loaded.
fn loaded_by<'a>(
    scripts: impl Iterator<Item = &'a PathBuf>,
    project: &Path,
) -> Vec<(PathBuf, PathBuf)> {
    let scripts = scripts.filter_map(|path| std::path::absolute(path).ok());
    let mut pending: Vec<Module> = scripts.map(|path| Module { path, main: None }).collect();
    let mut seen = BTreeSet::new();
    let mut loaded = Vec::new();
    while let Some(module) = pending.pop().filter(|_| loaded.len() < FILES_MAX) {
        if let Ok(real) = module.path.canonicalize()
            && real.is_file()
            && !is_installed(&real, project)
            && seen.insert(real.clone())
        {
            pending.extend(module.imports(&real).unwrap_or_default());
            // `files` takes no path with `..`.
            let is_plain = !module.path.iter().any(|name| name == "..");
            let path = if is_plain { module.path } else { real.clone() };
            loaded.push((real, super::normalized(path)));
        }
    }
    loaded
}

fn is_installed(real: &Path, project: &Path) -> bool {
    let own = real.strip_prefix(project).unwrap_or(real);
    let is_package = |name| PACKAGE_DIRS.iter().any(|dir| name == *dir);
    own.iter().any(is_package) || SYSTEM_ROOTS.iter().any(|root| own.starts_with(root))
}

impl Module {
    /// Returns the files that this one may load. They need not exist.
    fn imports(&self, real: &Path) -> Option<Vec<Self>> {
        let mut bytes = Vec::new();
        let file = std::fs::File::open(real).ok()?;
        file.take(BYTES_MAX).read_to_end(&mut bytes).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        let (main, language) = match &self.main {
            Some(main) => main.clone(),
            None => (real.to_owned(), Language::of(real, &text)?),
        };
        let mut programs = Vec::new();
        let modules = match language {
            Language::Node => node::imports(&text, real.parent()?),
            Language::Python => {
                // Python follows a link to the main script, but not one to a module.
                let own = if self.main.is_some() {
                    &self.path
                } else {
                    real
                };
                python::imports(&text, own.parent()?, main.parent()?)
            }
            Language::Shell => {
                let dirs = [real.parent()?, main.parent()?];
                let neighbors = sourced::neighbors(&text, &dirs);
                programs = neighbors.programs;
                neighbors.sourced
            }
        };
        let modules = modules.into_iter().map(|path| Self {
            path,
            main: Some((main.clone(), language)),
        });
        let programs = programs.into_iter().map(|path| Self { path, main: None });
        Some(modules.chain(programs).collect())
    }
}

#[cfg(test)]
mod tests;
