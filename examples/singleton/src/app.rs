//! The instance in Rust. It campaigns, and writes through a fence while it leads.

use crate::journal;
use anyhow::{Context as _, Result};
use quorate_leader_election::Election;
use quorate_leader_election::FencingToken;
use quorate_leader_election::guard::sql::{Fence, SqlError};
use rusqlite::Connection;
use std::path::Path;
use std::time::Duration;

/// Returns the value of a variable. An empty one counts as unset, as it does for Quorate.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns the elections in `QUORATE_STORE`, if it is set.
pub(crate) fn store() -> Result<Option<Election>> {
    let Some(url) = variable("QUORATE_STORE") else {
        return Ok(None);
    };
    Ok(Some(match variable("QUORATE_STORE_PASSWORD_FILE") {
        Some(file) => Election::with_store_password(&url, Path::new(&file))?,
        None => Election::with_store(&url)?,
    }))
}

/// Campaigns in `QUORATE_STORE` or at `QUORATE_SERVERS`, and runs until it is killed.
///
/// # Errors
/// Neither variable is valid, the database cannot be opened, or a name is invalid.
pub async fn run(id: &str, db: &Path) -> Result<()> {
    let election = match store()? {
        Some(election) => election,
        None => {
            let servers = variable("QUORATE_SERVERS");
            Election::connect(&servers.context("set QUORATE_STORE or QUORATE_SERVERS")?)?
        }
    };
    let election = election.candidate(id)?.ttl(Duration::from_secs(1));
    let mut connection = journal::open(db)?;
    let fence = Fence::install(&connection, journal::RESOURCE)?;
    loop {
        let guard = election.campaign("singleton").await?;
        crate::demo::say(&format!("leading {}", guard.token()));
        // The future is dropped before another instance can lead. If the whole process was paused, the fence rejects
        // late writes.
        let ended = guard
            .run(|token| write(&mut connection, &fence, token, id))
            .await;
        match ended {
            Ok(Err(SqlError::Stale(stale))) => {
                crate::demo::say(&format!("stale {}", stale.token));
            }
            Ok(Err(SqlError::Database(error))) => return Err(error.into()),
            Ok(Ok(())) => {}
            Err(lost) => crate::demo::say(&format!("lost {}: {}", lost.token, lost.reason)),
        }
    }
}

async fn write(
    connection: &mut Connection,
    fence: &Fence,
    token: FencingToken,
    id: &str,
) -> Result<(), SqlError<rusqlite::Error>> {
    // Seal before reading, so that no write of an older leader follows.
    fence.seal(&*connection, token)?;
    let mut seq = journal::last(connection)?;
    loop {
        seq += 1;
        fence.transaction(connection, token, |transaction| {
            journal::append(transaction, token, seq, id)
        })?;
        tokio::time::sleep(Duration::from_millis(15)).await;
    }
}
