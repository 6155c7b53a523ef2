//! Cancels the jobs in the source that have arrived in the target. Jobs that have ended in another way, such as by their deadline,
//! stay as they are.

use super::IN_FLIGHT_MAX;
use crate::machine::{Command, JobId};
use crate::queue::Queue;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_core::error::{Code, Error};
use quorate_core::types::Name;

#[derive(Debug)]
pub(super) struct Canceller {
    source: Queue,
    queue: Name,
    /// Whether the source may take a list of jobs. That needs machine level 3, and no server or sidecar of 0.1.1.
    takes_lists: bool,
}

impl Canceller {
    pub(super) fn new(source: Queue, queue: Name) -> Self {
        Self {
            source,
            queue,
            takes_lists: true,
        }
    }

    /// Cancels the jobs of one page.
    pub(super) async fn cancel(&mut self, jobs: &[JobId]) -> Result<(), Error> {
        if self.takes_lists && !jobs.is_empty() {
            let (queue, jobs) = (self.queue.clone(), jobs.to_vec());
            match self
                .source
                .execute(Command::CancelListed { queue, jobs })
                .await
            {
                Err(error) if matches!(error.code, Code::Unimplemented | Code::LevelNotActive) => {
                    self.takes_lists = false;
                }
                reply => return reply.map(drop),
            }
        }
        let requests = stream::iter(jobs).map(async |job| match self.source.cancel(*job).await {
            Err(error) if matches!(error.code, Code::AlreadySettled | Code::NotFound) => Ok(()),
            reply => reply,
        });
        requests.buffer_unordered(IN_FLIGHT_MAX).try_collect().await
    }
}
