//! Temporary queues, which are removed with their jobs when nobody requests work from them.
//!
//! Log time jumps over an outage, during which nobody can use a queue. As for leases, the leader therefore keeps the timers, and
//! a new leader starts them again. Batches and runs cannot use temporary queues, so that only a live lease delays a removal.

use crate::machine::leader_state::{DUE_MAX, local};
use crate::machine::planted;
use crate::machine::state::rows::QueueId;
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{Command, Event, LeaseRequest, Reply, limits};
use quorate_core::error::Error;
use quorate_core::lease::LeaseTimers;
use quorate_core::types::{MonoInstant, Name};
use serde::{Deserialize, Serialize};

/// The default `max_jobs` and `max_bytes`. They bound what accumulates for a consumer that is slow or gone.
const JOBS_MAX: u64 = 10_000;
const BYTES_MAX: u64 = 64 << 20;

/// The numbers of queues are never reused. Those above this one are left to ordinary queues.
const NUMBER_MAX: u32 = 4_000_000_000;

/// How often the leader examines an expired queue that still has live leases.
const RECHECK_MS: u64 = 1_000;

quorate_core::planted_bugs! {
    /// A planted bug of temporary queues.
    {
        /// P5: an expiry that was proposed before a use removes the queue.
        ExpiryIgnoresUse,
        /// A shorter `temporary_ms` does not replace a longer one.
        TimerNotShortened,
    }
}

/// What the row of a queue contains if it is temporary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct Temporary {
    /// The last `temporary_ms`.
    pub(in crate::machine) idle_ms: u64,
    /// The number of requests for work so far.
    uses: u64,
}

/// Returns the entry of a queue in `QueueStateMachine::temporaries`.
pub(in crate::machine) fn entry(name: &Name, id: QueueId) -> (String, QueueId) {
    let (parent, _) = name.as_str().rsplit_once('.').unwrap_or_default();
    (parent.to_owned(), id)
}

impl QueueStateMachine {
    pub(in crate::machine) fn is_temporary(&self, id: QueueId) -> bool {
        self.queue(id).temporary.is_some()
    }

    /// Returns the queue with this name if it is temporary.
    pub(super) fn temporary_queue(&self, name: &Name) -> Option<QueueId> {
        self.names
            .get(name)
            .copied()
            .filter(|id| self.is_temporary(*id))
    }

    /// Fails if a queue is temporary. `what` names the jobs that must not be lost.
    pub(in crate::machine) fn check_not_temporary(
        &self,
        name: &Name,
        what: &str,
    ) -> Result<(), Error> {
        ensure!(
            self.temporaries.is_empty() || self.temporary_queue(name).is_none(),
            InvalidArgument,
            "queue {name} is temporary and could lose {what}; use an ordinary queue"
        );
        Ok(())
    }

    /// Fails if a request has `temporary_ms`, but its queue is an ordinary one or cannot be created.
    pub(in crate::machine) fn check_temporary(&self, request: &LeaseRequest) -> Result<(), Error> {
        if request.temporary_ms.is_none() {
            return Ok(());
        }
        let (name, max) = (&request.queue, self.capacity.queues);
        if let Some(id) = self.names.get(name) {
            ensure!(
                self.is_temporary(*id),
                InvalidArgument,
                "temporary_ms: queue {name} exists and is not temporary; use another name, or delete that queue"
            );
            return Ok(());
        }
        ensure!(
            self.temporaries.len() < max,
            OverQuota,
            "this cluster already contains {max} temporary queues, which is the limit; use fewer, or a shorter temporary_ms"
        );
        ensure!(
            self.header.queue_last < NUMBER_MAX,
            OverQuota,
            "this cluster has created {NUMBER_MAX} queues, and creates no more temporary ones; start another cluster"
        );
        Ok(())
    }

