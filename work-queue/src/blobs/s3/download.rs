//! Downloads. After a failure, a download continues at the next byte, if the object is still the same.

use super::request::{Fault, Retries, chunk_of, etag_of};
use super::{BlobError, Bucket, Content};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::{Method, StatusCode};
use reqwest::Response;

struct Download {
    bucket: Bucket,
    name: String,
    etag: String,
    size: u64,
    received: u64,
    /// `None` after a failure.
    response: Option<Response>,
}

pub(super) async fn start(
    bucket: &Bucket,
    name: &str,
    etag: Option<&str>,
) -> Result<Content, BlobError> {
    let failed = |fault| error(bucket, name, fault);
    let mut request = bucket.request(Method::GET, name);
    if let Some(etag) = etag {
        request = request.header("if-match", etag);
    }
    let mut retries = Retries::default();
    let response = loop {
        match bucket.send_once(&request).await {
            Ok(response) => break response,
            Err(fault) => retries.after(bucket, fault).await.map_err(failed)?,
        }
    };
    let size = response.content_length();
    let size =
        size.ok_or_else(|| failed(Fault::permanent("its response has no Content-Length")))?;
    let download = Download {
        bucket: bucket.clone(),
        name: name.to_owned(),
        etag: etag_of(&response),
        size,
        received: 0,
        response: Some(response),
    };
    let stream = stream::try_unfold(download, Download::next).boxed();
    Ok(Content { size, stream })
}

fn error(bucket: &Bucket, name: &str, fault: Fault) -> BlobError {
    match fault.code.as_str() {
        "PreconditionFailed" => BlobError::Damaged {
            uri: name.to_owned(),
            found: "a new version".into(),
            expected: "the one whose download has begun".into(),
        },
        _ => bucket.error(name, fault),
    }
}

impl Download {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, BlobError> {
        let mut retries = Retries::default();
        while self.received < self.size {
            let retried = match self.chunk().await {
                Ok(chunk) => return Ok(Some((chunk, self))),
                Err(fault) => retries.after(&self.bucket, fault).await,
            };
            retried.map_err(|fault| error(&self.bucket, &self.name, fault))?;
        }
        Ok(None)
    }

    async fn chunk(&mut self) -> Result<Bytes, Fault> {
        let mut response = match self.response.take() {
            Some(response) => response,
            None => {
                let request = self.bucket.request(Method::GET, &self.name);
                let request = request.header("range", format!("bytes={}-", self.received));
                let response = self
                    .bucket
                    .send_once(&request.header("if-match", &self.etag))
                    .await?;
                if response.status() != StatusCode::PARTIAL_CONTENT && self.received > 0 {
                    return Err(Fault::permanent("it cannot continue a download"));
                }
                response
            }
        };
        let chunk = chunk_of(&mut response).await?;
        let chunk = chunk.ok_or_else(|| Fault::temporary("its response is incomplete"))?;
        self.received += chunk.len() as u64;
        self.response = Some(response);
        Ok(chunk)
    }
}
