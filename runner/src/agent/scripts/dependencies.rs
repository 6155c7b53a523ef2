//! What the result of a command depends on besides its scripts: modules, packages, and the data that it names.

use super::data::{self, Listing};
use super::modules::{FILES_MAX, Reach, Search};
use super::named::{NamedPaths, Pattern};
use super::packages::{self, NODE_MODULES};
use super::shell::ShellScript;
use super::{Lookup, Script, Scripts, has_extension, is_executable, is_reserved};
use crate::agent::cache::key::params;
use crate::hashes::stamp::Stamp;
use crate::hashes::{HashCache, key};
use quorate_core::types::Name;
use quorate_work_queue::machine::{PipelineSpec, Stage};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Up to these limits, a named path counts with the contents of its files, which each run reads and each job examines. A larger one
/// counts with their stamps. A stamp never returns after a change, so no job needs to examine those.
const HASHED_FILES_MAX: usize = 256;
const HASHED_BYTES_MAX: u64 = 32 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DependencyKind {
    /// A module that each host finds in the same way.
    Module,
    /// A module or a program that a variable or an installation leads to.
    HostModule,
    Package,
    Data,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Dependency {
    pub(crate) kind: DependencyKind,
    /// Such as "the module textlib.py".
    pub(crate) name: String,
    path: PathBuf,
    /// The path that the command names for it, which can be a directory above it.
    pub(crate) named: PathBuf,
    pub(crate) stamps: Vec<Stamp>,
    /// A text that identifies its content. It is empty until a file is hashed.
    pub(in crate::agent) content: String,
}

/// A stage in a run, as the host of a worker or a client sees it.
#[derive(Debug)]
pub(crate) struct Subject {
    scripts: Scripts,
    pipeline: Name,
    stage: Stage,
    params: BTreeMap<String, String>,
    /// The paths that the commands of the other stages write.
    written_by_others: Vec<(Name, Pattern)>,
}

impl Subject {
    /// Returns the stage as workers with the variables `env` run it. `overrides` are the parameters of the run.
    pub(crate) fn new(
        pipeline: (&Name, &PipelineSpec),
        stage: &Stage,
        (dir, env): (&Path, &[(OsString, OsString)]),
        overrides: &BTreeMap<String, String>,
    ) -> Self {
        Self::with_scripts(
            pipeline,
            stage,
            Scripts::of_stage(stage, dir, env),
            overrides,
        )
    }

    pub(in crate::agent) fn with_scripts(
        (pipeline, spec): (&Name, &PipelineSpec),
        stage: &Stage,
        scripts: Scripts,
        overrides: &BTreeMap<String, String>,
    ) -> Self {
        let mut written_by_others = Vec::new();
        for other in spec.stages.iter().filter(|other| other.name != stage.name) {
            let mut named = NamedPaths::new(&scripts.env).with_params(&params(other, overrides));
            named.add_script(&ShellScript::of_command(&other.command), &scripts.dir);
            let written = named.written.into_iter();
            written_by_others.extend(written.map(|pattern| (other.name.clone(), pattern)));
        }
        Self {
            scripts,
            pipeline: pipeline.clone(),
            stage: stage.clone(),
            params: params(stage, overrides),
            written_by_others,
        }
    }

    /// Leaves out the packages and the data, because those of a client say nothing about the workers of a cluster.
    pub(crate) fn only_modules(mut self) -> Self {
        self.stage.cache = None;
        self
    }

    /// Returns another stage that writes files which this one reads.
    fn writer_of(&self, read: &Pattern, named: &NamedPaths) -> Option<&Name> {
        let mut others = self.written_by_others.iter();
        let found =
            others.find(|(_, written)| written.overlaps(read) && !named.written.contains(written));
        found
            .map(|(name, _)| name)
            .filter(|_| !named.written.contains(read))
    }
}

/// The dependencies of a stage at one time.
#[derive(Debug, Default)]
pub(crate) struct Dependencies {
    pub(crate) list: Vec<Dependency>,
    /// Why the list is incomplete, and the remedy. The stage then has no cache.
    pub(crate) gap: Option<String>,
    /// The modules that the directory of a job needs.
    pub(in crate::agent) to_place: Vec<Script>,
    /// One hash for all dependencies of each kind that the stage has, so that no job has to go through the list.
    pub(in crate::agent) digests: BTreeMap<DependencyKind, String>,
    /// The paths whose changes call for a new search, with their stamps if they exist.
    witnesses: BTreeMap<PathBuf, Option<Stamp>>,
}

impl Dependencies {
    /// Finds the dependencies, without reading the data. This blocks the thread.
    pub(crate) fn find(subject: &Subject) -> Self {
        let command = &subject.scripts;
        let scripts = command.find();
        let mut found = Self::default();
        for script in &scripts {
            found.watch(&script.path);
        }
        let search = Search::run(command, &scripts, &subject.params);
        found.to_place = modules_to_place(&search, command.has_image);
        found.add_modules(&search, &scripts, command.has_image);
        if search.files.len() > FILES_MAX {
            found.gap = Some(format!(
                "its scripts load more than {FILES_MAX} files; install them as a package"
            ));
        }
        if subject.stage.cache != Some(true) {
            return found;
        }
        // The digest of an image covers its packages.
        if !command.has_image {
            found.add_packages(&search);
        }
        if command.sees_host() {
            found.add_data(&search, &scripts, subject);
        }
        found
    }

    fn watch(&mut self, path: &Path) -> Option<Stamp> {
        let stamp = stamp_of(path);
        self.witnesses.insert(path.to_owned(), stamp);
        stamp
    }

    fn add_modules(&mut self, search: &Search, scripts: &[Script], has_image: bool) {
        let known: BTreeSet<PathBuf> = scripts
            .iter()
            .map(|script| search.path_of(script))
            .collect();
        for (path, reach) in &search.files {
            let place = search.place_of(path);
            // An image has only the copies.
            if known.contains(path) || (has_image && (*reach != Reach::Copy || place.is_none())) {
                continue;
            }
            let kind = match reach {
                Reach::Host => DependencyKind::HostModule,
                Reach::Copy | Reach::InPlace => DependencyKind::Module,
            };
            let stamps = self.watch(path).into_iter().collect();
            let is_program = !has_extension(path) && is_executable(path);
            let noun = if is_program { "program" } else { "module" };
            self.list.push(Dependency {
                kind,
                name: format!("the {noun} {}", place.as_deref().unwrap_or(path).display()),
                path: path.clone(),
                named: path.clone(),
                stamps,
                content: String::new(),
            });
        }
    }

    fn add_packages(&mut self, search: &Search) {
        for dir in &search.package_dirs {
            self.watch(dir);
            for package in packages::list(dir) {
                self.list.push(Dependency {
                    kind: DependencyKind::Package,
                    name: format!("the package {}", package.name),
                    stamps: stamp_of(&package.path).into_iter().collect(),
                    path: package.path,
                    named: dir.clone(),
                    content: format!("version {}", package.version),
                });
            }
        }
    }

    fn add_data(&mut self, search: &Search, scripts: &[Script], subject: &Subject) {
        let code = scripts
            .iter()
            .map(|script| &script.path)
            .chain(search.files.keys());
        let code: BTreeSet<PathBuf> = code.filter_map(|path| path.canonicalize().ok()).collect();
        let mut hashed = BTreeMap::new();
        for pattern in &search.named.read {
            let root = pattern.root();
            if !data::may_be_data(pattern, &search.named)
                || root.canonicalize().is_ok_and(|real| code.contains(&real))
                || packages::environment_of(root).is_some()
                || (subject.scripts.has_image && !is_on_volume(root))
            {
                continue;
            }
            if let Some(writer) = subject.writer_of(pattern, &search.named) {
                self.gap = Some(format!(
                    "it names {}, to which stage {writer} writes; pass the files on through $WORK_OUTPUT_DIR",
                    root.display()
                ));
                continue;
            }
            if !search.named.writes(root) {
                self.watch(root);
            }
            let Some(listing) = data::list(pattern, &search.named, &subject.pipeline) else {
                self.gap = Some(format!(
                    "it names {}, which has more than {} entries; name only the files that it reads, or pass the path with --env and \
                     let a script read that variable",
                    root.display(),
                    data::ENTRIES_MAX
                ));
                continue;
            };
            let dirs = listing.dirs.iter().take(HASHED_FILES_MAX).cloned();
            self.witnesses
                .extend(dirs.map(|(dir, stamp)| (dir, Some(stamp))));
            let bytes: u64 = listing.files.values().map(|stamp| stamp.size).sum();
            if listing.files.len() <= HASHED_FILES_MAX && bytes <= HASHED_BYTES_MAX {
                let files = listing.files.into_iter();
                hashed.extend(files.map(|(path, stamp)| (path, (stamp, root))));
            } else {
                self.list.push(large_data(pattern, &listing));
            }
        }
        for (path, (stamp, root)) in hashed {
            self.witnesses.insert(path.clone(), Some(stamp));
            self.list.push(Dependency {
                kind: DependencyKind::Data,
                name: format!("the file {}", path.display()),
                path,
                named: root.to_owned(),
                stamps: vec![stamp],
                content: String::new(),
            });
        }
    }

    /// Reads the files. A declared file with its stored content is left out, because the key has it already.
    pub(super) fn hash(&mut self, hashes: &HashCache, subject: &Subject) {
        let declared = subject.stage.stored_files.iter();
        let declared: BTreeMap<PathBuf, &str> = declared
            .filter_map(|(name, file)| {
                let real = subject.scripts.dir.join(name).canonicalize().ok()?;
                Some((real, &*file.sha256))
            })
            .collect();
        self.list.retain_mut(|dependency| {
            let (true, &[stamp]) = (dependency.content.is_empty(), &dependency.stamps[..]) else {
                return true;
            };
            dependency.content = match hashes.hash_script(&dependency.path, stamp) {
                Ok(hash) => hash.to_string(),
                // The user of the commands may be able to read it.
                Err(_) => format!("{stamp:?}"),
            };
            let real = dependency.path.canonicalize().unwrap_or_default();
            declared.get(&real) != Some(&dependency.content.as_str())
        });
        let mut parts: BTreeMap<DependencyKind, Vec<&[u8]>> = BTreeMap::new();
        for dependency in &self.list {
            let own = [dependency.name.as_bytes(), dependency.content.as_bytes()];
            parts.entry(dependency.kind).or_default().extend(own);
        }
        let digests = parts.into_iter();
        self.digests = digests
            .map(|(kind, parts)| (kind, key("", &parts)))
            .collect();
    }

    /// Whether each later change of a file gives it another stamp. It waits if that takes only a moment.
    pub(super) fn settle(&self) -> bool {
        let stamps = self.list.iter().flat_map(|dependency| &dependency.stamps);
        stamps
            .max_by_key(|stamp| stamp.changed)
            .is_none_or(Stamp::settle)
    }

    /// Whether a new search would probably find the same.
    pub(super) fn seem_unchanged(&self) -> bool {
        let mut witnesses = self.witnesses.iter();
        witnesses.all(|(path, stamp)| stamp_of(path) == *stamp)
    }

    /// Returns the dependencies that only one of two searches has found in this state.
    pub(crate) fn differences<'a>(&'a self, other: &'a Self) -> Vec<&'a Dependency> {
        if std::ptr::eq(self, other) {
            return Vec::new();
        }
        let by_path = |found: &'a Self| -> BTreeMap<_, &'a Dependency> {
            let list = found.list.iter();
            list.map(|dependency| ((&dependency.path, &dependency.name), dependency))
                .collect()
        };
        let own = by_path(self);
        let others = by_path(other);
        let all = own.iter().chain(&others);
        let differing = all.filter(|(id, _)| own.get(id) != others.get(id));
        differing.map(|(_, dependency)| *dependency).collect()
    }
}

/// Returns the copies and the links that let the scripts in the directory of a job find their modules.
pub(super) fn modules_to_place(search: &Search, has_image: bool) -> Vec<Script> {
    let lookup = if has_image {
        Lookup::Copied
    } else {
        Lookup::Relative
    };
    let copies = search
        .files
        .iter()
        .filter(|(_, reach)| **reach == Reach::Copy);
    let copies = copies.filter_map(|(path, _)| Some((search.place_of(path)?, path)));
    let links = search.linked_dirs.iter().filter(|_| !has_image);
    let links = links.map(|dir| (search.place_of(dir).unwrap_or(NODE_MODULES.into()), dir));
    let placed = copies.chain(links).filter_map(|(place, path)| {
        let word = place.to_str().filter(|word| !is_reserved(word))?;
        Some(Script::new(word, path.clone(), lookup))
    });
    placed.collect()
}

fn large_data(pattern: &Pattern, listing: &Listing) -> Dependency {
    let root = pattern.root();
    let files = listing.files.iter();
    let texts: Vec<String> = files
        .map(|(path, stamp)| format!("{path:?} {stamp:?}"))
        .collect();
    let parts: Vec<&[u8]> = texts.iter().map(String::as_bytes).collect();
    let name = match &pattern.end {
        Some(end) => format!("a file {}*{end}", pattern.start),
        None if listing.dirs.is_empty() => format!("the file {}", pattern.start),
        None => format!("the directory {}", pattern.start),
    };
    Dependency {
        kind: DependencyKind::Data,
        name,
        path: root.to_owned(),
        named: root.to_owned(),
        stamps: listing.files.values().copied().collect(),
        content: key("stamps", &parts),
    }
}

fn stamp_of(path: &Path) -> Option<Stamp> {
    path.metadata().ok().map(|metadata| Stamp::of(&metadata))
}

/// Whether a path in a container is outside of its image.
fn is_on_volume(path: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
    device(path) != device(Path::new("/"))
}
