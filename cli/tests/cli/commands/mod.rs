//! Tests every command with a server in memory.

mod batches;
mod cluster;
mod errors;
mod jobs;
mod queues;
mod submit;
mod workers;
