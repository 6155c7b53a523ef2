//! Reads the *items* of `quorate submit`, each of which is the input for one job. They come from arguments, from files that
//! match a pattern, or from the lines of stdin.

use super::is_json;
use super::selection::select;
use crate::event::Events;
use crate::order;
use quorate_core::encoding::Lines;
use quorate_work_queue::machine::Blob;
use serde::de::IgnoredAny;
use std::io::{self, BufRead};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

/// Maximum size of a line. An item may be longer than a payload, because a template can select parts of it.
const LINE_BYTES_MAX: u64 = 1024 * 1024;

/// The input for one job.
#[derive(Clone, Debug, PartialEq)]
pub struct Item {
    /// Number of the item, from 0.
    pub index: u32,
    /// The argument, the line or the path.
    pub text: String,
    /// Whether the text is JSON.
    pub is_json: bool,
    /// The file or the directory, if the item is one.
    pub file: Option<File>,
}

/// A file or a directory for a job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct File {
    /// The absolute path by which the file was selected, with its links.
    pub path: PathBuf,
    /// Size in bytes. For a directory, that of all its files.
    pub size: u64,
    /// The modification time. For a directory, that of its newest file.
    pub modified: Option<SystemTime>,
    /// The files of a directory, sorted by their paths.
    pub members: Option<Arc<[Member]>>,
    /// The file in the blob store, after the upload. For a directory, the list of its files.
    pub blob: Option<Blob>,
}

/// A file within a directory that is one input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The path below the directory.
    pub path: String,
    /// Size in bytes.
    pub size: u64,
    pub modified: SystemTime,
}

impl File {
    pub(super) fn directory(path: PathBuf, members: Vec<Member>) -> Self {
        Self {
            path,
            size: members.iter().map(|member| member.size).sum(),
            modified: members.iter().map(|member| member.modified).max(),
            members: Some(members.into()),
            blob: None,
        }
    }

    /// Returns the path and the size of the file, or those of each file of the directory.
    pub(crate) fn contents(&self) -> Vec<(PathBuf, u64)> {
        let Some(members) = &self.members else {
            return vec![(self.path.clone(), self.size)];
        };
        let content = |member: &Member| (self.path.join(&member.path), member.size);
        members.iter().map(content).collect()
    }
}

impl Item {
    fn of_text(index: u32, is_json: bool, text: String) -> Self {
        Self {
            index,
            text,
            is_json,
            file: None,
        }
    }

    pub fn of_file(index: u32, file: File) -> Self {
        Self {
            index,
            text: file.path.to_string_lossy().into_owned(),
            is_json: false,
            file: Some(file),
        }
    }

    /// Returns the path of the file, or the beginning of the text.
    pub fn source(&self) -> String {
        const CHARS: usize = 40;
        if let Some(file) = &self.file {
            return file.path.display().to_string();
        }
        let mut short: String = self.text.chars().take(CHARS).collect();
        if short.len() < self.text.len() {
            short.push('…');
        }
        short
    }

    /// Returns the name of the item in error messages.
    pub fn origin(&self) -> String {
        match &self.file {
            Some(_) => self.source(),
            None => format!("item {} ({})", self.index, self.source()),
        }
    }
}

/// The items of a source.
pub type ItemIter = Box<dyn Iterator<Item = Result<Item, String>> + Send>;

/// A source of items.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// Arguments, which are JSON or any text.
    Arguments(Vec<String>),
    /// Files and directories, sorted by path.
    Files {
        /// Paths and patterns.
        patterns: Vec<String>,
        /// The patterns of `--exclude`.
        exclude: Vec<String>,
    },
    /// Lines of stdin.
    Lines,
    /// Lines of stdin that are JSON documents.
    JsonLines,
}

impl Source {
    /// Returns an iterator over the items, because stdin may be long and slow.
    pub fn items(self, events: &Events) -> Result<ItemIter, String> {
        let argument =
            |(index, text): (u32, String)| Ok(Item::of_text(index, is_json(&text), text));
        let file = |(index, file): (u32, File)| Ok(Item::of_file(index, file));
        Ok(match self {
            Self::Arguments(arguments) => Box::new((0..).zip(arguments).map(argument)),
            Self::Files { patterns, exclude } => {
                Box::new((0..).zip(files(&patterns, &exclude, events)?).map(file))
            }
            Self::Lines => Box::new(lines(io::BufReader::new(io::stdin()), false)),
            Self::JsonLines => Box::new(lines(io::BufReader::new(io::stdin()), true)),
        })
    }
}

/// Returns the files of all patterns, sorted by path.
fn files(patterns: &[String], exclude: &[String], events: &Events) -> Result<Vec<File>, String> {
    let patterns: Vec<&str> = patterns.iter().map(String::as_str).collect();
    let mut files = select(&patterns, exclude, &[], events)?.inputs.concat();
    if files.is_empty() {
        return Err("--exclude leaves out all inputs; use a narrower pattern".to_owned());
    }
    order::sort_by_path(&mut files, |file| &file.path);
    Ok(files)
}

