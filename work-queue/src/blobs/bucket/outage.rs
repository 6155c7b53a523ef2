//! The retries of requests, and the detection of an outage.

use super::service::Target;
use super::{Access, BlobError, Bucket, Fault, OWN};
use bytes::Bytes;
use quorate_core::error::{Error, Kind};
use quorate_core::retry::Backoff;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// The time after its first failure for which a request is retried.
const RETRY_FOR: Duration = Duration::from_secs(20);
/// The retry time for storing results, while the store is down or over its capacity.
const LONG_RETRY_FOR: Duration = Duration::from_secs(15 * 60);
/// The store is probed when a request has failed for this long. Single errors are normal in a bucket.
const PROBE_AFTER: Duration = Duration::from_secs(2);
/// The limit on the time for which a failed request waits for its probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The retries of one operation: exponential backoff with jitter, until a deadline.
#[derive(Default)]
pub(super) struct Retries {
    first_failure: Option<Instant>,
    /// The time since which the store has worked after each failure.
    isolated_since: Option<Instant>,
    has_warned: bool,
    failures: u32,
    backoff: Backoff,
}

impl Retries {
    /// Waits for the next try, or returns the fault if there is none.
    pub(super) async fn after(&mut self, bucket: &Bucket, mut fault: Fault) -> Result<(), Fault> {
        // Results also wait for new credentials.
        fault.is_temporary |= bucket.has_long_retries && fault.affects_all();
        if !fault.is_temporary {
            if fault.affects_all() {
                bucket.detect_outage(&fault).await;
            }
            return Err(fault);
        }
        self.failures += 1;
        let failing = self
            .first_failure
            .get_or_insert_with(Instant::now)
            .elapsed();
        let is_last = if bucket.has_long_retries {
            failing >= LONG_RETRY_FOR
        } else {
            failing >= RETRY_FOR || self.failures >= bucket.service().attempts_max()
        };
        if is_last || failing >= PROBE_AFTER {
            if bucket.detect_outage(&fault).await {
                self.isolated_since = None;
            } else if bucket.has_long_retries {
                fault.is_isolated = self.stays_isolated(bucket, &fault);
            }
        }
        if is_last || fault.is_isolated {
            return Err(fault);
        }
        tokio::time::sleep(self.backoff.next(None)).await;
        Ok(())
    }

    /// Records a failure in a store that is not down, and returns whether such failures have lasted too long.
    fn stays_isolated(&mut self, bucket: &Bucket, fault: &Fault) -> bool {
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(store = %bucket, error = fault.to_string(), "a request to the blob store keeps failing; retrying");
        }
        if fault.is_over_capacity() {
            self.isolated_since = None;
            return false;
        }
        let since = self.isolated_since.get_or_insert_with(Instant::now);
        since.elapsed() >= RETRY_FOR
    }
}

impl Bucket {
    /// Repeats a request until it succeeds or its retries end.
    pub(super) async fn retry<T, F>(&self, mut request: impl FnMut() -> F) -> Result<T, Fault>
    where
        F: Future<Output = Result<T, Fault>>,
    {
        let mut retries = Retries::default();
        loop {
            let fault = match request().await {
                Ok(response) => return Ok(response),
                Err(fault) => fault,
            };
            retries.after(self, fault).await?;
        }
    }

    /// Returns the key of the file with which the store is tested.
    fn probe_key(&self) -> String {
        self.key(&format!("{OWN}probe"))
    }

    /// Sends the write that tests the store. It creates an empty file once, and then fails because of its condition.
    pub(super) async fn probe(&self) -> Result<(), Fault> {
        let target = Target {
            key: self.probe_key(),
            media_type: None,
            must_be_new: true,
        };
        self.service().put(&target, Bytes::new()).await
    }

    /// Sends one request, and returns whether its response shows that the store works.
    async fn is_up(&self) -> bool {
        match self.shared.access {
            Access::Write => {
                let fault = self.probe().await.err();
                fault.is_none_or(|fault| fault.is_condition_unmet())
            }
            // The file need not exist, and a reader need not have access to it.
            Access::Read | Access::Unmonitored => {
                let key = self.probe_key();
                let fault = self.service().get(&key, None, 0).await.err();
                fault.is_none_or(|fault| {
                    fault.is_missing()
                        || matches!(
                            &*fault.code,
                            "AccessDenied" | "AuthorizationPermissionMismatch"
                        )
                })
            }
        }
    }

    /// Returns whether the store is down after a fault. A probe decides this, because a fault may affect only one operation or key.
    async fn detect_outage(&self, fault: &Fault) -> bool {
        if matches!(self.shared.access, Access::Unmonitored) {
            return false;
        }
        if self.shared.is_down.load(Ordering::Relaxed) {
            return true;
        }
        // The box keeps this rare step out of the future of each request.
        let probe = Box::pin(tokio::time::timeout(PROBE_TIMEOUT, self.is_up()));
        let is_down = !probe.await.unwrap_or(false);
        if is_down {
            self.set_down(fault);
        }
        is_down
    }

