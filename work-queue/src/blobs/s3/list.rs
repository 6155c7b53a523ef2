//! Listings of objects, of incomplete uploads, and of their parts.

use super::super::is_plain;
use super::request::Fault;
use super::{BlobEntry, BlobError, Bucket, Listing};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use http::Method;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use std::time::UNIX_EPOCH;

/// A page of any of the three listings.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Page {
    contents: Vec<Row>,
    upload: Vec<Row>,
    part: Vec<Row>,
    encoding_type: String,
    is_truncated: bool,
    next_continuation_token: String,
    next_key_marker: String,
    next_upload_id_marker: String,
}

/// An object, an upload or a part.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Row {
    key: String,
    upload_id: Option<String>,
    pub(super) part_number: usize,
    size: u64,
    #[serde(alias = "Initiated")]
    last_modified: String,
    #[serde(rename = "ETag")]
    pub(super) etag: String,
}

impl Page {
    fn decode(&self, key: &str) -> String {
        if self.encoding_type != "url" {
            return key.to_owned();
        }
        percent_decode_str(&key.replace('+', " "))
            .decode_utf8_lossy()
            .into_owned()
    }
}

/// The position of the next page of a listing.
#[derive(Clone)]
enum Next {
    Objects { token: String },
    Uploads { key: String, upload: String },
}

/// Lists objects, and then incomplete uploads if they are wanted.
pub(super) fn entries(
    bucket: &Bucket,
    prefix: &str,
    what: Listing,
) -> BoxStream<'static, Result<BlobEntry, BlobError>> {
    let objects = pages(
        bucket,
        prefix,
        Next::Objects {
            token: String::new(),
        },
    );
    match what {
        Listing::Files => objects,
        Listing::Everything => objects.chain(uploads(bucket, prefix)).boxed(),
    }
}

/// Lists the incomplete uploads whose names begin with `prefix`.
pub(super) fn uploads(
    bucket: &Bucket,
    prefix: &str,
) -> BoxStream<'static, Result<BlobEntry, BlobError>> {
    let (key, upload) = Default::default();
    pages(bucket, prefix, Next::Uploads { key, upload })
}

fn pages(
    bucket: &Bucket,
    prefix: &str,
    first: Next,
) -> BoxStream<'static, Result<BlobEntry, BlobError>> {
    let (bucket, prefix) = (bucket.clone(), prefix.to_owned());
    let pages = stream::try_unfold(Some(first), move |next| {
        let (bucket, prefix) = (bucket.clone(), prefix.clone());
        async move {
            let Some(next) = next else { return Ok(None) };
            let page = page(&bucket, &prefix, next).await;
            page.map(Some).map_err(|fault| bucket.error(&prefix, fault))
        }
    });
    let entries = |page: Vec<BlobEntry>| stream::iter(page).map(Ok::<_, BlobError>);
    pages.map_ok(entries).try_flatten().boxed()
}

async fn page(
    bucket: &Bucket,
    prefix: &str,
    next: Next,
) -> Result<(Vec<BlobEntry>, Option<Next>), Fault> {
    let root = &bucket.shared.config.prefix;
    let request = bucket.request(Method::GET, "");
    let request = request.query("prefix", &format!("{root}{prefix}"));
    let request = match &next {
        Next::Objects { token } => {
            let request = request
                .query("list-type", "2")
                .query("encoding-type", "url");
            if token.is_empty() {
                request
            } else {
                request.query("continuation-token", token)
            }
        }
        // These keys are requested without escapes, because some servers confirm the encoding but do not apply it.
        Next::Uploads { key, .. } if key.is_empty() => request.query("uploads", ""),
        Next::Uploads { key, upload } => request
            .query("uploads", "")
            .query("key-marker", key)
            .query("upload-id-marker", upload),
    };
    let page: Page = bucket.xml(request).await?;
    let mut entries = Vec::new();
    for row in page.contents.iter().chain(&page.upload) {
        let key = page.decode(&row.key);
        // Other keys, such as the markers of folders, cannot be the names of blobs.
        let name = key.strip_prefix(root.as_str());
        let Some(name) = name.filter(|name| name.starts_with(prefix) && is_plain(name)) else {
            continue;
        };
        let size = match &row.upload_id {
            Some(upload) => parts(bucket, name, upload)
                .await?
                .iter()
                .map(|part| part.size)
                .sum(),
            None => row.size,
        };
        entries.push(BlobEntry {
            name: name.to_owned(),
            size,
            modified: humantime::parse_rfc3339(&row.last_modified).unwrap_or(UNIX_EPOCH),
            version: row.etag.clone(),
            upload: row.upload_id.clone(),
        });
    }
    let next = match next {
        _ if !page.is_truncated => None,
        Next::Objects { token } if token != page.next_continuation_token => Some(Next::Objects {
            token: page.next_continuation_token,
        }),
        Next::Uploads { upload, .. } if upload != page.next_upload_id_marker => {
            Some(Next::Uploads {
                key: page.next_key_marker,
                upload: page.next_upload_id_marker,
            })
        }
        _ => return Err(Fault::permanent("its listing does not advance")),
    };
    Ok((entries, next))
}

/// Returns the parts of an upload in order, or none if it has ended.
pub(super) async fn parts(bucket: &Bucket, name: &str, upload: &str) -> Result<Vec<Row>, Fault> {
    let mut parts: Vec<Row> = Vec::new();
    loop {
        let after = parts.last().map_or(0, |part| part.part_number);
        let request = bucket.request(Method::GET, name).query("uploadId", upload);
        let page: Page = match bucket
            .xml(request.query("part-number-marker", &after.to_string()))
            .await
        {
            Err(fault) if fault.code == "NoSuchUpload" => return Ok(Vec::new()),
            page => page?,
        };
        let count = parts.len();
        parts.extend(
            page.part
                .into_iter()
                .filter(|part| part.part_number > after),
        );
        if !page.is_truncated || parts.len() == count {
            return Ok(parts);
        }
    }
}
