//! Finds the films among the files that the user names.

mod exclusion;
mod neighbors;

use super::file::{self, File, shown};
use super::local;
use super::output::RECORDS;
use super::refusal;
use futures::TryStreamExt as _;
use quorate_core::text::count;
use quorate_work_queue::files::{BlobEntry, BlobError, Blobs};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use walkdir::WalkDir;

/// The extensions of videos.
const VIDEOS: &str = "264 265 3g2 3gp 3gpp amv asf avi dav divx dv dvr-ms evo f4v flv gxf h264 h265 hevc ivf m1v m2p m2t m2ts m2v m4v \
                      mj2 mk3d mkv mod mov mp4 mpe mpeg mpg mts mxf nut ogm ogv qt rm rmvb tod trp ts vob vro webm wmv wtv y4m";
/// The length beyond which the text after the last dot of a name is no extension.
const EXTENSION_MAX: usize = 10;
/// Directories of operating systems and file servers, with previews or deleted files.
const SYSTEM: [&str; 9] = [
    "@eaDir",
    "@Recycle",
    "@Recently-Snapshot",
    "#recycle",
    "#snapshot",
    "$RECYCLE.BIN",
    "System Volume Information",
    "lost+found",
    "__MACOSX",
];
/// The number of extensions, and of directories, that a note names.
const NAMED_MAX: usize = 8;

/// A film, or something that may hide films and cannot be read.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) file: File,
    /// Its path below the argument that names it.
    pub(super) name: PathBuf,
    pub(super) problem: Option<String>,
}

/// A file that is no film.
#[derive(Debug)]
pub(super) struct Other {
    pub(super) file: File,
    /// How the notes name it, such as `*.srt`. It has none if no argument names it, or if it is copied as a sidecar.
    pub(super) kind: Option<String>,
    pub(super) is_excluded: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Found {
    /// In the order of their names.
    pub(super) sources: Vec<Source>,
    /// The directories and prefixes among the arguments.
    pub(super) roots: BTreeSet<PathBuf>,
    /// The arguments by their real paths, which differ if they contain links.
    arguments: BTreeMap<PathBuf, PathBuf>,
    /// The sources that `--exclude` leaves out, each with its pattern.
    pub(super) excluded: Vec<(Source, String)>,
    /// The real paths of those.
    excluded_paths: BTreeSet<PathBuf>,
    /// The files that are no films, by their paths as the user has named them.
    pub(super) others: BTreeMap<PathBuf, Other>,
    /// The films in the directories of those that are arguments themselves, if `--sidecars` needs them.
    pub(super) neighbors: BTreeSet<PathBuf>,
    /// The directories that were not entered.
    skipped: BTreeSet<PathBuf>,
}

/// Lists the inputs without the directory `output`. Fails if one is missing, or if they contain no film.
pub(crate) async fn scan(inputs: &[PathBuf], output: &Path) -> anyhow::Result<Found> {
    let mut found = Found::default();
    for input in inputs {
        let (root, name) = (file::resolve(input)?, input.file_name().unwrap_or_default());
        if root == output {
            // `transcode run * --output out/` names the output from the second run on.
            if inputs.len() > 1 && root.join(RECORDS).is_dir() {
                found.skipped.insert(root);
                continue;
            }
            return Err(refusal(format!(
                "{} is also the output, so the results would become sources; name another directory, such as --output {}",
                shown(input),
                shown(&input.join("out"))
            )));
        }
        found.arguments.insert(root.clone(), file::as_named(input)?);
        match (file::bucket_url(input), root.metadata()) {
            (Some(url), _) => found.add_bucket(url, output).await?,
            (_, Ok(it)) if it.is_dir() => found.add_directory(root, output),
            (_, Ok(_)) => found.add(File::Local(root), name.as_ref()),
            (_, Err(error)) => {
                return Err(refusal(format!("cannot use {}: {error}", shown(input))));
            }
        }
    }
    let key = |it: &Source| (it.name.clone(), it.file.location());
    found.sources.sort_by_cached_key(key);
    found.sources.dedup_by_key(|it| key(it));
    if found.sources.is_empty() {
        let notes = String::from_iter(found.notes().map(|it| format!("\n{it}")));
        return Err(refusal(format!(
            "the input contains no film, which is a file with the extension of a video, such as .mp4; check its path{notes}"
        )));
    }
    Ok(found)
}

impl Found {
    /// Returns the paths or URLs of the films, including the excluded ones.
    pub(crate) fn films(&self) -> impl Iterator<Item = PathBuf> {
        let excluded = self.excluded.iter().map(|(source, _)| source);
        let all = self.sources.iter().chain(excluded);
        all.map(|source| source.file.location())
    }

