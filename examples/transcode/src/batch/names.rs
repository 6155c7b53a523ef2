//! Names the results, and refuses a batch in which one would replace a source or another result.

use super::file::{self, shown};
use super::refusal;
use super::scan::{self, Found, Source};
use crate::destination::failure_path;
use crate::film::settings::Settings;
use crate::run::default_output;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The number of conflicts that an error lists.
const CONFLICTS_MAX: usize = 20;

/// Returns the path of a result below the output.
pub(super) fn result(source: &Path, settings: &Settings) -> PathBuf {
    // Without its extension, `...mp4` would be the parent directory.
    let stem = source.file_stem().filter(|it| *it != "." && *it != "..");
    match stem.filter(|_| scan::extension(source).is_some()) {
        Some(stem) => default_output(&source.with_file_name(stem), settings),
        None => default_output(source, settings),
    }
}

/// Fails if two films would get one name.
pub(super) fn check_distinct(
    sources: &[Source],
    settings: &Settings,
    ignores_case: bool,
) -> anyhow::Result<()> {
    let key = |source: &Source| match result(&source.name, settings) {
        name if ignores_case => name.to_string_lossy().to_lowercase().into(),
        name => name,
    };
    let (mut owners, mut conflicts) = (BTreeMap::new(), Vec::new());
    for source in sources.iter().filter(|it| it.problem.is_none()) {
        conflicts.extend(
            owners
                .insert(key(source), source)
                .map(|other| (other, source)),
        );
    }
    // A directory of segments can contain that of another film, but a file cannot.
    for (name, source) in owners.iter().filter(|_| !settings.is_directory()) {
        let other = name.ancestors().skip(1).find_map(|it| owners.get(it));
        conflicts.extend(other.map(|other| (*other, *source)));
    }
    if conflicts.is_empty() {
        return Ok(());
    }
    let mut text =
        "some films would get the same name; rename them, or pass the directory above theirs:"
            .to_owned();
    for (first, second) in conflicts.iter().take(CONFLICTS_MAX) {
        let name = shown(&result(&first.name, settings));
        let [first, second] = [first, second].map(|it| shown(&it.file.location()));
        text += &format!("\n  {name}: {first} and {second}");
    }
    if conflicts.len() > CONFLICTS_MAX {
        text += &format!("\n  and {} more", conflicts.len() - CONFLICTS_MAX);
    }
    Err(refusal(text))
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
        let place = file::resolve(&output.join(result(&source.name, settings)))?;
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
    use crate::batch::file::File;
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
            let names =
                [Package::Mp4, Package::Hls].map(|it| result(source.as_ref(), &settings(it)));
            assert_eq!(names, [file, directory].map(PathBuf::from));
        }
    }

    #[test]
    fn two_films_cannot_share_a_name() {
        for (names, package, ignores_case, is_refused) in [
            (["a.mov", "a.mkv"], Package::Mp4, false, true),
            (["a.mov", "A.mkv"], Package::Mp4, false, false),
            (["a.mov", "A.mkv"], Package::Mp4, true, true),
            (["a.mov", "a.mp4/b.mov"], Package::Mp4, false, true),
            (["a.mov", "a/b.mov"], Package::Hls, false, false),
        ] {
            let sources = names.map(|it| Source {
                file: File::Local(it.into()),
                name: it.into(),
                problem: None,
            });
            let checked = check_distinct(&sources, &settings(package), ignores_case);
            assert_eq!(checked.is_err(), is_refused, "{names:?}");
        }
    }
}
