//! The queues of each context, with the number of their workers.

use super::{REQUEST_MAX, ask_all, fail_for, has_other_pattern};
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::view::{AllQueues, ContextError, ContextQueue};
use crate::{connect, tunnel};
use quorate_core::error::{Code, Error};
use quorate_core::runtime::Settings;
use quorate_core::runtime::settings::ClientFlags;
use quorate_work_queue::Queue;
use std::collections::BTreeMap;

/// `quorate queue list --all-contexts`.
pub(crate) async fn list(flags: &ClientFlags, output: Output) -> Outcome {
    let ask = async |settings| {
        let settings = tunnel::resolve(settings)?;
        match work_queue(&settings).await? {
            Some(client) => Ok(read(&client, &settings).await?.0),
            None => Ok(Vec::new()),
        }
    };
    let mut all = AllQueues::default();
    for (context, answer) in ask_all(&flags.values, output.adviser(), ask).await? {
        match answer {
            Ok(queues) => all.items.extend(queues),
            Err(error) => all.errors.push(ContextError { context, error }),
        }
    }
    output.print(&all)?;
    fail_for(all.errors.iter().map(|it| it.context.as_str()))
}

/// Returns a client of the first server that responds and knows a leader, or `None` if the context has no work queue.
pub(crate) async fn work_queue(settings: &Settings) -> Outcome<Option<Queue>> {
    if !settings.is_set("servers") {
        return Ok(None);
    }
    let mut config = settings.cluster()?;
    // All servers are tried together, so that one that hangs does not use up the time.
    let attempts = config.servers.iter().map(async |server| {
        match connect::describe(&config, server, REQUEST_MAX).await?.1 {
            cluster if cluster.leader != 0 => Ok(server.clone()),
            _ => Err(Error::no_quorum(format!(
                "{} knows no leader",
                settings.server_name(server)
            ))),
        }
    });
    let first = async { Ok(futures::future::select_ok(attempts.map(Box::pin)).await?.0) };
    let (first, is_other): (Outcome<String>, _) = tokio::join!(first, has_other_pattern(settings));
    if is_other {
        return Ok(None);
    }
    config.servers = vec![first.map_err(Failure::without_cluster)?];
    Ok(Some(Queue::connect_with(&config)?.timeout(REQUEST_MAX)))
}

/// Returns the queues that the roles of the context may read, and the number of workers without a known queue. A cluster learns
/// the queue of a worker that has started before that queue only with its first job.
pub(crate) async fn read(
    client: &Queue,
    settings: &Settings,
) -> Result<(Vec<ContextQueue>, u64), Error> {
    let (queues, workers) = tokio::join!(client.queues(), client.workers(usize::MAX));
    let (queues, workers) = (queues?, if_permitted(workers)?);
    let mut counts = BTreeMap::<_, u64>::new();
    let running = workers.iter().flatten().filter(|it| it.sessions > 0);
    let unassigned = running.clone().filter(|it| it.queues.is_empty()).count();
    for record in running.flat_map(|it| &it.queues) {
        *counts.entry(&record.queue).or_default() += 1;
    }
    let rows = queues.into_iter().map(|queue| {
        let count = counts.get(&queue.name).copied().unwrap_or(0);
        ContextQueue {
            context: settings.context.clone().unwrap_or_default(),
            workers: workers.is_some().then_some(count),
            queue,
        }
    });
    Ok((rows.collect(), unassigned as u64))
}

/// Turns a missing role into `None`.
pub(crate) fn if_permitted<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.code == Code::Forbidden => Ok(None),
        result => result.map(Some),
    }
}
