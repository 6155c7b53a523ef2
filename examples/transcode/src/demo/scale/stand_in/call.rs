//! Identifies a call of a tool, so that the same call is recognized in another run with other directories.

use super::tape::CLIENT;
use crate::item::ENCODE;
use sha2::{Digest as _, Sha256};
use std::path::{Path, PathBuf};

/// The characters that end a path inside of an argument, such as a filter.
const PATH_ENDS: [char; 6] = ['|', ':', ',', ';', '\'', '['];
/// The start of the random names of temporary files.
const TEMPORARY: &str = ".tmp";

pub(super) struct Call {
    /// A hash of the tool, its arguments without their directories, and the work of its job.
    pub(super) key: String,
    /// The ID of the job, or [`CLIENT`].
    pub(super) owner: String,
    /// Each path that the arguments could name. Calls with the same key have corresponding paths.
    pub(super) places: Vec<PathBuf>,
}

impl Call {
    /// `root` contains all files of the run.
    pub(super) fn of_this_process(tool: &str, root: &Path) -> anyhow::Result<Self> {
        let arguments = std::env::args_os().skip(1);
        let mut words: Vec<String> = arguments
            .map(|word| word.to_string_lossy().into_owned())
            .collect();
        // This variable names a log file, in which any character may be escaped.
        words.extend(std::env::var("FFREPORT").map(|setting| setting.replace('\\', "")));
        let stage = std::env::var("WORK_STAGE").unwrap_or_default();
        let mut hash = Sha256::new();
        hash.update(format!("{tool}\0{stage}\0"));
        // The other stages have one job for each film.
        if stage == ENCODE {
            hash.update(std::fs::read(std::env::var("WORK_ITEM_FILE")?)?);
        }
        let current = std::env::current_dir()?;
        let mut places = Vec::new();
        for word in &words {
            let (general, paths) = generalize(word, &root.to_string_lossy());
            hash.update(format!("\0{general}"));
            if paths.is_empty() {
                places.push(current.join(word));
            }
            places.extend(paths);
        }
        Ok(Self {
            key: format!(
                "{:032x}",
                u128::from_be_bytes(hash.finalize()[..16].try_into()?)
            ),
            owner: std::env::var("WORK_JOB_ID").unwrap_or_else(|_| CLIENT.to_owned()),
            places,
        })
    }
}

/// Returns a word with only the names of the paths below `root`, and these paths.
fn generalize(word: &str, root: &str) -> (String, Vec<PathBuf>) {
    let mut parts = word.split(root);
    let mut general = parts.next().unwrap_or_default().to_owned();
    let mut paths = Vec::new();
    for part in parts {
        let (path, rest) = part.split_at(part.find(PATH_ENDS).unwrap_or(part.len()));
        let name = path.rsplit('/').next().unwrap_or_default();
        general.push('/');
        general.push_str(if name.starts_with(TEMPORARY) {
            TEMPORARY
        } else {
            name
        });
        general.push_str(rest);
        paths.push(format!("{root}{path}").into());
    }
    (general, paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_loses_its_directories_and_its_random_names() {
        for (word, general, paths) in [
            ("-map", "-map", &[][..]),
            ("/root/job-1/in/a.nut", "/a.nut", &["/root/job-1/in/a.nut"]),
            (
                "level=32:file=/root/.tmpAb3",
                "level=32:file=/.tmp",
                &["/root/.tmpAb3"],
            ),
            (
                "/root/x/a|[f=null]/root/y/b",
                "/a|[f=null]/b",
                &["/root/x/a", "/root/y/b"],
            ),
        ] {
            let paths = paths.iter().map(PathBuf::from).collect();
            assert_eq!(generalize(word, "/root"), (general.to_owned(), paths));
        }
    }
}
