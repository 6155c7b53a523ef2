//! Chooses the pod to which the tunnel leads, and replaces it.

use super::Kubectl;
use super::forward::Forward;
use crate::errors::{Exit, Failure, Outcome};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_core::output::Destination;
use quorate_core::retry::Backoff;
use serde_json::Value;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

/// The time after which the next pod is tried too. A pod stays ready for most of a minute after its node has lost power.
const HEDGE_AFTER: Duration = Duration::from_secs(2);
/// The limit on the pods that are tried together.
const TRIED_MAX: usize = 5;
/// The interval of checks that the pod is still ready. One that is cut off from the others responds, but cannot serve.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// The minimum time between two forwards, in case each one fails at once.
const REPLACE_PAUSE: Duration = Duration::from_millis(500);
/// The limit on the retired forwards that still have connections. Each is a process.
const RETIRED_MAX: usize = 16;

/// Whether a pod is ready, and is not being deleted.
pub(crate) fn is_ready(pod: &Value) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    pod["metadata"]["deletionTimestamp"].is_null()
        && conditions.any(|it| it["type"] == "Ready" && it["status"] == "True")
}

/// Returns the names of the ready pods of the work queue. Fails if there are none.
pub(super) async fn ready(kubectl: &Kubectl) -> Outcome<Vec<String>> {
    let (options, release) = (kubectl.options("--context"), &kubectl.release.name);
    let labels = format!("app.kubernetes.io/name={release}-work-queue");
    let pods = kubectl.list("pods", &labels).await?;
    if pods.is_empty() {
        return Err(Failure::config(format!(
            "{} has no work queue of a release {release}; `helm list --all-namespaces` shows the releases",
            kubectl.place()
        )));
    }
    let ready = pods.iter().filter(|pod| is_ready(pod));
    let names =
        Vec::from_iter(ready.filter_map(|pod| pod["metadata"]["name"].as_str().map(str::to_owned)));
    if names.is_empty() {
        let text = format!(
            "no pod of the work queue is ready; `kubectl {options} describe pods -l {labels}` shows why"
        );
        return Err(Failure::new(Exit::Unavailable, text));
    }
    Ok(names)
}

/// Returns a forward to the first of these pods that can be reached.
pub(super) async fn forward_to_any(kubectl: &Kubectl, pods: &[String]) -> Outcome<Arc<Forward>> {
    let (mut untried, mut attempts) = (pods.iter().take(TRIED_MAX), FuturesUnordered::new());
    let mut last = Failure::new(Exit::Unavailable, "no pod is ready");
    loop {
        if let Some(pod) = untried.next() {
            attempts.push(Forward::open(kubectl, pod));
        }
        match timeout(HEDGE_AFTER, attempts.next()).await {
            Ok(Some(Ok(forward))) => return Ok(Arc::new(forward)),
            Ok(Some(Err(failure))) => last = failure,
            Ok(None) => return Err(last),
            Err(_) => {}
        }
    }
}

/// Replaces the current forward whenever it is retired. Never returns.
pub(super) async fn keep_forwarding(kubectl: Kubectl, current: watch::Sender<Arc<Forward>>) {
    let mut retired = VecDeque::<CancellationToken>::new();
    loop {
        let old = Arc::clone(&current.borrow());
        let earliest = Instant::now() + REPLACE_PAUSE;
        tokio::select! {
            () = old.retired.cancelled() => {}
            () = Box::pin(until_unready(&kubectl, &old.pod)) => old.ended.cancel(),
        }
        retired.push_back(old.ended.clone());
        retired.retain(|ended| !ended.is_cancelled());
        if retired.len() > RETIRED_MAX
            && let Some(oldest) = retired.pop_front()
        {
            oldest.cancel();
        }
        sleep_until(earliest).await;
        current.send_replace(Box::pin(successor(&kubectl, &old.pod)).await);
    }
}

/// Returns when other pods are ready, and this one is not.
async fn until_unready(kubectl: &Kubectl, pod: &str) {
    loop {
        sleep(CHECK_INTERVAL).await;
        if let Ok(pods) = ready(kubectl).await
            && pods.iter().all(|it| it != pod)
        {
            return;
        }
    }
}

/// Tries until a forward is open, and prefers the pods after `old`. The clients have their own time limits.
async fn successor(kubectl: &Kubectl, old: &str) -> Arc<Forward> {
    let (mut backoff, mut reported) = (Backoff::default(), None);
    loop {
        let opened = match ready(kubectl).await {
            Ok(mut pods) => {
                let next = pods.iter().position(|it| it == old).map_or(0, |at| at + 1);
                pods.rotate_left(next);
                forward_to_any(kubectl, &pods).await
            }
            Err(failure) => Err(failure),
        };
        let failure = match opened {
            Ok(forward) => return forward,
            Err(failure) => failure,
        };
        // The clients see only that they cannot connect.
        if reported.replace(failure.exit) != Some(failure.exit) {
            Destination::Stderr.line(format_args!("warning: {}: {failure}", kubectl.release));
        }
        sleep(backoff.next(None)).await;
    }
}
