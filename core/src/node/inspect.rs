//! Reads the state of the local replica, for metrics. This needs no quorum, and writes nothing to the log.

use super::driver::DriverInput;
use super::handle::Node;
use super::status::NodeState;
use crate::machine::StateMachine;
use crate::metrics::Scrape;
use crate::replica::{Engine, Group, Replica};
use crate::types::ClockReading;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

type Read<M> = dyn FnOnce(&Engine<M>, ClockReading) + Send;

/// A function that the driver calls between two inputs.
pub(super) struct Inspection<M: StateMachine>(pub(super) Box<Read<M>>);

impl<M: StateMachine> std::fmt::Debug for Inspection<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Inspection")
    }
}

impl<M: StateMachine> Node<M> {
    /// Returns the result of `read`, or `None` if the replica does not run or its log is in a store. The replica does nothing else meanwhile, so `read`
    /// should only copy numbers. The state may be stale.
    pub async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Replica<M>, ClockReading) -> T + Send + 'static,
    ) -> Option<T> {
        let read = |engine: &Engine<M>, now| Some(read(engine.raft()?, now));
        self.inspect_engine(read).await?
    }

    /// Like [`Node::inspect`], with either kind of log.
    pub async fn observe<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Group<M>, ClockReading) -> T + Send + 'static,
    ) -> Option<T> {
        self.inspect_engine(|engine, now| read(engine.group(), now))
            .await
    }

    /// Whether this node may delete the files that belong to the ID of its cluster. It may not while its store can be a copy.
    pub async fn is_original(&self) -> bool {
        let read = |engine: &Engine<M>, _: ClockReading| matches!(engine, Engine::Store(it) if it.is_original());
        self.shared.store.is_none() || self.inspect_engine(read).await == Some(true)
    }

    pub(super) async fn inspect_engine<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Engine<M>, ClockReading) -> T + Send + 'static,
    ) -> Option<T> {
        if self.shared.status.borrow().state != NodeState::Running {
            return None;
        }
        let (to, result) = oneshot::channel();
        let inspection = Inspection(Box::new(move |replica, now| {
            if !to.is_closed() {
                let _ = to.send(read(replica, now));
            }
        }));
        // An overloaded node needs its metrics most, so this ignores the limit of the mailbox. Scrapes run one at a time.
        self.shared.mailbox.push(DriverInput::Inspect(inspection));
        result.await.ok()
    }

    /// Returns the metrics of the replication.
    pub async fn metrics(&self) -> Scrape {
        let mut scrape = self
            .inspect_engine(Engine::metrics)
            .await
            .unwrap_or_default();
        for (path, count) in [
            ("local", &self.shared.local),
            ("forwarded", &self.shared.forwarded),
        ] {
            scrape.add(
                "quorate_raft_requests_total",
                &[path],
                count.load(Ordering::Relaxed) as f64,
            );
        }
        scrape
    }
}
