//! Sequence numbers for the requests of a client stream, which make retries safe.
//!
//! A *client stream* is a series of numbered requests from one client. The cluster stores their responses until the client no
//! longer needs them, so that a retry gets the stored response. A response is needed until its `SequenceNumber` is dropped. Every
//! request contains the smallest number that is still in use.

use crate::error::{Code, Error};
use crate::lock;
use crate::machine::OpKey;
use std::collections::BTreeSet;
use std::sync::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The limit on the distance between the smallest number in use and the newest one. The cluster must store all responses between
/// the two, but stores at most 4,096 for a stream. If one slow request causes this distance, later requests use another stream.
const SPAN_MAX: u64 = 4_000;

/// The limit on the numbers in use.
const IN_USE_MAX: usize = SPAN_MAX as usize / 2;

/// The sequence numbers of one client.
#[derive(Debug)]
pub struct SequenceNumbers {
    state: Mutex<State>,
    /// Held while a stream is opened, so that only one is opened.
    opening: tokio::sync::Mutex<()>,
    in_use: Semaphore,
}

#[derive(Debug, Default)]
struct State {
    stream: Option<u64>,
    last: u64,
    /// The other open streams, each with its last number. One is used again when its requests have ended, because the cluster
    /// would otherwise store its last responses until it expires. There are at most [`IN_USE_MAX`].
    spare: Vec<(u64, u64)>,
    in_use: BTreeSet<(u64, u64)>,
}

impl State {
    /// Returns a stream and its next number, if an open stream has room.
    fn take_number(&mut self) -> Option<(u64, u64)> {
        if self.stream.is_none() {
            let is_idle = |&(stream, _): &(u64, u64)| {
                let mut numbers = self.in_use.range((stream, 0)..=(stream, u64::MAX));
                numbers.next().is_none()
            };
            let place = self.spare.iter().position(is_idle)?;
            let (stream, last) = self.spare.remove(place);
            (self.stream, self.last) = (Some(stream), last);
        }
        let stream = self.stream?;
        self.last += 1;
        self.in_use.insert((stream, self.last));
        let (_, smallest) = self.in_use.range((stream, 0)..).next()?;
        if self.last - smallest >= SPAN_MAX {
            self.stream = None;
            self.spare.push((stream, self.last));
        }
        Some((stream, self.last))
    }
}

impl Default for SequenceNumbers {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            opening: tokio::sync::Mutex::default(),
            in_use: Semaphore::new(IN_USE_MAX),
        }
    }
}

/// A sequence number in use.
#[derive(Debug)]
struct SequenceNumber<'a> {
    numbers: &'a SequenceNumbers,
    stream: u64,
    seq: u64,
    _permit: SemaphorePermit<'a>,
}

impl SequenceNumbers {
    /// Makes a call with the key of the next number, so that it can be retried and is executed only once.
    ///
    /// # Errors
    /// The error of the call or of `open`.
    pub async fn run<T, O, C>(
        &self,
        mut open: impl FnMut() -> O,
        mut call: impl FnMut(OpKey) -> C,
    ) -> Result<T, Error>
    where
        O: Future<Output = Result<u64, Error>>,
        C: Future<Output = Result<T, Error>>,
    {
        let mut has_expired = false;
        loop {
            let number = self.next(&mut open).await?;
            match call(number.key()).await {
                // A cluster that does not know the stream has not executed the request and never will. A command also fails with
                // this code if the session that it names has expired. In that case, the second attempt is harmless.
                Err(error) if error.code == Code::SessionExpired && !has_expired => {
                    has_expired = true;
                    self.expired(number.stream);
                }
                result => return result,
            }
        }
    }

    /// Returns the next number, and opens a stream if there is none.
    async fn next<F>(&self, mut open: impl FnMut() -> F) -> Result<SequenceNumber<'_>, Error>
    where
        F: Future<Output = Result<u64, Error>>,
    {
        let permit = self
            .in_use
            .acquire()
            .await
            .map_err(|_| Error::internal("the client was closed"))?;
        let (stream, seq) = loop {
            if let Some(number) = lock(&self.state).take_number() {
                break number;
            }
            let _opening = self.opening.lock().await;
            if let Some(number) = lock(&self.state).take_number() {
                break number;
            }
            let stream = open().await?;
            lock(&self.state).spare.push((stream, 0));
        };
        Ok(SequenceNumber {
            numbers: self,
            stream,
            seq,
            _permit: permit,
        })
    }

