//! Builds the request for a job. Each variable of a command is a header: `WORK_JOB_ID` becomes `Work-Job-Id`.

use super::Endpoint;
use super::response::LINES;
use crate::agent::files::{is_json, output_paths};
use crate::agent::manifest;
use crate::agent::process::Variables;
use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use hyper::header::{
    AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue,
};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use quorate_core::token::BearerToken;
use quorate_work_queue::Queue;
use quorate_work_queue::machine::{Blob, Failure, Lease};
use serde::Serialize;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fmt::Write as _;

/// Maximum size of `Work-Labels` and `Work-Inputs` together. Tomcat accepts 8 KiB for all headers, and nginx for one.
const LISTS_BYTES_MAX: usize = 6 << 10;
/// The ASCII characters that are percent-encoded.
const ENCODED: &AsciiSet = &CONTROLS.add(b'%');

/// An element of `Work-Inputs`.
#[derive(Serialize)]
struct Input<'a> {
    /// The path of the file in `Work-Input-Dir`.
    name: String,
    #[serde(flatten)]
    blob: &'a Blob,
}

impl Endpoint {
    pub(super) async fn request(
        &self,
        queue: &Queue,
        lease: &Lease,
        variables: Variables,
    ) -> Result<Request<Full<Bytes>>, Failure> {
        let (content_type, body) = body(queue, lease).await?;
        let request = Request::post(self.address.target())
            .header(HOST, &self.address.authority)
            .header(CONTENT_TYPE, content_type)
            // hyper omits this header for an empty body, which some servers reject with 411.
            .header(CONTENT_LENGTH, body.len())
            .header("work-lease-id", lease.id.to_string());
        let mut request = request.body(Full::new(body)).map_err(cannot_create)?;
        let headers = request.headers_mut();
        if let Some(credentials) = self.authorization() {
            headers.insert(AUTHORIZATION, credentials);
        }
        for (name, value) in variables {
            insert(headers, &name.replace('_', "-"), &encoded(&value))?;
        }
        let mut room = LISTS_BYTES_MAX;
        for (name, list) in [
            ("work-labels", labels(lease)),
            ("work-inputs", inputs(queue, lease).await),
        ] {
            if let Some(list) = list.filter(|list| list.len() <= room) {
                room -= list.len();
                insert(headers, name, &list)?;
            }
        }
        Ok(request)
    }

    /// Returns the value of the header `Authorization`.
    pub(super) fn authorization(&self) -> Option<HeaderValue> {
        let token = self.token.as_ref().map(BearerToken::authorization);
        token.or_else(|| self.address.credentials.clone())
    }
}

/// Returns the content type and the body.
async fn body(queue: &Queue, lease: &Lease) -> Result<(&'static str, Bytes), Failure> {
    // The payload of a stage can be the response of an endpoint that has not named its type.
    let may_be_json = lease.payload_is_json || lease.stage.is_some();
    Ok(match &lease.stage {
        Some(stage) if stage.kind.combines() => (LINES, manifest::body(queue, lease).await?),
        // Version 0.1.3 has stored the large `result.json` of a command without validating it.
        _ if may_be_json && is_json(&lease.payload) => ("application/json", lease.payload.clone()),
        _ => ("application/octet-stream", lease.payload.clone()),
    })
}

/// Returns a value in percent-encoding. Spaces stay, unless a server would remove one from an end.
fn encoded(value: &OsStr) -> String {
    let text = percent_encode(value.as_encoded_bytes(), ENCODED).to_string();
    if text.trim() == text {
        text
    } else {
        text.replace(' ', "%20")
    }
}

fn labels(lease: &Lease) -> Option<String> {
    let labels = lease.labels.iter().map(|(key, value)| (&**key, &**value));
    ascii_json(&labels.collect::<BTreeMap<_, _>>())
}

/// Returns `None` if the files are in a list that this worker cannot read.
async fn inputs(queue: &Queue, lease: &Lease) -> Option<String> {
    let files = queue.expand_files(lease.inputs.clone()).await.ok()?;
    let names = output_paths(&files, None).into_iter();
    let inputs = names.zip(&files).map(|(name, blob)| Input { name, blob });
    ascii_json(&inputs.collect::<Vec<_>>())
}

/// Returns JSON that has only printable ASCII characters, because servers disagree on the encoding of headers.
fn ascii_json(value: &impl Serialize) -> Option<String> {
    let mut ascii = String::new();
    for unit in serde_json::to_string(value).ok()?.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ b' '..=b'~') => ascii.push(byte.into()),
            _ => write!(ascii, "\\u{unit:04x}").ok()?,
        }
    }
    Some(ascii)
}

fn insert(headers: &mut HeaderMap, name: &str, value: &str) -> Result<(), Failure> {
    let name = HeaderName::try_from(name).map_err(cannot_create)?;
    headers.insert(name, HeaderValue::try_from(value).map_err(cannot_create)?);
    Ok(())
}

fn cannot_create(error: impl std::fmt::Display) -> Failure {
    Failure::new(format!("cannot create the request: {error}"))
}
