//! The input of a run, in which a file counts with its content.

use crate::error::{Error, Result};
use crate::event::Events;
use crate::hashes::{HashCache, changed, key, short_hash};
use crate::input_time;
use crate::inputs::Item as Input;
use crate::inputs::paths::{Here, common_dir, item_of};
use crate::inputs::{Inputs, Items};
use quorate_work_queue::pipelines::{Item, PipelineSpec};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

#[derive(Clone)]
pub(crate) struct Content {
    /// They have no files before [`Content::hash`].
    pub(crate) items: Vec<Item>,
    /// The absolute path of each file, and its size when it was selected, by the index of its item.
    pub(crate) files: BTreeMap<usize, (PathBuf, u64)>,
    /// The absolute directory to which the paths of results are relative.
    pub(crate) root: Option<PathBuf>,
    /// The absolute paths of the files that `--exclude` leaves out.
    pub(crate) excluded: Vec<PathBuf>,
}

impl Content {
    /// Makes the items without reading a file. Each input comes with the root of its argument. The files in the directories
    /// `state` and `to` are no inputs.
    pub(crate) fn new(
        inputs: Inputs,
        items: &Items,
        spec: &PipelineSpec,
        state: &Path,
        to: Option<&Path>,
    ) -> Result<Self> {
        let Inputs {
            all: mut inputs,
            excluded,
        } = inputs;
        let here = Here::new()?;
        for file in inputs
            .iter_mut()
            .filter_map(|(input, _)| input.file.as_mut())
        {
            file.path = here.resolve(&file.path);
        }
        exclude(&mut inputs, &here.resolve(state), "name the original files")?;
        if let Some(to) = to {
            let remedy = "pass a directory to --to that does not contain the inputs";
            exclude(&mut inputs, &here.resolve(to), remedy)?;
        }
        let mut inside = Vec::new();
        let mut is_relative = true;
        for (input, root) in &inputs {
            if let Some(file) = &input.file {
                // The file itself counts too, because `..` after a wildcard can leave the root.
                inside.extend([here.resolve(root).join("*"), file.path.clone()]);
                is_relative &= here.spell(&file.path, root.is_relative()).is_relative();
            }
        }
        let root = common_dir(&inside);
        let shown_root = here.spell(&root, is_relative);
        let left_out = inputs.extract_if(.., |(input, _)| excluded.contains(&input.index));
        let left_out = left_out
            .filter_map(|(input, _)| Some(input.file?.path))
            .collect();
        if inputs.is_empty() && !excluded.is_empty() {
            return Err(Error::usage(
                "--exclude leaves out all inputs; use a narrower pattern, or name more inputs",
            ));
        }
        let mut content = Self {
            items: Vec::new(),
            files: BTreeMap::new(),
            root: (!inside.is_empty()).then_some(root),
            excluded: left_out,
        };
        for (index, (mut input, root)) in (0_u32..).zip(inputs) {
            input.index = index;
            let Some(file) = input.file.take() else {
                content.items.push(items.make(&input)?);
                continue;
            };
            let shown = here.spell(&file.path, root.is_relative());
            content
                .files
                .insert(index as usize, (file.path.clone(), file.size));
            let input = Input::of_file(index, file);
            content
                .items
                .push(item_of(items, spec, input, (&shown, &shown_root))?);
        }
        if spec.keeps_times() {
            content.add_times()?;
        }
        Ok(content)
    }

    /// Labels each item with the modification time of its file.
    fn add_times(&mut self) -> Result<()> {
        for (index, (path, _)) in &self.files {
            let modified = path.metadata().and_then(|metadata| metadata.modified());
            let modified = modified.map_err(|_| changed(path))?;
            input_time::add(&mut self.items[*index], modified)?;
        }
        Ok(())
    }

    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        self.files.values().map(|(path, _)| path.clone()).collect()
    }

    /// Gives each item its file, which has its name in place of a URI.
    pub(crate) async fn hash(&mut self, hashes: &HashCache, events: &Events) -> Result<()> {
        let blobs = hashes.hash(&self.paths(), events).await?;
        for ((index, (path, size)), blob) in self.files.iter().zip(blobs) {
            if blob.size != *size {
                return Err(changed(path));
            }
            self.items[*index].inputs = vec![blob];
        }
        Ok(())
    }

    /// Returns a hash of the hashed items and of the parameters of a run.
    pub(crate) fn fingerprint(&self, params: &BTreeMap<String, String>) -> u64 {
        let mut hash = Sha256::new();
        for item in &self.items {
            let kind = if item.payload_is_json { "json" } else { "text" };
            let file = item.inputs.first().map_or("", |file| &*file.sha256);
            let mut parts = vec![&item.payload[..], file.as_bytes()];
            for (name, value) in &item.labels {
                parts.extend([name.as_bytes(), value.as_bytes()]);
            }
            hash.update(key(kind, &parts));
        }
        for (name, value) in params {
            hash.update(key("param", &[name.as_bytes(), value.as_bytes()]));
        }
        short_hash(hash)
    }
}

/// Removes the files below a directory, and the links to them. Fails if that leaves no file.
fn exclude(inputs: &mut Vec<(Input, PathBuf)>, dir: &Path, remedy: &str) -> Result<()> {
    let Ok(real) = dir.canonicalize() else {
        return Ok(());
    };
    let leads_inside = |path: &Path| {
        path.canonicalize()
            .is_ok_and(|target| target.starts_with(&real))
    };
    let mut parents = HashMap::new();
    let before = inputs.len();
    inputs.retain(|(input, _)| {
        let Some(path) = input.file.as_ref().map(|file| file.path.as_path()) else {
            return true;
        };
        let parent = path.parent().unwrap_or(path);
        let known = parents.entry(parent.to_owned());
        let is_inside = *known.or_insert_with(|| parent.starts_with(dir) || leads_inside(parent));
        !(is_inside || (path.is_symlink() && leads_inside(path)))
    });
    if inputs.len() < before && inputs.iter().all(|(input, _)| input.file.is_none()) {
        return Err(Error::usage(format!(
            "the files below {} are never inputs, and there are no others; {remedy}",
            dir.display()
        )));
    }
    Ok(())
}
