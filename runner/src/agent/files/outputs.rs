//! Turns the output files and the standard output of a command into the blobs and the result of its job.

use super::local::{LocalFile, list, open, scratch_file, too_many};
use super::{Layout, io_failure, name_blob_setting};
use crate::value::{JsonFile, minified};
use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::stream::FuturesOrdered;
use quorate_core::error::{Code, Error, Kind};
use quorate_work_queue::Queue;
use quorate_work_queue::files::{BlobError, Blobs};
use quorate_work_queue::internal::{Dir, FileList, TRANSFERS_MAX, blocking};
use quorate_work_queue::machine::{Blob, Completion, Failure, Lease, limits};
use std::fs::File;
use std::io::{self, Read as _, Seek as _};

/// Maximum size of a result in the standard output of a command or the response of an endpoint. Each slot keeps one in memory.
pub(crate) const CAPTURED_BYTES_MAX: usize = 16 << 20;
/// The output file that becomes the result instead of a blob.
pub(super) const RESULT: &str = "result.json";

/// Returns the prefix for the blobs of an attempt. Each attempt has its own, so that a worker with an expired lease
/// never overwrites the files of a later attempt.
pub(crate) fn prefix(folder: &str, lease: &Lease) -> String {
    format!("{folder}/jobs/{}/{}", lease.job, lease.id.token())
}

/// Stores the files in a folder of an attempt in the order of their names. The result is the content of `result.json`. Above
/// `result_max` bytes, it is empty, and its readers find it among the outputs.
pub(crate) async fn store_folder(
    blobs: Option<&Blobs>,
    dir: &Dir,
    layout: Layout<'_>,
    result_max: usize,
) -> Result<Completion, Failure> {
    let folder = &layout.folder();
    let files = list(dir, folder, limits::FILES_MAX + 1).await?;
    if files.iter().filter(|file| file.name != RESULT).count() > limits::FILES_MAX {
        return Err(too_many(folder, limits::FILES_MAX, "files"));
    }
    // The futures are created one at a time, because each is much larger than its name.
    let mut files = files.into_iter();
    let (mut outcome, mut storing) = (Completion::default(), FuturesOrdered::new());
    loop {
        for file in files.by_ref().take(TRANSFERS_MAX - storing.len()) {
            let blob_name = layout.blob_name(&file.name);
            storing.push_back(store_output(
                blobs, dir, folder, blob_name, result_max, file,
            ));
        }
        match storing.try_next().await? {
            Some(Output::Result(json)) => (outcome.result, outcome.result_is_json) = (json, true),
            Some(Output::File(blob)) => outcome.outputs.push(blob),
            None => break,
        }
    }
    if let Some(blobs) = blobs
        && outcome.outputs.len() > limits::INPUTS_MAX
    {
        let prefix = layout.prefix();
        let own = prefix.split("/jobs/").next().unwrap_or_default();
        let list = FileList::new(own, outcome.outputs, 0).map_err(store_failure)?;
        outcome.outputs = Box::pin(list.store(blobs)).await?;
    }
    Ok(outcome)
}

enum Output {
    Result(Bytes),
    File(Blob),
}

async fn store_output(
    blobs: Option<&Blobs>,
    dir: &Dir,
    folder: &str,
    blob_name: String,
    result_max: usize,
    LocalFile { name, .. }: LocalFile,
) -> Result<Output, Failure> {
    let (mut file, _) = open(dir, folder, &name).await?;
    if name == RESULT {
        let dir = dir.clone();
        let result = blocking(move || read_result(file, &dir, result_max as u64)).await;
        file = match result.map_err(result_failure)? {
            ResultJson::Small(json) => return Ok(Output::Result(json.into())),
            ResultJson::Large(_, size) if blobs.is_none() => {
                return Err(Failure::new(format!(
                    "{RESULT} has {size} bytes, but the limit without a blob store is {result_max}; set QUORATE_BLOBS"
                )));
            }
            ResultJson::Large(file, _) => file,
        };
    }
    let blobs = blobs.ok_or(BlobError::NoStore)?;
    let blob = blobs.store_file(file, &blob_name).await?;
    Ok(Output::File(blob))
}

/// A result without the white space between its tokens.
enum ResultJson {
    Small(Vec<u8>),
    /// A copy on the disk of the attempt, and its size.
    Large(File, u64),
}

fn read_result(file: File, dir: &Dir, small_max: u64) -> io::Result<ResultJson> {
    let json = JsonFile::check(file)?;
    let mut small = Vec::new();
    if json.size() <= small_max {
        json.write_to(&mut small)?;
        return Ok(ResultJson::Small(small));
    }
    let mut copy = scratch_file(dir)?;
    json.write_to(&mut copy)?;
    let size = copy.stream_position()?;
    copy.rewind()?;
    if size > small_max {
        return Ok(ResultJson::Large(copy, size));
    }
    copy.read_to_end(&mut small)?;
    Ok(ResultJson::Small(small))
}

fn result_failure(error: io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::InvalidData => Failure::new(format!("{RESULT} is not JSON: {error}")),
        _ => io_failure(RESULT)(error),
    }
}

