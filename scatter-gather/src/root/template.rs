//! The templates from which a fan-out makes the requests to its leaves.

use crate::definition::{FanoutSpec, Template, Values};
use http::header::{HeaderName, HeaderValue};
use quorate_core::error::Error;

/// The parsed `request` of a definition.
pub(super) struct RequestTemplate {
    pub(super) path: Option<Template>,
    pub(super) body: Option<Template>,
    headers: Vec<(HeaderName, Template)>,
    /// Headers with credentials that are forwarded.
    pub(super) forward: Vec<HeaderName>,
    /// Whether the leaves receive the query string.
    pub(super) passes_query: bool,
}

impl RequestTemplate {
    pub(super) fn new(spec: &FanoutSpec) -> Result<Self, Error> {
        let invalid = |error: &dyn std::fmt::Display| Error::invalid(format!("request: {error}"));
        let template = |text: &String| Template::parse(text).map_err(|error| invalid(&error));
        let name = |text: &String| HeaderName::try_from(text).map_err(|error| invalid(&error));
        let request = &spec.request;
        let headers = request.headers.iter();
        Ok(Self {
            passes_query: request.passes_query(),
            path: request.path.as_ref().map(template).transpose()?,
            body: request.body.as_ref().map(template).transpose()?,
            headers: headers
                .map(|(key, value)| Ok((name(key)?, template(value)?)))
                .collect::<Result<_, Error>>()?,
            forward: request
                .forward_headers
                .iter()
                .map(name)
                .collect::<Result<_, Error>>()?,
        })
    }

    /// Whether the leaves receive the request unchanged.
    pub(super) fn is_plain(&self) -> bool {
        self.path.is_none() && self.body.is_none() && self.headers.is_empty()
    }

    /// Returns the additional headers. A value that is not allowed in a header is replaced by an empty one.
    pub(super) fn headers(
        &self,
        values: &Values<'_>,
    ) -> impl Iterator<Item = (HeaderName, HeaderValue)> {
        self.headers.iter().map(|(name, template)| {
            let value = HeaderValue::from_str(&template.header(values));
            let value = value.unwrap_or_else(|_| HeaderValue::from_static(""));
            (name.clone(), value)
        })
    }
}
