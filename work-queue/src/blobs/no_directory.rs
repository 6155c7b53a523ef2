//! Replaces `directory.rs` on Windows, which cannot resolve a path from an open directory without following links.

use super::{BlobError, Store};
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

pub(super) fn create(root: &Path) -> Result<Arc<dyn Store>, BlobError> {
    Err(BlobError::Setting(format!(
        "{} cannot be a blob store on Windows; use a bucket, or send files through /v1/blobs of a server",
        root.display()
    )))
}

pub(super) fn existing(root: &Path) -> Result<Arc<dyn Store>, BlobError> {
    create(root)
}

pub(super) fn open_below(_: &Path, _: &str) -> io::Result<File> {
    let reason = "links cannot be excluded on Windows; use Queue::upload";
    Err(io::Error::new(io::ErrorKind::Unsupported, reason))
}
