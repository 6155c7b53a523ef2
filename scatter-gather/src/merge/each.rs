//! `each`: runs several mergers on the same answers and returns their results in one document, for example the best
//! hits of a `top_k` and the facets of a `group_by`. An answer that one merger rejects is ignored by all.

use super::fold::{AnyFold, Fold};
use super::{JsonOptions, MergeFailure, Merged, Pointer, RejectedAnswer, ShardAnswer, json_merge};
use quorate_core::error::Error;
use std::any::Any;

/// The maximum number of mergers.
const PARTS_MAX: usize = 16;

/// The mergers of `each`.
pub(super) struct Each {
    parts: Vec<Box<dyn AnyFold>>,
}

impl Each {
    pub(super) fn new(parts: Vec<Box<dyn AnyFold>>) -> Self {
        Self { parts }
    }

    fn join(
        &self,
        result: impl Fn(&dyn AnyFold) -> Result<Merged, MergeFailure>,
    ) -> Result<Merged, MergeFailure> {
        let parts = self.parts.iter().map(|part| Ok(result(&**part)?.body));
        json_merge::merge_documents(
            &parts.collect::<Result<Vec<_>, _>>()?,
            JsonOptions::default(),
        )
    }
}

impl Fold for Each {
    type Staged = Vec<Box<dyn Any + Send>>;

    fn check(&self) -> Result<(), Error> {
        let refuse = |problem: String| Err(Error::invalid(format!("merge.each: {problem}")));
        if self.parts.is_empty() || self.parts.len() > PARTS_MAX {
            return refuse(format!("name 1 to {PARTS_MAX} mergers"));
        }
        let mut pointers: Vec<&Pointer> = Vec::new();
        for part in &self.parts {
            part.check()?;
            if part.result_pointers().is_empty() {
                return refuse(
                    "the result of one merger is a whole body: use that merger alone".to_owned(),
                );
            }
            for pointer in part.result_pointers() {
                if let Some(other) = pointers.iter().find(|other| other.overlaps(pointer)) {
                    return refuse(format!(
                        "two results would be at {other} and {pointer}: give each a separate place"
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

    fn stage(&self, answer: &ShardAnswer) -> Result<(Self::Staged, usize), RejectedAnswer> {
        let mut all = Vec::with_capacity(self.parts.len());
        let mut bytes = 0;
        for part in &self.parts {
            let (staged, part_bytes) = part.stage(answer)?;
            all.push(staged);
            bytes += part_bytes;
        }
        Ok((all, bytes))
    }

    fn commit(&mut self, staged: Self::Staged) {
        for (part, staged) in self.parts.iter_mut().zip(staged) {
            part.commit(staged);
        }
    }

    fn partial(&self) -> Result<Merged, MergeFailure> {
        self.join(|part| part.partial())
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        self.join(|part| part.finish())
    }
}
