//! The input of a run, in which a file counts with its content.

use crate::error::{Error, Result};
use crate::event::Events;
use crate::hashes::{HashCache, changed, key, short_hash};
use crate::inputs::Item as Input;
use crate::inputs::paths::{Here, common_dir, item_of};
use crate::inputs::source::File;
use crate::inputs::{Inputs, Items, directory};
use quorate_work_queue::pipelines::{Item, PipelineSpec};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

#[derive(Clone)]
pub(crate) struct Content {
    /// They have no files before [`Content::hash`].
    pub(crate) items: Vec<Item>,
    /// Each file or directory as it was selected, by the index of its item.
    pub(crate) files: BTreeMap<usize, File>,
    /// The absolute directory to which the paths of results are relative.
    pub(crate) root: Option<PathBuf>,
    /// The absolute paths of the files and directories that `--exclude` leaves out.
    pub(crate) excluded: Vec<PathBuf>,
    /// A hash of the templates of the payloads and the labels.
    pub(crate) templates: String,
    /// Whether the times of the files can change a result.
    keeps_times: bool,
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
            other_roots,
            ..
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
        let files = inputs
            .iter()
            .filter_map(|(input, root)| Some((input.file.as_ref()?.path.clone(), root)));
        let others = other_roots
            .iter()
            .map(|root| (here.resolve(root).join("*"), root));
        for (path, root) in files.chain(others) {
            is_relative &= here.spell(&path, root.is_relative()).is_relative();
            // The file itself counts too, because `..` after a wildcard can leave the root.
            inside.extend([here.resolve(root).join("*"), path]);
        }
        let root = common_dir(&inside);
        let shown_root = here.spell(&root, is_relative);
        let mut content = Self {
            items: Vec::new(),
            files: BTreeMap::new(),
            root: (!inside.is_empty()).then_some(root),
            excluded: excluded.iter().map(|path| here.resolve(path)).collect(),
            templates: items.hash.clone(),
            keeps_times: spec.keeps_times(),
        };
        for (index, (mut input, root)) in (0_u32..).zip(inputs) {
            input.index = index;
            let Some(file) = input.file.take() else {
                content.items.push(items.make(&input)?);
                continue;
            };
            let mut shown = here.spell(&file.path, root.is_relative());
            // `.` and `..` are no names.
            if shown.file_name().is_none() {
                shown.extend(["..".as_ref(), file.path.file_name().unwrap_or_default()]);
            }
            content.files.insert(index as usize, file.clone());
            let input = Input::of_file(index, file);
            content
                .items
                .push(item_of(items, spec, input, (&shown, &shown_root))?);
        }
        Ok(content)
    }

    /// Gives each item its files. A single file has its name in place of a URI.
    pub(crate) async fn hash(&mut self, hashes: &HashCache, events: &Events) -> Result<()> {
        let contents = self.files.values().flat_map(File::contents);
        let (paths, sizes): (Vec<PathBuf>, Vec<u64>) = contents.unzip();
        let blobs = hashes.hash(&paths, events).await?;
        let mut pairs = blobs.iter().zip(sizes);
        if let Some(index) = pairs.position(|(blob, size)| blob.size != size) {
            return Err(changed(&paths[index]));
        }
        let mut blobs = blobs.into_iter();
        for (index, file) in &self.files {
            self.items[*index].inputs = match &file.members {
                Some(members) => directory::references(members, &mut blobs),
                None => blobs.next().into_iter().collect(),
            };
        }
        Ok(())
    }

    /// Returns a hash of the hashed items and of the parameters of a run.
    pub(crate) fn fingerprint(&self, params: &BTreeMap<String, String>) -> u64 {
        let mut hash = Sha256::new();
        for (index, item) in self.items.iter().enumerate() {
            let kind = if item.payload_is_json { "json" } else { "text" };
            let file = item.inputs.first().map_or("", |file| &*file.sha256);
            let mut parts = vec![&item.payload[..], file.as_bytes()];
            for (name, value) in &item.labels {
                if self.keeps_times || **name != *Item::INPUT_TIME {
                    parts.extend([name.as_bytes(), value.as_bytes()]);
                }
            }
            let members = self
                .files
                .get(&index)
                .and_then(|file| file.members.as_deref());
            for (member, file) in members.unwrap_or_default().iter().zip(&item.inputs) {
                parts.extend([member.path.as_bytes(), file.sha256.as_bytes()]);
            }
            hash.update(key(kind, &parts));
        }
        for (name, value) in params {
            hash.update(key("param", &[name.as_bytes(), value.as_bytes()]));
        }
        short_hash(hash)
    }
}

/// Removes a directory, the files below it, and the links to them. Fails if that leaves no file.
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
        let is_file = path.symlink_metadata().is_ok_and(|found| found.is_file());
        !(is_inside || (!is_file && leads_inside(path)))
    });
    if inputs.len() < before && inputs.iter().all(|(input, _)| input.file.is_none()) {
        return Err(Error::usage(format!(
            "the files below {} are never inputs, and there are no others; {remedy}",
            dir.display()
        )));
    }
    Ok(())
}
