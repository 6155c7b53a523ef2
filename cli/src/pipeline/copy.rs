//! Copies the results of a run to a directory. In edition 1, all names are checked before the first file is written, and no file is
//! replaced. `directory` has the rules of edition 2.

use crate::connect::Connection;
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use clap::Args;
use futures::TryStreamExt as _;
use quorate_core::text::count;
use quorate_runner::hashes::stamp::sha256;
use quorate_runner::inputs::origin::common_dir;
use quorate_runner::results::directory::{Directory, RunResults};
use quorate_runner::results::download::{self, Content, payload_name, payload_of};
use quorate_runner::results::warnings as copy_warnings;
use quorate_work_queue::{Blob, Blobs, Item, ItemView, Name, Run};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};
use std::sync::OnceLock;

#[derive(Debug, Args)]
pub(crate) struct CopyOptions {
    /// Copy the payloads and files of the results to this directory; without edition 2, as INDEX-NAME
    #[arg(long, value_name = "DIR")]
    pub(super) to: Option<PathBuf>,
    /// Omit the index, and put each result into the directory of its input, below the common directory of all inputs; edition 2 always does
    #[arg(long, requires = "to")]
    keep_paths: bool,
    /// In edition 2: also remove the results of other inputs that no longer exist
    #[arg(long, requires = "to")]
    prune: bool,
    /// The root that `check` has received. The results do not reveal it if none of them has an input.
    #[arg(skip)]
    root: OnceLock<Option<PathBuf>>,
}

/// A file to write.
struct Planned<'a> {
    /// The path below the directory.
    path: PathBuf,
    /// The index of its result.
    index: u32,
    item: &'a Item,
    content: Content<'a>,
}

impl CopyOptions {
    /// Fails if the directory cannot take the results of a run with these absolute `inputs`. It leaves nothing behind.
    pub(super) fn check(
        &self,
        pipeline: &Name,
        is_edition_2: bool,
        root: Option<&Path>,
        inputs: &[PathBuf],
    ) -> Outcome {
        let Some(dir) = &self.to else {
            return Ok(());
        };
        self.check_edition(is_edition_2)?;
        download::check_dir(dir)?;
        self.root.get_or_init(|| root.map(Path::to_owned));
        match is_edition_2 {
            true => Ok(self.directory(dir, pipeline, Some(inputs)).check()?),
            false => Ok(()),
        }
    }

    /// Writes the results that a run has, if the options name a directory. Returns a document for each file. `inputs` are the
    /// absolute paths of all its input files, if they are known.
    pub(super) async fn deliver(
        &self,
        to: &Connection,
        run: &Run,
        inputs: Option<&[PathBuf]>,
        output: Output,
    ) -> Outcome<Vec<Value>> {
        let Some(dir) = &self.to else {
            return Ok(Vec::new());
        };
        let results = Box::pin(read_results(to, run)).await?;
        self.check_edition(results.spec.is_edition_2())?;
        copy_warnings::of_results(&results.items, &results.files);
        if !results.spec.is_edition_2() {
            return Box::pin(self.copy(dir, &results, output)).await;
        }
        let directory = self.directory(dir, &results.view.pipeline, inputs);
        Ok(Box::pin(directory.update(&results)).await?)
    }

    fn check_edition(&self, is_edition_2: bool) -> Outcome {
        match self.prune && !is_edition_2 {
            true => Err(Failure::usage(
                "--prune needs the record of the written files; set edition = 2 in the pipeline, or omit --prune",
            )),
            false => Ok(()),
        }
    }

    fn directory<'a>(
        &'a self,
        path: &'a Path,
        pipeline: &'a Name,
        inputs: Option<&'a [PathBuf]>,
    ) -> Directory<'a> {
        let root = self.root.get().and_then(Option::as_deref);
        Directory {
            path,
            pipeline,
            prunes: self.prune,
            root,
            inputs,
        }
    }

    /// Copies the results of edition 1.
    async fn copy(&self, dir: &Path, run: &RunResults, output: Output) -> Outcome<Vec<Value>> {
        let planned = self.plan(&run.items, &run.files)?;
        refuse_collisions(dir, &planned)?;
        let paths = BTreeSet::from_iter(planned.iter().map(|it| it.path.as_path()));
        copy_warnings::of_other_runs(dir, &paths, self.keep_paths);
        let files = planned.iter().map(|it| (it.path.clone(), it.content));
        write_missing(dir, files.collect(), run.store.as_ref()).await?;
        let results = count(run.items.len() as u64, "result");
        output.note(format!("{results} in {}", dir.display()));
        let document = |it: &Planned<'_>| json!({"path": dir.join(&it.path).to_string_lossy(), "index": it.index});
        Ok(planned.iter().map(document).collect())
    }

    /// Names the payload and the `files` of each item.
    fn plan<'a>(&self, items: &'a [ItemView], files: &'a [Vec<Blob>]) -> Outcome<Vec<Planned<'a>>> {
        let common = common_dir(items.iter().filter_map(|it| it.item.label(Item::INPUT)));
        let mut planned = Vec::new();
        for (index, (ItemView { item, .. }, files)) in (0..).zip(items.iter().zip(files)) {
            let name = payload_name(item);
            let (dir, (name, payload), prefix) = match self.keep_paths {
                true => (dir_of(item, &common)?, payload_of(item, files, name), None),
                false => (Path::new(""), (name.into(), &item.payload[..]), Some(index)),
            };
            let named = download::named((&name, payload), files, prefix);
            planned.extend(named.map(|(name, content)| Planned {
                path: dir.join(name),
                index,
                item,
                content,
            }));
        }
        Ok(planned)
    }
}

