//! Decides which files are written and removed. It does no I/O.

use super::names::ResultFile;
use super::record::{Claim, Files, NO_INPUT, is_allowed};
use super::scope::{Fate, Fates};
use crate::hashes::stamp::Stamp;
use std::collections::{BTreeMap, BTreeSet};

/// What the directory has at a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Found {
    Missing,
    /// A regular file, with its hash if that is known.
    File(Stamp, Option<String>),
    Dir,
    /// A directory in the place of a result that contains only recorded paths.
    RecordedDir,
    /// A link, a special file, a path behind one, or a path that cannot be examined. It has the reason and the remedy.
    Unusable(String),
}

/// Everything that the plan depends on.
pub(super) struct FilesOnDisk<'a> {
    pub(super) wanted: &'a [ResultFile<'a>],
    pub(super) recorded: &'a Files,
    pub(super) fates: &'a Fates<'a>,
    /// The wanted and the recorded paths, and their parents.
    pub(super) found: BTreeMap<&'a str, Found>,
}

#[derive(Default)]
pub(super) struct Plan<'a> {
    /// The paths that are removed before the writes, because a file becomes a directory or the reverse.
    pub(super) clear: BTreeSet<&'a str>,
    pub(super) write: Vec<&'a ResultFile<'a>>,
    /// The paths that are removed after the writes. For a missing file, only its empty parents are.
    pub(super) remove: Vec<&'a str>,
    pub(super) unchanged: Vec<&'a ResultFile<'a>>,
    /// The results that cannot be written, with the reason and the remedy.
    pub(super) blocked: BTreeMap<&'a str, String>,
    /// The former results that stay because they were edited.
    pub(super) edited: Vec<&'a str>,
    /// The other results that stay.
    pub(super) kept: Vec<(&'a str, &'a Claim)>,
    /// The claims afterwards, without those on the written files.
    pub(super) files: Files,
}

/// Returns the directories of a path, the outermost first.
pub(super) fn parents(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    path.match_indices('/').map(move |(end, _)| &path[..end])
}

fn describe(input: &str) -> &str {
    if input == NO_INPUT {
        "a whole run"
    } else {
        input
    }
}

/// Returns the paths of each two results that cannot both be written, with the reason and the remedy.
pub(super) fn collisions<'a>(wanted: &'a [ResultFile<'a>]) -> Vec<([&'a str; 2], String)> {
    let by_path = by_path(wanted);
    let mut collisions = Vec::new();
    for file in wanted {
        let paths = parents(&file.path).chain([file.path.as_str()]);
        for other in paths.filter_map(|path| by_path.get(path).copied()) {
            if (&other.path, other.input, &other.sha256) != (&file.path, file.input, &file.sha256) {
                let reason = format!(
                    "a result of {} and one of {} both need {}; give them different names, for example with $WORK_ORIGIN_STEM",
                    describe(file.input),
                    describe(other.input),
                    other.path
                );
                collisions.push(([file.path.as_str(), other.path.as_str()], reason));
            }
        }
    }
    collisions
}

/// Returns one result for each path.
fn by_path<'a>(wanted: &'a [ResultFile<'a>]) -> BTreeMap<&'a str, &'a ResultFile<'a>> {
    wanted
        .iter()
        .map(|file| (file.path.as_str(), file))
        .collect()
}

impl ResultFile<'_> {
    /// Whether a claim has the same input. One of version 0.1.3 does not know its payload, and matches any.
    fn has_input_of(&self, claim: &Claim) -> bool {
        let own = self.maker.payload.as_ref();
        let is_same = |payload| own.is_some_and(|own| own.is_same_as(payload));
        self.input == claim.input && claim.payload().is_none_or(is_same)
    }

    pub(super) fn claim(&self, stamp: Option<Stamp>) -> Claim {
        Claim {
            input: self.input.to_owned(),
            sha256: self.sha256.clone(),
            stamp,
            is_foreign: false,
            maker: Some(self.maker.clone()),
        }
    }
}

