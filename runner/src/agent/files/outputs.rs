//! Turns the output files and the standard output of a command into the blobs and the result of its job.

use super::local::{LocalFile, list, open, read, too_many};
use super::{Layout, io_failure, name_blob_setting};
use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::stream::FuturesOrdered;
use quorate_core::encoding::BYTE_ORDER_MARK;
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
const RESULT: &str = "result.json";

/// Returns the prefix for the blobs of an attempt. Each attempt has its own, so that a worker with an expired lease
/// never overwrites the files of a later attempt.
pub(crate) fn prefix(folder: &str, lease: &Lease) -> String {
    format!("{folder}/jobs/{}/{}", lease.job, lease.id.token())
}

/// Stores the files in a folder of an attempt in the order of their names. The result is the content of `result.json`, if that
/// has at most `result_max` bytes.
pub(crate) async fn store_folder(
    blobs: Option<&Blobs>,
    dir: &Dir,
    folder: &str,
    prefix: &str,
    layout: Layout<'_>,
    result_max: usize,
) -> Result<Completion, Failure> {
    let files = list(dir, folder, limits::FILES_MAX + 1).await?;
    if files.iter().filter(|file| file.name != RESULT).count() > limits::FILES_MAX {
        return Err(too_many(folder, limits::FILES_MAX, "files"));
    }
    // The futures are created one at a time, because each is much larger than its name.
    let mut files = files.into_iter();
    let (mut outcome, mut storing) = (Completion::default(), FuturesOrdered::new());
    loop {
        for file in files.by_ref().take(TRANSFERS_MAX - storing.len()) {
            let blob_name = layout.blob_name(prefix, &file.name);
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
    let (mut file, size) = open(dir, folder, &name).await?;
    if name == RESULT {
        file = skip_byte_order_mark(file)
            .await
            .map_err(io_failure(&name))?;
    }
    if name == RESULT && size <= result_max as u64 {
        let result = read(file, size).await.map_err(io_failure(&name))?;
        serde_json::from_slice::<serde::de::IgnoredAny>(&result)
            .map_err(|error| Failure::new(format!("{RESULT} is not JSON: {error}")))?;
        return Ok(Output::Result(minified(&result)));
    }
    let blobs = blobs.ok_or(BlobError::NoStore)?;
    let blob = blobs.store_file(file, &blob_name).await?;
    Ok(Output::File(blob))
}

/// Moves the position of a file past the byte order mark with which some programs begin it.
async fn skip_byte_order_mark(mut file: File) -> io::Result<File> {
    blocking(move || {
        let mark = BYTE_ORDER_MARK.as_bytes();
        let mut start = Vec::new();
        (&file).take(mark.len() as u64).read_to_end(&mut start)?;
        if start != mark {
            file.rewind()?;
        }
        Ok(file)
    })
    .await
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

/// Removes the white space between the tokens of a JSON text. The text then fits on one line of a manifest, and REST
/// can return it byte for byte.
pub(crate) fn minified(json: &[u8]) -> Bytes {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::workdir::OUTPUT;
    use limits::RESULT_BYTES_MAX;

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
        let outcome = store_folder(
            Some(&blobs),
            &attempt,
            OUTPUT,
            "jobs/j1/7",
            Layout::Flat(None),
            RESULT_BYTES_MAX,
        )
        .await
        .unwrap();
        assert_eq!(&outcome.result[..], b"{\"n\":1}");
        let names: Vec<_> = outcome.outputs.iter().map(|b| b.uri.to_string()).collect();
        assert_eq!(names, ["jobs/j1/7/b.bin", "jobs/j1/7/sub/a\nb"]);
        let none = store_folder(
            None,
            &attempt,
            OUTPUT,
            "x",
            Layout::Flat(None),
            RESULT_BYTES_MAX,
        )
        .await
        .unwrap_err();
        assert!(none.error.contains("QUORATE_BLOBS"), "{none:?}");
        std::fs::write(out.join(RESULT), "{").unwrap();
        let bad = store_folder(
            Some(&blobs),
            &attempt,
            OUTPUT,
            "x",
            Layout::Flat(None),
            RESULT_BYTES_MAX,
        )
        .await
        .unwrap_err();
        assert!(bad.error.contains("not JSON") && bad.retry, "{bad:?}");
    }

    #[tokio::test]
    async fn a_result_of_any_size_loses_its_byte_order_mark() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::open(&format!("file://{}/store", dir.path().display())).unwrap();
        let out = dir.path().join(OUTPUT);
        std::fs::create_dir(&out).unwrap();
        let attempt = Dir::open(dir.path()).unwrap();
        for json in ["1".to_owned(), format!("\"{}\"", "x".repeat(70_000))] {
            for mark in ["", "\u{feff}"] {
                std::fs::write(out.join(RESULT), format!("{mark}{json}")).unwrap();
                let outcome = store_folder(
                    Some(&blobs),
                    &attempt,
                    OUTPUT,
                    "x",
                    Layout::Flat(None),
                    RESULT_BYTES_MAX,
                )
                .await
                .unwrap();
                let result = match outcome.outputs.first() {
                    Some(file) => blobs.get(file, u64::MAX).await.unwrap(),
                    None => outcome.result.clone(),
                };
                assert!(
                    result == json.as_bytes(),
                    "{mark:?} and {} bytes",
                    json.len()
                );
            }
        }
    }

    #[test]
    fn spaces_go_between_tokens_and_stay_within_strings() {
        let json = b" { \"a b\" :\n\t[1, \"\\\" \\\\\" , 2] }\n";
        assert_eq!(&minified(json)[..], b"{\"a b\":[1,\"\\\" \\\\\",2]}");
    }
}
