//! Turns long polls for events into a stream, for REST, gRPC and the Rust library.

use crate::machine::{Answer, Position, Query, QueueEvent, Subject};
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use quorate_core::error::Error;

/// The maximum wait of one long poll. It bounds the time until a client notices that its server has stopped responding.
pub(crate) const POLL_MS: u64 = 5_000;

/// Returns the events after a position. `ask` executes a query. The stream ends after an error, and after the last event of a
/// job that is completed, cancelled or moved to another queue.
///
/// # Errors
/// Fails if the first query fails, for example because the subject does not exist.
pub(crate) async fn events<F>(
    subject: Subject,
    after: Option<Position>,
    ask: impl Fn(Query) -> F + Send + Sync + 'static,
) -> Result<BoxStream<'static, Result<QueueEvent, Error>>, Error>
where
    F: Future<Output = Result<Answer, Error>> + Send + 'static,
{
    let poll = move |after, wait_ms| {
        let answer = ask(Query::Events {
            subject: subject.clone(),
            after,
            wait_ms,
        });
        async move {
            let (events, next) = answer.await?.events()?;
            Ok::<_, Error>((stream::iter(events).map(Ok::<_, Error>), next))
        }
    };
    let (first, next) = poll(after, 0).await?;
    let pages = stream::try_unfold(next, move |next| {
        let page = next.map(|next| poll(Some(next), POLL_MS));
        async move {
            match page {
                Some(page) => page.await.map(Some),
                None => Ok(None),
            }
        }
    });
    Ok(first.chain(pages.try_flatten()).boxed())
}
