//! The parts of `quorate pipeline` and `quorate watch-dir`: [`definition`] reads pipeline files, [`input`] starts runs, [`watch`]
//! shows them, [`results`] prints their results, [`graph`] draws the stages, and [`watcher`] starts a run for each file.

mod copy;
pub(crate) mod definition;
pub(crate) mod graph;
pub(crate) mod input;
mod keys;
pub(crate) mod origin;
pub(crate) mod results;
pub(crate) mod resume;
mod stamp;
pub(crate) mod watch;
pub(crate) mod watcher;
pub(crate) mod workers;
