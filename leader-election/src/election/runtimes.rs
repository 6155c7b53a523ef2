//! The runtimes of the application on which the candidacies of a session are used.
//!
//! A handle can outlive a runtime, and can be shared by several, as a static of tests is. So a runtime counts only while a
//! candidacy was last used on it.

use quorate_core::background::RuntimeMonitor;
use quorate_core::lock;
use quorate_core::types::Name;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::runtime::{Handle, Id};

/// The monitors that the candidacies of a session own. Candidacies on one runtime share a monitor.
#[derive(Default)]
pub(super) struct Runtimes(Mutex<Vec<(Id, Weak<RuntimeMonitor>)>>);

impl Runtimes {
    /// Returns the monitor of the current runtime, if there is a runtime. `election` names a new monitor in the log.
    pub(super) fn monitor_current(
        &self,
        blocked_max: Duration,
        election: &Name,
    ) -> Option<Arc<RuntimeMonitor>> {
        let current = Handle::try_current().ok()?.id();
        let mut all = lock(&self.0);
        all.retain(|(_, monitor)| monitor.strong_count() > 0);
        let known = all.iter().find(|(id, _)| *id == current);
        if let Some(monitor) = known.and_then(|(_, monitor)| monitor.upgrade()) {
            return Some(monitor);
        }
        let span = tracing::warn_span!(parent: None, "session", %election);
        let monitor = Arc::new(RuntimeMonitor::new(blocked_max, span));
        all.push((current, Arc::downgrade(&monitor)));
        Some(monitor)
    }

    /// Whether the session must not be renewed, because a runtime is blocked for too long, or because all have ended.
    pub(super) fn is_hung(&self) -> bool {
        let (ended, running): (Vec<_>, Vec<_>) = lock(&self.0)
            .iter()
            .filter_map(|(_, monitor)| monitor.upgrade())
            .partition(|monitor| monitor.has_ended());
        if running.is_empty() {
            return !ended.is_empty();
        }
        running.iter().any(|monitor| monitor.is_hung())
    }
}
