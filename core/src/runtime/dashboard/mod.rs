//! The dashboard: the pages below `/ui` on the API listener.
//!
//! A pattern supplies its pages as a [`Dashboard`]. Their handlers call the same authorized service as REST, with the
//! [`RequestContext`](crate::service::RequestContext) of the [`Visit`]. The dashboard can therefore do nothing that the API does
//! not allow. `site` is in front of all pages: it signs users in, checks forms and streams updates.

mod chart;
mod format;
pub mod prefix;
mod session;
mod site;
mod visit;

pub use chart::{Axis, Plot, Shape, bar, chart, spark};
pub use format::{Html, Instant, Number, sentence};
pub(super) use site::{Site, is_page};
pub use visit::{Form, Visit};

use super::monitor::Sampler;
use crate::service::ClusterService;
use axum::Router;
use std::sync::Arc;

/// The pages of a pattern, and the samplers for its history and its hints.
#[derive(Default)]
pub struct Dashboard {
    pub(super) routes: Router,
    pub(super) sections: Vec<(&'static str, &'static str)>,
    pub(super) finds: &'static str,
    pub(super) samplers: Vec<Sampler>,
    pub(super) cluster: Option<Arc<dyn ClusterService>>,
}

impl Dashboard {
    /// Returns a dashboard with these routes, which include `/ui`, and `/ui/find?q=` for the search field. A `GET` must change
    /// nothing. `sections` has the titles and paths in the navigation, and `finds` names what the search field finds.
    pub fn new(
        routes: Router,
        sections: &[(&'static str, &'static str)],
        finds: &'static str,
    ) -> Self {
        Self {
            routes,
            sections: sections.to_vec(),
            finds,
            ..Self::default()
        }
    }

    /// Adds a sampler. A sidecar does not run it, because the servers would have to answer the queries of thousands of sidecars.
    #[must_use]
    pub fn with_sampler(mut self, sampler: Sampler) -> Self {
        self.samplers.push(sampler);
        self
    }
}
