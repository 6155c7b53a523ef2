//! `first`: returns one answer unchanged. If there are several, it returns the answer of the first shard in the map, so that
//! the result does not depend on the order of arrival. With the policy `{"first":1}`, it returns the fastest answer.

use super::fold::{Fold, Staged};
use super::response::Response;
use super::{MergeFailure, Merged, Pointer, RejectedAnswer, json};
use crate::Warning;
use serde::{Deserialize, Serialize};

/// The options of `first`.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "options such as {\"any\":true}")]
#[non_exhaustive]
pub struct FirstOptions {
    /// Whether any of the answers is enough, so that different ones cause no warning.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub any: bool,
}

/// The state of `first`.
#[derive(Default)]
pub(super) struct First {
    options: FirstOptions,
    kept: Option<(u32, Merged)>,
    /// Whether the answers differ.
    is_disputed: bool,
}

impl First {
    pub(super) fn new(options: FirstOptions) -> Self {
        Self {
            options,
            ..Self::default()
        }
    }
}

/// Whether two bodies have the same bytes, or the same JSON value.
fn is_equal(kept: &Merged, answer: &Response<'_>) -> bool {
    if kept.body == answer.body {
        return true;
    }
    let kept = json::value(kept.content_type.as_deref(), &kept.body);
    let given = json::value(answer.content_type.as_deref(), &answer.body);
    kept.zip(given)
        .is_some_and(|(kept, given)| json::is_equal(kept, given))
}

impl Fold for First {
    fn stage<'a>(&'a mut self, answer: &'a Response<'_>) -> Result<Staged<'a>, RejectedAnswer> {
        let differs = |(_, kept): &(u32, Merged)| !is_equal(kept, answer);
        let is_disputed = self.is_disputed || self.kept.as_ref().is_some_and(differs);
        if let Some((index, kept)) = &self.kept
            && *index <= answer.index
        {
            let bytes = kept.body.len();
            return Ok(Staged::new(bytes, move || self.is_disputed = is_disputed));
        }
        let merged = Merged {
            content_type: answer.content_type.clone(),
            body: answer.body.clone(),
        };
        Ok(Staged::new(answer.body.len(), move || {
            self.kept = Some((answer.index, merged));
            self.is_disputed = is_disputed;
        }))
    }

    fn warnings(&self, ignored: &[Pointer]) -> Vec<Warning> {
        if !self.is_disputed || self.options.any || ignored.iter().any(Pointer::is_root) {
            return Vec::new();
        }
        let detail = r#"the answers differ, and "first" returns only one: use a merger that combines them, {"each":["first"]} for their common members, "policy":{"first":1} if one shard is enough, or {"first":{"any":true}} to confirm it"#;
        vec![Warning::new("dropped_answers", detail)]
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        let kept = self.kept.as_ref().map(|(_, merged)| merged.clone());
        kept.ok_or_else(|| MergeFailure::NoResult("no answer was merged".to_owned()))
    }
}
