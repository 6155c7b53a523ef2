//! Blobs: files for REST clients that cannot access the store directly.
//!
//! Uploads and downloads are streams. A blob appears under its name only when it is complete and synced. The response to an
//! upload is a valid item of a job's `inputs`. Jobs and batch results show their outputs as URLs, which scripts can open.
//! The replicated state contains only names relative to the store, so that the store can move.

use crate::api::Api;
use crate::blobs::{BlobError, Blobs, Content, OWN, Source};
use crate::check::is_sha256;
use crate::file_list::{FileList, SUFFIX, is_list};
use crate::machine::{
    Answer, Blob, BlobUsage, Command, Folder, JobView, Query, Settle, Settlement, limits,
};
use crate::queue::{cleanup, files::check_quota};
use crate::service::{QueueService as _, RequestContext};
use axum::body::{Body, BodyDataStream};
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::get as axum_get;
use axum::{Json, Router};
use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, ETAG};
use http::{StatusCode, Uri};
use quorate_core::access::{Role, Scope};
use quorate_core::error::{Code, Error};
use quorate_core::runtime::api::QueryCaller;
use quorate_core::runtime::extract::{self, Path};
use quorate_core::text::hex;
use quorate_core::types::Name;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Maximum size of a blob, so that one request cannot write an unlimited amount of data.
const BLOB_BYTES_MAX: u64 = 64 << 30;
/// Maximum number of concurrent uploads, because each holds parts in memory. Further uploads wait.
const UPLOADS_MAX: usize = 16;
/// An upload that sends nothing for this long is cancelled.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Maximum number of slash-separated segments in a name.
const SEGMENTS_MAX: usize = 8;

/// The blob store of a container.
#[derive(Clone, Debug)]
pub(crate) struct BlobStore {
    pub(super) blobs: Blobs,
    uploads: Arc<Semaphore>,
}

impl From<Blobs> for BlobStore {
    fn from(blobs: Blobs) -> Self {
        Self {
            blobs,
            uploads: Arc::new(Semaphore::new(UPLOADS_MAX)),
        }
    }
}

impl BlobStore {
    /// Replaces the names of the outputs and logs in an answer by URLs.
    pub(super) fn show_outputs(&self, answer: &mut Answer) {
        let show = |outputs: &mut [Blob]| self.blobs.make_absolute(outputs);
        let show_job = |job: &mut JobView| {
            show(&mut job.outputs);
            job.attempts
                .iter_mut()
                .for_each(|attempt| show(attempt.log.as_mut_slice()));
        };
        match answer {
            Answer::Job(job) => show_job(job),
            Answer::Jobs(jobs, _) => jobs.iter_mut().for_each(show_job),
            Answer::BatchResults(jobs, _) => jobs.iter_mut().for_each(|job| show(&mut job.outputs)),
            Answer::Items(items, _) => items.iter_mut().for_each(|it| show(&mut it.item.inputs)),
            _ => {}
        }
    }

    /// Replaces the URLs of this store among the inputs and the declared files of a command by names.
    pub(super) fn accept_inputs(&self, command: &mut Command) {
        for job in command.new_jobs_mut() {
            self.blobs.make_relative(&mut job.inputs);
        }
        for item in command.new_items_mut() {
            self.blobs.make_relative(&mut item.inputs);
        }
        if let Command::PutPipeline { spec, .. } = command {
            for stage in &mut spec.stages {
                for file in stage.stored_files.values_mut() {
                    self.blobs.make_relative(std::slice::from_mut(file));
                }
            }
        }
    }

    /// Replaces the URLs of this store among the outputs and the log of a settlement by names, and many outputs by a list.
    pub(super) async fn accept_outputs(
        &self,
        api: &Api,
        caller: &RequestContext,
        settle: &mut Settle,
    ) -> Result<(), Error> {
        let (log, outputs) = match &mut settle.settlement {
            Settlement::Complete(done) => {
                self.blobs.make_relative(&mut done.outputs);
                (done.log.as_deref_mut(), done.outputs.len())
            }
            Settlement::Fail(failure) => (failure.log.as_deref_mut(), 0),
            Settlement::Release => (None, 0),
        };
        if let Some(log) = log {
            self.blobs.make_relative(std::slice::from_mut(log));
        }
        if outputs > limits::INPUTS_MAX {
            Box::pin(self.list_outputs(api, caller, settle)).await?;
        }
        Ok(())
    }

