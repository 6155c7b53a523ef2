//! Counts the memory that a service holds for a client, such as a subscription or an answer that waits to be sent.
//!
//! An *answer* is the response to a query or a renewal. Its size is unknown until it arrives from the leader. [`FetchLimit`]
//! therefore limits how many answers are in flight, and [`Budget::fetch`] counts the memory of each one as soon as it arrives.

use crate::background;
use crate::error::{Code, Error};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// The delay after which a client should retry a request for which there was no memory.
const RETRY_AFTER_MS: u64 = 100;

/// Tracks the memory that one client uses. In a server, each connection is an account, and is closed if it uses too much.
pub trait Account: std::fmt::Debug + Send + Sync {
    /// Records that an allocation of the client has changed from `old` to `new` bytes.
    fn replace(&self, old: usize, new: usize);
    /// Whether the server must reject requests that need more memory.
    fn is_nearly_full(&self) -> bool;
}

/// The account of the client that has sent a request. The default counts nothing, because a library has no clients.
#[derive(Clone, Debug, Default)]
pub struct Budget(pub Option<Arc<dyn Account>>);

/// A guard that keeps memory charged to a client until it is dropped.
#[derive(Debug, Default)]
pub struct Counted(Budget, usize);

impl Budget {
    /// Counts memory that is already in use.
    pub fn count(&self, bytes: usize) -> Counted {
        self.0.iter().for_each(|account| account.replace(0, bytes));
        Counted(self.clone(), bytes)
    }

    /// Counts the memory for a new subscription.
    ///
    /// # Errors
    /// `over_quota` if the memory is nearly full.
    pub fn reserve(&self, bytes: usize) -> Result<Counted, Error> {
        match &self.0 {
            Some(account) if account.is_nearly_full() => Err(no_memory()),
            _ => Ok(self.count(bytes)),
        }
    }

    /// Awaits an answer for a stream, and counts its size, which the function `bytes` computes. This happens in a separate task,
    /// because nothing polls a stream whose client does not read.
    ///
    /// # Errors
    /// The error of `answer`.
    pub async fn fetch<T: Send + 'static>(
        &self,
        answer: impl Future<Output = Result<T, Error>> + Send + 'static,
        bytes: fn(&T) -> usize,
    ) -> Result<(T, Counted), Error> {
        if self.0.is_none() {
            return Ok((answer.await?, Counted::default()));
        }
        let budget = self.clone();
        let mut fetch = Box::pin(async move {
            let answer = answer.await?;
            let counted = budget.count(bytes(&answer));
            Ok((answer, counted))
        });
        // The first poll sends the request. Tasks start in any order, which would reorder the requests of one stream.
        if let Poll::Ready(fetched) = futures::poll!(&mut fetch) {
            return fetched;
        }
        let fetched = AbortOnDropHandle::new(background::spawn(fetch)).await;
        fetched.map_err(|error| Error::new(Code::Internal, error.to_string()))?
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let Self(Budget(account), bytes) = self;
        account.iter().for_each(|it| it.replace(*bytes, 0));
    }
}

/// Returns the error for a request that a server has no memory for.
pub(crate) fn no_memory() -> Error {
    let detail = "the memory of this server for requests is nearly full; the request was not executed; slow down";
    Error::new(Code::OverQuota, detail).retry_after_ms(RETRY_AFTER_MS)
}

/// Limits the number of answers that a server fetches at the same time. The limit is needed because the leader creates the
/// answers to all waiting queries at once, before the memory of any of them is counted.
#[derive(Debug)]
pub struct FetchLimit(Semaphore);

impl FetchLimit {
    /// Creates a limit of `answers` concurrent fetches.
    pub fn new(answers: usize) -> Self {
        Self(Semaphore::new(answers.min(Semaphore::MAX_PERMITS)))
    }

    /// Waits until this number of answers may be fetched. Returns their permit, and the time that is left of `timeout`.
    ///
    /// # Errors
    /// `over_quota` after the timeout.
    pub async fn acquire(
        &self,
        answers: u32,
        timeout: Duration,
    ) -> Result<(SemaphorePermit<'_>, Duration), Error> {
        let start = Instant::now();
        match tokio::time::timeout(timeout, self.0.acquire_many(answers)).await {
            Ok(Ok(permit)) => Ok((permit, timeout.saturating_sub(start.elapsed()))),
            _ => {
                let detail = "too many queries are waiting on this server; retry later";
                Err(Error::new(Code::OverQuota, detail).retry_after_ms(1_000))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The wait for a permit is a part of the timeout of a request.
    #[tokio::test(start_paused = true)]
    async fn a_query_waits_for_its_permit_within_its_timeout() {
        let (limit, seconds) = (FetchLimit::new(2), Duration::from_secs);
        let both = limit.acquire(2, seconds(1)).await.unwrap();
        let rejected = limit.acquire(1, seconds(1)).await.unwrap_err();
        assert_eq!(rejected.code, Code::OverQuota);
        let release = async {
            tokio::time::sleep(seconds(3)).await;
            drop(both);
        };
        let (acquired, ()) = tokio::join!(limit.acquire(1, seconds(10)), release);
        assert_eq!(acquired.unwrap().1, seconds(7));
    }
}
