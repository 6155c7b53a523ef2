//! The side of a command that only reads. If the run ends meanwhile, it opens the state itself, and continues.

use super::{Address, receive, send};
use crate::error::{Error, Result};
use crate::local::LocalHost;
use async_trait::async_trait;
use quorate_core::error::Reason;
use quorate_work_queue::errors::Code;
use quorate_work_queue::machine::{Answer, Command, Query, Renewal, Renewed, Reply};
use quorate_work_queue::queues::Name;
use quorate_work_queue::service::{ClusterInfo, QueueService, RequestContext};
use quorate_work_queue::{Error as QueueError, Queue};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The time for which a state can be locked without a socket: a run is starting or ending, or another reader has it.
const HANDOVER_MAX: Duration = Duration::from_secs(2);
/// The pause between two attempts within that time.
const PAUSE: Duration = Duration::from_millis(50);
/// How often a query is sent. Each failure means that a run has ended, or that it refuses this process.
const ATTEMPTS_MAX: usize = 3;

impl LocalHost {
    /// Like [`Self::open`], but if a run has the state, the queue of the result sends its queries to that run, and refuses commands.
    #[doc(hidden)]
    pub async fn open_to_read(dir: impl AsRef<Path>) -> Result<Self> {
        let named = dir.as_ref();
        if let Some(host) = open_unless_served(named).await? {
            return Ok(host);
        }
        let dir = std::path::absolute(named).map_err(|error| Error::file(named, error))?;
        let client = QueryClient {
            dir: dir.clone(),
            own: Mutex::default(),
        };
        Self::with_queue(dir, Queue::from_service(Arc::new(client)))
    }
}

/// Opens a state, or returns `None` if a run has it and accepts queries.
async fn open_unless_served(dir: &Path) -> Result<Option<LocalHost>> {
    let give_up = Instant::now() + HANDOVER_MAX;
    loop {
        let in_use = match Box::pin(LocalHost::open(dir)).await {
            Err(error) if error.reason() == Some(Reason::InUse) => error,
            opened => return opened.map(Some),
        };
        if connect(dir).await.is_ok() {
            return Ok(None);
        }
        if Instant::now() >= give_up {
            return Err(in_use);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn connect(dir: &Path) -> io::Result<UnixStream> {
    let address = Address::of(&std::path::absolute(dir)?)?;
    UnixStream::connect(&address.path).await
}

/// The queue of a state that another process has open.
struct QueryClient {
    dir: PathBuf,
    /// The state, once that process has released it.
    own: Mutex<Option<LocalHost>>,
}

impl QueryClient {
    async fn ask_run(&self, query: &Query) -> io::Result<Result<Answer, QueueError>> {
        let mut stream = connect(&self.dir).await?;
        send(&mut stream, query).await?;
        receive(&mut stream).await
    }

    fn unanswered(&self, reason: impl std::fmt::Display) -> QueueError {
        let detail = format!(
            "the run that uses {} does not respond ({reason}); continue it if it is suspended, or wait until it ends",
            self.dir.display()
        );
        QueueError::new(Code::DeadlineExceeded, detail)
    }
}

fn read_only() -> QueueError {
    let detail =
        "a run uses the local state, so other commands can only read it; wait until it ends";
    QueueError::new(Code::Forbidden, detail)
}

#[async_trait]
impl QueueService for QueryClient {
    async fn query(&self, caller: &RequestContext, query: Query) -> Result<Answer, QueueError> {
        let timeout = caller.timeout.saturating_add(query.wait());
        let mut own = self.own.lock().await;
        let mut attempts = 0;
        loop {
            if let Some(host) = &*own {
                return host.queue.service().query(caller, query).await;
            }
            let problem = match tokio::time::timeout(timeout, self.ask_run(&query)).await {
                Ok(Ok(Err(error))) if error.code == Code::Stopped => error.detail,
                Ok(Ok(answer)) => return answer,
                Ok(Err(error)) => error.to_string(),
                Err(_) => return Err(self.unanswered("timeout")),
            };
            attempts += 1;
            if attempts == ATTEMPTS_MAX {
                return Err(self.unanswered(problem));
            }
            tokio::time::sleep(PAUSE).await;
            let opened = open_unless_served(&self.dir).await;
            *own =
                opened.map_err(|error| QueueError::new(Code::DeadlineExceeded, error.message()))?;
        }
    }

    async fn execute(&self, _: &RequestContext, _: Command) -> Result<Reply, QueueError> {
        Err(read_only())
    }

    async fn renew(&self, _: &RequestContext, _: Renewal) -> Result<Renewed, QueueError> {
        Err(read_only())
    }

    async fn open_stream(&self, _: &RequestContext, _: Option<Name>) -> Result<u64, QueueError> {
        Err(read_only())
    }

    async fn cluster(&self) -> Result<ClusterInfo, QueueError> {
        Ok(ClusterInfo::ready())
    }
}