    /// Stores the outputs of a settlement as a list. A repeated request gives the same reference. The quota does not apply,
    /// because the work is done.
    async fn list_outputs(
        &self,
        api: &Api,
        caller: &RequestContext,
        settle: &mut Settle,
    ) -> Result<(), Error> {
        api.service.check_settlement(caller, settle).await?;
        let Settlement::Complete(done) = &mut settle.settlement else {
            return Ok(());
        };
        let query = Query::BlobStore { names: Vec::new() };
        let view = api.service.query(caller, query).await?.blob_store()?;
        let own = format!("{OWN}{}", view.cluster_id);
        let files = std::mem::take(&mut done.outputs);
        let has_list = files.iter().any(|file| is_list(&file.uri));
        let list = FileList::new(&own, files, settle.lease.0.into())?;
        // Copying the files could outlast the request and the lease.
        ensure!(
            !has_list && list.files_elsewhere().next().is_none(),
            InvalidArgument,
            "outputs: more than {} files must be in one folder of the cleanup, and none can be a list; upload them below \
             {own}/jobs/JOB_ID/FENCING_TOKEN/, or outside {OWN}",
            limits::INPUTS_MAX
        );
        if let Some(dir) = list.attempt_dir() {
            api.service.check_upload(caller, dir).await?;
        }
        done.outputs = list.store(&self.blobs).await?;
        Ok(())
    }
}

/// Returns the routes. A name may contain slashes, which OpenAPI cannot describe.
pub(super) fn routes() -> Router<Api> {
    Router::new().route("/v1/blobs/{*name}", axum_get(get).put(put))
}

pub(super) fn store(api: &Api) -> Result<&BlobStore, Error> {
    api.blobs.as_ref().ok_or_else(|| {
        let problem = if api.role == quorate_core::runtime::ProcessRole::Embedded {
            "this application has no blob store; call Queue::blobs before Queue::serve_api"
        } else {
            "this container has no blob store; start it with QUORATE_BLOBS=file:///a/shared/directory or s3://bucket/prefix"
        };
        Error::new(Code::Unimplemented, problem)
    })
}

/// Runs a cleanup with the store of this container.
pub(super) async fn collect(
    api: &Api,
    caller: &RequestContext,
    dry_run: bool,
) -> Result<BlobUsage, Error> {
    cleanup::collect(&*api.service, caller, &store(api)?.blobs, dry_run).await
}

/// The name of a blob, for the OpenAPI document. See [`check_name`].
#[derive(utoipa::ToSchema)]
#[schema(
    value_type = String,
    pattern = "^[a-z0-9][a-z0-9._-]{0,127}(/[a-z0-9][a-z0-9._-]{0,127}){0,7}$"
)]
struct BlobName(());

/// The content that a client expects.
#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Expected {
    /// The SHA-256 of the file. Other content is not stored.
    #[param(pattern = "^[0-9a-f]{64}$")]
    sha256: Option<String>,
}

impl Expected {
    /// Whether the name is that of a large value with this hash. Any producer may store one, because other content is rejected.
    fn verifies_value(&self, name: &str) -> bool {
        let segments = Vec::from_iter(name.split('/'));
        matches!(segments[..], [_, _, "values", hash, _, _] if self.sha256.as_deref() == Some(hash))
            && Folder::of(name).is_some()
    }

    /// Makes a source fail at its end if it has another hash.
    fn of(self, name: &str, source: Source) -> Result<Source, Error> {
        let Some(sha256) = self.sha256 else {
            return Ok(source);
        };
        ensure!(
            is_sha256(&sha256),
            InvalidArgument,
            "sha256: use 64 hexadecimal digits in lower case"
        );
        let (uri, sha256) = (name.into(), sha256.into());
        Ok(source.expecting(Blob {
            uri,
            sha256,
            size: 0,
        }))
    }
}