    /// Marks the store as down, and probes it until it is back or the last handle is dropped.
    fn set_down(&self, fault: &Fault) {
        if self.shared.is_down.swap(true, Ordering::Relaxed) {
            return;
        }
        tracing::warn!(store = %self, error = fault.to_string(), "the blob store is down; work pauses until it is back");
        // The mark ends with the probes, also if their runtime ends. The next fault then starts them again.
        let shared = scopeguard::guard(Arc::downgrade(&self.shared), |shared| {
            if let Some(shared) = shared.upgrade() {
                shared.is_down.store(false, Ordering::Relaxed);
            }
        });
        tokio::spawn(async move {
            let mut backoff = Backoff::default();
            loop {
                tokio::time::sleep(backoff.next(None)).await;
                let Some(shared) = shared.upgrade() else {
                    return;
                };
                let bucket = Self {
                    shared,
                    has_long_retries: false,
                };
                if bucket.is_up().await {
                    return tracing::info!(store = %bucket, "the blob store is back");
                }
            }
        });
    }

    /// Converts the fault of a request for a name.
    pub(super) fn error(&self, name: &str, fault: &Fault) -> BlobError {
        let (store, uri, reason) = (self.to_string(), name.to_owned(), fault.to_string());
        if fault.is_missing() {
            BlobError::Missing { uri, store }
        } else if fault.is_name_invalid() {
            BlobError::Special(uri)
        } else if fault.is_isolated {
            // Workers count this attempt, unlike one during an outage. The job would otherwise run again and again.
            let detail = format!(
                "the blob store {store} works, but a request for {uri:?} keeps failing: {reason}"
            );
            BlobError::Request(Error::internal(detail).outcome(Kind::Rejected))
        } else if fault.is_temporary {
            BlobError::Unavailable { store, reason }
        } else {
            BlobError::Rejected { store, reason }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::transport::IDLE_MAX;
    use super::*;
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    /// Returns a bucket for reading, and the socket of its server.
    async fn open() -> (Bucket, TcpListener) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let variable = |name: &str| match name {
            "AWS_ENDPOINT_URL" => Some(endpoint.clone()),
            "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" => Some("key".to_owned()),
            _ => None,
        };
        let bucket = Bucket::open("s3://b", &variable, Access::Read);
        (bucket.unwrap().unwrap(), listener)
    }

    /// Responds to one probe.
    async fn respond(listener: &TcpListener, status: u16, code: &str) {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
        }
        assert!(head.starts_with("GET /b/quorate/probe "), "{head}");
        let response = format!(
            "HTTP/1.1 {status} Error\r\nconnection: close\r\n\r\n<Error><Code>{code}</Code></Error>"
        );
        stream.write_all(response.as_bytes()).await.unwrap();
    }

    #[tokio::test]
    async fn results_wait_long_only_for_a_store_that_is_down_or_over_capacity() {
        for (status, code, is_down, waits) in [
            (500, "InternalError", false, false),
            (500, "InternalError", true, true),
            (403, "SignatureDoesNotMatch", false, false),
            (400, "ExpiredToken", true, true),
            (503, "SlowDown", false, true),
            (507, "XMinioStorageFull", false, true),
        ] {
            let (mut bucket, listener) = open().await;
            bucket.has_long_retries = true;
            let since = Some(Instant::now() - RETRY_FOR);
            let mut retries = Retries {
                first_failure: since,
                isolated_since: since,
                ..Retries::default()
            };
            let probe = match is_down {
                true => respond(&listener, status, code),
                false => respond(&listener, 404, "NoSuchKey"),
            };
            let retried = retries.after(&bucket, Fault::of_code(status, code));
            let (retried, probed) = tokio::join!(retried, timeout(IDLE_MAX, probe));
            probed.unwrap();
            assert_eq!(retried.is_ok(), waits, "{code}");
            assert_eq!(retries.isolated_since.is_none(), waits, "{code}");
            if let Err(fault) = retried {
                assert!(bucket.error("film", &fault).to_string().contains(code));
            }
            assert_eq!(bucket.shared.is_down.load(Ordering::Relaxed), is_down);
        }
    }

    /// Nothing would remove the mark later.
    #[test]
    fn a_store_does_not_stay_down_after_the_runtime_of_its_probes_has_ended() {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let bucket = builder.enable_all().build().unwrap().block_on(async {
            let (bucket, _listener) = open().await;
            bucket.set_down(&Fault::timeout());
            bucket
        });
        assert!(!bucket.shared.is_down.load(Ordering::Relaxed));
    }

    #[tokio::test]
    async fn a_bucket_for_reading_is_probed_without_a_write_until_it_is_back() {
        let (bucket, listener) = open().await;
        for (status, code) in [(404, "NoSuchKey"), (403, "AccessDenied")] {
            bucket.set_down(&Fault::timeout());
            let outage = async {
                respond(&listener, 503, "SlowDown").await;
                respond(&listener, status, code).await;
                while bucket.shared.is_down.load(Ordering::Relaxed) {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            };
            timeout(IDLE_MAX, outage).await.unwrap();
        }
    }
}
