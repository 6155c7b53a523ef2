//! `quorate dev`: all patterns in one process, for development.

use super::container::{Pattern, ended};
use crate::errors::Outcome;
use clap::Args;
use futures::future::join_all;
use quorate_core::output::Destination;
use quorate_core::runtime::BindPolicy;
use quorate_core::runtime::settings::{FlagValues, ServeFlags};
use quorate_core::runtime::{
    ClusterInfo, ContainerSpec, Exit, Settings, Shutdown, StartContext, block_on, run, telemetry,
};
use tokio::sync::watch;

/// Run all patterns in one process on this host, in memory, for development
///
/// These are the work queue at --listen, leader election, and a root of scatter/gather. With --data-dir they keep their
/// data in subdirectories. Listeners without authentication cause warnings instead of errors, so do not use this
/// command where others can reach it.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  quorate dev")]
pub(crate) struct Dev {
    /// Address of the leader election API; 127.0.0.1:7071, or any free port if --listen is given
    #[arg(long, value_name = "HOST:PORT")]
    election_listen: Option<String>,
    #[command(flatten)]
    flags: ServeFlags,
}

impl Dev {
    pub(crate) fn run(self) -> Outcome {
        ended(block_on(async |shutdown| {
            let flags = &self.flags.values;
            let mut queue = Settings::load(Pattern::WorkQueue.program().pattern, flags)?;
            let mut election = self.flags_with_addresses("127.0.0.1:7071", "127.0.0.1:7171");
            if let Some(listen) = &self.election_listen {
                election.insert("listen", listen.clone());
            }
            let mut election =
                Settings::load(Pattern::LeaderElection.program().pattern, &election)?;
            queue.data_dir = queue.data_dir.map(|dir| dir.join("work-queue"));
            election.data_dir = election.data_dir.map(|dir| dir.join("leader-election"));
            let scatter = self.flags_with_addresses("127.0.0.1:7073", "127.0.0.1:7173");
            let scatter = Settings::load(Pattern::ScatterGather.program().pattern, &scatter)?;
            telemetry::init(&queue, Destination::Stdout, "quorate-dev")?;
            let exits = join_all([
                container(Pattern::WorkQueue, queue, shutdown.clone()),
                container(Pattern::LeaderElection, election, shutdown.clone()),
                container(Pattern::ScatterGather, scatter, shutdown),
            ]);
            let failed = exits.await.into_iter().find(|exit| *exit != Exit::Ok);
            Ok(failed.unwrap_or(Exit::Ok))
        })?)
    }

    /// Returns the flags for a container other than the work queue, with these addresses for its API and its health checks. If
    /// --listen is given, the container uses free ports instead.
    fn flags_with_addresses(&self, listen: &str, ops: &str) -> FlagValues {
        let mut values = self.flags.values.clone();
        let (listen, ops) = match values.get("listen") {
            None => (listen, ops),
            Some(_) => ("127.0.0.1:0", "127.0.0.1:0"),
        };
        values.insert("listen", listen.to_owned());
        values.insert("ops_listen", ops.to_owned());
        values
    }
}

/// Runs one container. When it stops, the others stop, too.
async fn container(pattern: Pattern, settings: Settings, shutdown: Shutdown) -> Exit {
    let program = pattern.program();
    let spec = ContainerSpec {
        bind_policy: BindPolicy::Warn,
        ..program.spec("dev")
    };
    let exit = run(spec, settings, shutdown.clone(), |starting| async move {
        let service = (program.dev)(starting.clone()).await?;
        tokio::spawn(greet(pattern, starting, service.status.clone()));
        Ok(service)
    });
    let exit = exit.await;
    shutdown.trigger();
    exit
}

/// Prints how to use a container as soon as it is ready.
async fn greet(pattern: Pattern, starting: StartContext, mut status: watch::Receiver<ClusterInfo>) {
    if status.wait_for(|status| status.ready).await.is_err() {
        return;
    }
    let (api, ops) = (starting.api, starting.ops);
    let text = match pattern {
        Pattern::ScatterGather => format!(
            "scatter/gather is ready

  API      http://{api}      PUT /v1/fanouts/NAME defines a fan-out
  browser  http://{api}/ui"
        ),
        Pattern::LeaderElection => format!(
            "leader election is ready

  API      http://{api}      REST and gRPC; http://{api}/openapi.json
  browser  http://{api}/ui

Become the leader, and show the current leader:

  curl -s -X PUT http://{api}/v1/elections/planner/candidates/me -H 'content-type: application/json' -d '{{\"ttl_ms\":60000,\"wait_ms\":5000}}'
  curl -s http://{api}/v1/elections/planner
  QUORATE_SERVERS=http://{api} quorate election exec planner -- sh -c 'echo leading with $ELECTION_FENCING_TOKEN; sleep 60'"
        ),
        Pattern::WorkQueue => {
            let data = match &starting.settings.data_dir {
                Some(dir) => format!("data in {}", dir.display()),
                None => "in memory, lost on exit".to_owned(),
            };
            let servers = if api.port() == starting.settings.pattern.api_port() {
                String::new()
            } else {
                format!("For the other commands: export QUORATE_SERVERS=http://{api}\n\n")
            };
            format!(
                "the work queue is ready ({data})

  API      http://{api}      REST and gRPC; http://{api}/openapi.json
  browser  http://{api}/ui
  health   http://{ops}/readyz, metrics http://{ops}/metrics

Enqueue a job, lease it, look at the queue:

  curl -s http://{api}/v1/queues/hello/jobs -H 'content-type: application/json' -d '{{\"payload\":{{\"to\":\"world\"}}}}'
  curl -s http://{api}/v1/queues/hello/leases -H 'content-type: application/json' -d '{{\"worker\":\"me\"}}'
  curl -s http://{api}/v1/queues/hello

{servers}Ctrl-C stops it."
            )
        }
    };
    Destination::Stderr.line(format_args!("\nquorate dev: {text}\n"));
}
