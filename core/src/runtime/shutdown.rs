//! The shutdown signal. The first signal starts a graceful shutdown, and the second one exits immediately.

use super::exit::Exit;
use crate::output;
use crate::signals::EndSignals;
use rustix::process::Signal;
use tokio_util::sync::CancellationToken;

/// A shutdown signal that all parts of a process share.
#[derive(Clone, Debug, Default)]
pub struct Shutdown {
    token: CancellationToken,
}

impl Shutdown {
    /// Creates a signal that only [`Shutdown::trigger`] triggers, for tests and embedding programs.
    pub fn manual() -> Self {
        Self::default()
    }

    /// Creates a signal that a token triggers.
    #[cfg(feature = "replica")]
    pub(super) fn on(token: CancellationToken) -> Self {
        Self { token }
    }

    /// Creates a signal that [`EndSignals`] trigger. A second SIGTERM or SIGINT exits the process immediately with
    /// [`Exit::Temporary`]. Call this once in a process, inside a tokio runtime.
    ///
    /// # Errors
    /// The signal handlers cannot be installed.
    pub fn on_signals() -> std::io::Result<Self> {
        let shutdown = Self::default();
        let triggered = shutdown.clone();
        let mut signals = EndSignals::new()?;
        tokio::spawn(async move {
            let mut signal = signals.next().await;
            tracing::info!(
                signal = signal.as_raw(),
                "draining: graceful shutdown started; a second signal exits immediately"
            );
            triggered.trigger();
            // SIGHUP can arrive several times, and together with the first SIGTERM.
            let mut is_second = false;
            while !is_second || signal == Signal::HUP {
                is_second |= signal != Signal::HUP;
                signal = signals.next().await;
            }
            tracing::warn!("exiting immediately");
            output::exit(i32::from(Exit::Temporary.code()));
        });
        Ok(shutdown)
    }

    /// Starts the graceful shutdown.
    pub fn trigger(&self) {
        self.token.cancel();
    }

    /// Waits for the start of the shutdown.
    pub async fn wait(&self) {
        self.token.cancelled().await;
    }

    /// Returns a token that is cancelled when the shutdown starts.
    pub fn token(&self) -> CancellationToken {
        self.token.child_token()
    }
}
