//! Large payloads and results. Such a value is stored as a file in the blob store, if there is one. The job then contains
//! an empty value, and a reference to the file among its inputs or outputs. A command that the worker agent runs returns large
//! results in the same way.

use super::Queue;
use crate::blobs::{BlobError, Source, is_value_or_command_result};
use crate::machine::{Blob, Completion, Failure, Lease, NewJob, limits};
use bytes::Bytes;
use quorate_core::error::{Code, Error, Kind};

/// The limit on a value in the blob store, because its readers keep it in memory.
const VALUE_BYTES_MAX: usize = 256 << 20;

impl Queue {
    /// Returns the size above which a value needs the blob store.
    #[doc(hidden)]
    pub fn inline_bytes_max(&self) -> usize {
        match self.files {
            Some(_) => limits::PAYLOAD_BYTES_MAX,
            None => limits::INLINE_BYTES_MAX,
        }
    }

    /// Moves a large payload to the blob store.
    pub(super) async fn store_payload(&self, job: &mut NewJob) -> Result<(), Error> {
        if job.payload_is_json && job.payload.len() > self.inline_bytes_max() {
            let payload = std::mem::take(&mut job.payload);
            let stored = self.store("payload", payload);
            job.inputs.push(Box::pin(stored).await?);
            job.payload_is_json = false;
        }
        Ok(())
    }

    /// Reverses `store_payload`. `is_payload` selects the inputs that can contain the payload.
    #[doc(hidden)]
    pub async fn load_payload(
        &self,
        lease: &mut Lease,
        is_payload: fn(&Blob) -> bool,
    ) -> Result<(), Failure> {
        // The file of a value follows the ordinary inputs.
        if lease.payload.is_empty()
            && let Some(index) = lease.inputs.iter().rposition(is_payload)
        {
            // In a pipeline, the result of one job is the payload of the next.
            let was_result =
                lease.stage.is_some() && lease.inputs[index].uri.ends_with("/result.json");
            let what = if was_result { "result" } else { "payload" };
            let loaded = self.load(what, &mut lease.payload, &mut lease.inputs);
            loaded.await.map_err(load_failure)?;
            lease.payload_is_json = !lease.payload.is_empty();
        }
        Ok(())
    }

    /// Returns the completion of a job with this JSON as its result.
    #[doc(hidden)]
    pub async fn store_result(&self, mut result: Bytes) -> Result<Completion, Error> {
        let mut outputs = Vec::new();
        if result.len() > self.inline_bytes_max() {
            let stored = self.store("result", std::mem::take(&mut result));
            outputs.push(Box::pin(stored).await?);
        }
        Ok(Completion {
            result,
            result_is_json: outputs.is_empty(),
            outputs,
            ..Completion::default()
        })
    }

    async fn store(&self, what: &str, json: Bytes) -> Result<Blob, Error> {
        self.check_running()?;
        let (len, inline_max) = (json.len(), self.inline_bytes_max());
        let Some(files) = &self.files else {
            bail!(
                TooLarge,
                "the {what} has {len} bytes, but the limit without a blob store is {inline_max}; set one with Queue::blobs"
            );
        };
        ensure!(
            len <= VALUE_BYTES_MAX,
            TooLarge,
            "the {what} has {len} bytes, but the limit is {VALUE_BYTES_MAX}; pass a reference from Blobs::store instead"
        );
        let blobs = match what {
            "result" => files.blobs.with_long_retries(),
            _ => files.blobs.clone(),
        };
        let name = format!("{what}.json");
        let stored = self.store_shared(&blobs, "values", &name, || Ok(Source::bytes(json.clone())));
        stored.await.map_err(store_error)
    }

    /// Replaces an empty value with the content of its file, if it has one, and removes the file from the list.
    pub(super) async fn load(
        &self,
        what: &str,
        value: &mut Bytes,
        files: &mut Vec<Blob>,
    ) -> Result<(), Error> {
        let has_value = |file: &Blob| {
            value.is_empty()
                && is_value_or_command_result(file)
                && file.uri.ends_with(&format!("/{what}.json"))
        };
        let Some(index) = files.iter().rposition(has_value) else {
            return Ok(());
        };
        let Some(store) = &self.files else {
            bail!(
                NotFound,
                "the {what} is in a blob store; set this store with Queue::blobs"
            );
        };
        let size = files[index].size;
        ensure!(
            size <= VALUE_BYTES_MAX as u64,
            InvalidArgument,
            "the {what} has {size} bytes, but this reader accepts {VALUE_BYTES_MAX}; pass the data as a file with another name"
        );
        let file = files.remove(index);
        let loaded = Box::pin(store.blobs.get(&file, VALUE_BYTES_MAX as u64)).await;
        *value = loaded.map_err(store_error)?;
        Ok(())
    }
}

/// Returns the failure of a job whose payload cannot be loaded. It does not count as an attempt, because the blob store of this
/// worker may be the wrong one. Only an invalid reference makes the job dead.
pub fn load_failure(error: Error) -> Failure {
    Failure {
        retry: error.code != Code::InvalidArgument,
        ..Failure::new(error.detail).uncounted()
    }
}

/// Converts an error of the blob store. Such a failure never changes the queue, so a retry is safe.
pub(crate) fn store_error(error: BlobError) -> Error {
    let detail = error.to_string();
    match error {
        BlobError::Request(error) => error,
        BlobError::Missing { .. } => Error::not_found(detail),
        BlobError::Unavailable { .. } => Error::new(Code::DeadlineExceeded, detail),
        _ if !error.is_transient() => Error::invalid(detail),
        _ if error.is_full() => Error::new(Code::StorageFull, detail),
        _ => Error::new(Code::Internal, detail).outcome(Kind::Retryable),
    }
}

#[cfg(all(test, feature = "node"))]
mod tests {
    use crate::Queue;
    use crate::blobs::Blobs;
    use quorate_core::error::Code;

    #[tokio::test]
    async fn a_value_beyond_256_mib_is_refused_despite_a_blob_store() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::open(&format!("file://{}", dir.path().display())).unwrap();
        let queue = Queue::in_memory().await.unwrap().blobs(blobs);
        let stored = queue.store_result(vec![0; (256 << 20) + 1].into()).await;
        let error = stored.unwrap_err();
        assert_eq!(error.code, Code::TooLarge);
        assert!(error.detail.contains("Blobs::store"), "{error}");
    }
}
