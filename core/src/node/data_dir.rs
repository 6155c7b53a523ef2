//! Opens the data directory of a node, which an earlier node in this process may still hold.
//!
//! Dropping the last handle of a node only begins its end. Its tasks and threads have the directory and the ports a little longer.
//! The next start waits for them, but it does not wait for a node that continues, or for another process.

use super::StartError;
use super::handle::Shared;
use super::start::{TASKS_MAX, blocking};
use crate::lock;
use crate::log::{self, LogError, RealDisk, THIS_PROCESS};
use crate::machine::StateMachine;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The time in which a node that still runs may begin to stop. After the application has dropped its handles, background tasks
/// keep theirs until they have closed their sessions.
const LAST_HANDLE_MAX: Duration = Duration::from_secs(3);

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(5);

/// The nodes of this process that have a data directory. Each start removes those that have ended.
static USERS: Mutex<Vec<User>> = Mutex::new(Vec::new());

struct User {
    /// The canonical path.
    dir: PathBuf,
    stopping: CancellationToken,
    tasks: TaskTracker,
}

/// Records that a node uses a directory.
pub(super) fn register<M: StateMachine>(dir: &Path, node: &Shared<M>) {
    if let Ok(dir) = dir.canonicalize() {
        lock(&USERS).push(User {
            dir,
            stopping: node.stopping.clone(),
            tasks: node.tasks.clone(),
        });
    }
}

/// Returns the token that stops the node of a directory, unless all tasks of that node have ended.
fn user_of(dir: &Path) -> Option<CancellationToken> {
    let dir = dir.canonicalize().ok()?;
    let mut users = lock(&USERS);
    users.retain(|user| !user.tasks.is_empty());
    let user = users.iter().rfind(|user| user.dir == dir)?;
    Some(user.stopping.clone())
}

/// Opens and locks a directory.
pub(super) async fn open(dir: &Path, tasks: &TaskTracker) -> Result<RealDisk, StartError> {
    let begin = Instant::now();
    loop {
        let user = user_of(dir);
        let limit = match &user {
            Some(stopping) if !stopping.is_cancelled() => LAST_HANDLE_MAX,
            _ => TASKS_MAX,
        };
        let is_last_attempt = begin.elapsed() >= limit;
        // The tasks have the ports, which they can release after the directory.
        if user.is_none() || is_last_attempt {
            let dir = dir.to_owned();
            match blocking(tasks, move || open_now(&dir)).await {
                Err(StartError::Log(LogError::InUse { owner, .. }))
                    if owner == THIS_PROCESS && !is_last_attempt => {}
                opened => return opened,
            }
        }
        sleep(PAUSE).await;
    }
}

fn open_now(dir: &Path) -> Result<RealDisk, StartError> {
    log::reject_prerelease(dir).map_err(StartError::Config)?;
    super::store::reject_caches(dir).map_err(StartError::Config)?;
    Ok(RealDisk::open(dir)?)
}
