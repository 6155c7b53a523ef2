//! `--all-contexts`: asks each cluster of the contexts file. The settings of core read that file.

pub(crate) mod queues;

use crate::advice::Adviser;
use crate::errors::{Failure, Outcome};
use crate::rest;
use crate::runtime::{cannot_start, on_this_thread};
use futures::StreamExt as _;
use futures::future::select_ok;
use quorate_core::error::Code;
use quorate_core::runtime::settings::FlagValues;
use quorate_core::runtime::{Pattern, Settings};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The limit on the time for one context. It is a safeguard, because each request and kubectl have shorter limits.
const CONTEXT_MAX: Duration = Duration::from_secs(60);
/// The limit on the time of a request, with its retries.
pub(crate) const REQUEST_MAX: Duration = Duration::from_secs(5);
/// The limit on the contexts that are asked together. Each needs a thread and about ten file descriptors.
const PARALLEL_MAX: usize = 32;

/// Calls `ask` with the settings of each context, and returns the names with the answers or the problems, by name.
pub(crate) async fn ask_all<T: Send + 'static>(
    flags: &FlagValues,
    adviser: &Adviser,
    ask: impl AsyncFnOnce(Settings) -> Outcome<T> + Copy + Send + 'static,
) -> Outcome<Vec<(String, Result<T, String>)>> {
    if let Some(flag) = flags.keys().find(|it| !it.starts_with("log")) {
        return Err(Failure::usage(format!(
            "--all-contexts takes all settings from the contexts file; remove --{}",
            flag.replace('_', "-")
        )));
    }
    let answers = futures::stream::iter(Settings::context_names()?).map(async |name| {
        let answer = ask_one(name.clone(), ask).await;
        let answer = answer.map_err(|failure| {
            // These requests only read, so it does not matter whether they were executed.
            let failure = failure.without_hints_for(&[Code::OutcomeUnknown]);
            adviser.in_context(&name).failure(&failure)
        });
        (name, answer)
    });
    let mut answers: Vec<_> = answers.buffer_unordered(PARALLEL_MAX).collect().await;
    answers.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(answers)
}

/// Uses a thread that is never joined, because a tunnel, a name lookup or a mounted blob store can block.
async fn ask_one<T: Send + 'static>(
    name: String,
    ask: impl AsyncFnOnce(Settings) -> Outcome<T> + Send + 'static,
) -> Outcome<T> {
    let (sender, answer) = oneshot::channel();
    let run = move || {
        let settings = Settings::of_context(Pattern::WorkQueue, &name)?;
        let runtime = on_this_thread().map_err(cannot_start)?;
        let answer = runtime.block_on(Box::pin(ask(settings)));
        runtime.shutdown_background();
        answer
    };
    let thread = std::thread::Builder::new().name("context".to_owned());
    let started = thread.spawn(move || drop(sender.send(run())));
    started.map_err(cannot_start)?;
    match timeout(CONTEXT_MAX, answer).await {
        Ok(answer) => answer.map_err(cannot_start)?,
        Err(_) => Err(Failure::temporary(format!(
            "no result within {CONTEXT_MAX:?}; repeat the command with --context"
        ))),
    }
}

/// Fails with the exit code 1 if there are any names.
pub(crate) fn fail_for<'a>(names: impl Iterator<Item = &'a str>) -> Outcome {
    match &Vec::from_iter(names)[..] {
        [] => Ok(()),
        names => Err(Failure::refused(format!(
            "there is a problem with {}; see the reason above",
            names.join(", ")
        ))),
    }
}

/// Whether the servers belong to another pattern than the work queue. Any HTTP server can lack a method, so this is confirmed.
pub(crate) async fn has_other_pattern(settings: &Settings) -> bool {
    let servers = settings.servers.0.iter();
    let requests = servers.map(|server| Box::pin(rest::get(settings, server, "/v1/info")));
    let Ok(Ok((info, _))) = timeout(REQUEST_MAX, select_ok(requests)).await else {
        return false;
    };
    let pattern = info["pattern"].as_str();
    pattern.is_some_and(|it| it != Pattern::WorkQueue.as_str())
}
