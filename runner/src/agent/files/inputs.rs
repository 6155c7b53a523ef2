//! Fetches blobs into the directory of an attempt, and chooses their file names.

use super::local::scratch_file;
use super::{FileTime, InputTimes, io_failure};
use crate::agent::workdir::{INPUT, item_name, large_payload};
use crate::value::JsonFile;
use futures::TryStreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_work_queue::files::{BlobError, Blobs};
use quorate_work_queue::internal::{
    Dir, MemberName, TRANSFERS_MAX, blocking, expand, file_name, tree_path,
};
use quorate_work_queue::machine::{Blob, Failure, Lease};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;

/// Maximum length of a file name on Linux.
const NAME_BYTES_MAX: usize = 255;

/// Fetches the inputs and a large payload into the directory of an attempt. If there is exactly one input, returns its path there.
pub(crate) async fn fetch_inputs(
    blobs: Option<&Blobs>,
    lease: &Lease,
    times: InputTimes,
    dir: &Dir,
) -> Result<Option<String>, Failure> {
    if lease.inputs.is_empty() {
        return Ok(None);
    }
    let blobs = blobs.ok_or(BlobError::NoStore)?;
    if let Some(payload) = large_payload(lease) {
        fetch(blobs, payload, dir, item_name(lease)).await?;
    }
    let files = input_files(Some(blobs), lease).await?;
    let time = times.for_item(&lease.labels)?;
    let mut paths = fetch_all(blobs, &files, None, time, dir).await?;
    // The files of a directory that is one input of a run.
    if files
        .iter()
        .any(|file| MemberName::parse(&file.uri).is_some())
    {
        return Ok(Some(INPUT.to_owned()));
    }
    Ok(paths.pop().filter(|_| paths.is_empty()))
}

/// Returns the files that a job finds in its input directory.
pub(super) async fn input_files(
    blobs: Option<&Blobs>,
    lease: &Lease,
) -> Result<Vec<Blob>, BlobError> {
    let payload = large_payload(lease);
    let files = lease.inputs.iter().filter(|file| Some(*file) != payload);
    expand(blobs, files.cloned().collect()).await
}

/// Fetches a large value into a file that has no name in the directory of an attempt.
pub(crate) async fn fetch_json(blobs: &Blobs, blob: &Blob, dir: &Dir) -> Result<JsonFile, Failure> {
    let file = scratch_file(dir).map_err(io_failure(&blob.uri))?;
    let copy = file.try_clone().map_err(io_failure(&blob.uri))?;
    blobs.copy(blob, copy).await?;
    let checked = blocking(move || JsonFile::check(file)).await;
    checked.map_err(|error| match error.kind() {
        ErrorKind::InvalidData => Failure::dead(format!(
            "the result in {} is not JSON: {error}; correct its command, and repeat its job",
            blob.uri
        )),
        _ => io_failure(&blob.uri)(error),
    })
}

/// Fetches files into the input directory under their [`output_paths`], and returns their paths in the directory of the attempt.
pub(crate) async fn fetch_all(
    blobs: &Blobs,
    files: &[Blob],
    index: Option<u32>,
    time: FileTime,
    dir: &Dir,
) -> Result<Vec<String>, Failure> {
    let mut paths = output_paths(files, index);
    for path in &mut paths {
        *path = format!("{INPUT}/{path}");
    }
    let mut fetching = FuturesUnordered::new();
    for (file, path) in files.iter().zip(&paths) {
        if fetching.len() == TRANSFERS_MAX {
            fetching.try_next().await?;
        }
        fetching.push(fetch(blobs, file, dir, path));
    }
    fetching.try_collect::<()>().await?;
    time.set(files, &paths, dir).await?;
    Ok(paths)
}

/// Fetches a blob before the command starts. A partial file is never used, because the directory is removed after a failure.
pub(crate) async fn fetch(
    blobs: &Blobs,
    blob: &Blob,
    dir: &Dir,
    path: &str,
) -> Result<(), Failure> {
    let file = dir.create_file(path).map_err(io_failure(path))?;
    blobs.copy(blob, file).await?;
    Ok(())
}

