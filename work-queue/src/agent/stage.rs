//! The input of the jobs of join and reduce stages, and the decisions of filters and splitters.

use super::files::{self, ManifestBlob, io_failure};
use super::workdir::{AttemptDir, MANIFEST, ROUTE};
use crate::blobs::Blobs;
use crate::machine::{Failure, Handover, Item, Lease, StageInfo, StageKind, limits};
use crate::queue::Queue;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::try_join_all;
use futures::{Stream, StreamExt as _};
use quorate_core::supervisor::Exit;
use serde::Serialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write as _};
use std::pin::pin;
use std::sync::Arc;

/// The exit code with which a filter drops its item by default. `grep` and `test` use it for "no".
const EXIT_DROP: u32 = 1;
/// Number of items whose files are fetched at the same time, which hides the latency of a bucket.
const DOWNLOADS_MAX: usize = 8;

/// A line of the manifest.
#[derive(Serialize)]
struct ManifestLine<'a> {
    index: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload_base64: Option<String>,
    inputs: Vec<ManifestBlob>,
    labels: BTreeMap<Arc<str>, Arc<str>>,
}

/// Returns the items that a job combines, with their indexes. Their JSON has no line breaks.
pub(super) fn items(
    queue: &Queue,
    lease: &Lease,
) -> impl Stream<Item = Result<(u32, Item), Failure>> + Send + use<> {
    let items = queue.job_items(lease.job).zip(futures::stream::iter(0..));
    items.map(|(view, index)| {
        let unreadable =
            |error| Failure::new(format!("cannot read the items: {error}")).uncounted();
        let mut item = view.map_err(unreadable)?.item;
        if item.payload_is_json {
            item.payload = files::minified(&item.payload);
        }
        Ok((index, item))
    })
}

/// Writes the line of the manifest for an item.
pub(super) fn write_line(
    out: &mut impl io::Write,
    index: u32,
    item: Item,
    inputs: Vec<ManifestBlob>,
) -> io::Result<()> {
    let json = serde_json::from_slice(&item.payload).ok();
    let payload = json.filter(|_| item.payload_is_json);
    let line = ManifestLine {
        index,
        payload,
        payload_base64: payload.is_none().then(|| STANDARD.encode(&item.payload)),
        inputs,
        labels: item.labels.into_iter().collect(),
    };
    serde_json::to_writer(&mut *out, &line)?;
    out.write_all(b"\n")
}

/// Writes the manifest of a join or reduce job, and one payload per line to its item file. If `blobs` is given, also fetches the
/// files of the items as `INDEX-NAME`.
pub(super) async fn fetch_items(
    queue: &Queue,
    lease: &Lease,
    dir: &AttemptDir,
    blobs: Option<&Blobs>,
) -> Result<(), Failure> {
    let create = |name| {
        dir.dir
            .create_file(name)
            .map(BufWriter::new)
            .map_err(io_failure(name))
    };
    let (mut manifest, mut payloads) = (create(MANIFEST)?, create(dir.item)?);
    let mut groups = pin!(items(queue, lease).chunks(DOWNLOADS_MAX));
    while let Some(group) = groups.next().await {
        let group: Vec<(u32, Item)> = group.into_iter().collect::<Result<_, _>>()?;
        let mut downloads = Vec::with_capacity(group.len());
        for (index, item) in &group {
            downloads.push(files::manifest_blobs(&item.inputs, *index, dir, blobs));
        }
        let fetched = try_join_all(downloads).await?;
        for ((index, item), inputs) in group.into_iter().zip(fetched) {
            let written = payloads
                .write_all(&item.payload)
                .and_then(|()| writeln!(payloads));
            let written = written.and_then(|()| write_line(&mut manifest, index, item, inputs));
            written.map_err(io_failure(MANIFEST))?;
        }
    }
    manifest
        .flush()
        .and(payloads.flush())
        .map_err(io_failure(MANIFEST))
}

/// Whether a command that has exited in this way drops the item of a filter.
pub(super) fn drops(stage: &StageInfo, exit: Exit) -> bool {
    let code = stage.drop_exit_code.unwrap_or(EXIT_DROP).cast_signed();
    stage.kind == StageKind::Filter && exit == Exit::Code(code)
}

/// Reads the route file of a splitter.
pub(super) async fn read_routes(dir: &AttemptDir) -> Result<Handover, Failure> {
    let file = dir.dir.open_file(ROUTE).map_err(|error| {
        Failure::new(format!(
            "WORK_ROUTE_FILE: {error}; write the route of the item to it, or leave it empty to drop the item"
        ))
    })?;
    let text = files::read(file, limits::RESULT_BYTES_MAX as u64).await;
    Ok(routes(&text.map_err(io_failure("WORK_ROUTE_FILE"))?))
}

/// Returns the decision of a splitter that has written one route per line. An item without a route is dropped.
pub(super) fn routes(text: &[u8]) -> Handover {
    let text = String::from_utf8_lossy(text);
    let routes = text.lines().map(str::trim).filter(|line| !line.is_empty());
    crate::pipeline::handover_to(routes)
}