/// The parameters of a download.
#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Wanted {
    /// The SHA-256 of the file. Other content is not returned completely.
    #[param(pattern = "^[0-9a-f]{64}$")]
    sha256: Option<String>,
    /// The number of bytes to skip, which must be less than the size. It continues a download if the `ETag` is still the same.
    offset: Option<u64>,
}

/// Checks the name of a new blob. Its segments follow the rules for names of queues.
fn check_name(name: &str) -> Result<(), Error> {
    let segments = name.split('/').count();
    ensure!(
        segments <= SEGMENTS_MAX,
        InvalidArgument,
        "name: {segments} segments are too many; use at most {SEGMENTS_MAX}"
    );
    for segment in name.split('/') {
        Name::new(segment)?;
    }
    Ok(())
}

impl From<BlobError> for Error {
    fn from(error: BlobError) -> Self {
        match error {
            BlobError::Missing { uri, .. } => {
                Self::not_found(format!("there is no such blob: {uri}"))
            }
            BlobError::Request(error) => error,
            error @ (BlobError::Special(_) | BlobError::Exists(_)) => {
                Self::invalid(format!("name: {error}"))
            }
            // The hash may be wrong, or the file replaced or damaged. Only the last needs an operator, and no retry helps.
            error @ BlobError::Damaged { .. } => {
                tracing::warn!(%error, "a download failed");
                Self::invalid(format!(
                    "{error}; compare sha256 with the reference to the file, and store the file again if it is correct"
                ))
            }
            BlobError::Elsewhere { .. } => Self::invalid(
                "name: this is not the name of a blob; pass the uri that the upload returned",
            ),
            error if error.is_full() => Self::new(
                Code::StorageFull,
                "the blob store is full; free space and upload the file again",
            ),
            error => {
                tracing::warn!(%error, "the blob store failed");
                let is_down = matches!(error, BlobError::Unavailable { .. });
                Self::new(
                    if is_down {
                        Code::DeadlineExceeded
                    } else {
                        Code::Internal
                    },
                    "the blob store failed; the log of this container contains the reason",
                )
            }
        }
    }
}

/// Stores a file under a name, which may contain slashes. Replaces an earlier blob with the same name, except below `quorate/`.
#[utoipa::path(put, path = "/v1/blobs/{name}", tag = "blobs",
    params(("name" = inline(BlobName), Path), Expected),
    request_body(content = Option<serde_json::Value>, content_type = "application/octet-stream"),
    responses((status = 201, body = Blob)))]
pub(super) async fn put(
    State(api): State<Api>,
    QueryCaller(caller): QueryCaller,
    Path(name): Path<String>,
    extract::Query(expected): extract::Query<Expected>,
    request: Request,
) -> Result<(StatusCode, Json<Blob>), Error> {
    let store = store(&api)?;
    // A copy keeps the name of its file, which can have any characters.
    let folder = super::uploads::folder_of(&name, expected.sha256.as_deref());
    check_name(folder.unwrap_or(&name))?;
    if !(expected.verifies_value(&name) && caller.may(Role::Producer, Scope::Any)) {
        api.service.check_upload(&caller, &name).await?;
    }
    if name.starts_with(OWN) {
        let query = Query::BlobStore { names: Vec::new() };
        let view = api.service.query(&caller, query).await?.blob_store()?;
        // The roles, the quota and the cleanup of this cluster do not cover the folders of others.
        let folder = format!("{OWN}{}/", view.cluster_id);
        ensure!(
            name.starts_with(&folder),
            InvalidArgument,
            "name: this cluster stores its files below {folder}; use that folder, or a name outside {OWN}"
        );
        check_quota(&view)?;
    }
    let announced = request.headers().get(CONTENT_LENGTH);
    let announced = announced.and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    if announced.is_some_and(|size| size > BLOB_BYTES_MAX) {
        return Err(too_large());
    }
    let stopped = |_| {
        Error::new(
            Code::NoQuorum,
            "this container is shutting down; use another one",
        )
    };
    let _permit = store.uploads.acquire().await.map_err(stopped)?;
    let body = received(request.into_body().into_data_stream());
    let source = Source::new(body.map_err(BlobError::Request).boxed(), announced);
    let source = expected.of(&name, source)?;
    let write = async {
        match store.blobs.write(&name, source).await {
            Err(BlobError::Damaged { found, .. }) => Err(Error::invalid(format!(
                "sha256: the body has {found} instead; nothing was stored; correct the hash, or upload the file again"
            ))),
            written => written.map_err(Error::from),
        }
    };
    let blob = caller
        .audited("put_blob", Role::Producer, &name, write)
        .await?;
    Ok((StatusCode::CREATED, Json(blob)))
}

