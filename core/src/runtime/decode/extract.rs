//! Extractors for axum that report errors as problem details (RFC 9457).
//!
//! The extractors of axum return plain text, and their JSON errors do not name the field. These return `application/problem+json`
//! with the path of the invalid field, limit the size and the duration of the body, and accept only JSON. A form that a foreign
//! web page submits is therefore rejected because of its content type.

use crate::connections::budget_of;
use crate::encoding::without_mark;
use crate::error::{Code, Error};
use crate::runtime::backpressure;
use crate::{json_decoder, text};
use axum::body::Body;
use axum::extract::{FromRequest, FromRequestParts, Request};
use bytes::{Bytes, BytesMut};
use http::HeaderMap;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use http::request::Parts;
use http_body_util::BodyExt as _;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// The limit on the size of a body, unless a route has a [`BodyLimit`].
pub const BODY_BYTES_MAX: usize = 4 << 20;

/// The limit on the time to receive a body.
const BODY_TIME_MAX: Duration = Duration::from_secs(60);

/// The limits on discarding a body that is too large. Without discarding it, the client would see a reset connection
/// instead of the response.
const DISCARD_BYTES_MAX: usize = 16 << 20;
const DISCARD_TIME_MAX: Duration = Duration::from_secs(2);

/// A limit in bytes for the bodies of some routes: `router.layer(axum::Extension(BodyLimit(n)))`.
#[derive(Clone, Copy, Debug)]
pub struct BodyLimit(pub usize);

/// A complete body.
#[derive(Clone, Debug)]
pub struct Raw(pub Bytes);

impl<S: Send + Sync> FromRequest<S> for Raw {
    type Rejection = Error;

    async fn from_request(request: Request, _state: &S) -> Result<Self, Error> {
        let (parts, body) = request.into_parts();
        read(&parts, body).await.map(Self)
    }
}

/// A JSON body. If the type denies unknown fields, the error names them.
#[derive(Clone, Debug)]
pub struct Json<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Json<T> {
    type Rejection = Error;

    async fn from_request(request: Request, _state: &S) -> Result<Self, Error> {
        let (parts, body) = request.into_parts();
        check_json(&parts.headers)?;
        let body = read(&parts, body).await?;
        parse(body).map(Self)
    }
}

/// An optional JSON body. An empty one is `T::default()`, and so is `null`.
#[derive(Clone, Debug)]
pub struct OptionalJson<T>(pub T);

impl<T: DeserializeOwned + Default, S: Send + Sync> FromRequest<S> for OptionalJson<T> {
    type Rejection = Error;

    async fn from_request(request: Request, _state: &S) -> Result<Self, Error> {
        let (parts, body) = request.into_parts();
        let body = read(&parts, body).await?;
        if !body.is_empty() || parts.headers.contains_key(CONTENT_TYPE) {
            check_json(&parts.headers)?;
        }
        if body.is_empty() || body.trim_ascii() == b"null" {
            return Ok(Self(T::default()));
        }
        parse(body).map(Self)
    }
}

/// Parses a body, and counts its size as memory of the request until the response exists.
fn parse<T: DeserializeOwned>(body: Bytes) -> Result<T, Error> {
    let (value, bytes) = (json(&body)?, body.len());
    drop(body);
    backpressure::charge_request(bytes)?;
    Ok(value)
}

/// The query string.
#[derive(Clone, Debug)]
pub struct Query<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for Query<T> {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Error> {
        axum::extract::Query::try_from_uri(&parts.uri)
            .map(|axum::extract::Query(value)| Self(value))
            .map_err(|rejection| {
                let text = rejection.body_text();
                let why = text
                    .rsplit_once("query string: ")
                    .map_or(&*text, |(_, why)| why);
                Error::invalid(format!(
                    "the query string: {why}; /openapi.json describes the parameters"
                ))
            })
    }
}

