//! `quorate serve` and `quorate sidecar`: the containers of all patterns, as their images run them.

use crate::errors::{Failure, Outcome};
use clap::{Args, ValueEnum};
use quorate_core::runtime::settings::ServeFlags;
use quorate_core::runtime::{Exit, Program, Role};

/// A pattern, as it is named on the command line. `serve`, `sidecar`, `run` and `dev` take their patterns from this list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Pattern {
    /// One leader among the instances of an application
    LeaderElection,
    /// Queues of jobs, and pipelines
    WorkQueue,
    /// One request to all shards, and one merged response
    ScatterGather,
}

impl Pattern {
    /// Returns the containers of the pattern.
    pub(crate) fn program(self) -> Program {
        match self {
            Self::LeaderElection => quorate_leader_election::server::PROGRAM,
            Self::WorkQueue => quorate_work_queue::server::PROGRAM,
            Self::ScatterGather => quorate_scatter_gather::server::PROGRAM,
        }
    }
}

/// Start a server for queues, elections or scatter/gather
///
/// A server of the work queue or of leader election is one node of a cluster, which usually has three. A server of
/// scatter/gather is a root, which sends each request to all shards. Name the pattern, as in `quorate serve work-queue
/// --help`, to see only its options.
#[derive(Debug, Args)]
#[command(after_help = "Examples, one node, the first node of three, and a root:
  quorate serve work-queue --data-dir /var/lib/quorate
  quorate serve leader-election --data-dir /var/lib/quorate --node-id 1 \\
    --peer-listen 127.0.0.1:7271 --peers 1=127.0.0.1:7271,2=127.0.0.1:7281,3=127.0.0.1:7291
  quorate serve scatter-gather --fanouts-file fanouts.toml

SIGTERM starts a graceful shutdown that exits 0 within the grace period. A second SIGTERM exits at once. The file of
fan-outs is reloaded on change; a file with an error is logged and changes nothing. Without a file, PUT
/v1/fanouts/NAME defines fan-outs until the root stops; it does not use --data-dir. `quorate scatter --help` shows a
definition.")]
pub(crate) struct Serve {
    /// The service to provide
    #[arg(value_enum)]
    pattern: Pattern,
    #[command(flatten)]
    flags: ServeFlags,
}

/// Serve the API on localhost, next to your application
///
/// A sidecar connects to a cluster. For scatter/gather, it is a gate that limits the load of a leaf. Name the pattern, as in
/// `quorate sidecar work-queue --help`, to see only its options.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate sidecar work-queue --servers http://queue-0.queue:7072,http://queue-1.queue:7072
  quorate sidecar leader-election \\
    --servers http://election-0.election:7071,http://election-1.election:7071 \\
    --election planner --candidate-id app-1 --app-pid 4711
  quorate sidecar scatter-gather --upstream http://127.0.0.1:8080

The application calls one server on localhost. The sidecar finds the leader, retries requests and holds the credentials.
With --election it campaigns as --candidate-id while it has proof that the application is alive: --app-pid,
--app-health-url, or an open stream of events. The gate of scatter-gather accepts as many requests as the leaf can
process; it queues or rejects others early enough for another replica. GET /v1/gate returns its load.")]
pub(crate) struct Sidecar {
    /// The service to provide
    #[arg(value_enum)]
    pattern: Pattern,
    #[command(flatten)]
    flags: ServeFlags,
}

impl Serve {
    pub(crate) fn run(self) -> Outcome {
        let program = self.pattern.program();
        run(&program, program.serve, &self.flags)
    }
}

impl Sidecar {
    pub(crate) fn run(self) -> Outcome {
        let program = self.pattern.program();
        run(&program, program.sidecar, &self.flags)
    }
}

fn run(program: &Program, role: Role, flags: &ServeFlags) -> Outcome {
    outcome_of(program.run(role, flags)?)
}

/// Converts the exit code of a container to the outcome of the command. A failure has no message, because the container has
/// already logged the reason.
pub(super) fn outcome_of(exit: Exit) -> Outcome {
    match exit {
        Exit::Ok => Ok(()),
        exit => Err(Failure::silent(exit)),
    }
}