async fn read_results(to: &Connection, run: &Run) -> Outcome<RunResults> {
    // The view comes first, so that a run that ends meanwhile does not count as complete.
    let view = run.view().await?;
    let spec = to
        .queue
        .pipeline(view.pipeline.as_str(), Some(view.version))
        .await?
        .spec;
    let items: Vec<ItemView> = run.results().try_collect().await?;
    let has_files = items.iter().any(|it| !it.item.inputs.is_empty());
    let (store, mut files) = (to.blobs_to_fetch(has_files).await?, Vec::new());
    for ItemView { item, .. } in &items {
        files.push(download::expand(&item.inputs, download::require_store(store.as_ref())).await?);
    }
    Ok(RunResults {
        view,
        spec,
        items,
        files,
        store,
    })
}

/// Writes files below `dir`, or nothing if one of them exists with another content. A command that is repeated finds the files that
/// it has written before.
pub(crate) async fn write_missing(
    dir: &Path,
    mut files: Vec<(PathBuf, Content<'_>)>,
    store: Option<&Blobs>,
) -> Outcome {
    files.retain(|(path, content)| !has_content(&dir.join(path), content));
    files
        .iter()
        .try_for_each(|(path, _)| check_free(dir, path))?;
    Ok(download::write(dir, &files, store).await?)
}

/// Returns the directory of the input of an item, relative to the common directory of the run's inputs. If the item does not name
/// that one, it is `common`. Any client and worker can set the labels, so the result is checked.
fn dir_of<'a>(item: &'a Item, common: &Path) -> Outcome<&'a Path> {
    let Some(input) = item.label(Item::INPUT) else {
        return Ok(Path::new(""));
    };
    let dir = Path::new(input).parent().unwrap_or(Path::new(""));
    let root = item.label(Item::INPUT_ROOT).map_or(common, Path::new);
    let is_inside = |dir: &&Path| {
        dir.components()
            .all(|it| matches!(it, Component::Normal(_)))
    };
    dir.strip_prefix(root).ok().filter(is_inside).ok_or_else(|| {
        Failure::refused(format!(
            "the input {input} is not below the common directory of the inputs; omit --keep-paths"
        ))
    })
}

/// Fails if two files have the same path, or if one has the path of a directory of another.
fn refuse_collisions(dir: &Path, planned: &[Planned<'_>]) -> Outcome {
    let by_path = BTreeMap::from_iter(planned.iter().map(|file| (file.path.as_path(), file)));
    let name = |file: &Planned<'_>| match file.item.label(Item::INPUT) {
        Some(input) => format!("result {} (from {input})", file.index),
        None => format!("result {}", file.index),
    };
    for file in planned {
        let mut found = file.path.ancestors().filter_map(|path| by_path.get(path));
        if let Some(other) = found.find(|other| !std::ptr::eq(**other, file)) {
            return Err(Failure::refused(format!(
                "{} and {} both need {}; give the files of the last stage different names, or omit --keep-paths",
                name(file),
                name(other),
                dir.join(&other.path).display()
            )));
        }
    }
    Ok(())
}

/// Fails if a path below `dir` exists, or leads through a file or a link, which could point out of `dir`.
fn check_free(dir: &Path, path: &Path) -> Outcome {
    for part in path.ancestors().filter(|it| !it.as_os_str().is_empty()) {
        let found = dir.join(part).symlink_metadata();
        if found.is_ok_and(|found| part == path || !found.is_dir()) {
            return Err(download::exists(&dir.join(part)).into());
        }
    }
    Ok(())
}

/// Whether a regular file with this content exists.
fn has_content(path: &Path, content: &Content<'_>) -> bool {
    let Some(found) = path
        .symlink_metadata()
        .ok()
        .filter(std::fs::Metadata::is_file)
    else {
        return false;
    };
    match content {
        Content::Result(bytes) => {
            found.len() == bytes.len() as u64 && std::fs::read(path).is_ok_and(|it| it == *bytes)
        }
        Content::File(blob) => {
            found.len() == blob.size && sha256(path).is_ok_and(|it| it == *blob.sha256)
        }
    }
}
