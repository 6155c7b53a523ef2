//! `first`: returns one answer unchanged. If there are several, it returns the answer of the first shard in the map, so that
//! the result does not depend on the order of arrival. With the policy `{"first":1}`, it returns the fastest answer.

use super::fold::Fold;
use super::{MergeFailure, Merged, RejectedAnswer, ShardAnswer};

/// The state of `first`.
#[derive(Default)]
pub(super) struct First {
    kept: Option<(u32, Merged)>,
}

impl Fold for First {
    type Staged = Option<(u32, Merged)>;

    fn stage(&self, answer: &ShardAnswer) -> Result<(Self::Staged, usize), RejectedAnswer> {
        if let Some((index, kept)) = &self.kept
            && *index <= answer.index
        {
            return Ok((None, kept.body.len()));
        }
        let merged = Merged {
            content_type: answer.content_type.clone(),
            body: answer.body.clone(),
        };
        Ok((Some((answer.index, merged)), answer.body.len()))
    }

    fn commit(&mut self, staged: Self::Staged) {
        if staged.is_some() {
            self.kept = staged;
        }
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        let kept = self.kept.as_ref().map(|(_, merged)| merged.clone());
        kept.ok_or_else(|| MergeFailure::NoResult("no answer was merged".to_owned()))
    }
}
