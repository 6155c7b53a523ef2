//! The parts of `quorate pipeline` and `quorate watch-dir`: [`definition`] reads pipeline files, [`start`] starts runs, [`watch`]
//! shows them, [`results`] prints their results, [`graph`] draws the stages, and [`watcher`] starts a run for each file.

mod choice;
pub(crate) mod clean;
pub(crate) mod copy;
pub(crate) mod definition;
mod forecast;
pub(crate) mod graph;
pub(crate) mod image_env;
pub(crate) mod items;
pub(crate) mod results;
pub(crate) mod resume;
pub(crate) mod start;
pub(crate) mod watch;
pub(crate) mod watcher;
pub(crate) mod workers;
