//! Reads the values that a response lacks. This runs in the task of the request, so that the driver never waits for the disk.

use super::any_disk::AnyDisk;
use super::driver::DriverInput;
use super::handle::Shared;
use crate::clock;
use crate::error::Error;
use crate::log::values::View;
use crate::machine::StateMachine;
use crate::replica::{Response, Unloaded};
use crate::standalone::{NEEDS_API, REPLACE_NODE};
use crate::value::{Lack, Unreadable, ValueRef, ValueSource as _};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The limit on responses that are read at the same time. Each has a few MiB at most.
const READS_MAX: usize = 4;

/// The pause before a value is read again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The time for which a response waits for a repair. It is less than the shortest lease, which runs meanwhile.
const REPAIR_WAIT: Duration = Duration::from_millis(300);

/// The limits on the reads of a node.
#[derive(Debug)]
pub(super) struct Readers {
    for_responses: Semaphore,
    ahead: Arc<Semaphore>,
}

impl Default for Readers {
    fn default() -> Self {
        Self {
            for_responses: Semaphore::new(READS_MAX),
            ahead: Arc::new(Semaphore::new(1)),
        }
    }
}

/// A response, and the files that had its values when the replica produced it.
#[derive(Debug)]
pub(super) struct Load<M: StateMachine> {
    pub(super) unloaded: Unloaded<M>,
    pub(super) view: View<AnyDisk>,
    pub(super) readers: Arc<Readers>,
}

impl<M: StateMachine> Load<M> {
    /// Returns the response, or `None` if the caller must treat it as lost. It omits the values that are not repaired soon.
    pub(super) async fn finish(
        mut self: Box<Self>,
        shared: &Shared<M>,
        deadline: Instant,
    ) -> Option<Result<Response<M>, Error>> {
        let last = self.unloaded.wanted().last().map(|it| it.range().start);
        let mut result = self.unloaded.load(&mut self.view.cached());
        let (mut is_first_view, begin) = (true, Instant::now());
        while result.is_err() {
            (self, result) = self.read(shared).await?;
            match &result {
                Ok(()) => break,
                Err(missing @ Unreadable::Missing(_)) if is_first_view => {
                    let reason = format!("{missing} or wrong; {REPLACE_NODE}{NEEDS_API}");
                    shared.mailbox.push(DriverInput::Fatal(reason));
                    return None;
                }
                Err(Unreadable::Failed(error)) if is_first_view => {
                    tracing::warn!(error, "cannot read stored data; retrying");
                }
                Err(_) => {}
            }
            // At the deadline of the request, its leases would no longer be withheld.
            let is_late =
                begin.elapsed() >= REPAIR_WAIT || Instant::now() + REPAIR_WAIT >= deadline;
            if is_late || !self.should_wait(shared) {
                return Some(self.finish_without(shared));
            }
            let pause = tokio::time::sleep(RETRY_PAUSE);
            shared.stopping.run_until_cancelled(pause).await?;
            (self.view, is_first_view) = (self.view.store().view(), false);
        }
        self.read_ahead(shared, last?);
        Some(Ok(self.unloaded.finish()))
    }

    /// A query waits for each value that is not lost. Leases wait only for the first attempt of a repair, so that the other jobs are
    /// not slowed down. The repair of a cache would end their term.
    fn should_wait(&self, shared: &Shared<M>) -> bool {
        let store = self.view.store();
        let mut lacks = self.unloaded.wanted().map(|it| store.lack_of(&it.range()));
        match self.unloaded.response() {
            Response::Executed(..) => shared.store.is_none() && lacks.any(|it| it.is_none()),
            _ => lacks.any(|it| it != Some(Lack::Lost)),
        }
    }

    fn finish_without(self, shared: &Shared<M>) -> Result<Response<M>, Error> {
        let store = self.view.store();
        let lack_of = |it: ValueRef| store.lack_of(&it.range()).unwrap_or(Lack::ForNow);
        let (response, withheld) = self.unloaded.finish_without(lack_of);
        if let Some(leases) = withheld {
            shared.mailbox.push(DriverInput::Withheld(leases));
        }
        response
    }

    async fn read(
        mut self: Box<Self>,
        shared: &Shared<M>,
    ) -> Option<(Box<Self>, Result<(), Unreadable>)> {
        let readers = Arc::clone(&self.readers);
        let _permit = readers.for_responses.acquire().await.ok()?;
        let read = move || {
            let result = self.unloaded.load_all(&mut self.view.reader());
            (self, result)
        };
        metrics::counter!("quorate_values_reads_total").increment(1);
        match clock::is_virtual() {
            true => Some(read()),
            false => shared.read_files(read).await,
        }
    }

    /// Fills the cache for the next responses, if the workers take the values in the order of their addresses.
    fn read_ahead(&self, shared: &Shared<M>, address: u64) {
        let Ok(permit) = Arc::clone(&self.readers.ahead).try_acquire_owned() else {
            return;
        };
        let addresses = self.view.ahead_of(address);
        if addresses.is_empty() || clock::is_virtual() {
            return;
        }
        let mut reader = self.view.reader();
        shared.tasks.spawn_blocking(move || {
            // The response that needs an unreadable block handles the error.
            let _ = addresses
                .into_iter()
                .try_for_each(|it| reader.read(it).map(drop));
            drop(permit);
        });
    }
}
