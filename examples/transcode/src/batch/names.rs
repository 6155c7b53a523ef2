//! Names the results, and refuses a batch in which one would replace a source.
//!
//! The *stem* of a result is its path below the output without an extension. `a/b.MOV` has the short stem `a/b`. If another film
//! has that too, it gets the long stem `a/b.MOV`.

use super::file::{self, shown};
use super::refusal;
use super::scan::{self, Found};
use crate::destination::failure_path;
use crate::film::settings::Settings;
use crate::run::default_output;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// What the records say about the stems of a film. A later value is the better claim to the short stem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Claim {
    /// It has a result with its long stem, or another film has one with the short stem.
    Long,
    New,
    /// The result with its short stem comes from a source with the same name in another directory.
    ShortAfterMove,
    Short,
}

pub(super) fn short_stem(source: &Path) -> PathBuf {
    // Without its extension, `...mp4` would be the parent directory.
    let stem = source.file_stem().filter(|it| *it != "." && *it != "..");
    match stem.filter(|_| scan::extension(source).is_some()) {
        Some(stem) => source.with_file_name(stem),
        None => source.to_owned(),
    }
}

/// Returns the stem of each film with these paths below their arguments. A film that gets none has the number of its rival.
pub(super) fn assign(
    films: &[(&Path, Claim)],
    settings: &Settings,
    ignores_case: bool,
) -> Vec<Result<PathBuf, usize>> {
    let key = |path: &Path| -> PathBuf {
        if ignores_case {
            path.to_string_lossy().to_lowercase().into()
        } else {
            path.to_owned()
        }
    };
    let wish = |(name, claim): &(&Path, Claim)| match claim {
        Claim::Long => name.to_path_buf(),
        _ => short_stem(name),
    };
    let wishes: Vec<PathBuf> = films.iter().map(wish).collect();
    let by_wish = numbers_by(wishes.iter().map(|stem| key(stem)));
    let by_name = numbers_by(films.iter().map(|(name, _)| key(name)));
    let directories = wishes.iter().flat_map(|stem| stem.ancestors().skip(1));
    let directories: BTreeSet<PathBuf> = directories.map(key).collect();
    // Among new films, the one whose name would not change comes first.
    let rank = |at: usize| {
        let (name, claim) = films[at];
        let has_no_other_stem = name == wishes[at];
        let has_result = claim != Claim::New;
        (
            has_result,
            claim,
            has_no_other_stem,
            name == default_output(&wishes[at], settings),
        )
    };
    let stem = |at: usize| {
        let (name, claim) = films[at];
        let others = |numbers: &[usize]| {
            numbers
                .iter()
                .copied()
                .filter(|other| *other != at)
                .collect::<Vec<_>>()
        };
        let rival = others(&by_wish[&key(&wishes[at])])
            .into_iter()
            .find(|other| rank(*other) >= rank(at));
        // A directory of segments can contain that of another film, but a file cannot.
        let is_directory = directories.contains(&key(&default_output(&wishes[at], settings)));
        let is_blocked = claim == Claim::New && is_directory && !settings.is_directory();
        if rival.is_none() && !is_blocked {
            return Ok(wishes[at].clone());
        }
        let users = [&by_name, &by_wish].map(|numbers| numbers.get(&key(name)));
        match users
            .into_iter()
            .flatten()
            .flat_map(|numbers| others(numbers))
            .next()
        {
            Some(other) => Err(other),
            None => Ok(name.to_owned()),
        }
    };
    (0..films.len()).map(stem).collect()
}

/// Returns the positions at which each path occurs.
fn numbers_by(paths: impl Iterator<Item = PathBuf>) -> BTreeMap<PathBuf, Vec<usize>> {
    let mut numbers: BTreeMap<PathBuf, Vec<usize>> = BTreeMap::new();
    for (at, path) in paths.enumerate() {
        numbers.entry(path).or_default().push(at);
    }
    numbers
}

