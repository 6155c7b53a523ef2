//! The parts of `quorate pipeline` and `quorate watch-dir`: [`definition`] reads pipeline files, [`start`] starts runs, [`watch`]
//! shows them, [`results`] prints their results, [`graph`] draws the stages, and [`watcher`] starts a run for each file.

mod choice;
pub(crate) mod clean;
mod content;
pub(crate) mod copy;
mod copy_warnings;
mod declared;
pub(crate) mod definition;
mod directory;
mod feed;
mod forecast;
pub(crate) mod graph;
pub(crate) mod image_env;
pub(crate) mod input;
mod keys;
mod lost;
mod memo;
pub(crate) mod origin;
mod paths;
pub(crate) mod results;
pub(crate) mod resume;
pub(crate) mod stale;
pub(crate) mod start;
pub(crate) mod watch;
pub(crate) mod watcher;
pub(crate) mod workers;