fn too_large() -> Error {
    Error::new(
        Code::TooLarge,
        format!(
            "the blob is larger than the limit of {BLOB_BYTES_MAX} bytes; split it into several blobs"
        ),
    )
}

/// Returns the body of an upload. Limits its size and the time without data.
fn received(body: BodyDataStream) -> impl Stream<Item = Result<Bytes, Error>> {
    let mut size = 0;
    tokio_stream::StreamExt::timeout(body, IDLE_MAX).map(move |chunk| match chunk {
        Ok(Ok(chunk)) => {
            size += chunk.len() as u64;
            if size > BLOB_BYTES_MAX {
                return Err(too_large());
            }
            Ok(chunk)
        }
        Ok(Err(error)) => bail!(
            InvalidArgument,
            "the body is incomplete: {error}; nothing was stored; upload the file again"
        ),
        Err(_) => bail!(
            DeadlineExceeded,
            "no data was received for {} s; nothing was stored; upload the file again",
            IDLE_MAX.as_secs()
        ),
    })
}

/// Returns a file as it was stored. To download an output of a job, append its `uri` to `/v1/blobs/` without changes.
#[utoipa::path(get, path = "/v1/blobs/{name}", tag = "blobs", params(("name" = inline(BlobName), Path), Wanted),
    responses((status = 200, body = serde_json::Value, content_type = "application/octet-stream")))]
pub(super) async fn get(
    State(api): State<Api>,
    QueryCaller(caller): QueryCaller,
    Path(name): Path<String>,
    extract::Query(wanted): extract::Query<Wanted>,
    uri: Uri,
) -> Result<Response, Error> {
    // A `file:` URL is passed as it was received, because the store does its own percent-decoding.
    let url = uri.path().strip_prefix("/v1/blobs/");
    let name = url
        .filter(|url| url.starts_with("file://"))
        .unwrap_or(&name);
    let offset = wanted.offset.unwrap_or(0);
    ensure!(
        offset == 0 || wanted.sha256.is_none(),
        InvalidArgument,
        "sha256: a part of a file cannot be verified; leave out sha256 or offset"
    );
    download(&api, &caller, name, wanted.sha256, offset).await
}

/// Returns the response with a blob, if the caller may read it. With `sha256`, other content is not returned completely.
pub(in crate::api) async fn download(
    api: &Api,
    caller: &RequestContext,
    name: &str,
    sha256: Option<String>,
    offset: u64,
) -> Result<Response, Error> {
    let (blobs, expected) = (&store(api)?.blobs, Expected { sha256 });
    let name = blobs.name_of(name).unwrap_or_else(|| name.to_owned());
    api.service.check_download(caller, &name).await?;
    ensure!(
        !is_list(&name),
        NotFound,
        "this reference stands for several files; append {SUFFIX} to download their references, one per line"
    );
    let read = async {
        let (Content { size, stream }, version) = blobs.read_from(&name, offset).await?;
        if expected.sha256.is_none() {
            return Ok((size, version, stream));
        }
        let source = expected.of(&name, Source::new(stream, Some(size)))?;
        Ok((size, version, source.verified().await?))
    };
    let (size, version, stream) = caller
        .audited("get_blob", Role::Reader, &name, read)
        .await?;
    ensure!(
        offset == 0 || size > 0,
        InvalidArgument,
        "offset: the file ends before it; pass less than its size"
    );
    let response = Response::builder()
        .header(CONTENT_TYPE, "application/octet-stream")
        .header(CONTENT_LENGTH, size)
        .header(ETAG, format!("\"{}\"", hex(version.as_bytes())))
        .body(Body::from_stream(stream));
    response.map_err(|error| Error::new(Code::Internal, error.to_string()))
}