impl<'a> FilesOnDisk<'a> {
    pub(super) fn plan(&self) -> Plan<'a> {
        let mut plan = Plan::default();
        for (paths, reason) in collisions(self.wanted) {
            plan.blocked
                .extend(paths.map(|path| (path, reason.clone())));
        }
        let wanted = by_path(self.wanted);
        for (&path, &file) in &wanted {
            if !plan.blocked.contains_key(path)
                && let Err(reason) = self.plan_result(file, &mut plan)
            {
                plan.blocked.insert(path, reason);
            }
        }
        // An input keeps its old results until it has all new ones.
        let blocked = self
            .wanted
            .iter()
            .filter(|it| plan.blocked.contains_key(it.path.as_str()));
        let waiting = BTreeSet::from_iter(blocked.map(|it| it.input));
        // On a file system that ignores case, a former path can name a wanted file.
        let new = plan
            .unchanged
            .iter()
            .filter(|it| !self.recorded.contains_key(&it.path));
        let aliases =
            BTreeMap::from_iter(new.map(|it| (it.path.to_lowercase(), self.stamp(&it.path))));
        for (path, claims) in self.recorded {
            let path = path.as_str();
            if plan.blocked.contains_key(path) {
                plan.files.insert(path.to_owned(), claims.clone());
            } else if !wanted.contains_key(path)
                && !plan.clear.contains(path)
                && aliases.get(&path.to_lowercase()) != Some(&self.stamp(path))
            {
                self.plan_former(path, &waiting, &mut plan);
            }
        }
        plan
    }

    fn at(&self, path: &str) -> &Found {
        self.found.get(path).unwrap_or(&Found::Missing)
    }

    /// Returns the stamp of a regular file.
    pub(super) fn stamp(&self, path: &str) -> Option<Stamp> {
        match self.at(path) {
            Found::File(stamp, _) => Some(*stamp),
            _ => None,
        }
    }

    pub(super) fn claims(&self, path: &str) -> &'a [Claim] {
        self.recorded
            .get(path)
            .map(Vec::as_slice)
            .unwrap_or_default()
    }

    /// Returns the claims that match the content of a file, with its present stamp.
    pub(super) fn valid_claims(&self, path: &str) -> Vec<Claim> {
        let Found::File(stamp, Some(sha256)) = self.at(path) else {
            return Vec::new();
        };
        let valid = self.claims(path).iter().filter(|it| it.sha256 == *sha256);
        valid
            .map(|it| Claim {
                stamp: Some(*stamp),
                ..it.clone()
            })
            .collect()
    }

    fn plan_result(&self, file: &'a ResultFile<'a>, plan: &mut Plan<'a>) -> Result<(), String> {
        let path = file.path.as_str();
        if !is_allowed(path) {
            return Err(format!(
                "the name {path} is reserved; give the result another one"
            ));
        }
        let mut clear = Vec::from_iter(parents(path).filter(|it| self.stamp(it).is_some()));
        match self.at(path) {
            Found::File(stamp, Some(sha256)) if *sha256 == file.sha256 => {
                let mut claims = self.valid_claims(path);
                let is_foreign = claims.iter().all(|it| it.is_foreign);
                claims.retain(|it| it.input != file.input && self.fates.of(it) == Fate::Stays);
                claims.push(Claim {
                    is_foreign,
                    ..file.claim(Some(*stamp))
                });
                plan.files.insert(path.to_owned(), claims);
                plan.unchanged.push(file);
                return Ok(());
            }
            Found::RecordedDir => {
                // The digit 0 follows the slash.
                let below = self.recorded.range(format!("{path}/")..format!("{path}0"));
                clear.extend(below.map(|(path, _)| path.as_str()));
            }
            Found::Dir => return Err(format!("{path} is a directory; move it away")),
            _ => self.check_disposable(path, Some(file))?,
        }
        clear
            .iter()
            .try_for_each(|path| self.check_disposable(path, None))?;
        plan.clear.extend(clear);
        plan.write.push(file);
        Ok(())
    }

    /// Fails if a path has a file that may not be removed, or replaced by `successor`.
    fn check_disposable(
        &self,
        path: &str,
        successor: Option<&ResultFile<'_>>,
    ) -> Result<(), String> {
        match self.at(path) {
            Found::Unusable(reason) => return Err(reason.clone()),
            Found::File(_, None) => {
                return Err(format!("{path} is in the way; move it away"));
            }
            Found::File(..) => {}
            _ => return Ok(()),
        }
        let claims = self.valid_claims(path);
        if claims.is_empty() && !self.claims(path).is_empty() {
            return Err(format!("{path} was edited; move it away or delete it"));
        }
        if claims.iter().all(|it| it.is_foreign) {
            return Err(format!(
                "{path} was not written by this pipeline; move it away or delete it"
            ));
        }
        let is_replaced = |claim: &Claim| successor.is_some_and(|file| file.has_input_of(claim));
        for claim in claims.iter().filter(|claim| !is_replaced(claim)) {
            let input = describe(&claim.input);
            let problem = match self.fates.of(claim) {
                Fate::Removed => continue,
                _ if claim.payload().is_some() => {
                    "a result of another payload; name another directory with --to, or use --prune"
                        .to_owned()
                }
                Fate::Stays => format!(
                    "a result of {input}; move it away, or use --prune if that input is deleted"
                ),
                Fate::Old => format!("an old result of {input}; move it away, or use --prune"),
            };
            return Err(format!("{path} is {problem}"));
        }
        Ok(())
    }

    /// Decides about a recorded path that is not wanted.
    fn plan_former(&self, path: &'a str, waiting: &BTreeSet<&str>, plan: &mut Plan<'a>) {
        let stays =
            |it: &Claim| self.fates.of(it) != Fate::Removed || waiting.contains(it.input.as_str());
        let (claims, mut valid) = (self.claims(path), self.valid_claims(path));
        let remaining = match self.at(path) {
            Found::Missing | Found::Dir | Found::RecordedDir => {
                // A killed process may have left the directories of the file.
                if claims.iter().any(|it| it.stamp.is_none() || !stays(it)) {
                    plan.remove.push(path);
                }
                return;
            }
            Found::File(_, None) | Found::Unusable(_) => claims.to_vec(),
            Found::File(..) if valid.is_empty() => {
                plan.edited.push(path);
                return;
            }
            Found::File(..) => {
                if valid.iter().all(|it| !it.is_foreign && !stays(it)) {
                    plan.remove.push(path);
                }
                valid.retain(stays);
                valid
            }
        };
        if let Some(claim) = claims
            .iter()
            .find(|old| remaining.iter().any(|it| it.input == old.input))
        {
            plan.kept.push((path, claim));
            plan.files.insert(path.to_owned(), remaining);
        }
    }
}
