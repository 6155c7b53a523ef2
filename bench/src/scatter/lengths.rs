//! A merger that costs almost nothing, so that its work does not count in a measurement.

use futures::future::BoxFuture;
use quorate_scatter_gather::merge::{
    MergeAccumulator, MergeFailure, Merged, Merger, RejectedAnswer, ShardAnswer,
};
use std::time::Duration;

/// Returns the sum of the lengths of all responses.
pub(super) struct Lengths;

struct Sum(usize);

impl Merger for Lengths {
    fn init(&self, _: usize) -> Box<dyn MergeAccumulator> {
        Box::new(Sum(0))
    }
}

impl MergeAccumulator for Sum {
    fn push(&mut self, answer: ShardAnswer) -> Result<(), RejectedAnswer> {
        self.0 += answer.body.len();
        Ok(())
    }

    fn partial(self: Box<Self>) -> Result<Merged, MergeFailure> {
        Ok(Merged::json(self.0.to_string()))
    }

    fn finish(self: Box<Self>, _: Duration) -> BoxFuture<'static, Result<Merged, MergeFailure>> {
        Box::pin(async move { self.partial() })
    }
}
