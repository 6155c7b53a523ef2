//! Retries calls, and switches between the servers of a cluster when one fails.

use super::{Servers, StubFactory};
use crate::error::{Code, Error, Kind};
use crate::retry::{self, RetryPolicy};
use crate::service::TIMEOUT_DEFAULT;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of an attempt that is safe to retry on another server. It is longer than a change of leader takes, and short
/// enough to move on quickly from a server that hangs.
const ATTEMPT_MAX: Duration = Duration::from_secs(2);
/// The same limit for a tunnel. It exceeds the time to connect through one.
const TUNNEL_ATTEMPT_MAX: Duration = Duration::from_secs(5);
/// The additional time in which a tunnel notices a dead pod and moves to another one. Calls with a short timeout do not get it.
const TUNNEL_RECOVERY: Duration = Duration::from_secs(20);

impl<A: StubFactory + 'static> Servers<A> {
    /// Calls the current server until the call succeeds, is rejected, or `timeout` expires. `call` receives the time limit of the
    /// attempt, which is at most the time that is left. With `RetryPolicy::Always`, it is also at most two seconds plus `wait`,
    /// the duration of a long poll.
    ///
    /// # Errors
    /// The last failure, or an earlier one that leaves the outcome unknown.
    pub async fn call_with_retry<T, F>(
        self: &Arc<Self>,
        timeout: Duration,
        wait: Duration,
        policy: RetryPolicy,
        mut call: impl FnMut(A::Stub, Duration) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let (within, attempt_max) = match self.has_tunnel {
            false => (timeout, ATTEMPT_MAX),
            true if timeout < TIMEOUT_DEFAULT => (timeout, TUNNEL_ATTEMPT_MAX),
            true => (timeout.saturating_add(TUNNEL_RECOVERY), TUNNEL_ATTEMPT_MAX),
        };
        retry::run(within, policy, |left| {
            let left = left.min(timeout);
            let limit = match policy {
                RetryPolicy::IfNotExecuted => left,
                RetryPolicy::Always => left.min(wait.saturating_add(attempt_max)),
            };
            let (server, stub) = self.current();
            let response = tokio::time::timeout(limit, call(stub, limit));
            async move {
                let error = match response.await {
                    Ok(Ok(response)) => return Ok(response),
                    Ok(Err(error)) => self.explain(server, error),
                    Err(_) => Error::new(
                        Code::OutcomeUnknown,
                        format!(
                            "no response from {} within {limit:?}; the request may or may not have been executed",
                            self.name(server)
                        ),
                    ),
                };
                self.mark_failed(server, error.code);
                Err(match error.outcome {
                    // The settings of this client fit none of the servers, so retries are useless.
                    Kind::Retryable if self.are_mismatched() => error.outcome(Kind::Rejected),
                    _ => error,
                })
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::{Channel, Config};
    use std::cell::RefCell;
    use std::collections::VecDeque;
    use tonic::{Request, Status};

    #[derive(Debug)]
    struct Nothing;

    impl StubFactory for Nothing {
        type Stub = ();

        fn from_channel(_: Channel) {}

        async fn leader_term((): &mut (), _: Request<()>) -> Result<Option<u64>, Status> {
            Ok(None)
        }
    }

    /// Each stub is a new number.
    #[derive(Debug)]
    struct Numbered;

    impl StubFactory for Numbered {
        type Stub = u64;

        fn from_channel(_: Channel) -> u64 {
            rand::random()
        }

        async fn leader_term(_: &mut u64, _: Request<()>) -> Result<Option<u64>, Status> {
            Ok(None)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_address_gets_a_new_connection_when_the_old_one_is_silent() {
        let servers = Arc::new(Servers::<Numbered>::new(&Config::servers("a:1")).unwrap());
        let (_, dead) = servers.current();
        let attempt = |stub, _| async move {
            if stub == dead {
                std::future::pending::<()>().await;
            }
            Ok(stub)
        };
        let within = Duration::from_secs(3);
        let done = servers.call_with_retry(within, Duration::ZERO, RetryPolicy::Always, attempt);
        let new = done.await.unwrap();
        servers.mark_failed(0, Code::OutcomeUnknown);
        assert_eq!(
            servers.current().1,
            new,
            "other calls on the old one fail too"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_through_a_slow_tunnel_outlasts_the_move_to_another_pod() {
        let mut config = Config::servers("a:1");
        config.tunnel = Some("kubernetes://a/b".to_owned());
        let servers = Arc::new(Servers::<Nothing>::new(&config).unwrap());
        let moved = tokio::time::Instant::now() + TIMEOUT_DEFAULT;
        let attempt = |(), _| async move {
            tokio::time::sleep_until(moved).await;
            tokio::time::sleep(2 * ATTEMPT_MAX).await;
            Ok(())
        };
        let done = servers.call_with_retry(
            TIMEOUT_DEFAULT,
            Duration::ZERO,
            RetryPolicy::Always,
            attempt,
        );
        done.await.unwrap();
    }

    /// Makes a call whose attempts end in this order. Returns its result and the servers of the attempts. The clock is
    /// paused, so that only the test's timeout can end the call.
    async fn call(
        policy: RetryPolicy,
        ends: &[Result<(), Code>],
    ) -> (Result<(), Error>, Vec<usize>) {
        let servers: Arc<Servers<Nothing>> =
            Arc::new(Servers::new(&Config::servers("a:1,b:2")).unwrap());
        let mut ends = VecDeque::from(ends.to_vec());
        let tried = RefCell::new(Vec::new());
        let attempt = |(), _| {
            tried.borrow_mut().push(servers.current().0);
            let end = ends.pop_front().unwrap_or(Err(Code::NoQuorum));
            std::future::ready(end.map_err(|code| Error::new(code, "simulated failure")))
        };
        let within = Duration::from_secs(10);
        let done = servers.call_with_retry(within, Duration::ZERO, policy, attempt);
        (done.await, tried.take())
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_with_an_unknown_outcome_is_retried_only_if_this_is_safe() {
        for policy in [RetryPolicy::IfNotExecuted, RetryPolicy::Always] {
            let (done, tried) = call(policy, &[Err(Code::NoQuorum), Ok(())]).await;
            assert!(done.is_ok() && tried == [0, 1], "{done:?} {tried:?}");
        }
        let lost = [Err(Code::OutcomeUnknown), Ok(())];
        let (done, tried) = call(RetryPolicy::Always, &lost).await;
        assert!(done.is_ok() && tried.len() == 2, "{done:?} {tried:?}");
        let (done, tried) = call(RetryPolicy::IfNotExecuted, &lost).await;
        assert_eq!(tried, [0]);
        let error = done.unwrap_err();
        assert_eq!(error.code, Code::OutcomeUnknown);
    }

    #[tokio::test(start_paused = true)]
    async fn errors_that_depend_on_the_server_name_it() {
        for code in [Code::OutcomeUnknown, Code::NoQuorum, Code::Unauthenticated] {
            let (done, tried) = call(RetryPolicy::IfNotExecuted, &[Err(code)]).await;
            let server = ["a:1", "b:2"][*tried.last().unwrap()];
            assert_eq!(
                done.unwrap_err().detail,
                format!("{server} reports: simulated failure")
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn no_attempt_begins_that_cannot_end_in_time() {
        let servers: Arc<Servers<Nothing>> =
            Arc::new(Servers::new(&Config::servers("a:1")).unwrap());
        let attempt = |(), _| async {
            tokio::time::sleep(Duration::from_millis(900)).await;
            Err::<(), _>(Error::new(Code::StorageFull, "simulated failure"))
        };
        let within = Duration::from_secs(10);
        let policy = RetryPolicy::IfNotExecuted;
        for _ in 0..20 {
            let done = servers.call_with_retry(within, Duration::ZERO, policy, attempt);
            assert_eq!(done.await.unwrap_err().code, Code::StorageFull);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_may_have_been_executed_is_never_reported_as_not_executed() {
        let (done, tried) = call(RetryPolicy::Always, &[Err(Code::OutcomeUnknown)]).await;
        assert!(tried.len() > 2, "{tried:?}");
        assert_eq!(done.unwrap_err().code, Code::OutcomeUnknown);
        // A rejection is final, even after an attempt with an unknown outcome.
        let refused = [Err(Code::OutcomeUnknown), Err(Code::NotFound)];
        let (done, _) = call(RetryPolicy::Always, &refused).await;
        assert_eq!(done.unwrap_err().code, Code::NotFound);
    }

    /// `Instant + Duration` and the header `grpc-timeout` panic on overflow.
    #[tokio::test]
    async fn no_timeout_is_too_long() {
        let servers: Arc<Servers<Nothing>> =
            Arc::new(Servers::new(&Config::servers("a:1")).unwrap());
        assert!(servers.request((), Duration::MAX, None).is_ok());
        let done = |(), _| std::future::ready(Ok(()));
        let most = Duration::MAX;
        let called = servers
            .call_with_retry(most, most, RetryPolicy::Always, done)
            .await;
        assert!(called.is_ok());
    }
}
