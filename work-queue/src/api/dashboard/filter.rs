//! The filter that selects jobs for a list, a retry and a cancellation, as the fields of a URL or of a form.

use super::{encoded, optional};
use crate::api::rest::label;
use crate::machine::State;
use crate::machine::types::JobFilter;
use askama::Template;
use quorate_core::error::Error;
use quorate_core::runtime::dashboard::Html;
use quorate_core::types::Name;
use serde::Deserialize;
use serde::de::value::{Error as ValueError, StrDeserializer};
use std::sync::Arc;

/// The value of the field `state` that selects all states.
pub(super) const ANY: &str = "any";

/// The values of the field `matching`. The API compares only the payload. A loose comparison includes the inputs,
/// but it is slow and cannot select the jobs of an action.
pub(super) const EXACT: &str = "exact";
pub(super) const LOOSE: &str = "loose";

/// The fields as the user has entered them. An empty one selects all jobs.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Filter {
    /// A state, or [`ANY`].
    pub(super) state: String,
    /// A text in the payload or the input.
    #[serde(alias = "payload_contains")]
    pub(super) search: String,
    /// How `search` is compared: [`EXACT`], [`LOOSE`], or in both ways if there are few jobs.
    pub(super) matching: String,
    pub(super) error_contains: String,
    /// The ID of a cause.
    pub(super) cause: String,
    pub(super) label: String,
    /// The queue from which the jobs have moved.
    pub(super) origin: String,
}

/// A field that is not empty.
pub(super) struct Field<'a> {
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    pub(super) value: &'a str,
}

#[derive(Template)]
#[template(path = "filter-fields.html")]
struct Hidden<'a> {
    fields: Vec<Field<'a>>,
}

impl Filter {
    /// Returns the filter for all jobs in a state.
    pub(super) fn of_state(state: State) -> Self {
        Self::default().in_state(state)
    }

    /// Trims the fields, and gives the state its default. A text is searched in all states, because nobody knows the state of
    /// the job that they look for.
    pub(super) fn or_state(mut self, default: State) -> Self {
        for field in [&mut self.search, &mut self.cause, &mut self.origin] {
            *field = field.trim().to_owned();
        }
        if !self.state.is_empty() {
            self
        } else if self.has_text() {
            self.in_state(ANY)
        } else {
            self.in_state(default)
        }
    }

    /// Returns the same filter for another state, or for [`ANY`].
    pub(super) fn in_state(&self, state: impl std::fmt::Display) -> Self {
        Self {
            state: state.to_string(),
            ..self.clone()
        }
    }

    /// Returns the same filter with [`EXACT`] or [`LOOSE`].
    pub(super) fn with_matching(&self, matching: &str) -> Self {
        Self {
            matching: matching.to_owned(),
            ..self.clone()
        }
    }

    fn has_text(&self) -> bool {
        let texts = [
            &self.search,
            &self.error_contains,
            &self.cause,
            &self.origin,
        ];
        texts.iter().any(|text| !text.is_empty())
    }

    /// Whether it selects by more than the state.
    pub(super) fn is_search(&self) -> bool {
        self.has_text() || !self.label.is_empty()
    }

    pub(super) fn is_any_state(&self) -> bool {
        self.state == ANY
    }

    /// Returns the filter of the API.
    pub(super) fn parsed(&self) -> Result<JobFilter, Error> {
        let text = |text: &str| (!text.is_empty()).then(|| Arc::from(text));
        let state = (!self.is_any_state())
            .then(|| State::deserialize(StrDeserializer::<ValueError>::new(&self.state)));
        let label = (!self.label.is_empty()).then(|| label(&self.label));
        Ok(JobFilter {
            state: state
                .transpose()
                .map_err(|error| Error::invalid(format!("state: {error}")))?,
            label: label.transpose()?,
            error_contains: text(&self.error_contains),
            cause: text(&self.cause),
            payload_contains: text(&self.search),
            origin: optional("origin", &self.origin)?,
        })
    }

    pub(super) fn fields(&self) -> Vec<Field<'_>> {
        let all = [
            ("state", "State", &self.state),
            ("label", "Label", &self.label),
            ("search", "Payload contains", &self.search),
            ("matching", "Comparison", &self.matching),
            ("error_contains", "Error contains", &self.error_contains),
            ("cause", "Cause", &self.cause),
            ("origin", "Original queue", &self.origin),
        ];
        let given = all.into_iter().filter(|(.., value)| !value.is_empty());
        given
            .map(|(name, title, value)| Field { name, title, value })
            .collect()
    }

    /// Returns the hidden fields that pass the filter on in a form.
    pub(super) fn hidden(&self) -> Html {
        Html::of(&Hidden {
            fields: self.fields(),
        })
    }

    /// Returns the fields for the query of a URL.
    pub(super) fn query(&self) -> String {
        let pairs = self.fields().into_iter();
        let pairs = pairs.map(|field| format!("{}={}", field.name, encoded(field.value)));
        pairs.collect::<Vec<_>>().join("&")
    }

    /// Returns the path of the list with this filter.
    pub(super) fn path(&self, queue: &Name) -> String {
        format!("/ui/queues/{queue}/jobs?{}", self.query())
    }

    /// Returns the path of the same list in REST.
    pub(super) fn rest_path(&self, queue: &str) -> String {
        let mut fields = self.fields();
        fields.retain(|field| field.name != "state" || !self.is_any_state());
        fields.retain(|field| field.name != "matching");
        let mut path = format!("/v1/queues/{queue}/jobs");
        for (at, field) in fields.iter().enumerate() {
            let separator = if at == 0 { '?' } else { '&' };
            let name = field.name.replace("search", "payload_contains");
            path += &format!("{separator}{name}={}", encoded(field.value));
        }
        path
    }
}
