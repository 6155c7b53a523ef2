//! `each`: runs several mergers on the same answers and returns their results in one document, for example the best
//! hits of a `top_k` and the facets of a `group_by`. An answer that one merger rejects is ignored by all.

use super::fold::{Fold, Staged};
use super::response::Response;
use super::{JsonOptions, MergeFailure, Merged, Pointer, RejectedAnswer, json_merge};
use quorate_core::error::Error;

/// The maximum number of mergers.
pub(super) const PARTS_MAX: usize = 64;

/// The mergers of `each`, except `ignore` and `first`, for which `Document` keeps the other members.
pub(super) struct Each {
    pub(super) parts: Vec<Box<dyn Fold>>,
}

impl Each {
    fn join(
        &self,
        result: impl Fn(&dyn Fold) -> Result<Merged, MergeFailure>,
    ) -> Result<Merged, MergeFailure> {
        if self.parts.is_empty() {
            return Ok(Merged::json("{}"));
        }
        let parts = self.parts.iter().map(|part| Ok(result(&**part)?.body));
        let parts: Vec<_> = parts.collect::<Result<_, _>>()?;
        json_merge::merge_documents(&parts, JsonOptions::default())
    }
}

impl Fold for Each {
    fn check(&self) -> Result<(), Error> {
        let refuse = |problem: String| Err(Error::invalid(format!("merge.each: {problem}")));
        let mut pointers: Vec<&Pointer> = Vec::new();
        for part in &self.parts {
            part.check()?;
            if part.result_pointers().is_empty() {
                return refuse(
                    "the result of one merger is a whole body: use that merger alone. In each, \"first\" keeps the members on which all shards agree".to_owned(),
                );
            }
            for pointer in part.result_pointers() {
                if let Some(other) = pointers.iter().find(|other| other.overlaps(pointer)) {
                    return refuse(format!(
                        "two results would be at {other} and {pointer}: give each a separate place. count can read an array at \"of\""
                    ));
                }
                pointers.push(pointer);
            }
        }
        Ok(())
    }

    fn result_pointers(&self) -> Vec<&Pointer> {
        self.parts
            .iter()
            .flat_map(|part| part.result_pointers())
            .collect()
    }

    fn parts(&self) -> &[Box<dyn Fold>] {
        &self.parts
    }

    fn stage<'a>(&'a mut self, answer: &'a Response<'_>) -> Result<Staged<'a>, RejectedAnswer> {
        let mut all = Vec::with_capacity(self.parts.len());
        for part in &mut self.parts {
            all.push(part.stage(answer)?);
        }
        let bytes = all.iter().map(|staged| staged.bytes).sum();
        let commit = || all.into_iter().for_each(Staged::commit);
        Ok(Staged::new(bytes, commit))
    }

    fn skip(&mut self, answers: u64) {
        for part in &mut self.parts {
            part.skip(answers);
        }
    }

    fn partial(&self) -> Result<Merged, MergeFailure> {
        self.join(Fold::partial)
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        self.join(Fold::finish)
    }
}