/// Fails if a result would take the place of a source, or become a source of the next run.
pub(super) fn check_apart(found: &Found, output: &Path, settings: &Settings) -> anyhow::Result<()> {
    let mut taken = BTreeSet::new();
    for film in found.films() {
        let mut place = file::resolve(&film)?;
        if settings.is_directory() {
            place.pop();
        }
        taken.insert(place);
    }
    for source in found.sources.iter().filter(|it| it.problem.is_none()) {
        let place =
            file::resolve(&output.join(default_output(&short_stem(&source.name), settings)))?;
        let is_scanned = |dir: &Path| {
            found.roots.contains(dir) && !(output.starts_with(dir) && place.starts_with(output))
        };
        let places = [failure_path(&place, settings), place.clone()];
        let is_among = |it: &PathBuf| taken.contains(it) || it.ancestors().any(is_scanned);
        if let Some(place) = places.into_iter().rfind(is_among) {
            return Err(refusal(format!(
                "the result of {} would be {}, which is among the sources; name another directory with --output",
                shown(&source.file.location()),
                shown(&place)
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::film::settings::Package;

    fn settings(package: Package) -> Settings {
        let package = Some(package);
        Settings {
            package,
            ..Settings::default()
        }
    }

    #[test]
    fn a_result_mirrors_its_source_and_stays_in_the_output() {
        for (source, file, directory) in [
            ("a/b.MOV", "a/b.mp4", "a/b"),
            ("v1.2.final.mkv", "v1.2.final.mp4", "v1.2.final"),
            ("Mr. Smith", "Mr. Smith.mp4", "Mr. Smith"),
            ("Holiday.2019", "Holiday.2019.mp4", "Holiday.2019"),
            ("...mov", "...mov.mp4", "...mov"),
        ] {
            let names = [Package::Mp4, Package::Hls]
                .map(|it| default_output(&short_stem(source.as_ref()), &settings(it)));
            assert_eq!(names, [file, directory].map(PathBuf::from));
        }
    }

    #[test]
    fn films_with_one_stem_get_distinct_names_and_earlier_names_stay() {
        use Claim::{Long, New, Short, ShortAfterMove};
        let stems = |films: &[(&str, Claim)], package, ignores_case| {
            let films: Vec<_> = films
                .iter()
                .map(|(name, claim)| (Path::new(name), *claim))
                .collect();
            let stems = assign(&films, &settings(package), ignores_case).into_iter();
            let shown =
                stems.map(|stem| stem.map_or("-".to_owned(), |stem| stem.display().to_string()));
            shown.collect::<Vec<_>>().join(" ")
        };
        for (films, expected) in [
            (
                &[("a.MOV", New), ("a.mp4", New), ("b.mov", New)][..],
                "a.MOV a b",
            ),
            (&[("a.MOV", New), ("a.avi", New)], "a.MOV a.avi"),
            (&[("a.MOV", Short), ("a.mp4", New)], "a a.mp4"),
            (&[("a.MOV", ShortAfterMove), ("a.mp4", New)], "a a.mp4"),
            (&[("a.MOV", Long)], "a.MOV"),
            (&[("a.MOV", Long), ("a.avi", New)], "a.MOV a"),
            (&[("a", New), ("a.mp4", New)], "a a.mp4"),
            (&[("a.mov", New), ("A.mkv", New)], "a A"),
            (&[("a.mov", New), ("a.mp4/b.mov", New)], "a.mov a.mp4/b"),
            (&[("a.mp4", New), ("a.mp4", New), ("b.mp4", New)], "- - b"),
            (&[("a.mp4", ShortAfterMove), ("a.mp4", Short)], "- a"),
            (
                &[("a.MOV", New), ("a.mp4", New), ("a.MOV.avi", New)],
                "- a a.MOV",
            ),
            (&[("a.MOV", Long), ("a.MOV.avi", New)], "a.MOV a.MOV.avi"),
        ] {
            assert_eq!(stems(films, Package::Mp4, false), expected, "{films:?}");
        }
        let cased = [("a.mov", New), ("A.mkv", New)];
        assert_eq!(stems(&cased, Package::Mp4, true), "a.mov A.mkv");
        let nested = [("a.mov", New), ("a/b.mov", New)];
        assert_eq!(stems(&nested, Package::Hls, false), "a a/b");
    }
}
