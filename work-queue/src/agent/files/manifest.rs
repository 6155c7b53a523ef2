//! The manifest of a join job, which lists the children of its batch with their results and files.

use super::inputs::{fetch, output_names};
use super::io_failure;
use crate::agent::workdir::{AttemptDir, INPUT, MANIFEST};
use crate::blobs::Blobs;
use crate::machine::{Answer, BatchId, Blob, ChildView, Failure, JobId, Query, State};
use crate::service::{QueueService, with_timeout};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde_json::value::RawValue;
use std::io::{self, Write};
use std::time::Duration;

/// Number of children in one page of the manifest.
const PAGE: u32 = 500;
/// The time limit for one page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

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
pub(crate) struct ManifestBlob {
    #[serde(flatten)]
    pub(crate) blob: Blob,
    /// The file in `WORK_INPUT_DIR` that contains the blob.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) path: Option<String>,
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
pub(crate) async fn manifest_blobs(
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
