//! The signals that end a service.

use futures::FutureExt as _;
use futures::future::{BoxFuture, select_all};
use std::io;

/// Completes when the process receives SIGTERM, as from Kubernetes or Docker, or SIGINT, as from Ctrl-C. On Windows, it completes
/// at Ctrl-C. Pass it to [`Workers::run_until`](crate::Workers::run_until), or to the graceful shutdown of a web server. Each call
/// returns a future that receives the same signal.
///
/// From this call on, these signals no longer end the process by themselves. It must be called within a tokio runtime.
pub fn shutdown_signal() -> impl Future<Output = ()> + Send + 'static {
    let signals = listen();
    async move {
        match signals {
            Ok(signals) => {
                select_all(signals).await;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot handle signals, so they end the process without a shutdown");
                std::future::pending::<()>().await;
            }
        }
    }
}

#[cfg(unix)]
fn listen() -> io::Result<Vec<BoxFuture<'static, Option<()>>>> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut signals = Vec::new();
    for kind in [SignalKind::terminate(), SignalKind::interrupt()] {
        let mut signal = signal(kind)?;
        signals.push(async move { signal.recv().await }.boxed());
    }
    Ok(signals)
}

#[cfg(windows)]
fn listen() -> io::Result<Vec<BoxFuture<'static, Option<()>>>> {
    let mut signal = tokio::signal::windows::ctrl_c()?;
    Ok(vec![async move { signal.recv().await }.boxed()])
}
