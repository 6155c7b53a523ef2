//! The paths by which items name their input files.
//!
//! The path of a file is a part of its key in the cache. So it depends neither on the other inputs, nor on the place of the project.

use crate::error::{Error, Result};
use crate::hashes::key;
use crate::input_time;
use crate::inputs::Item as Input;
use crate::inputs::Items;
use crate::inputs::source::File;
use quorate_work_queue::limits;
use quorate_work_queue::pipelines::{Item, PipelineSpec};
use std::path::{Path, PathBuf};

/// The current directory.
pub(crate) struct Here(PathBuf);

impl Here {
    pub(crate) fn new() -> Result<Self> {
        let current = std::env::current_dir().map(Self);
        current.map_err(|error| Error::config(format!("the current directory: {error}")))
    }

    /// Returns an absolute path without `.` and `..`. Only the links before a `..` are followed.
    pub(crate) fn resolve(&self, path: &Path) -> PathBuf {
        let path = self.0.join(path);
        let resolved = || {
            let up = path.ancestors().find(|it| it.ends_with(".."))?;
            Some(up.canonicalize().ok()?.join(path.strip_prefix(up).ok()?))
        };
        PathBuf::from_iter(resolved().as_ref().unwrap_or(&path))
    }

    /// Makes a resolved path relative if it is below the current directory, or if the user has named it by a relative path.
    pub(crate) fn spell(&self, path: &Path, is_relative: bool) -> PathBuf {
        let levels = if is_relative { usize::MAX } else { 1 };
        let mut spelled = PathBuf::new();
        for dir in self.0.ancestors().take(levels) {
            if let Ok(rest) = path.strip_prefix(dir) {
                spelled.extend(rest);
                return spelled;
            }
            spelled.push("..");
        }
        path.to_owned()
    }
}

/// Returns the item of a file or a directory with an absolute path. The labels of its origin have `shown` for that path, `root`, and
/// its time.
pub(crate) fn item_of(
    items: &Items,
    spec: &PipelineSpec,
    mut input: Input,
    (shown, root): (&Path, &Path),
) -> Result<Item> {
    let mut label = shown.to_string_lossy().into_owned();
    let is_directory = input
        .file
        .as_ref()
        .is_some_and(|file| file.members.is_some());
    let time = input.file.as_ref().and_then(|file| time_label(file, spec));
    // Without an edition there is no cache, and the workers may open the path in the payload.
    if let Some(file) = input.file.as_mut().filter(|_| spec.is_edition_2()) {
        shown.clone_into(&mut file.path);
        input.text.clone_from(&label);
    }
    let mut item = items.make(&input)?;
    if is_directory {
        label.push('/');
    }
    let root = root.to_string_lossy();
    for (key, value) in [(Item::INPUT, &*label), (Item::INPUT_ROOT, &*root)] {
        if item.label(key).is_some() {
            return Err(Error::usage(format!(
                "--label {key}: the runner sets this label itself; use another name"
            )));
        }
        item.labels.push((key.into(), value.into()));
    }
    let (count_max, bytes_max) = (limits::LABELS_MAX, limits::TEXT_BYTES_MAX);
    if item.labels.len() > count_max {
        return Err(Error::usage(format!(
            "--label: an item has at most {count_max} labels, of which two name its file; pass fewer"
        )));
    }
    if let Some((key, _)) = item
        .labels
        .iter()
        .find(|(_, value)| value.len() > bytes_max)
    {
        return Err(Error::usage(format!(
            "{label}: its label {key} would have more than {bytes_max} bytes; shorten the path or the label"
        )));
    }
    if let Some(time) = time {
        input_time::add(&mut item.labels, time).map_err(Error::usage)?;
    }
    Ok(item)
}

/// With `keep_times`, the label is in the key of a job. That of a directory must then change with the time of each of its files.
fn time_label(file: &File, spec: &PipelineSpec) -> Option<String> {
    let newest = input_time::to_text(file.modified?);
    let Some(members) = file.members.as_ref().filter(|_| spec.keeps_times()) else {
        return Some(newest);
    };
    let times = members
        .iter()
        .map(|member| input_time::to_text(member.modified) + " ");
    let hash = key("times", &[times.collect::<String>().as_bytes()]);
    Some(format!("{newest} {hash}"))
}

/// Returns the deepest directory that contains all these files.
pub(crate) fn common_dir(files: impl IntoIterator<Item: AsRef<Path>>) -> PathBuf {
    let dirs = files.into_iter().map(|file| {
        let dir = file.as_ref().parent();
        dir.map(Path::to_owned).unwrap_or_default()
    });
    let common = dirs.reduce(|mut common, dir| {
        while !dir.starts_with(&common) {
            if !common.pop() {
                return PathBuf::new();
            }
        }
        common
    });
    common.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_common_directory_consists_of_whole_names() {
        for (files, dir) in [
            (&["in/2025/a", "in/2026/a"][..], "in"),
            (&["in/a"], "in"),
            (&["a", "in/b"], ""),
            (&["/x/a", "/y/a"], "/"),
            (&["/x/a", "y/a"], ""),
        ] {
            assert_eq!(common_dir(files), Path::new(dir), "{files:?}");
        }
    }

    #[test]
    fn a_path_is_absolute_only_if_it_is_elsewhere_and_was_named_so() {
        let here = Here("/work/films".into());
        for (path, is_relative, expected) in [
            ("/work/films/in/a", false, "in/a"),
            ("./in//a", true, "in/a"),
            ("", true, ""),
            ("/work/x/a", true, "../x/a"),
            ("/work", true, ".."),
            ("/work/films2/a", false, "/work/films2/a"),
        ] {
            let spelled = here.spell(&here.resolve(Path::new(path)), is_relative);
            assert_eq!(spelled.to_str(), Some(expected));
        }
    }
}
