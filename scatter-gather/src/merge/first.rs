//! `first`: returns one answer unchanged. If there are several, it returns the answer of the first shard in the map, so that
//! the result does not depend on the order of arrival. With the policy `{"first":1}`, it returns the fastest answer.

use super::fold::{Fold, Staged};
use super::{MergeFailure, Merged, RejectedAnswer, ShardAnswer};

/// The state of `first`.
#[derive(Default)]
pub(super) struct First {
    kept: Option<(u32, Merged)>,
}

impl Fold for First {
    fn stage<'a>(&'a mut self, answer: &'a ShardAnswer) -> Result<Staged<'a>, RejectedAnswer> {
        if let Some((index, kept)) = &self.kept
            && *index <= answer.index
        {
            return Ok(Staged::new(kept.body.len(), || {}));
        }
        let merged = Merged {
            content_type: answer.content_type.clone(),
            body: answer.body.clone(),
        };
        let keep = || self.kept = Some((answer.index, merged));
        Ok(Staged::new(answer.body.len(), keep))
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        let kept = self.kept.as_ref().map(|(_, merged)| merged.clone());
        kept.ok_or_else(|| MergeFailure::NoResult("no answer was merged".to_owned()))
    }
}
