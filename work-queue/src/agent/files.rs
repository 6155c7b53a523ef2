//! The files of an attempt: inputs, outputs, and the manifest of a join job.

use super::workdir::{AttemptDir, INPUT, MANIFEST, OUTPUT};
use crate::blobs::{BlobError, Blobs, disk_hint, url_path};
use crate::dir::{Dir, blocking};
use crate::machine::{
    Answer, BatchId, Blob, ChildView, Completion, Failure, JobId, Lease, Query, State, limits,
};
use crate::service::{QueueService, with_timeout};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use rustix::fs::FileType;
use serde::Serialize;
use serde_json::value::RawValue;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _, Write};
use std::path::Path;
use std::time::Duration;

/// Maximum number of output files, which is the limit of a settlement.
const OUTPUTS_MAX: usize = limits::INPUTS_MAX;
/// Maximum number of directories to search for files.
const DIRECTORIES_MAX: usize = 1_000;
/// Maximum length of the relative path of a file, which becomes a part of its reference.
const PATH_BYTES_MAX: usize = limits::TEXT_BYTES_MAX - 128;
/// Maximum length of a file name on Linux.
const NAME_BYTES_MAX: usize = 255;
/// The output file that becomes the result instead of a blob.
const RESULT: &str = "result.json";
/// Number of children in one page of the manifest.
const PAGE: u32 = 500;
/// The time limit for one page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

impl From<BlobError> for Failure {
    fn from(error: BlobError) -> Self {
        let setting = match error {
            BlobError::NoStore | BlobError::Missing { .. } | BlobError::Elsewhere { .. } => {
                " (QUORATE_BLOBS)"
            }
            _ => "",
        };
        Self {
            retry: error.is_transient(),
            // The job is not at fault if a bucket fails.
            uncounted: matches!(
                error,
                BlobError::Unavailable { .. } | BlobError::Rejected { .. }
            ),
            ..Self::new(format!("{error}{setting}"))
        }
    }
}

/// Returns the failure of an attempt whose local file cannot be read or written.
pub(crate) fn io_failure(name: &str) -> impl FnOnce(io::Error) -> Failure {
    move |error| {
        let hint = disk_hint(&error);
        Failure::new(format!("{name}: {error}{hint}"))
    }
}

/// Returns the prefix for the blobs of an attempt. Each attempt has its own, so that a worker with an expired lease
/// never overwrites the files of a later attempt.
pub(crate) fn prefix(folder: &str, lease: &Lease) -> String {
    format!("{folder}/jobs/{}/{}", lease.job, lease.id.token())
}

/// Returns `PREFIX-NAME`. If that is too long for a file name, the beginning of `name` is cut off.
fn prefixed(prefix: &str, name: &str) -> String {
    let excess = (prefix.len() + 1 + name.len()).saturating_sub(NAME_BYTES_MAX);
    let end = (excess..).find_map(|start| name.get(start..));
    format!("{prefix}-{}", end.unwrap_or_default())
}

/// Returns the file names of the outputs of a job, which are the last segments of their names in the blob store. If `index` is
/// given, each name is prefixed with this index of the job in its batch, as in the input directory of a join job.
pub fn output_names(outputs: &[Blob], index: Option<u32>) -> Vec<String> {
    let mut taken = BTreeSet::new();
    let names = outputs.iter().enumerate();
    let names = names.map(|(n, blob)| input_name(&blob.uri, n, &mut taken));
    names
        .map(|name| match index {
            Some(index) => prefixed(&format!("{index:06}"), &name),
            None => name,
        })
        .collect()
}

