//! The IDs of the queue.

use quorate_core::text_id;
use quorate_core::types::{FencingToken, number_of};
use serde::{Deserialize, Serialize};

text_id! {
    /// ID of a job.
    JobId "job ID" "j" "^j1[0-9a-f]{16}$"
}
text_id! {
    /// ID of a batch.
    BatchId "batch ID" "b" "^b1[0-9a-f]{16}$"
}
text_id! {
    /// ID of a run of a pipeline.
    RunId "run ID" "r" "^r1[0-9a-f]{16}$"
}
text_id! {
    /// ID of a session, which lasts from the start of a worker to its end.
    SessionId "session ID" "s" "^s1[0-9a-f]{16}$"
}
text_id! {
    /// ID of a lease.
    LeaseId "lease ID" "l" "^l1[0-9a-f]{16}$"
}
text_id! {
    /// A position in the event stream of a queue or a job. Its text is opaque.
    Position "position of an event" "e" "^e1[0-9a-f]{16}$"
}

/// An ID of any kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ObjectId {
    Job(JobId),
    Batch(BatchId),
    Lease(LeaseId),
    Session(SessionId),
    /// The join job of a batch, which need not be enqueued yet. If the batch has no join job, this ID stands for the batch
    /// itself.
    Join(BatchId),
}

impl SessionId {
    /// The ID that means "no session". A response contains it if the request for work named no session and found no work. In a
    /// request, it is the same as an absent session.
    pub const NONE: Self = Self(0);
}

impl LeaseId {
    /// Returns the fencing token of this lease, which is its ID without the upper bits (the hash of the queue's name). Tokens are
    /// comparable only within one job.
    pub fn token(self) -> FencingToken {
        FencingToken(number_of(self.0))
    }
}

/// Lets IDs be the keys of a `DenseTable`.
macro_rules! keys {
    ($($id:ident)*) => {$(
        impl From<u64> for $id {
            fn from(id: u64) -> Self {
                Self(id)
            }
        }

        impl From<$id> for u64 {
            fn from(id: $id) -> Self {
                id.0
            }
        }
    )*};
}

keys! { JobId LeaseId }