/// Returns the file names of the outputs of a job, which are the last segments of their names in the blob store. If `index` is
/// given, each name is prefixed with this index of the job in its batch, as in the input directory of a join job.
pub fn output_names(outputs: &[Blob], index: Option<u32>) -> Vec<String> {
    let mut taken = BTreeSet::new();
    let names = outputs.iter().enumerate();
    let names = names.map(|(n, blob)| input_name(&blob.uri, n, &mut taken));
    names.map(|name| indexed(index, name)).collect()
}

/// Like [`output_names`], but a file from a subdirectory of an output gets its relative path. The prefixes apply to the
/// first component. No path is absolute or contains `..`.
pub fn output_paths(files: &[Blob], index: Option<u32>) -> Vec<String> {
    let (mut taken, mut seen) = (BTreeSet::new(), BTreeSet::new());
    let mut directories = BTreeMap::<(&str, &str), String>::new();
    let mut paths = Vec::with_capacity(files.len());
    for (n, file) in files.iter().enumerate() {
        if let Some((tree, path)) = tree_path(&file.uri)
            && let Some((first, rest)) = path.split_once('/')
            && seen.insert((tree, path))
        {
            // The directories of two trees are never merged.
            let name = directories
                .entry((tree, first))
                .or_insert_with(|| indexed(index, input_name(first, n, &mut taken)));
            paths.push(format!("{name}/{rest}"));
        } else {
            paths.push(indexed(index, input_name(&file.uri, n, &mut taken)));
        }
    }
    paths
}

fn indexed(index: Option<u32>, name: String) -> String {
    match index {
        Some(index) => prefixed(&format!("{index:06}"), &name),
        None => name,
    }
}

/// Returns the file name of an input, which is the last segment of its name in the blob store. If that name is already taken, it
/// is prefixed with `index`.
fn input_name(uri: &str, index: usize, taken: &mut BTreeSet<String>) -> String {
    // A file name cannot contain NUL. The blob store rejects such a reference later.
    let plain = file_name(uri).replace('\0', "");
    let mut prefix = index.to_string();
    let plain = match plain.as_str() {
        "" | "." | ".." => prefix.clone(),
        _ if plain.len() > NAME_BYTES_MAX => prefixed(&prefix, &plain),
        _ => plain,
    };
    let mut name = plain.clone();
    // The prefix grows in each iteration, so that the loop finds a free name.
    while !taken.insert(name.clone()) {
        name = prefixed(&prefix, &plain);
        prefix = format!("{index}-{prefix}");
    }
    name
}

/// Returns `PREFIX-NAME`. If that is too long for a file name, the beginning of `name` is cut off.
fn prefixed(prefix: &str, name: &str) -> String {
    let excess = (prefix.len() + 1 + name.len()).saturating_sub(NAME_BYTES_MAX);
    let end = (excess..).find_map(|start| name.get(start..));
    format!("{prefix}-{}", end.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inputs_are_named_by_their_last_segment_and_never_leave_their_directory() {
        let mut taken = BTreeSet::new();
        let mut name = |uri: &str, index| input_name(uri, index, &mut taken);
        assert_eq!(name("file:///b/film.mp4", 0), "film.mp4");
        assert_eq!(name("file:///c/film.mp4", 1), "1-film.mp4");
        assert_eq!(name("file:///c/", 2), "2");
        assert_eq!(name("file:///c/..", 3), "3");
        assert_eq!(name(".", 4), "4");
        assert_eq!(name("a\u{0}b", 5), "ab");
        assert_eq!(name("d/a\nb", 5), "a\nb");
        assert_eq!(name("file:///d/7-ab", 6), "7-ab");
        assert_eq!(name("file:///e/ab", 7), "7-7-ab");
        assert_eq!(name("file:///e/M%C3%BCller%201.jpg", 8), "Müller 1.jpg");
        assert_eq!(name("e/100%25.jpg", 9), "100%25.jpg");
        assert_eq!(name("file:///e/a%2Fb", 10), "b");
        let long = "ü".repeat(125) + ".mp4";
        assert_eq!(name(&long, 11), long, "254 bytes");
        let second = name(&long, 12);
        assert!(second.starts_with("12-ü") && second.ends_with("ü.mp4") && second.len() <= 255);
        assert!(name(&second, 12).starts_with("12-12-ü"));
    }
}