/// The parameters of the path.
#[derive(Clone, Debug)]
pub struct Path<T>(pub T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Path<T> {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Error> {
        axum::extract::Path::from_request_parts(parts, state)
            .await
            .map(|axum::extract::Path(value)| Self(value))
            .map_err(|rejection| Error::invalid(rejection.body_text()))
    }
}

/// Parses a JSON object.
///
/// # Errors
/// The text is invalid or has too many items. The error names the field.
pub fn json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    // JSON must be UTF-8, and parsers may ignore the mark (RFC 8259, section 8.1).
    let bytes = without_mark(bytes);
    json_decoder::decode(bytes)?.map_err(|error| {
        if bytes.is_empty() {
            return Error::invalid("the body is empty; send a JSON object");
        }
        if bytes.contains(&0) {
            return Error::invalid(
                "the body is not JSON, because it contains a NUL, as UTF-16 does; send it as UTF-8",
            );
        }
        // Syntax errors take precedence, because the decoder reports some of those in an enum as a wrong type.
        let syntax_error = serde_json::from_slice::<serde::de::IgnoredAny>(bytes).err();
        let error = syntax_error.unwrap_or(error);
        match (error.classify(), json_decoder::error_path::<T>(bytes)) {
            (serde_json::error::Category::Data, Some(path)) => {
                Error::invalid(format!("{path}: {error}"))
            }
            (serde_json::error::Category::Data, None) => Error::invalid(error.to_string()),
            _ => Error::invalid(format!("the body is not JSON: {error}")),
        }
    })
}

fn check_json(headers: &HeaderMap) -> Result<(), Error> {
    let encoded = headers.get(CONTENT_ENCODING);
    if encoded.is_some_and(|value| !value.as_bytes().eq_ignore_ascii_case(b"identity")) {
        return Err(Error::new(
            Code::UnsupportedMediaType,
            "the body has a Content-Encoding; send it without compression",
        ));
    }
    let given = headers
        .get(CONTENT_TYPE)
        .map(|value| value.to_str().unwrap_or_default());
    let essence = text::media_type(given.unwrap_or_default());
    let json = essence == "application/json"
        || (essence.starts_with("application/") && essence.ends_with("+json"));
    if json {
        return Ok(());
    }
    let found = match given {
        None => "the request has no Content-Type".to_owned(),
        Some(given) => format!(
            "Content-Type is {:?}",
            given.chars().take(80).collect::<String>()
        ),
    };
    Err(Error::new(
        Code::UnsupportedMediaType,
        format!(
            "{found}; send application/json (curl: --json or -H 'Content-Type: application/json')"
        ),
    ))
}

async fn read(parts: &Parts, mut body: Body) -> Result<Bytes, Error> {
    let limit = parts
        .extensions
        .get::<BodyLimit>()
        .map_or(BODY_BYTES_MAX, |limit| limit.0);
    let announced: Option<usize> = parts
        .headers
        .get(CONTENT_LENGTH)
        .and_then(|value| value.to_str().ok())
        .and_then(|text| text.parse().ok());
    if announced.is_some_and(|bytes| bytes > limit) {
        // A client that waits for `100 Continue` has not sent the body.
        if !parts.headers.contains_key(http::header::EXPECT) {
            discard(body).await;
        }
        return Err(too_large(limit));
    }
    let mut memory = budget_of(&parts.extensions).charge(0);
    let collected = tokio::time::timeout(BODY_TIME_MAX, async {
        let mut whole = BytesMut::with_capacity(announced.unwrap_or(0).min(limit));
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| {
                Error::invalid(format!("the body is incomplete or malformed: {error}"))
            })?;
            if let Ok(data) = frame.into_data() {
                if whole.len() + data.len() > limit {
                    return Ok(None);
                }
                whole.extend_from_slice(&data);
                memory.set(whole.len());
            }
        }
        Ok(Some(whole.freeze()))
    });
    match collected.await {
        Ok(Ok(Some(whole))) => Ok(memory.hold(whole)),
        Ok(Ok(None)) => {
            discard(body).await;
            Err(too_large(limit))
        }
        Ok(Err(error)) => Err(error),
        Err(_) => Err(Error::new(
            Code::DeadlineExceeded,
            format!(
                "the body was not received within {} s; the request was not executed",
                BODY_TIME_MAX.as_secs()
            ),
        )),
    }
}

fn too_large(limit: usize) -> Error {
    Error::new(
        Code::TooLarge,
        format!(
            "the body is larger than the limit of {limit} bytes; split the request, and store large payloads as blobs"
        ),
    )
}

