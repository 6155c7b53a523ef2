//! The parts of a client's request that the `request` of a definition passes on to the leaves.

use super::{RequestSpec, Template};
use crate::forward;
use http::Method;

impl RequestSpec {
    /// Returns the method that the leaves receive for a request with this one.
    pub(crate) fn leaf_method(&self, method: &Method) -> Method {
        let defined = self.method.as_deref().and_then(forward::named_method);
        defined.unwrap_or_else(|| method.clone())
    }

    /// Whether the leaves receive the query string, in their path or elsewhere.
    pub(crate) fn passes_query(&self) -> bool {
        self.path.is_none() || self.templates().any(|template| template.has_query())
    }

    /// Returns what to change so that they do.
    pub(crate) fn query_remedy(&self) -> &'static str {
        if self.path.as_ref().is_some_and(|path| path.contains('?')) {
            "end request.path with &${query}"
        } else {
            "end request.path with ?${query}"
        }
    }

    /// Whether the leaves receive the body of a request with this method.
    pub(super) fn passes_body(&self, method: &Method) -> bool {
        match &self.body {
            Some(body) => Template::parse(body).is_ok_and(|template| template.has_body()),
            None => forward::has_content(&self.leaf_method(method)),
        }
    }

    /// Returns the valid templates of the path, the body and the headers.
    pub(super) fn templates(&self) -> impl Iterator<Item = Template> {
        let texts = self.path.iter().chain(&self.body);
        let texts = texts.chain(self.headers.values());
        texts.filter_map(|text| Template::parse(text).ok())
    }
}