    /// Returns the number of files that are no films and are left alone, by their kind.
    pub(super) fn left_alone(&self) -> BTreeMap<&str, u64> {
        let mut counts = BTreeMap::new();
        let others = self.others.values();
        for kind in others.filter_map(|other| other.kind.as_deref()) {
            *counts.entry(kind).or_default() += 1;
        }
        counts
    }

    /// Returns the path of a source as the user has named it.
    pub(super) fn as_named(&self, source: &Source) -> PathBuf {
        self.path_as_named(&source.file)
    }

    fn path_as_named(&self, file: &File) -> PathBuf {
        let real = file.location();
        let named = real.ancestors().find_map(|root| {
            let below = real.strip_prefix(root).ok()?;
            Some(self.arguments.get(root)?.iter().chain(below).collect())
        });
        named
            .filter(|_| matches!(file, File::Local(_)))
            .unwrap_or(real)
    }

    /// If this scan would have found a source that is not there, returns the paths that it had below the arguments.
    pub(super) fn names_of_vanished<'a>(&self, source: &'a Path) -> Vec<&'a Path> {
        let names = self
            .roots
            .iter()
            .filter_map(|root| source.strip_prefix(root).ok());
        let names: Vec<&Path> = names.collect();
        // A directory that cannot be read is among the sources too.
        let is_listed = |name: &Path| {
            let first = self
                .sources
                .partition_point(|other| other.name.as_path() < name);
            let mut same = self.sources[first..]
                .iter()
                .take_while(|other| other.name == name);
            same.any(|other| source.starts_with(other.file.location()))
        };
        let is_found = names
            .iter()
            .flat_map(|name| name.ancestors())
            .any(is_listed);
        let is_passed_over =
            |path: &Path| self.skipped.contains(path) || self.excluded_paths.contains(path);
        if is_found || source.ancestors().any(is_passed_over) {
            return Vec::new();
        }
        names
    }

    /// Returns lines about everything that is left alone.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        let mut others = Vec::from_iter(self.left_alone());
        others.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let others = Vec::from_iter(others.iter().map(|(kind, count)| format!("{count} {kind}")));
        let skipped = Vec::from_iter(self.skipped.iter().map(|it| shown(it)));
        let excluded =
            (!self.excluded.is_empty()).then(|| count(self.excluded.len() as u64, "film"));
        let lists = [
            ("what --exclude matches", excluded.into_iter().collect()),
            ("other files than videos", others),
            ("outputs, and hidden or system directories", skipped),
        ];
        (lists.into_iter().filter(|(_, list)| !list.is_empty())).map(|(what, mut list)| {
            if list.len() > NAMED_MAX {
                let rest = list.drain(NAMED_MAX..).count();
                list.push(format!("and {rest} more"));
            }
            format!("Leaving alone {what}: {}", list.join(", "))
        })
    }

    fn add_directory(&mut self, root: PathBuf, output: &Path) {
        let name = |path: &Path| path.strip_prefix(&root).unwrap_or(path).to_owned();
        let mut entries = WalkDir::new(&root)
            .follow_links(true)
            .min_depth(1)
            .into_iter();
        while let Some(entry) = entries.next() {
            match entry {
                Ok(entry) if entry.file_type().is_dir() => {
                    let dir = entry.path();
                    let is_output = dir.join(RECORDS).is_dir()
                        || dir.canonicalize().is_ok_and(|it| it == output);
                    if self.skips(dir, is_output) {
                        entries.skip_current_dir();
                    }
                }
                Ok(entry) => self.add(File::Local(entry.path().into()), &name(entry.path())),
                Err(error) => {
                    // A link back to a parent has no such cause, and hides no film.
                    let Some(cause) = error.io_error() else {
                        continue;
                    };
                    let path = error.path().unwrap_or(&root);
                    let what = error.path().map_or("a linked directory in it", |_| "it");
                    let (file, name) = (File::Local(path.into()), name(path));
                    match path.is_symlink() && extension(path).is_some() {
                        true => self.add(file, &name),
                        false if path != root && self.skips(path, false) => {}
                        false => self.sources.push(Source {
                            file,
                            name,
                            problem: Some(format!(
                                "{what} may contain films, but cannot be read: {cause}"
                            )),
                        }),
                    }
                }
            }
        }
        self.roots.insert(root);
    }

    async fn add_bucket(&mut self, url: &str, output: &Path) -> anyhow::Result<()> {
        let (root, bucket) = (Path::new(url), Blobs::open_existing(url)?);
        let entries: Vec<BlobEntry> = match bucket.list("").try_collect().await {
            // One object needs no permission to list.
            Err(error @ BlobError::Rejected { .. }) => {
                return self.add_object(url).await.or(Err(error.into()));
            }
            entries => entries?,
        };
        if entries.is_empty() {
            return self.add_object(url).await;
        }
        let path = |entry: &BlobEntry| root.join(&entry.name);
        let records = entries.iter().filter_map(|it| {
            Some(
                path(it)
                    .parent()
                    .filter(|it| it.ends_with(RECORDS))?
                    .parent()?
                    .to_owned(),
            )
        });
        let outputs = BTreeSet::from_iter(records.chain([output.to_owned()]));
        for entry in entries {
            let (path, name) = (path(&entry), PathBuf::from(&entry.name));
            let dirs = Vec::from_iter(path.ancestors().skip(1).take_while(|it| *it != root));
            if !dirs
                .iter()
                .rev()
                .any(|dir| self.skips(dir, outputs.contains(*dir)))
            {
                self.add(File::Object(bucket.clone(), entry), &name);
            }
        }
        self.roots.insert(root.into());
        Ok(())
    }

    async fn add_object(&mut self, url: &str) -> anyhow::Result<()> {
        let missing = || {
            refusal(format!(
                "there is no object at or below {url}; a prefix must be a whole folder"
            ))
        };
        let parts = url
            .rsplit_once('/')
            .filter(|(folder, _)| !folder.ends_with('/'));
        let (folder, name) = parts.ok_or_else(missing)?;
        let bucket = Blobs::open_existing(folder)?;
        let entry = bucket.entry(name).await?.ok_or_else(missing)?;
        self.add(File::Object(bucket, entry), name.as_ref());
        Ok(())
    }

    /// Whether a directory below an argument is left alone.
    fn skips(&mut self, dir: &Path, is_output: bool) -> bool {
        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        // The title of a film can begin with an ellipsis.
        let is_hidden = name.starts_with('.') && !name.starts_with("..");
        let skips =
            is_output || is_hidden || SYSTEM.iter().any(|it| it.eq_ignore_ascii_case(&name));
        if skips && ![local::DIR, RECORDS].contains(&&*name) {
            self.skipped.insert(dir.to_owned());
        }
        skips
    }

    fn add(&mut self, file: File, name: &Path) {
        let Some(kind) = other_kind(&file, name) else {
            return self.sources.push(Source {
                file,
                name: name.to_owned(),
                problem: None,
            });
        };
        let path = self.path_as_named(&file);
        let other = Other {
            file,
            kind: Some(kind),
            is_excluded: false,
        };
        self.others.insert(path, other);
    }
}

