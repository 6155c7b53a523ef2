//! Turns the output files and the standard output of a command into the blobs and the result of its job.

use super::io_failure;
use super::local::{LocalFile, list, open, read, too_many};
use crate::blobs::{BlobError, Blobs};
use crate::dir::{Dir, blocking};
use crate::machine::{Completion, Failure, Lease, limits};
use bytes::Bytes;
use std::fs::File;
use std::io::{self, Read as _, Seek as _};

/// Maximum number of output files, which is the limit of a settlement.
const OUTPUTS_MAX: usize = limits::INPUTS_MAX;
/// The output file that becomes the result instead of a blob.
const RESULT: &str = "result.json";

/// Returns the prefix for the blobs of an attempt. Each attempt has its own, so that a worker with an expired lease
/// never overwrites the files of a later attempt.
pub(crate) fn prefix(folder: &str, lease: &Lease) -> String {
    format!("{folder}/jobs/{}/{}", lease.job, lease.id.token())
}

/// Stores the files in a folder of an attempt in the order of their names. The result is the content of `result.json`.
pub(crate) async fn store_folder(
    blobs: Option<&Blobs>,
    dir: &Dir,
    folder: &str,
    prefix: &str,
) -> Result<Completion, Failure> {
    let mut outcome = Completion::default();
    for LocalFile { name, .. } in list(dir, folder, OUTPUTS_MAX + 1).await? {
        let (mut file, size) = open(dir, folder, &name).await?;
        if name == RESULT {
            file = skip_byte_order_mark(file)
                .await
                .map_err(io_failure(&name))?;
        }
        if name == RESULT && size <= limits::RESULT_BYTES_MAX as u64 {
            let result = read(file, size).await.map_err(io_failure(&name))?;
            serde_json::from_slice::<serde::de::IgnoredAny>(&result)
                .map_err(|error| Failure::new(format!("{RESULT} is not JSON: {error}")))?;
            outcome.result = minified(&result);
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

/// Moves the position of a file past the byte order mark with which some programs begin it.
async fn skip_byte_order_mark(mut file: File) -> io::Result<File> {
    blocking(move || {
        let (mark, mut start) = ("\u{feff}".as_bytes(), Vec::new());
        (&file).take(mark.len() as u64).read_to_end(&mut start)?;
        if start != mark {
            file.rewind()?;
        }
        Ok(file)
    })
    .await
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
    if is_json(stdout) {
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
        let outcome = store_folder(Some(&blobs), &attempt, OUTPUT, "jobs/j1/7")
            .await
            .unwrap();
        assert_eq!(&outcome.result[..], b"{\"n\":1}");
        let names: Vec<_> = outcome.outputs.iter().map(|b| b.uri.to_string()).collect();
        assert_eq!(names, ["jobs/j1/7/b.bin", "jobs/j1/7/sub/a\nb"]);
        let none = store_folder(None, &attempt, OUTPUT, "x").await.unwrap_err();
        assert!(none.error.contains("QUORATE_BLOBS"), "{none:?}");
        std::fs::write(out.join(RESULT), "{").unwrap();
        let bad = store_folder(Some(&blobs), &attempt, OUTPUT, "x")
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
                let outcome = store_folder(Some(&blobs), &attempt, OUTPUT, "x")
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
