//! Fetches the payloads and results that are in the blob store because of their size, so that commands print them like small ones.

use crate::connect::Connection;
use crate::errors::{Failure, Outcome};
use crate::output::write_out;
use bytes::Bytes;
use quorate_runner::download;
use quorate_runner::value::{JsonFile, minified, take_value_file, value_file};
use quorate_work_queue::machine::{Blob, ChildView, Item, JobView};

/// Maximum size of all large values of one document, which is in memory.
const DOCUMENT_BYTES_MAX: u64 = 256 << 20;

/// Puts the large values into one document.
pub(crate) struct Values<'a> {
    to: &'a Connection,
    loaded_bytes: u64,
}

impl<'a> Values<'a> {
    pub(crate) fn new(to: &'a Connection) -> Self {
        let loaded_bytes = 0;
        Self { to, loaded_bytes }
    }

    /// Loads the result of a job. After a failure, the job is unchanged, and still lists the file among its outputs.
    pub(crate) async fn load_job(&mut self, job: &mut JobView) -> Outcome {
        let result = job.result.as_deref().unwrap_or_default();
        if let Some(result) = self.load(result, &mut job.outputs).await? {
            job.result = Some(result);
            job.result_is_json = true;
        }
        Ok(())
    }

    /// Loads the result of a job of a batch.
    pub(crate) async fn load_child(&mut self, child: &mut ChildView) -> Outcome {
        let result = child.result.as_deref().unwrap_or_default();
        if let Some(result) = self.load(result, &mut child.outputs).await? {
            child.result = Some(result);
            child.result_is_json = true;
        }
        Ok(())
    }

    /// Loads the payload of an item.
    pub(crate) async fn load_item(&mut self, item: &mut Item) -> Outcome {
        if let Some(payload) = self.load(&item.payload, &mut item.inputs).await? {
            item.payload = payload;
            item.payload_is_json = true;
        }
        Ok(())
    }

    /// Returns a value if it is a large one, and removes its file from `files`.
    async fn load(&mut self, value: &[u8], files: &mut Vec<Blob>) -> Outcome<Option<Bytes>> {
        let Some(file) = value_file(value, files) else {
            return Ok(None);
        };
        self.loaded_bytes = self.loaded_bytes.saturating_add(file.size);
        if self.loaded_bytes > DOCUMENT_BYTES_MAX {
            return Err(Failure::refused(format!(
                "the results have at least {} bytes, but this command prints at most {DOCUMENT_BYTES_MAX}; copy them with \
                 `quorate jobs outputs` or `quorate pipeline results --to`",
                self.loaded_bytes
            )));
        }
        let mut json = Vec::new();
        let written = fetch(self.to, file).await?.write_to(&mut json);
        written.map_err(Failure::temporary)?;
        take_value_file(value, files);
        Ok(Some(json.into()))
    }
}

/// Prints the payload of an item as a line. A large one is never in memory as a whole.
pub(crate) async fn print_line(to: &Connection, item: &Item) -> Outcome {
    if let Some(file) = value_file(&item.payload, &item.inputs) {
        for chunk in fetch(to, file).await?.chunks() {
            write_out(&chunk.map_err(Failure::temporary)?)?;
        }
        return write_out(b"\n");
    }
    let line = if item.payload_is_json && item.payload.contains(&b'\n') {
        minified(&item.payload)
    } else {
        item.payload.clone()
    };
    write_out(&[&line[..], b"\n"].concat())
}

async fn fetch(to: &Connection, file: &Blob) -> Outcome<JsonFile> {
    let fetching = async {
        let store = to.existing_blobs().await?;
        let store = download::require_store(store.as_ref())?;
        Ok(download::fetch_json(store, file).await?)
    };
    let fetched: Outcome<JsonFile> = Box::pin(fetching).await;
    fetched.map_err(|failure| failure.within(format!("a result of {} bytes", file.size)))
}
