//! Tests every command with a server in memory.

mod batches;
mod cluster;
mod documents;
mod endings;
mod errors;
mod jobs;
mod notices;
mod on_call;
mod options;
mod queues;
mod scripts;
mod selection;
mod signals;
mod submit;
mod text_files;
mod workers;
