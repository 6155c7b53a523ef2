//! Connects commands to the cluster that the settings name.

use crate::errors::{Failure, Outcome};
use quorate_core::runtime::settings::ClientFlags;
use quorate_core::runtime::{Pattern, Settings};
use quorate_leader_election::Election;
use quorate_work_queue::{Blobs, Queue};

/// Returns a client of the work queue. It connects with the first request.
pub(crate) fn queue(flags: &ClientFlags) -> Outcome<Queue> {
    queue_of(&Settings::load(Pattern::WorkQueue, &flags.values)?)
}

/// Returns a client of the work queue, for settings that are already loaded.
pub(crate) fn queue_of(settings: &Settings) -> Outcome<Queue> {
    Queue::connect_with(&settings.cluster()?).map_err(|error| config_failure(&error))
}

/// Opens the blob store for writing, if the settings name one.
pub(crate) fn blobs(settings: &Settings) -> Outcome<Option<Blobs>> {
    let blobs = settings.blobs.as_ref().map(|url| Blobs::open(&url.0));
    Ok(blobs.transpose()?)
}

/// Opens the blob store without creating it, if the settings name one.
pub(crate) fn existing_blobs(settings: &Settings) -> Outcome<Option<Blobs>> {
    let url = settings.blobs.as_ref();
    Ok(url.map(|url| Blobs::open_existing(&url.0)).transpose()?)
}

/// Returns a client of leader election. It connects with the first request.
pub(crate) fn election(flags: &ClientFlags) -> Outcome<Election> {
    let settings = Settings::load(Pattern::LeaderElection, &flags.values)?;
    Election::connect_with(&settings.cluster()?).map_err(|error| config_failure(&error))
}

/// Returns a client that administers the cluster that the settings name. It works for every pattern.
pub(crate) fn cluster(settings: &Settings) -> Outcome<quorate_core::client::Cluster> {
    let cluster = quorate_core::client::Cluster::new(&settings.cluster()?);
    cluster.map_err(|error| config_failure(&error))
}

fn config_failure(error: &quorate_core::Error) -> Failure {
    Failure::config(error.to_string())
}
