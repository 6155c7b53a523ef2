//! The commands, one per file, with their arguments.

mod adapt;
mod backup;
mod batch;
mod bench;
mod blobs;
mod cancel;
mod causes;
mod certs;
mod cluster;
mod completions;
mod config;
mod container;
mod dev;
mod doctor;
mod election;
mod filter;
mod healthcheck;
mod job_log;
mod jobs;
#[cfg(feature = "kubernetes")]
mod kubernetes;
mod man;
mod members;
mod move_queue;
mod origins;
mod outputs;
mod pipeline;
mod queue;
mod retention;
mod retry;
mod run;
mod scatter;
mod schedule;
mod sharing;
mod source;
#[cfg(feature = "postgres")]
mod store;
mod submit;
mod watch_dir;
mod why;
mod work;
mod workers;

use crate::errors::Outcome;
use crate::output::Output;
use crate::runtime::block_on;
use clap::Subcommand;

/// The commands of `quorate`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Serve(container::Serve),
    Sidecar(container::Sidecar),
    Dev(dev::Dev),
    Work(work::Work),
    Source(source::Source),
    Run(run::Run),
    Adapt(adapt::Adapt),
    Submit(submit::Submit),
    Queue(queue::Queue),
    Jobs(jobs::Jobs),
    Batch(batch::Batch),
    Pipeline(pipeline::Pipeline),
    WatchDir(watch_dir::WatchDir),
    Schedule(schedule::Schedules),
    Workers(workers::Workers),
    Blobs(blobs::Blobs),
    Why(why::Diagnosis),
    Election(election::Election),
    Cluster(cluster::Cluster),
    #[cfg(feature = "postgres")]
    Store(store::Store),
    #[cfg(feature = "kubernetes")]
    Kubernetes(kubernetes::Kubernetes),
    Scatter(scatter::Scatter),
    Bench(bench::Bench),
    Doctor(doctor::Doctor),
    Healthcheck(healthcheck::Healthcheck),
    Config(config::Config),
    Completions(completions::Completions),
    Man(man::Man),
}

impl Command {
    /// Executes the command.
    pub(crate) fn run(self, output: Output) -> Outcome {
        match self {
            Self::Serve(serve) => serve.run(),
            Self::Sidecar(sidecar) => sidecar.run(),
            Self::Dev(dev) => dev.run(),
            Self::Work(work) => work.run(output),
            Self::Source(source) => source.run(),
            Self::Run(run) => run.run(),
            Self::Adapt(adapt) => adapt.run(),
            Self::Submit(submit) => submit.run(output),
            Self::Queue(queue) => block_on(queue.run(output)),
            Self::Jobs(jobs) => block_on(jobs.run(output)),
            Self::Batch(batch) => block_on(batch.run(output)),
            Self::Pipeline(pipeline) => pipeline.run(output),
            Self::WatchDir(watcher) => watcher.run(),
            Self::Election(election) => election.run(output),
            Self::Cluster(cluster) => cluster.run(output),
            #[cfg(feature = "postgres")]
            Self::Store(store) => store.run(output),
            #[cfg(feature = "kubernetes")]
            Self::Kubernetes(kubernetes) => kubernetes.run(output),
            Self::Scatter(scatter) => block_on(scatter.run(output)),
            Self::Bench(bench) => bench.run(output),
            Self::Doctor(doctor) => block_on(doctor.run(output)),
            Self::Healthcheck(healthcheck) => healthcheck.run(output),
            Self::Config(config) => config.run(output),
            Self::Completions(completions) => completions.run(output),
            Self::Man(man) => man.run(output),
            Self::Schedule(schedule) => block_on(schedule.run(output)),
            Self::Workers(workers) => block_on(workers.run(output)),
            Self::Blobs(blobs) => block_on(blobs.run(output)),
            Self::Why(why) => block_on(why.run(output)),
        }
    }
}
