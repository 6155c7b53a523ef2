//! Warnings, which say what a fan-out has ignored although it gave an answer.

use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::fmt;

/// A reason why an answer or a definition may not be what its caller expects.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Warning {
    /// The kind of the warning, which is stable, such as `ignored_parameters`.
    #[cfg_attr(feature = "server", schema(value_type = String))]
    pub code: Cow<'static, str>,
    /// A description that names what is concerned, and says what to change.
    pub detail: String,
}

impl Warning {
    /// Returns a warning, for example from a merger of your own.
    pub fn new(code: &'static str, detail: impl Into<String>) -> Self {
        Self {
            code: Cow::Borrowed(code),
            detail: detail.into(),
        }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.code, self.detail)
    }
}