    /// Returns the queue of a request for work. Creates it if it does not exist, and renews it if it is temporary.
    pub(in crate::machine) fn use_queue(
        &mut self,
        ctx: &mut Ctx<'_>,
        request: &LeaseRequest,
    ) -> Result<QueueId, Error> {
        self.check_temporary(request)?;
        let id = match request.temporary_ms {
            Some(_) if !self.names.contains_key(&request.queue) => {
                self.create_temporary(&request.queue)
            }
            _ => self.queue_or_new(&request.queue)?,
        };
        if let Some(old) = self.queue(id).temporary {
            self.queue_mut(id).temporary = Some(Temporary {
                idle_ms: request.temporary_ms.unwrap_or(old.idle_ms),
                uses: old.uses + 1,
            });
            ctx.events.push(Event::Temporary(id.0));
        }
        Ok(id)
    }

    fn create_temporary(&mut self, name: &Name) -> QueueId {
        let id = self.create_queue(name, Some(Temporary::default()));
        let settings = &mut self.queue_mut(id).settings;
        (settings.max_jobs, settings.max_bytes) = (JOBS_MAX, BYTES_MAX);
        settings.retention_ms = (*limits::RETENTION_MS.start()).into();
        id
    }

    /// Removes the queue of a request with the shortest `temporary_ms` at once, so that it is gone when the response arrives.
    pub(in crate::machine) fn end_use(
        &mut self,
        ctx: &mut Ctx<'_>,
        request: &LeaseRequest,
        id: QueueId,
    ) {
        if request.temporary_ms == Some(1) && self.index(id).live_leases == 0 {
            self.begin_deletion(ctx, id);
        }
    }

    /// Removes the queues that the leader reports as expired, except those that were used in the meantime.
    pub(in crate::machine) fn expire_queues(
        &mut self,
        ctx: &mut Ctx<'_>,
        queues: &[(u32, u64)],
    ) -> Reply {
        let mut removed = 0;
        for &(number, uses) in queues {
            let id = QueueId(number);
            if let Some(row) = self.live_temporary(id)
                && (row.uses == uses || planted::is_active(Bug::ExpiryIgnoresUse))
                && self.index(id).live_leases == 0
            {
                self.begin_deletion(ctx, id);
                removed += 1;
            }
        }
        Reply::Count(removed)
    }

    fn live_temporary(&self, id: QueueId) -> Option<Temporary> {
        self.queues
            .get(&id)?
            .temporary
            .filter(|_| !self.is_deleted(id))
    }
}

/// The leader's timers of the temporary queues, by their numbers.
#[derive(Debug, Default)]
pub(in crate::machine) struct QueueTimers(LeaseTimers<u32>);

impl QueueTimers {
    /// Starts the timer of a queue again, or removes that of a deleted one.
    pub(in crate::machine) fn restart(
        &mut self,
        machine: &QueueStateMachine,
        number: u32,
        now: MonoInstant,
    ) {
        if !planted::is_active(Bug::TimerNotShortened) {
            self.0.stop(number);
        }
        if let Some(row) = machine.live_temporary(QueueId(number)) {
            self.0.start(number, local(row.idle_ms), now);
        }
    }

    /// Returns the command that removes the queues that have expired.
    pub(in crate::machine) fn take_due(
        &mut self,
        machine: &QueueStateMachine,
        now: MonoInstant,
    ) -> Option<Command> {
        let mut queues = Vec::new();
        for number in self.0.due(now, DUE_MAX) {
            let id = QueueId(number);
            match machine.live_temporary(id) {
                Some(row) if machine.index(id).live_leases == 0 => queues.push((number, row.uses)),
                Some(_) => self.0.start(number, local(RECHECK_MS), now),
                None => self.0.stop(number),
            }
        }
        (!queues.is_empty()).then_some(Command::ExpireQueues { queues })
    }

    pub(in crate::machine) fn next_due(&self) -> Option<MonoInstant> {
        self.0.next_due()
    }
}
