//! Downloads. After a failure, a download continues at the next byte, if the object is still the same.

use super::outage::Retries;
use super::service::Body;
use super::transport::chunk_of;
use super::{BlobError, Bucket, Content, Fault};
use bytes::Bytes;
use futures::{StreamExt as _, stream};

struct Download {
    bucket: Bucket,
    name: String,
    etag: String,
    size: u64,
    received: u64,
    /// `None` after a failure.
    body: Option<Body>,
}

/// Returns the content from `offset` on, and its ETag.
pub(super) async fn start(
    bucket: &Bucket,
    name: &str,
    etag: Option<&str>,
    offset: u64,
) -> Result<(Content, String), BlobError> {
    let key = bucket.key(name);
    let object = bucket
        .retry(|| bucket.service().get(&key, etag, offset))
        .await;
    let object = object.map_err(|fault| error(bucket, name, &fault))?;
    let size = object.size;
    let download = Download {
        bucket: bucket.clone(),
        name: name.to_owned(),
        etag: object.etag.clone(),
        size: offset.saturating_add(size),
        received: offset,
        body: Some(object.body),
    };
    let stream = stream::try_unfold(download, Download::next).boxed();
    Ok((Content { size, stream }, object.etag))
}

fn error(bucket: &Bucket, name: &str, fault: &Fault) -> BlobError {
    if !fault.is_condition_unmet() {
        return bucket.error(name, fault);
    }
    BlobError::replaced(name)
}

impl Download {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, BlobError> {
        let mut retries = Retries::default();
        while self.received < self.size {
            let retried = match self.chunk().await {
                Ok(chunk) => return Ok(Some((chunk, self))),
                Err(fault) => retries.after(&self.bucket, fault).await,
            };
            retried.map_err(|fault| error(&self.bucket, &self.name, &fault))?;
        }
        Ok(None)
    }

    async fn chunk(&mut self) -> Result<Bytes, Fault> {
        let mut body = match self.body.take() {
            Some(body) => body,
            None => {
                let (key, etag) = (self.bucket.key(&self.name), Some(self.etag.as_str()));
                let rest = self.bucket.service().get(&key, etag, self.received).await?;
                if rest.size != self.size - self.received {
                    return Err(Fault::permanent("it cannot continue a download"));
                }
                rest.body
            }
        };
        let chunk = chunk_of(&mut body).await?;
        let chunk = chunk.ok_or_else(|| Fault::temporary("its response is incomplete"))?;
        self.received += chunk.len() as u64;
        self.body = Some(body);
        Ok(chunk)
    }
}
