//! Counts the memory that a service holds for a client, such as a subscription or an answer that waits to be sent.
//!
//! The size of an answer is unknown until it arrives. [`FetchLimit`] therefore limits how many are on their way, and
//! [`Budget::fetch`] counts each one from its arrival.

use crate::background;
use crate::error::{Code, Error};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// The delay after which a client should retry a request for which there was no memory.
const RETRY_AFTER_MS: u64 = 100;

/// The memory of one client. In a server, it is that of a connection, which is closed if it uses too much.
pub trait Account: std::fmt::Debug + Send + Sync {
    /// Replaces `old` bytes of the client's memory by `new` ones.
    fn replace(&self, old: usize, new: usize);
    /// Whether the server must reject requests that need more memory.
    fn is_nearly_full(&self) -> bool;
}

/// The account of the client that has sent a request. The default counts nothing, because a library has no clients.
#[derive(Clone, Debug, Default)]
pub struct Budget(pub Option<Arc<dyn Account>>);

/// Memory that counts until this is dropped.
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

    /// Fetches an answer for a stream, and counts its `bytes`. This happens in a separate task, because nothing polls a stream
    /// whose client does not read.
    ///
    /// # Errors
    /// The error of `answer`.
    pub async fn fetch<T: Send + 'static>(
        &self,
        answer: impl Future<Output = Result<T, Error>> + Send + 'static,
        bytes: fn(&T) -> usize,
    ) -> Result<(T, Counted), Error> {
        let budget = self.clone();
        let task = background::spawn(async move {
            let answer = answer.await?;
            let counted = budget.count(bytes(&answer));
            Ok((answer, counted))
        });
        let fetched = AbortOnDropHandle::new(task).await;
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

/// Limits the answers that a server fetches at the same time. The leader creates the answers to all waiting queries together,
/// before any of them counts.
#[derive(Debug)]
pub struct FetchLimit(Semaphore);

impl FetchLimit {
    /// Allows this number of answers.
    pub fn new(answers: usize) -> Self {
        Self(Semaphore::new(answers.min(Semaphore::MAX_PERMITS)))
    }

    /// Waits until this number of answers may be fetched. Returns their permit, and the rest of the timeout.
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
