//! Downloads. After a failure, a download continues at the next byte on any server, if the file is still the same.

use super::retries::Retries;
use super::transport::Reply;
use super::{BlobError, Content, Remote, path_of};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::Method;
use quorate_core::error::Error;

struct Download {
    remote: Remote,
    name: String,
    etag: String,
    offset: u64,
    end: u64,
    reply: Reply,
}

async fn request(remote: &Remote, name: &str, offset: u64) -> Result<Reply, Error> {
    let path = match offset {
        0 => path_of(name),
        _ => format!("{}?offset={offset}", path_of(name)),
    };
    remote.get(Method::GET, &path, Retries::long()).await
}

pub(super) async fn start(
    remote: &Remote,
    name: &str,
    offset: u64,
) -> Result<(Content, String), Error> {
    let reply = request(remote, name, offset).await?;
    let (size, etag) = (reply.size()?, reply.etag().to_owned());
    let download = Download {
        remote: remote.clone(),
        name: name.to_owned(),
        etag: etag.clone(),
        offset,
        end: offset.saturating_add(size),
        reply,
    };
    let stream = stream::try_unfold(download, Download::next).boxed();
    Ok((Content { size, stream }, etag))
}

impl Download {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, BlobError> {
        let mut retries = Retries::long();
        while self.offset < self.end {
            let chunk = self.reply.chunk().await;
            let error = match chunk {
                Ok(Some(chunk)) => {
                    self.offset += chunk.len() as u64;
                    return Ok(Some((chunk, self)));
                }
                Ok(None) => Error::no_quorum("the response is incomplete"),
                Err(error) => error,
            };
            let rest = match retries.after(error).await {
                Ok(()) => request(&self.remote, &self.name, self.offset).await,
                Err(error) => Err(error),
            };
            self.reply = rest.map_err(|error| self.remote.read_error(&self.name, error))?;
            if self.reply.etag() != self.etag || self.reply.size() != Ok(self.end - self.offset) {
                return Err(BlobError::replaced(&self.name));
            }
        }
        self.reply.finish();
        Ok(None)
    }
}
