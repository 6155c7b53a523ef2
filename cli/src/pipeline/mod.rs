//! The flags and the display of `quorate pipeline`. The crate `quorate-runner` has its rules.
//!
//! [`start`] starts runs, [`watch`] shows them, [`results`] prints their results, [`shell`] opens one of their jobs, and
//! [`graph`] draws the stages.

pub(crate) mod clean;
mod forecast;
pub(crate) mod graph;
pub(crate) mod image_env;
pub(crate) mod options;
pub(crate) mod results;
pub(crate) mod shell;
pub(crate) mod stage_options;
pub(crate) mod start;
pub(crate) mod watch;
pub(crate) mod workers;