/// Makes the standard output of a command the result of its job. Text that is not JSON becomes a JSON string, unless only the
/// text itself fits into a result.
pub(crate) async fn add_stdout(
    queue: &Queue,
    outcome: &mut Completion,
    stdout: Vec<u8>,
) -> Result<(), Failure> {
    let too_large = |what: &str, max: usize| {
        Failure::dead(format!(
            "the standard output has more than {max} bytes{what}; write it to a file in WORK_OUTPUT_DIR"
        ))
    };
    if stdout.len() > CAPTURED_BYTES_MAX {
        return Err(too_large("", CAPTURED_BYTES_MAX));
    }
    let json = match std::str::from_utf8(&stdout) {
        _ if is_json(&stdout) => Some(minified(&stdout)),
        Ok("") | Err(_) => None,
        Ok(text) => Some(Bytes::from(serde_json::json!(text.trim_end()).to_string())),
    };
    // The first limit is the one that each cluster accepts.
    let only_text_fits = |json: &[u8]| {
        let sizes = [limits::RESULT_BYTES_MAX, queue.inline_bytes_max()];
        sizes
            .iter()
            .any(|max| (stdout.len()..json.len()).contains(max))
    };
    match json {
        Some(json) if !only_text_fits(&json) => add_result(queue, outcome, json).await,
        _ if stdout.len() <= limits::INLINE_BYTES_MAX => {
            outcome.result = stdout.into();
            Ok(())
        }
        _ => Err(too_large(" and is not UTF-8", limits::INLINE_BYTES_MAX)),
    }
}

/// Makes JSON the result of a job. A large result moves to the blob store.
pub(crate) async fn add_result(
    queue: &Queue,
    outcome: &mut Completion,
    json: Bytes,
) -> Result<(), Failure> {
    let stored = queue.store_result(json).await.map_err(store_failure);
    let stored = stored.map_err(name_blob_setting)?;
    (outcome.result, outcome.result_is_json) = (stored.result, stored.result_is_json);
    outcome.outputs.extend(stored.outputs);
    let packed = queue.pack_files(std::mem::take(&mut outcome.outputs)).await;
    outcome.outputs = packed.map_err(store_failure)?;
    Ok(())
}

fn store_failure(error: Error) -> Failure {
    Failure {
        retry: !matches!(error.code, Code::InvalidArgument | Code::TooLarge),
        // The job is not at fault if the blob store fails.
        uncounted: error.outcome == Kind::Retryable,
        ..Failure::new(error.detail)
    }
}

pub(crate) fn is_json(text: &[u8]) -> bool {
    serde_json::from_slice::<serde::de::IgnoredAny>(text).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::workdir::OUTPUT;
    use tempfile::TempDir;

    /// Returns the directory of an attempt with an empty output directory, and a blob store.
    fn attempt() -> (TempDir, Blobs) {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join(OUTPUT)).unwrap();
        let blobs = Blobs::open(&format!("file://{}/store", dir.path().display())).unwrap();
        (dir, blobs)
    }

    fn write(dir: &TempDir, name: &str, text: &str) {
        let path = dir.path().join(OUTPUT).join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    async fn store(dir: &TempDir, blobs: Option<&Blobs>) -> Result<Completion, Failure> {
        let dir = Dir::open(dir.path()).unwrap();
        let layout = Layout::of_outputs("jobs/j1/7");
        store_folder(blobs, &dir, layout, limits::RESULT_BYTES_MAX).await
    }

    #[tokio::test]
    async fn outputs_go_under_the_prefix_of_their_attempt_and_result_json_becomes_the_result() {
        let (dir, blobs) = attempt();
        write(&dir, "b.bin", "bb");
        write(&dir, "sub/a\nb", "a");
        write(&dir, RESULT, "{\"n\": 1}");
        let outcome = store(&dir, Some(&blobs)).await.unwrap();
        assert_eq!(&outcome.result[..], b"{\"n\":1}");
        let names: Vec<&str> = outcome.outputs.iter().map(|file| &*file.uri).collect();
        assert_eq!(names, ["jobs/j1/7/b.bin", "jobs/j1/7.tree/0/sub/a\nb"]);
        let none = store(&dir, None).await.unwrap_err();
        assert!(none.error.contains("QUORATE_BLOBS"), "{none:?}");
    }

    #[tokio::test]
    async fn a_result_of_any_size_is_checked_and_loses_its_white_space_and_byte_order_mark() {
        let (dir, blobs) = attempt();
        for (digits, spaces) in [(1, 1), (1, 70_000), (70_000, 1)] {
            let json = format!("\"{}\"", "0".repeat(digits));
            for mark in ["", "\u{feff}"] {
                write(&dir, RESULT, &format!("{mark}{json}{}", " ".repeat(spaces)));
                let outcome = store(&dir, Some(&blobs)).await.unwrap();
                assert_eq!(outcome.outputs.is_empty(), digits == 1);
                let result = match outcome.outputs.first() {
                    Some(file) => blobs.get(file, u64::MAX).await.unwrap(),
                    None => outcome.result,
                };
                assert!(result == json.as_bytes(), "{mark:?} and {digits} digits");
            }
            write(&dir, RESULT, &format!("[{json}"));
            let bad = store(&dir, Some(&blobs)).await.unwrap_err();
            assert!(bad.error.contains("not JSON") && bad.retry, "{bad:?}");
        }
    }

    #[tokio::test]
    async fn a_large_result_without_a_blob_store_fails_with_its_size() {
        let (dir, _) = attempt();
        write(&dir, RESULT, &format!("\"{}\"", "0".repeat(70_000)));
        let failure = store(&dir, None).await.unwrap_err();
        assert!(failure.error.contains("70002 bytes"), "{failure:?}");
    }
}
