//! Answers with the status 204, by which a leaf says that it has nothing. They add nothing to the result.
//!
//! An inner node whose leaves all have nothing has no document to send, and an invented one would disagree with those of the
//! other nodes. It sends only the number of these answers, in the content type of an empty body.

use super::fold::{Fold, Staged};
use super::response::Response;
use super::{MergeFailure, Merged, RejectedAnswer, ShardAnswer};
use bytes::Bytes;

/// The content type from such an inner node, which continues with the number.
const CONTENT_TYPE: &str = "application/vnd.quorate.no-content; answers=";

/// A merger that keeps the answers without content from the one that reads bodies.
pub(super) struct SkipNoContent {
    fold: Box<dyn Fold>,
    skipped: u64,
    has_content: bool,
}

impl SkipNoContent {
    pub(super) fn new(fold: Box<dyn Fold>) -> Self {
        Self {
            fold,
            skipped: 0,
            has_content: false,
        }
    }
}

/// Returns the number of leaves for which an answer stands, if it has no content.
fn leaves_without_content(answer: &ShardAnswer) -> Option<u64> {
    if answer.nested {
        let number = answer.content_type.as_deref()?.strip_prefix(CONTENT_TYPE)?;
        return number.parse().ok();
    }
    answer.is_no_content().then_some(1)
}

impl Fold for SkipNoContent {
    fn parts(&self) -> &[Box<dyn Fold>] {
        std::slice::from_ref(&self.fold)
    }

    fn stage<'a>(&'a mut self, answer: &'a Response<'_>) -> Result<Staged<'a>, RejectedAnswer> {
        if let Some(answers) = leaves_without_content(answer) {
            // The state does not grow, so there is no size to check.
            return Ok(Staged::new(0, move || {
                self.skipped = self.skipped.saturating_add(answers);
                self.fold.skip(answers);
            }));
        }
        let staged = self.fold.stage(answer)?;
        let has_content = &mut self.has_content;
        Ok(Staged::new(staged.bytes, move || {
            *has_content = true;
            staged.commit();
        }))
    }

    fn partial(&self) -> Result<Merged, MergeFailure> {
        if self.has_content || self.skipped == 0 {
            return self.fold.partial();
        }
        Ok(Merged {
            content_type: Some(format!("{CONTENT_TYPE}{}", self.skipped).into()),
            body: Bytes::new(),
        })
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        self.fold.finish()
    }
}
