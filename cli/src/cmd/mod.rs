//! The commands, one per file, with their arguments.

mod adapt;
mod backup;
mod batch;
mod bench;
mod blobs;
mod certs;
mod cluster;
mod completions;
mod config;
mod container;
mod dev;
mod doctor;
mod election;
mod healthcheck;
mod jobs;
mod members;
mod outputs;
mod pipeline;
mod queue;
mod run;
mod scatter;
mod schedule;
mod sharing;
mod source;
mod submit;
mod watch_dir;
mod why;
mod work;
mod workers;

use crate::context::Context;
use crate::errors::Outcome;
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
    Scatter(scatter::Scatter),
    Bench(bench::Bench),
    Doctor(doctor::Doctor),
    Healthcheck(healthcheck::Healthcheck),
    Config(config::Config),
    Completions(completions::Completions),
}

impl Command {
    /// Executes the command.
    pub(crate) fn run(self, context: Context) -> Outcome {
        match self {
            Self::Serve(serve) => serve.run(),
            Self::Sidecar(sidecar) => sidecar.run(),
            Self::Dev(dev) => dev.run(),
            Self::Work(work) => work.run(context),
            Self::Source(source) => source.run(),
            Self::Run(run) => run.run(),
            Self::Adapt(adapt) => adapt.run(),
            Self::Submit(submit) => submit.run(context),
            Self::Queue(queue) => context.block_on(queue.run(context)),
            Self::Jobs(jobs) => context.block_on(jobs.run(context)),
            Self::Batch(batch) => context.block_on(batch.run(context)),
            Self::Pipeline(pipeline) => pipeline.run(context),
            Self::WatchDir(watcher) => watcher.run(),
            Self::Election(election) => election.run(context),
            Self::Cluster(cluster) => cluster.run(context),
            Self::Scatter(scatter) => context.block_on(scatter.run(context)),
            Self::Bench(bench) => bench.run(context),
            Self::Doctor(doctor) => context.block_on(doctor.run(context)),
            Self::Healthcheck(healthcheck) => healthcheck.run(context),
            Self::Config(config) => config.run(context),
            Self::Completions(completions) => completions.run(),
            Self::Schedule(schedule) => context.block_on(schedule.run(context)),
            Self::Workers(workers) => context.block_on(workers.run(context)),
            Self::Blobs(blobs) => context.block_on(blobs.run(context)),
            Self::Why(why) => context.block_on(why.run(context)),
        }
    }
}