/// Returns how the notes name a file, unless it is a film.
fn other_kind(file: &File, name: &Path) -> Option<String> {
    let file_name = name.file_name().unwrap_or_default();
    if file_name.as_encoded_bytes().starts_with(b"._") {
        return Some("._*".to_owned());
    }
    match extension(name) {
        Some(end) if !VIDEOS.split(' ').any(|video| video == end) => Some(format!("*.{end}")),
        None if !has_signature(file) => Some("without an extension".to_owned()),
        _ => None,
    }
}

/// Returns the extension in lower case. `Mr. Smith` and `Holiday.2019` have none.
pub(super) fn extension(name: &Path) -> Option<String> {
    let text = name.extension().and_then(OsStr::to_str)?.trim_end();
    let is_word =
        (1..=EXTENSION_MAX).contains(&text.len()) && text.bytes().all(|it| it.is_ascii_graphic());
    let is_number = text.len() > 3 && text.bytes().take(2).all(|it| it.is_ascii_digit());
    (is_word && !is_number).then(|| text.to_ascii_lowercase())
}

/// Whether a file on a disk begins like MP4, Matroska or AVI.
fn has_signature(file: &File) -> bool {
    let (File::Local(path), Ok(_)) = (file, file.size()) else {
        return false;
    };
    let mut head = [0; 12];
    let read = std::fs::File::open(path).and_then(|mut it| it.read_exact(&mut head));
    read.is_ok()
        && (head.starts_with(b"\x1a\x45\xdf\xa3")
            || &head[4..8] == b"ftyp"
            || &head[8..] == b"AVI ")
}
