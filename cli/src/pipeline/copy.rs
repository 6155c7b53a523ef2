//! Copies the results of a run to a directory. All names are checked before the first file is written.

use super::origin::common_dir;
use crate::connect;
use crate::download::{self, Content};
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use clap::Args;
use quorate_core::runtime::Settings;
use quorate_core::text::{count, hex};
use quorate_work_queue::agent::output_names;
use quorate_work_queue::{Blob, Item, ItemView};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::{Component, Path, PathBuf};

#[derive(Debug, Args)]
pub(crate) struct CopyOptions {
    /// Copy the payloads and files of the results to this directory, as INDEX-NAME
    #[arg(long, value_name = "DIR")]
    pub(super) to: Option<PathBuf>,
    /// Omit the index, and put each result into the directory of its input, below the common directory of all inputs
    #[arg(long, requires = "to")]
    keep_paths: bool,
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
    /// Copies the results if the options name a directory. Returns a document for each file.
    pub(super) async fn copy(
        &self,
        items: &[ItemView],
        settings: &Settings,
        output: Output,
    ) -> Outcome<Vec<Value>> {
        let Some(dir) = &self.to else {
            return Ok(Vec::new());
        };
        let store = connect::existing_blobs(settings)?;
        let store = || download::require_store(store.as_ref());
        let mut files = Vec::new();
        for ItemView { item, .. } in items {
            files.push(download::expand(&item.inputs, store()).await?);
        }
        let mut planned = self.plan(items, &files)?;
        refuse_collisions(dir, &planned)?;
        let document = |it: &Planned<'_>| json!({"path": dir.join(&it.path).to_string_lossy(), "index": it.index});
        let documents = Vec::from_iter(planned.iter().map(document));
        // A command that is repeated finds the files that it has written before.
        planned.retain(|file| !has_content(&dir.join(&file.path), &file.content));
        planned
            .iter()
            .try_for_each(|it| check_free(dir, &it.path))?;
        let mut dirs = Vec::from_iter(planned.iter().filter_map(|file| file.path.parent()));
        dirs.dedup();
        for dir in [dir.clone()]
            .into_iter()
            .chain(dirs.iter().map(|it| dir.join(it)))
        {
            download::create_dir(&dir)?;
        }
        let named = planned.into_iter();
        let named = named.map(|it| (it.path.to_string_lossy().into_owned(), it.content));
        download::write(dir, named.collect(), store).await?;
        let results = count(items.len() as u64, "result");
        output.note(format!("{results} in {}", dir.display()));
        Ok(documents)
    }

    /// Names the payload and the `files` of each item.
    fn plan<'a>(&self, items: &'a [ItemView], files: &'a [Vec<Blob>]) -> Outcome<Vec<Planned<'a>>> {
        let common = common_dir(items.iter().filter_map(|it| it.item.label(Item::INPUT)));
        let mut planned = Vec::new();
        for (index, (ItemView { item, .. }, files)) in (0..).zip(items.iter().zip(files)) {
            let name = match item.payload_is_json {
                true => "result.json",
                false => "result",
            };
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

/// Returns the name and the content of the file for a payload, for `--keep-paths`. Many payloads share a directory, so each is named
/// after the first file of its item, or else after its input.
fn payload_of<'a>(item: &'a Item, files: &[Blob], suffix: &str) -> (String, &'a [u8]) {
    let file = output_names(files.get(..1).unwrap_or_default(), None).pop();
    let payload = serde_json::from_slice::<Value>(&item.payload).ok();
    // This is the payload of a file in `items/`, which only repeats its name.
    if file.is_some() && payload == Some(json!({"name": file})) {
        return (String::new(), &[]);
    }
    let input = item.label(Item::INPUT).and_then(|it| it.rsplit('/').next());
    let name = file.as_deref().or(input);
    let name = name.map_or_else(|| suffix.to_owned(), |name| format!("{name}.{suffix}"));
    (name, &item.payload)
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
            return Err(download::exists(&dir.join(part)));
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

fn sha256(path: &Path) -> std::io::Result<String> {
    let (mut file, mut hash) = (std::fs::File::open(path)?, Sha256::new());
    let mut buffer = vec![0; 1 << 16];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex(&hash.finalize())),
            read => hash.update(&buffer[..read]),
        }
    }
}
