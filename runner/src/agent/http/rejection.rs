//! Turns a response whose status is not 2xx into the failure of its attempt.

use super::address::without_secrets;
use super::response::next_part;
use crate::agent::cause;
use hyper::body::Incoming;
use hyper::header::{DATE, HeaderMap, HeaderName, LOCATION, RETRY_AFTER};
use hyper::{Response, StatusCode};
use quorate_work_queue::machine::{Failure, limits};
use std::time::{Duration, SystemTime};

/// Maximum size of the stored body of an error response.
const ERROR_BODY_MAX: usize = limits::LOG_TAIL_BYTES_MAX;
/// A shorter password would match unrelated text.
const SECRET_BYTES_MIN: usize = 4;

/// What a status says about a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    /// The application cannot take the job now.
    Busy,
    /// The request has not reached the code for jobs, so the status says nothing about this one. The text is the remedy.
    Refused(&'static str),
    /// No attempt can succeed.
    BadJob,
    Failed,
}

impl Meaning {
    /// With `blames_jobs`, the application reports bad jobs with any 4xx status except 429.
    pub(super) fn of(status: StatusCode, blames_jobs: bool) -> Self {
        match status.as_u16() {
            429 | 503 => Self::Busy,
            400..=499 if blames_jobs => Self::BadJob,
            401 | 403 | 407 | 511 => {
                Self::Refused("check --http-token-file, or the login in the URL")
            }
            404 | 414 | 421 => Self::Refused("check the host and the path of the URL"),
            405 | 501 => Self::Refused("check that the path of the URL accepts POST"),
            408 => Self::Refused("check the network, and the timeouts of the application"),
            426 | 505 => Self::Refused("check the scheme, and that the port accepts HTTP/1.1"),
            // 303 is missing, because it follows a request that the application has executed.
            301 | 302 | 307 | 308 => Self::Refused("check the URL and --http-token-file"),
            400..=499 => Self::BadJob,
            _ => Self::Failed,
        }
    }
}

/// Returns the failure for a response. An error page can quote the request, so `secrets` are masked.
pub(super) async fn failure(
    response: Response<Incoming>,
    meaning: Meaning,
    secrets: &[String],
) -> Failure {
    let (head, body) = response.into_parts();
    let body = error_body(body).await;
    let is_cut = body.len() >= ERROR_BODY_MAX;
    let body = masked(&String::from_utf8_lossy(&body), secrets);
    let error = format!("the application returned {}", head.status);
    let cause = match header(&head.headers, LOCATION).filter(|_| head.status.is_redirection()) {
        Some(location) => Some(format!(
            "the worker does not follow its redirect to {}",
            without_secrets(location)
        )),
        // Many frameworks respond with nothing but the status.
        None => cause::of_response(&body, is_cut).filter(|cause| !error.ends_with(cause)),
    };
    let returns_job = matches!(meaning, Meaning::Busy | Meaning::Refused(_));
    Failure {
        retry: meaning != Meaning::BadJob,
        delay_ms: retry_after_ms(&head.headers, SystemTime::now()).filter(|_| returns_job),
        log_tail: body.into(),
        uncounted: returns_job,
        ..Failure::new(cause::with_cause(error, cause))
    }
}

/// Reads the beginning of the body of an error response.
async fn error_body(mut body: Incoming) -> Vec<u8> {
    let mut bytes: Vec<u8> = Vec::new();
    while bytes.len() < ERROR_BODY_MAX
        && let Ok(Some(part)) = next_part(&mut body).await
    {
        bytes.extend(part);
    }
    bytes.truncate(ERROR_BODY_MAX);
    bytes
}

fn masked(text: &str, secrets: &[String]) -> String {
    secrets
        .iter()
        .filter(|secret| secret.len() >= SECRET_BYTES_MIN)
        .fold(text.to_owned(), |text, secret| text.replace(secret, "***"))
}

fn header(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

/// Returns the delay of `Retry-After`, which has seconds or a date (RFC 9110, section 10.2.3).
fn retry_after_ms(headers: &HeaderMap, now: SystemTime) -> Option<u64> {
    let date = |name| httpdate::parse_http_date(header(headers, name)?).ok();
    let delay = match header(headers, RETRY_AFTER)?.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        // The clock of the application can differ from that of the worker.
        Err(_) => date(RETRY_AFTER)?
            .duration_since(date(DATE).unwrap_or(now))
            .unwrap_or_default(),
    };
    let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
    Some(delay_ms.min(limits::DELAY_MS_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_has_seconds_or_a_date_by_the_clock_of_the_application() {
        let noon = "Sun, 06 Nov 1994 12:00:00 GMT";
        let later = "Sun, 06 Nov 1994 12:10:00 GMT";
        let now = httpdate::parse_http_date(noon).unwrap() + Duration::from_secs(60);
        for (value, date, expected) in [
            ("2", None, Some(2_000)),
            ("18446744073709551615", None, Some(limits::DELAY_MS_MAX)),
            (later, None, Some(540_000)),
            (later, Some(noon), Some(600_000)),
            (noon, None, Some(0)),
            ("soon", None, None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(RETRY_AFTER, value.parse().unwrap());
            headers.extend(date.map(|date| (DATE, date.parse().unwrap())));
            assert_eq!(retry_after_ms(&headers, now), expected, "{value}");
        }
    }
}
