//! `Broadcast`: adds a copy of a job to several temporary queues. Their names select them, so no subscriptions are stored.

use super::keys::Keys;
use crate::machine::jobs::enqueue::new_row;
use crate::machine::state::rows::{Job, QueueId};
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{JobId, NewJob, Reply, State, limits};
use quorate_core::error::Error;
use quorate_core::types::Name;

impl QueueStateMachine {
    pub(in crate::machine) fn broadcast(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
        job: NewJob,
    ) -> Result<Reply, Error> {
        self.check_steps_left()?;
        let mut queues = self.receivers(name);
        self.claim_steps(queues.len())?;
        let bytes = job.bytes() as u64;
        let demand = [(job.sharing.as_ref().map(Keys::new), bytes)];
        queues.retain(|queue| self.quota(*queue).check(&demand).is_ok());
        let (copies, max) = (queues.len() as u64, limits::BROADCAST_BYTES_MAX);
        ensure!(
            copies * bytes <= max,
            TooLarge,
            "the broadcast has {copies} copies of {bytes} bytes, but the limit is {max} bytes for all; store the payload as a blob"
        );
        let Some(&first) = queues.first() else {
            return Ok(Reply::Count(0));
        };
        // The copies share one stored payload.
        let mut row = new_row(first, (job, None), ctx, None, None);
        row.payload = self.values.store(row.payload);
        for queue in queues {
            let id = JobId(ctx.next_id(self.index(queue).slot));
            self.add(
                ctx,
                id,
                Job {
                    queue,
                    ..row.clone()
                },
            );
            if row.state == State::Ready {
                self.emit_ready(ctx, queue);
            }
        }
        Ok(Reply::Count(copies))
    }

    /// Returns the temporary queues that are called `name` or `name.SUFFIX`, where the suffix has no dot.
    fn receivers(&self, name: &Name) -> Vec<QueueId> {
        let [first, last] = [0, u32::MAX].map(|id| (name.to_string(), QueueId(id)));
        let below = self.temporaries.range(first..=last).map(|(_, id)| *id);
        self.temporary_queue(name)
            .into_iter()
            .chain(below)
            .collect()
    }
}