/// Returns the lines of a reader that are not empty.
fn lines(
    reader: impl BufRead + Send + 'static,
    json: bool,
) -> impl Iterator<Item = Result<Item, String>> + Send {
    let numbered = (1_u64..).zip(Lines::new(reader, LINE_BYTES_MAX));
    let filled = numbered.filter(|(_, line)| !line.as_ref().is_ok_and(|it| it.trim().is_empty()));
    (0..).zip(filled).map(move |(index, (number, line))| {
        let text = line.map_err(|error| format!("line {number} of stdin: {error}"))?;
        if json && let Err(error) = serde_json::from_str::<IgnoredAny>(&text) {
            let advice = match text.trim_start().chars().next() {
                Some('[') if error.is_eof() => {
                    "; for the elements of an array, pipe it through `jq -c '.[]'`"
                }
                Some('{') if error.is_eof() => {
                    "; if a document has several lines, pipe it through `jq -c .`"
                }
                _ => "",
            };
            return Err(format!(
                "line {number} of stdin is not JSON: {error}{advice}"
            ));
        }
        Ok(Item::of_text(index, json, text))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::ffi::OsStringExt as _;

    fn files(patterns: &[String]) -> Result<Vec<File>, String> {
        super::files(patterns, &[], &Events::ignored())
    }

    fn read(text: &str, json: bool) -> Vec<Result<Item, String>> {
        lines(io::Cursor::new(text.to_owned()), json).collect()
    }

    #[test]
    fn empty_lines_are_skipped_and_errors_name_the_line() {
        let items: Vec<_> = read("a\n\n b\r\n", false)
            .into_iter()
            .map(Result::unwrap)
            .collect();
        let texts: Vec<_> = items
            .iter()
            .map(|item| (item.index, item.text.as_str()))
            .collect();
        assert_eq!(texts, [(0, "a"), (1, " b")]);

        let marked = read("\u{feff}{\"a\":1}\n\u{feff}2\n\u{feff}", true);
        let texts: Vec<_> = marked.into_iter().map(|item| item.unwrap().text).collect();
        assert_eq!(texts, ["{\"a\":1}", "2"]);

        let bad = read("{}\n\n{x\n", true);
        assert!(bad[0].is_ok());
        assert!(bad[1].as_ref().unwrap_err().contains("line 3"), "{bad:?}");
    }

    #[test]
    fn the_error_for_json_on_several_lines_shows_how_to_convert_it() {
        for (text, filter) in [("[\n1\n]", "'.[]'"), ("[1,\n2]", "'.[]'"), ("{\n}", ".`")] {
            let error = read(text, true).remove(0).unwrap_err();
            assert!(error.contains(&format!("jq -c {filter}")), "{error}");
        }
    }

    #[test]
    fn an_endless_line_is_rejected() {
        let endless = io::BufReader::new(io::repeat(b'x'));
        let first = lines(endless, false).next().unwrap();
        assert!(first.unwrap_err().contains("longer than"));
    }

    #[test]
    fn files_are_sorted_unique_and_absolute() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["b.mp4", "a.mp4", "c.txt"] {
            std::fs::write(dir.path().join(name), name).unwrap();
        }
        std::fs::create_dir(dir.path().join("d.mp4")).unwrap();
        let pattern = |p: &str| dir.path().join(p).to_str().unwrap().to_owned();
        let found = files(&[pattern("*.mp4"), pattern("a*")]).unwrap();
        let names: Vec<_> = found
            .iter()
            .map(|f| f.path.file_name().unwrap().to_str().unwrap())
            .collect();
        assert_eq!(names, ["a.mp4", "b.mp4"]);
        assert!(found.iter().all(|f| f.path.is_absolute() && f.size == 5));
        assert_eq!(files(&["a.mp4", "b.mp4", "d.mp4"].map(pattern)), Ok(found));
        for (wrong, hint) in [
            ("*.nope", "no file"),
            ("**/d*", "add /"),
            ("d.mp4", "has no files"),
            ("*.{mov,avi}", "no file"),
        ] {
            let error = files(&[pattern(wrong)]).unwrap_err();
            assert!(error.contains(hint), "{error}");
        }
        std::fs::write(dir.path().join("e[1].mp4"), "").unwrap();
        assert_eq!(files(&[pattern("e[1].mp4")]).unwrap().len(), 1);
    }

    #[test]
    fn a_matching_file_whose_name_is_not_utf_8_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("sub")).unwrap();
        std::fs::write(dir.path().join("sub/a.txt"), "").unwrap();
        let name = std::ffi::OsString::from_vec(b"\xff.txt".to_vec());
        std::fs::write(dir.path().join("sub").join(name), "").unwrap();
        let found = |p: &str| files(&[dir.path().join(p).to_str().unwrap().to_owned()]);
        for pattern in ["sub/*.txt", "*/*", "**/*.txt"] {
            let error = found(pattern).unwrap_err();
            assert!(error.contains("not UTF-8"), "{pattern}: {error}");
        }
        assert_eq!(found("sub/a.*").unwrap().len(), 1);
    }
}
