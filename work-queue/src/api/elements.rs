//! Counts the elements in the lists of a request, in order to estimate its memory. A decoded element can be much larger than
//! its encoding.

use crate::machine::{Command, Item, NewJob, Settle, Settlement};
use quorate_proto::queue as pb;
use quorate_proto::queue::settlement::Outcome;

/// The memory of a decoded list element, such as a job or a label, in addition to its data. Its encoding can be as small as
/// two bytes.
pub(super) const ELEMENT_BYTES: usize = 200;

/// A request, or a part of one.
pub(super) trait Elements {
    /// Returns the number of elements in its lists, including nested lists.
    fn elements(&self) -> usize;
}

impl<T: Elements> Elements for [T] {
    fn elements(&self) -> usize {
        self.iter().map(|element| 1 + element.elements()).sum()
    }
}

macro_rules! elements {
    ($($($type:ty),+: |$value:ident| $elements:expr;)*) => {$($(
        impl Elements for $type {
            fn elements(&self) -> usize {
                let $value = self;
                $elements
            }
        }
    )+)*};
}

elements! {
    NewJob, pb::NewJob: |job| {
        job.labels.len() + job.inputs.len() + job.rules.as_ref().map_or(0, |rules| 1 + rules.depends_on.len())
            + job.sharing.as_ref().map_or(0, |sharing| 1 + sharing.requires.elements())
    };
    Item: |item| item.labels.len() + item.inputs.len();
    pb::Resource: |resource| resource.labels.len();
    Settle: |settle| match &settle.settlement {
        Settlement::Complete(done) => done.outputs.len() + done.handover.as_ref().map_or(0, |it| it.routes.len())
            + done.cache.as_ref().map_or(0, |it| 1 + it.files.len()),
        Settlement::Fail(_) | Settlement::Release => 0,
    };
    pb::Settlement: |settle| match &settle.outcome {
        Some(Outcome::Complete(done)) => done.outputs.len() + done.handover.as_ref().map_or(0, |it| it.routes.len())
            + done.cache.as_ref().map_or(0, |it| 1 + it.files.len()),
        _ => 0,
    };
    Command: |command| match command {
        Command::Enqueue { jobs, .. } => jobs.elements(),
        Command::Broadcast { job, .. } => job.elements(),
        Command::Settle { settle, then } => settle.elements() + then.as_ref().map_or(0, |then| then.provides.elements()),
        command => command.new_items().elements(),
    };
    pb::EnqueueStreamRequest: |request| request.jobs.elements();
    pb::WorkRequest: |request| {
        request.settle.as_ref().map_or(0, |settle| settle.settle.elements())
            + request.hello.as_ref().map_or(0, |hello| hello.provides.elements())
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
        assert_eq!(request.elements(), 2 * (1 + 16));
    }
}
