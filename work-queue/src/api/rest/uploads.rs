//! Copies below `submitted/`, for clients that cannot list the store.

use super::blobs::store;
use crate::api::Api;
use crate::blobs::remote::{NewUpload, UploadTarget};
use crate::blobs::{OWN, is_plain};
use crate::check;
use crate::machine::Query;
use crate::queue::files::{check_quota, find_copy};
use crate::service::{QueueService as _, RequestContext};
use quorate_core::error::Error;

/// Returns an existing copy of a file, or the name for a new one.
pub(super) async fn prepare(
    api: &Api,
    caller: &RequestContext,
    file: NewUpload,
) -> Result<UploadTarget, Error> {
    ensure!(
        check::is_sha256(&file.sha256),
        InvalidArgument,
        "sha256: use 64 hexadecimal digits in lower case"
    );
    // The name of a copy suffices to read it. Only a caller that may read all files passes this check.
    let copies = format!("submitted/{}", file.sha256);
    api.service.check_upload(caller, &copies).await?;
    ensure!(
        is_file_name(&file.name),
        InvalidArgument,
        "name: pass the name of a file without its directory, in at most {NAME_BYTES_MAX} bytes"
    );
    let blobs = &store(api)?.blobs;
    let query = Query::BlobStore { names: Vec::new() };
    let view = api.service.query(caller, query).await?.blob_store()?;
    check_quota(&view)?;
    let copies = format!("{OWN}{}/{copies}/", view.cluster_id);
    let ask = |query: Query| async move { api.service.query(caller, query).await };
    let (uri, stored) = find_copy(blobs, &copies, &file.name, file.size, ask).await?;
    Ok(UploadTarget { uri, stored })
}

/// The longest name that a worker can give to a file.
const NAME_BYTES_MAX: usize = 255;

fn is_file_name(name: &str) -> bool {
    is_plain(name) && !name.contains('/') && name.len() <= NAME_BYTES_MAX
}

/// Returns the folder of a name that [`prepare`] can return for content with this hash. File lists are one level deeper, so no
/// such name is that of a list.
pub(super) fn folder_of<'a>(name: &'a str, sha256: Option<&str>) -> Option<&'a str> {
    let (folder, file) = name.rsplit_once('/')?;
    let parts = Vec::from_iter(folder.strip_prefix(OWN)?.split('/'));
    let is_copy = matches!(parts[..], [_, "submitted", hash, _] if Some(hash) == sha256);
    (is_copy && is_file_name(file)).then_some(folder)
}
