//! Reads the *items* of `quorate submit`, each of which is the input for one job. They come from arguments, from files that
//! match a pattern, or from the lines of stdin.

use super::is_json;
use quorate_work_queue::machine::Blob;
use serde::de::IgnoredAny;
use std::io::{self, BufRead, Read};
use std::path::{Path, PathBuf};

/// Maximum size of a line. An item may be longer than a payload, because a template can select parts of it.
const LINE_BYTES_MAX: u64 = 1024 * 1024;

/// The input for one job.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Item {
    /// Number of the item, from 0.
    pub(crate) index: u32,
    /// The argument, the line or the path.
    pub(crate) text: String,
    /// Whether the text is JSON.
    pub(crate) is_json: bool,
    /// The file, if the item is one.
    pub(crate) file: Option<File>,
}

/// A file for a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct File {
    /// The absolute path.
    pub(crate) path: PathBuf,
    /// Size in bytes.
    pub(crate) size: u64,
    /// The file in the blob store, after the upload.
    pub(crate) blob: Option<Blob>,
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

    pub(crate) fn of_file(index: u32, file: File) -> Self {
        Self {
            index,
            text: file.path.to_string_lossy().into_owned(),
            is_json: false,
            file: Some(file),
        }
    }

    /// Returns the path of the file, or the beginning of the text.
    pub(crate) fn source(&self) -> String {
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
    pub(crate) fn origin(&self) -> String {
        match &self.file {
            Some(_) => self.source(),
            None => format!("item {} ({})", self.index, self.source()),
        }
    }
}

/// The items of a source.
pub(crate) type ItemIter = Box<dyn Iterator<Item = Result<Item, String>> + Send>;

/// A source of items.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// Arguments, which are JSON or any text.
    Arguments(Vec<String>),
    /// Files that match one of these patterns, sorted by path.
    Files(Vec<String>),
    /// Lines of stdin.
    Lines,
    /// Lines of stdin that are JSON documents.
    JsonLines,
}

impl Source {
    /// Returns an iterator over the items, because stdin may be long and slow.
    pub(crate) fn items(self) -> Result<ItemIter, String> {
        let argument =
            |(index, text): (u32, String)| Ok(Item::of_text(index, is_json(&text), text));
        let file = |(index, file): (u32, File)| match file.path.to_str() {
            Some(_) => Ok(Item::of_file(index, file)),
            None => Err(format!(
                "{}: the path is not UTF-8; rename it",
                file.path.display()
            )),
        };
        Ok(match self {
            Self::Arguments(arguments) => Box::new((0..).zip(arguments).map(argument)),
            Self::Files(patterns) => Box::new((0..).zip(files(&patterns)?).map(file)),
            Self::Lines => Box::new(lines(io::BufReader::new(io::stdin()), false)),
            Self::JsonLines => Box::new(lines(io::BufReader::new(io::stdin()), true)),
        })
    }
}

/// Returns the files that match, sorted by path and without duplicates. A pattern without a match is an error, because
/// it usually contains a typing mistake.
fn files(patterns: &[String]) -> Result<Vec<File>, String> {
    let mut files = Vec::new();
    // If the shell has expanded an unquoted pattern, the arguments can include directories. They are skipped, as they are when
    // a quoted pattern matches them.
    let is_skipped = |name: &String| std::fs::metadata(name).is_ok_and(|found| !found.is_file());
    let has_others = !patterns.iter().all(is_skipped);
    for pattern in patterns
        .iter()
        .filter(|name| !(has_others && is_skipped(name)))
    {
        // The name of an existing file is escaped. It may come from a pattern that the shell has expanded, and contain special
        // characters.
        let pattern = &match Path::new(pattern).is_file() {
            true => glob::Pattern::escape(pattern),
            false => pattern.clone(),
        };
        check_names(Path::new(pattern))?;
        let before = files.len();
        let mut has_dir = false;
        let paths = glob::glob(pattern).map_err(|error| format!("--glob {pattern:?}: {error}"))?;
        for path in paths {
            let path = path.map_err(|error| format!("--glob {pattern:?}: {error}"))?;
            let metadata =
                std::fs::metadata(&path).map_err(|error| format!("{}: {error}", path.display()))?;
            has_dir |= metadata.is_dir();
            if metadata.is_file() {
                let path = std::path::absolute(&path)
                    .map_err(|error| format!("{}: {error}", path.display()))?;
                files.push(File {
                    path,
                    size: metadata.len(),
                    blob: None,
                });
            }
        }
        if files.len() == before {
            let hint = match has_dir {
                true => " but a directory; add /* for its files, or /**/* for all files below it",
                false if pattern.contains('{') => "; write each alternative of {…} as a pattern",
                false => "",
            };
            return Err(format!("--glob {pattern:?} matches no file{hint}"));
        }
    }
    files.sort_by(|a: &File, b| a.path.cmp(&b.path));
    files.dedup();
    Ok(files)
}

/// Rejects files with a name that is not UTF-8. `glob` ignores them, so the command would leave them out without an
/// error.
fn check_names(pattern: &Path) -> Result<(), String> {
    let (Some(parent), Some(name)) = (pattern.parent(), pattern.to_str()) else {
        return Ok(());
    };
    check_names(parent)?;
    let name = name.rsplit('/').next().unwrap_or_default();
    let Ok(name) = glob::Pattern::new(name) else {
        return Ok(());
    };
    let parent = match parent.to_str() {
        Some("") | None => ".",
        Some(parent) => parent,
    };
    for dir in glob::glob(parent).into_iter().flatten().flatten() {
        for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
            let found = entry.file_name();
            if found.to_str().is_none() && name.matches(&found.to_string_lossy()) {
                let path = entry.path();
                return Err(format!(
                    "{}: the name is not UTF-8; rename it",
                    path.display()
                ));
            }
        }
    }
    Ok(())
}

/// Returns the lines of a reader that are not empty.
fn lines(
    mut reader: impl BufRead + Send,
    json: bool,
) -> impl Iterator<Item = Result<Item, String>> + Send {
    let mut number = 0u64;
    let mut index = 0u32;
    std::iter::from_fn(move || {
        loop {
            number += 1;
            let text = match line(&mut reader) {
                Ok(None) => return None,
                Ok(Some(text)) if text.trim().is_empty() => continue,
                Ok(Some(text)) => text,
                Err(error) => return Some(Err(format!("line {number} of stdin: {error}"))),
            };
            if json && let Err(error) = serde_json::from_str::<IgnoredAny>(&text) {
                return Some(Err(format!("line {number} of stdin is not JSON: {error}")));
            }
            let item = Item::of_text(index, json, text);
            index += 1;
            return Some(Ok(item));
        }
    })
}

fn line(reader: &mut impl BufRead) -> io::Result<Option<String>> {
    let mut text = String::new();
    let read = reader.take(LINE_BYTES_MAX + 1).read_line(&mut text)?;
    if read as u64 > LINE_BYTES_MAX {
        return Err(io::Error::other(format!(
            "the line is longer than {LINE_BYTES_MAX} bytes"
        )));
    }
    // Some programs begin a file with a byte order mark. Concatenated files can contain several.
    let line = text.trim_end_matches(['\n', '\r']);
    let line = line.strip_prefix('\u{feff}').unwrap_or(line);
    Ok((read > 0).then(|| line.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::ffi::OsStringExt as _;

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
            ("d*", "add /*"),
            ("d.mp4", "add /*"),
            ("*.{mp4,txt}", "each alternative"),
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
