//! The side of the run, which answers the queries of other processes.

use super::{Address, NAME, receive, send};
use crate::local::LocalHost;
use quorate_work_queue::machine::Query;
use quorate_work_queue::service::{QueueService, RequestContext};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

/// The number of queries that are answered at the same time. Further ones wait.
const CONNECTIONS_MAX: usize = 16;
/// The time after which a connection is closed, so that a suspended reader does not keep its place.
const CONNECTION_MAX: Duration = Duration::from_secs(90);
/// The pause after a failure to accept a connection, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Answers queries until it is dropped. Drop it before its host, because the next process creates a socket with the same name.
#[derive(Debug)]
pub struct QueryServer {
    socket: PathBuf,
    _task: AbortOnDropHandle<()>,
}

impl LocalHost {
    /// Lets other processes of this user read the state. Returns `None` if that is impossible, as on a file system without sockets.
    /// A run does not depend on it.
    #[doc(hidden)]
    pub fn serve_queries(&self) -> Option<QueryServer> {
        let log = |error: &io::Error| tracing::debug!(%error, "the local state has no socket");
        let listener = listen(&self.dir).inspect_err(log).ok()?;
        // The task must not keep the state open after its owner has dropped it.
        let service = Arc::downgrade(&self.queue.service());
        Some(QueryServer {
            socket: self.dir.join(NAME),
            _task: AbortOnDropHandle::new(tokio::spawn(accept(listener, service))),
        })
    }
}

impl Drop for QueryServer {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.socket);
    }
}

fn listen(dir: &Path) -> io::Result<UnixListener> {
    let address = Address::of(dir)?;
    // This process has the lock, so an existing socket is that of a killed one.
    let _ = fs::remove_file(&address.path);
    let listener = UnixListener::bind(&address.path)?;
    fs::set_permissions(&address.path, Permissions::from_mode(0o600))?;
    Ok(listener)
}

async fn accept(listener: UnixListener, service: Weak<dyn QueueService>) {
    let mut connections = JoinSet::new();
    loop {
        if connections.len() == CONNECTIONS_MAX {
            connections.join_next().await;
        }
        match listener.accept().await {
            Ok((stream, _)) => {
                let answering = answer(stream, Weak::clone(&service));
                connections.spawn(tokio::time::timeout(CONNECTION_MAX, answering));
            }
            Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
        }
    }
}

async fn answer(mut stream: UnixStream, service: Weak<dyn QueueService>) -> io::Result<()> {
    // Another user can connect before the mode of the socket is set, and some file systems ignore that mode.
    let user = stream.peer_cred()?.uid();
    if user != 0 && user != rustix::process::geteuid().as_raw() {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let query: Query = receive(&mut stream).await?;
    let service = service.upgrade().ok_or(io::ErrorKind::NotConnected)?;
    let answer = service.query(&RequestContext::default(), query).await;
    drop(service);
    send(&mut stream, &answer).await
}