/// Returns the file name of an input, which is the last segment of its name in the blob store. If that name is already taken, it
/// is prefixed with `index`.
pub(crate) fn input_name(uri: &str, index: usize, taken: &mut BTreeSet<String>) -> String {
    let path = url_path(uri);
    let path = path.as_deref().unwrap_or(Path::new(uri)).to_string_lossy();
    let segment = path.rsplit('/').next().unwrap_or_default();
    // A file name cannot contain NUL. The blob store rejects such a reference later.
    let plain = segment.replace('\0', "");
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

/// Fetches the inputs into the directory of an attempt.
pub(crate) async fn fetch_inputs(
    blobs: Option<&Blobs>,
    inputs: &[Blob],
    dir: &Dir,
) -> Result<(), Failure> {
    let mut taken = BTreeSet::new();
    for (index, blob) in inputs.iter().enumerate() {
        let blobs = blobs.ok_or(BlobError::NoStore)?;
        let name = input_name(&blob.uri, index, &mut taken);
        fetch(blobs, blob, dir, &format!("{INPUT}/{name}")).await?;
    }
    Ok(())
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

/// A line of the manifest.
#[derive(Serialize)]
struct ManifestLine<'a> {
    index: u32,
    job_id: JobId,
    state: State,
    attempts: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    result_base64: Option<String>,
    outputs: Vec<ManifestBlob>,
}

#[derive(Serialize)]
pub(super) struct ManifestBlob {
    #[serde(flatten)]
    pub(super) blob: Blob,
    /// The file in `WORK_INPUT_DIR` that contains the blob.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) path: Option<String>,
}

/// Writes the manifest of a join job: one JSON line for each child, by index. If `blobs` is given, also fetches the
/// children's outputs as `INDEX-NAME`.
pub(crate) async fn write_manifest(
    service: &dyn QueueService,
    batch: BatchId,
    dir: &AttemptDir,
    blobs: Option<&Blobs>,
) -> Result<(), Failure> {
    let file = dir.dir.create_file(MANIFEST);
    let mut file = io::BufWriter::new(file.map_err(io_failure(MANIFEST))?);
    let caller = with_timeout(PAGE_TIMEOUT);
    let mut from = None;
    loop {
        let query = Query::BatchResults {
            batch,
            from,
            limit: PAGE,
        };
        let page = service.query(&caller, query).await;
        let (children, next) = page.and_then(Answer::results).map_err(|error| {
            Failure::new(format!("the manifest of {batch} cannot be read: {error}"))
        })?;
        for child in &children {
            let outputs = manifest_blobs(&child.outputs, child.index, dir, blobs).await?;
            write_line(&mut file, child, outputs).map_err(io_failure(MANIFEST))?;
        }
        if next.is_none() {
            return file.flush().map_err(io_failure(MANIFEST));
        }
        from = next;
    }
}

/// Describes the files of a line of a manifest. If `blobs` is given, also fetches them as `INDEX-NAME`.
pub(super) async fn manifest_blobs(
    files: &[Blob],
    index: u32,
    dir: &AttemptDir,
    blobs: Option<&Blobs>,
) -> Result<Vec<ManifestBlob>, Failure> {
    let mut outputs = Vec::with_capacity(files.len());
    let names = output_names(files, Some(index));
    for (blob, name) in files.iter().zip(names) {
        let mut path = None;
        if let Some(blobs) = blobs {
            let file = format!("{INPUT}/{name}");
            fetch(blobs, blob, &dir.dir, &file).await?;
            path = Some(dir.path().join(file).to_string_lossy().into_owned());
        }
        let blob = blob.clone();
        outputs.push(ManifestBlob { blob, path });
    }
    Ok(outputs)
}

fn write_line(
    out: &mut impl Write,
    child: &ChildView,
    outputs: Vec<ManifestBlob>,
) -> io::Result<()> {
    let json = child
        .result
        .as_deref()
        .filter(|_| child.result_is_json)
        .and_then(|result| serde_json::from_slice::<&RawValue>(result).ok())
        // The result must fit on one line. JSON with line breaks is written in base64.
        .filter(|result| !result.get().contains('\n'));
    let line = ManifestLine {
        index: child.index,
        job_id: child.job,
        state: child.state,
        attempts: child.attempts,
        result: json,
        result_base64: child
            .result
            .as_ref()
            .filter(|_| json.is_none())
            .map(|result| STANDARD.encode(result)),
        outputs,
    };
    serde_json::to_writer(&mut *out, &line)?;
    out.write_all(b"\n")
}

/// Stores the output files of an attempt in the order of their names. The result is the content of `result.json`.
pub(crate) async fn store_outputs(
    blobs: Option<&Blobs>,
    dir: &Dir,
    prefix: &str,
) -> Result<Completion, Failure> {
    store_folder(blobs, dir, OUTPUT, prefix).await
}

/// Stores a folder like [`store_outputs`].
pub(super) async fn store_folder(
    blobs: Option<&Blobs>,
    dir: &Dir,
    folder: &str,
    prefix: &str,
) -> Result<Completion, Failure> {
    let mut outcome = Completion::default();
    for LocalFile { name, size, .. } in list(dir, folder, OUTPUTS_MAX + 1).await? {
        let file = open(dir, folder, &name).await?;
        if name == RESULT && size <= limits::RESULT_BYTES_MAX as u64 {
            let result = read(file, size).await.map_err(io_failure(&name))?;
            // Some programs begin a file with a byte order mark.
            let result = result
                .strip_prefix("\u{feff}".as_bytes())
                .unwrap_or(&result);
            serde_json::from_slice::<serde::de::IgnoredAny>(result)
                .map_err(|error| Failure::new(format!("{RESULT} is not JSON: {error}")))?;
            outcome.result = minified(result);
            outcome.result_is_json = true;
            continue;
        }
        if outcome.outputs.len() == OUTPUTS_MAX {
            return Err(too_many(folder, OUTPUTS_MAX, "files"));
        }
        let blobs = blobs.ok_or(BlobError::NoStore)?;
        let blob = blobs.store_file(file, &format!("{prefix}/{name}")).await?;
        outcome.outputs.push(blob);
    }
    Ok(outcome)
}

/// Returns the standard output of a command as the result of its job, and whether that is JSON. Other text becomes a JSON
/// string if that is not too long.
pub(crate) fn result_of(stdout: &[u8]) -> Result<(Bytes, bool), Failure> {
    if stdout.len() > limits::RESULT_BYTES_MAX {
        return Err(Failure::dead(format!(
            "the standard output has more than {} bytes; write it to a file in WORK_OUTPUT_DIR",
            limits::RESULT_BYTES_MAX
        )));
    }
    if serde_json::from_slice::<serde::de::IgnoredAny>(stdout).is_ok() {
        return Ok((minified(stdout), true));
    }
    let text = std::str::from_utf8(stdout).map(str::trim_end);
    let json = text.map(|text| serde_json::json!(text).to_string());
    Ok(match json {
        _ if stdout.is_empty() => (Bytes::new(), false),
        Ok(json) if json.len() <= limits::RESULT_BYTES_MAX => (Bytes::from(json), true),
        _ => (Bytes::copy_from_slice(stdout), false),
    })
}

/// Opens a file that a command has written to a folder of its attempt.
pub(crate) async fn open(dir: &Dir, folder: &str, name: &str) -> Result<File, Failure> {
    let (dir, path) = (dir.clone(), format!("{folder}/{name}"));
    let opened = blocking(move || dir.open_file(&path)).await;
    opened.map_err(io_failure(name))
}

/// Reads the first `size` bytes of a file.
pub(crate) async fn read(file: File, size: u64) -> io::Result<Vec<u8>> {
    blocking(move || {
        let mut bytes = Vec::new();
        file.take(size).read_to_end(&mut bytes)?;
        Ok(bytes)
    })
    .await
}

/// Removes the white space between the tokens of a JSON text. The text then fits on one line of a manifest, and REST
/// can return it byte for byte.
pub(super) fn minified(json: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(json.len());
    let (mut in_string, mut escaped) = (false, false);
    for byte in json {
        if in_string {
            in_string = escaped || *byte != b'"';
            escaped = !escaped && *byte == b'\\';
        } else if byte.is_ascii_whitespace() {
            continue;
        } else {
            in_string = *byte == b'"';
        }
        out.push(*byte);
    }
    Bytes::from(out)
}

fn too_many(folder: &str, max: usize, items: &str) -> Failure {
    let (folder, below) = folder.split_at(folder.find('/').unwrap_or(folder.len()));
    let folder = folder.to_uppercase();
    Failure::dead(format!(
        "WORK_{folder}_DIR{below} has more than {max} {items}; pack them into one file, or enqueue smaller jobs"
    ))
}

/// A file that a command has written.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LocalFile {
    /// The path relative to the folder.
    pub(crate) name: String,
    pub(crate) size: u64,
    /// Seconds and nanoseconds of the last change.
    modified: (i64, u64),
}

