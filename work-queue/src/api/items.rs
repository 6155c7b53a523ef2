//! Counts the items in the lists of a request, in order to estimate its memory. A decoded item can be much larger than its
//! encoding.

use crate::machine::{Command, Item, NewJob, Settle, Settlement};
use quorate_proto::queue as pb;
use quorate_proto::queue::settlement::Outcome;

/// The memory of a decoded list item, such as a job or a label, in addition to its data. Its encoding can be as small as two
/// bytes.
pub(super) const ITEM_BYTES: usize = 200;

/// A request, or a part of one.
pub(super) trait Items {
    /// Returns the number of items in its lists, including nested lists.
    fn items(&self) -> usize;
}

impl<T: Items> Items for [T] {
    fn items(&self) -> usize {
        self.iter().map(|item| 1 + item.items()).sum()
    }
}

macro_rules! items {
    ($($($type:ty),+: |$value:ident| $items:expr;)*) => {$($(
        impl Items for $type {
            fn items(&self) -> usize {
                let $value = self;
                $items
            }
        }
    )+)*};
}

items! {
    NewJob, pb::NewJob: |job| {
        job.labels.len() + job.inputs.len() + job.rules.as_ref().map_or(0, |rules| 1 + rules.depends_on.len())
            + job.sharing.as_ref().map_or(0, |sharing| 1 + sharing.requires.items())
    };
    Item: |item| item.labels.len() + item.inputs.len();
    pb::Resource: |resource| resource.labels.len();
    Settle: |settle| match &settle.settlement {
        Settlement::Complete(done) => done.outputs.len() + done.handover.as_ref().map_or(0, |it| it.routes.len()),
        Settlement::Fail(_) | Settlement::Release => 0,
    };
    pb::Settlement: |settle| match &settle.outcome {
        Some(Outcome::Complete(done)) => done.outputs.len() + done.handover.as_ref().map_or(0, |it| it.routes.len()),
        _ => 0,
    };
    Command: |command| match command {
        Command::Enqueue { jobs, .. } => jobs.items(),
        Command::Settle { settle, then } => settle.items() + then.as_ref().map_or(0, |then| then.provides.items()),
        command => command.new_items().items(),
    };
    pb::EnqueueStreamRequest: |request| request.jobs.items();
    pb::WorkRequest: |request| {
        request.settle.as_ref().map_or(0, |settle| settle.settle.items())
            + request.hello.as_ref().map_or(0, |hello| hello.provides.items())
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_outputs_of_a_settlement_count_in_the_stream_of_a_worker() {
        let complete = pb::Complete {
            outputs: vec![pb::Blob::default(); 16],
            ..Default::default()
        };
        let settle = vec![
            pb::Settlement {
                outcome: Some(Outcome::Complete(complete)),
                ..Default::default()
            };
            2
        ];
        let request = pb::WorkRequest {
            settle: Some(pb::WorkSettle { number: 1, settle }),
            ..Default::default()
        };
        assert_eq!(request.items(), 2 * (1 + 16));
    }
}