    /// Forgets a stream that the cluster no longer knows, and the spare ones, which may have expired too.
    fn expired(&self, stream: u64) {
        let mut state = lock(&self.state);
        state.spare.clear();
        if state.stream == Some(stream) {
            state.stream = None;
        }
    }
}

impl SequenceNumber<'_> {
    /// Returns the key of a request with this number.
    fn key(&self) -> OpKey {
        OpKey::Stream {
            stream: self.stream,
            seq: self.seq,
            done_below: self.done_below(),
        }
    }

    /// Returns the smallest number of the stream that is in use.
    fn done_below(&self) -> u64 {
        let state = lock(&self.numbers.state);
        let first = state.in_use.range((self.stream, 0)..).next();
        first.map_or(self.seq, |(_, seq)| *seq).min(self.seq)
    }
}

impl Drop for SequenceNumber<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.numbers.state);
        state.in_use.remove(&(self.stream, self.seq));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_stream_is_opened_numbers_grow_and_the_smallest_in_use_is_kept() {
        let numbers = SequenceNumbers::default();
        let next = |stream| numbers.next(move || async move { Ok(stream) });
        let one = next(7).await.unwrap();
        let two = next(8).await.unwrap();
        assert_eq!((one.stream, one.seq, two.stream, two.seq), (7, 1, 7, 2));
        assert_eq!(two.done_below(), 1);
        drop(one);
        assert_eq!(two.done_below(), 2);
        numbers.expired(7);
        let again = next(9).await.unwrap();
        assert_eq!((again.stream, again.seq, again.done_below()), (9, 1, 1));
        numbers.expired(7);
        let same = next(10).await.unwrap();
        assert_eq!(
            same.stream, 9,
            "an old stream's end does not end the new one"
        );
        assert_eq!(two.done_below(), 2, "numbers of streams do not mix");
    }

    #[tokio::test]
    async fn a_slow_request_does_not_fill_the_stream_of_the_others() {
        let numbers = SequenceNumbers::default();
        let next = |stream| numbers.next(move || async move { Ok(stream) });
        let _slow = next(1).await.unwrap();
        for stream in 2..3 * SPAN_MAX {
            let number = next(stream).await.unwrap();
            assert!(number.seq - number.done_below() <= SPAN_MAX);
            assert!([1, SPAN_MAX + 2].contains(&number.stream));
        }
    }

    /// The cluster stores thousands of responses for each stream that a client leaves.
    #[tokio::test]
    async fn a_series_of_slow_requests_needs_only_two_streams() {
        let numbers = SequenceNumbers::default();
        let next = |stream| numbers.next(move || async move { Ok(stream) });
        let (mut slow, mut used) = (next(0).await.unwrap(), BTreeSet::new());
        for stream in 1..5 * SPAN_MAX {
            let number = next(stream).await.unwrap();
            assert!(used.insert((number.stream, number.seq)));
            assert!(number.seq - number.done_below() <= SPAN_MAX);
            if number.stream != slow.stream {
                slow = number;
            }
        }
        let streams = BTreeSet::from_iter(used.iter().map(|(stream, _)| stream));
        assert_eq!(streams.len(), 2);
    }

    #[tokio::test]
    async fn an_expired_stream_is_replaced_once() {
        let numbers = SequenceNumbers::default();
        let opened = std::cell::Cell::new(0);
        let open = || {
            opened.set(opened.get() + 1);
            std::future::ready(Ok(opened.get()))
        };
        let known = |stream| {
            move |key| {
                let is_known = matches!(key, OpKey::Stream { stream: of, .. } if of == stream);
                let expired = Error::new(Code::SessionExpired, "");
                std::future::ready(if is_known { Ok(stream) } else { Err(expired) })
            }
        };
        assert_eq!(numbers.run(open, known(2)).await.unwrap(), 2);
        let error = numbers.run(open, known(0)).await.unwrap_err();
        assert_eq!((error.code, opened.get()), (Code::SessionExpired, 3));
    }
}