/// Returns all files in a folder of an attempt, sorted by name. Fails if there are more than `max`.
pub(crate) async fn list(dir: &Dir, folder: &str, max: usize) -> Result<Vec<LocalFile>, Failure> {
    let (dir, folder) = (dir.clone(), folder.to_owned());
    let listed = tokio::task::spawn_blocking(move || list_blocking(&dir, &folder, max)).await;
    listed.unwrap_or_else(|error| Err(Failure::new(error.to_string())))
}

fn list_blocking(dir: &Dir, folder: &str, max: usize) -> Result<Vec<LocalFile>, Failure> {
    let strange = |path: &str| {
        Failure::dead(format!(
            "the output {path:?} is neither a file nor a directory, or its name is too long or not UTF-8; write plain \
             files"
        ))
    };
    let mut files = Vec::new();
    let mut dirs = vec![String::new()];
    let mut looked = 0;
    while let Some(prefix) = dirs.pop() {
        looked += 1;
        if looked > DIRECTORIES_MAX {
            return Err(too_many(folder, DIRECTORIES_MAX, "directories"));
        }
        let here = format!("{folder}/{prefix}");
        let entries = dir.dir(&here);
        // This number of entries is enough to exceed either `max` or `DIRECTORIES_MAX`, so further ones need not be read.
        let entries = entries.and_then(|dir| dir.entries(max + DIRECTORIES_MAX + 1));
        for entry in entries.map_err(io_failure(&here))? {
            let name = String::from_utf8_lossy(&entry.name);
            let path = format!("{prefix}{name}");
            if name.as_bytes() != entry.name || path.len() > PATH_BYTES_MAX {
                return Err(strange(&path));
            }
            // Links are not followed, so that a command cannot publish files that it did not write.
            if entry.is(FileType::Directory) {
                dirs.push(format!("{path}/"));
            } else if entry.is(FileType::RegularFile) {
                files.push(LocalFile {
                    name: path,
                    size: u64::try_from(entry.stat.st_size).unwrap_or(0),
                    modified: (entry.stat.st_mtime, entry.stat.st_mtime_nsec),
                });
            } else {
                return Err(strange(&path));
            }
            if files.len() > max {
                return Err(too_many(folder, max, "files"));
            }
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::fs::{CWD, Mode, mkfifoat};
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt as _;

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

    #[tokio::test]
    async fn outputs_go_under_the_prefix_of_their_attempt_and_result_json_becomes_the_result() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::open(&format!("file://{}/store", dir.path().display())).unwrap();
        let out = dir.path().join(OUTPUT);
        std::fs::create_dir_all(out.join("sub")).unwrap();
        let attempt = Dir::open(dir.path()).unwrap();
        std::fs::write(out.join("b.bin"), "bb").unwrap();
        std::fs::write(out.join("sub/a\nb"), "a").unwrap();
        std::fs::write(out.join(RESULT), "{\"n\": 1}").unwrap();
        let outcome = store_outputs(Some(&blobs), &attempt, "jobs/j1/7")
            .await
            .unwrap();
        assert_eq!(&outcome.result[..], b"{\"n\":1}");
        let names: Vec<_> = outcome.outputs.iter().map(|b| b.uri.to_string()).collect();
        assert_eq!(names, ["jobs/j1/7/b.bin", "jobs/j1/7/sub/a\nb"]);
        let none = store_outputs(None, &attempt, "x").await.unwrap_err();
        assert!(none.error.contains("QUORATE_BLOBS"), "{none:?}");
        std::fs::write(out.join(RESULT), "{").unwrap();
        let bad = store_outputs(Some(&blobs), &attempt, "x")
            .await
            .unwrap_err();
        assert!(bad.error.contains("not JSON") && bad.retry, "{bad:?}");
    }

    #[test]
    fn spaces_go_between_tokens_and_stay_within_strings() {
        let json = b" { \"a b\" :\n\t[1, \"\\\" \\\\\" , 2] }\n";
        assert_eq!(&minified(json)[..], b"{\"a b\":[1,\"\\\" \\\\\",2]}");
    }

    #[tokio::test]
    async fn special_files_and_too_many_outputs_are_rejected_with_a_reason() {
        let parent = tempfile::tempdir().unwrap();
        let (dir, out) = (
            Dir::open(parent.path()).unwrap(),
            parent.path().join(OUTPUT),
        );
        let long = vec!["x".repeat(200); 5].join("/");
        for strange in [&b"\xff"[..], long.as_bytes(), b"pipe", b"link"] {
            let path = out.join(OsStr::from_bytes(strange));
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            match strange {
                b"pipe" => mkfifoat(CWD, &path, Mode::RUSR).unwrap(),
                b"link" => std::os::unix::fs::symlink("/etc/passwd", &path).unwrap(),
                _ => std::fs::write(&path, "").unwrap(),
            }
            let error = list(&dir, OUTPUT, 9).await.unwrap_err();
            assert!(
                error.error.contains("neither a file") && !error.retry,
                "{error:?}"
            );
            std::fs::remove_dir_all(&out).unwrap();
        }
        std::fs::create_dir(&out).unwrap();
        for i in 0..4 {
            std::fs::write(out.join(i.to_string()), "").unwrap();
        }
        let many = list(&dir, OUTPUT, 3).await.unwrap_err();
        assert!(
            many.error.contains("WORK_OUTPUT_DIR has more than 3 files") && !many.retry,
            "{many:?}"
        );
        assert_eq!(list(&dir, OUTPUT, 4).await.unwrap().len(), 4);
    }
}