async fn discard(mut body: Body) {
    let mut left = DISCARD_BYTES_MAX;
    let drained = tokio::time::timeout(DISCARD_TIME_MAX, async {
        while let Some(Ok(frame)) = body.frame().await {
            let bytes = frame.data_ref().map_or(0, Bytes::len);
            if bytes > left {
                break;
            }
            left -= bytes;
        }
    });
    // The response is sent in any case.
    let _ = drained.await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Job {
        #[allow(dead_code, reason = "only its type matters")]
        priority: u8,
        payload: Option<Box<serde_json::value::RawValue>>,
    }

    #[derive(Debug, Deserialize)]
    struct Jobs {
        jobs: Vec<Job>,
    }

    fn refusal(text: &str) -> String {
        let error = json::<Jobs>(text.as_bytes()).unwrap_err();
        assert_eq!(error.code, Code::InvalidArgument);
        error.detail
    }

    #[test]
    fn json_errors_name_the_field() {
        assert!(
            refusal(r#"{"jobs":[{"priority":1},{"priority":"x"}]}"#)
                .starts_with("jobs[1].priority: ")
        );
        assert!(
            refusal(r#"{"jobs":[{"priority":1,"colour":2}]}"#).contains("unknown field `colour`")
        );
        assert!(refusal(r#"{"jobs":[{"priority":-1}]}"#).starts_with("jobs[0].priority: "));
        assert!(refusal(r#"{"jobs":[{"priority":1,"priority":2}]}"#).contains("duplicate field"));
        assert!(refusal(r#"{"jobs":"#).contains("not JSON"));
        assert!(refusal("").contains("empty"));
        assert!(refusal("{\0}\0").contains("UTF-16"));
    }

    #[test]
    fn the_error_for_an_enum_of_the_wrong_type_lists_the_choices() {
        type Choices = std::collections::BTreeMap<String, Result<u8, u8>>;
        let detail = |text: &str| json::<Choices>(text.as_bytes()).unwrap_err().detail;
        for value in ["true", "null", "1", "[]", "{}", r#"{"Ok":1,"Err":2}"#] {
            let detail = detail(&format!(r#"{{"order":{value}}}"#));
            assert!(detail.starts_with("order"), "{value}: {detail}");
            assert!(detail.contains("one of `Ok`, `Err`"), "{value}: {detail}");
        }
        assert!(detail(r#"{"order":fifo}"#).contains("not JSON"));
    }

    #[test]
    fn an_array_is_not_accepted_as_the_fields_of_an_object() {
        let error = refusal(r#"{"jobs":[[1,null]]}"#);
        assert!(
            error.starts_with("jobs[0]: invalid type: sequence, expected a JSON object"),
            "{error}"
        );
        assert!(refusal("[[]]").contains("expected a JSON object"));
    }

    #[test]
    fn a_byte_order_mark_is_ignored() {
        let jobs: Jobs = json("\u{feff}{\"jobs\":[]}".as_bytes()).unwrap();
        assert!(jobs.jobs.is_empty());
        assert!(refusal("\u{feff}[]").contains("expected a JSON object"));
    }

    #[test]
    fn payloads_keep_their_bytes() {
        let jobs: Jobs =
            json(br#"{"jobs":[{"priority":1,"payload":{ "b" : 1.0, "a":2 }}]}"#).unwrap();
        let payload = jobs.jobs[0].payload.as_ref().unwrap();
        assert_eq!(payload.get(), r#"{ "b" : 1.0, "a":2 }"#);
    }

    #[test]
    fn a_null_field_is_absent_but_null_in_data_is_a_value() {
        #[derive(Debug, Default, Deserialize, PartialEq)]
        #[serde(default, deny_unknown_fields)]
        struct Request {
            flag: bool,
            parts: Vec<Request>,
            labels: std::collections::BTreeMap<String, String>,
            other: serde_json::Value,
        }
        let read = |text: &str| json::<Request>(text.as_bytes());
        let nulls = "{\"flag\" :\n null,\"parts\":[{\"labels\":null}],\"labels\":null}";
        assert_eq!(read(nulls), read(r#"{"parts":[{}]}"#));
        let other = read(r#"{"other":{"flag":null,"list":[{"a":null}]}}"#);
        let expected = serde_json::json!({"flag": null, "list": [{"a": null}]});
        assert_eq!(other.unwrap().other, expected);
        for refused in [
            r#"{"labels":{"a":null}}"#,
            r#"{"parts":[null]}"#,
            r#"{"flag":nullx}"#,
            r#"{"flag":"null"}"#,
        ] {
            assert!(read(refused).is_err(), "{refused}");
        }
        assert!(refusal(r#"{"jobs":null}"#).contains("missing field `jobs`"));
        assert!(refusal(r#"{"a":null,"jobs":[{"priority":""}]}"#).starts_with("jobs[0].priority"));
    }

    #[test]
    fn only_json_is_taken() {
        let with = |value: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(CONTENT_TYPE, http::HeaderValue::from_static(value));
            check_json(&headers)
        };
        assert!(with("application/json").is_ok());
        assert!(with("Application/JSON; charset=utf-8").is_ok());
        assert!(with("application/merge-patch+json").is_ok());
        assert!(with("text/plain").is_err());
        assert!(with("application/x-www-form-urlencoded").is_err());
        assert!(check_json(&HeaderMap::new()).is_err());
    }
}
