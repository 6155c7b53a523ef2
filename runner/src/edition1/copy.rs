//! Copies the results of edition 1 to a directory. All names are checked before the first file is written, and no file is replaced.

use crate::agent::ResultItem;
use crate::error::{Error, Result};
use crate::event::{Event, Events};
use crate::inputs::paths::common_dir;
use crate::results::download::{self, Content, payload_name, payload_of};
use crate::results::{Destination, RunResults, WrittenFile, warnings};
use quorate_core::text::count;
use quorate_work_queue::pipelines::Item;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

/// A file to write.
struct Planned<'a> {
    /// The path below the directory.
    path: PathBuf,
    /// The index of its result.
    index: u32,
    item: &'a Item,
    content: Content<'a>,
}

pub(crate) async fn copy(
    to: &Destination,
    run: &RunResults,
    events: &Events,
) -> Result<Vec<WrittenFile>> {
    let planned = plan(run, to.keeps_paths)?;
    refuse_collisions(&to.dir, &planned)?;
    let paths: BTreeSet<&Path> = planned.iter().map(|file| file.path.as_path()).collect();
    warnings::of_other_runs(&to.dir, &paths, to.keeps_paths, events);

    let files = planned
        .iter()
        .map(|file| (file.path.clone(), file.content))
        .collect();
    download::write_missing(&to.dir, files, run.store.as_ref()).await?;
    let results = count(run.items.len() as u64, "result");
    events.send(Event::progress(format_args!(
        "{results} in {}",
        to.dir.display()
    )));
    let written = planned.iter().map(|file| WrittenFile {
        path: to.dir.join(&file.path),
        index: file.index,
    });
    Ok(written.collect())
}

/// Names the payload and the files of each result.
fn plan(run: &RunResults, keeps_paths: bool) -> Result<Vec<Planned<'_>>> {
    let common = common_dir(
        run.items
            .iter()
            .filter_map(|result| result.item.label(Item::INPUT)),
    );
    let mut planned = Vec::new();
    for (index, (ResultItem { item, .. }, files)) in (0..).zip(run.items.iter().zip(&run.files)) {
        let suffix = payload_name(item);
        let mut dir = Path::new("");
        let named = if keeps_paths {
            dir = dir_of(item, &common)?;
            let (name, payload) = payload_of(item, files, suffix);
            download::named((&name, payload), files, None)
        } else {
            download::named((suffix, &item.payload), files, Some(index))
        };
        planned.extend(named.map(|(name, content)| Planned {
            path: dir.join(name),
            index,
            item,
            content,
        }));
    }
    Ok(planned)
}

/// Returns the directory of the input of an item, relative to the common directory of the run's inputs. If the item does not name
/// that one, it is `common`. Any client and worker can set the labels, so the result is checked.
fn dir_of<'a>(item: &'a Item, common: &Path) -> Result<&'a Path> {
    let Some(input) = item.label(Item::INPUT) else {
        return Ok(Path::new(""));
    };
    let dir = Path::new(input).parent().unwrap_or(Path::new(""));
    let root = item.label(Item::INPUT_ROOT).map_or(common, Path::new);
    let is_inside = |dir: &&Path| {
        dir.components()
            .all(|part| matches!(part, Component::Normal(_)))
    };
    dir.strip_prefix(root).ok().filter(is_inside).ok_or_else(|| {
        Error::refused(format!(
            "the input {input} is not below the common directory of the inputs; omit --keep-paths"
        ))
    })
}

/// Fails if two files have the same path, or if one has the path of a directory of another.
fn refuse_collisions(dir: &Path, planned: &[Planned<'_>]) -> Result<()> {
    let by_path: BTreeMap<_, _> = planned
        .iter()
        .map(|file| (file.path.as_path(), file))
        .collect();
    let name = |file: &Planned<'_>| match file.item.label(Item::INPUT) {
        Some(input) => format!("result {} (from {input})", file.index),
        None => format!("result {}", file.index),
    };
    for file in planned {
        let mut found = file.path.ancestors().filter_map(|path| by_path.get(path));
        if let Some(other) = found.find(|other| !std::ptr::eq(**other, file)) {
            return Err(Error::refused(format!(
                "{} and {} both need {}; give the files of the last stage different names, or omit --keep-paths",
                name(file),
                name(other),
                dir.join(&other.path).display()
            )));
        }
    }
    Ok(())
}
