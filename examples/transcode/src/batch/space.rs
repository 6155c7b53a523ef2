//! The free space on the disk of the local state.

use super::local::DIR;
use crate::say::size;
use anyhow::{bail, ensure};
use quorate_work_queue::Error;
use quorate_work_queue::errors::Code;
use std::cell::Cell;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// At the end of a split, the source and its chunks are both in the store and in the directory of the worker.
const COPIES: u64 = 4;
/// The replica accepts new jobs only while this much is free, or a quarter of a small disk.
const REPLICA_BYTES: u64 = 300 << 20;
/// The time between two looks at the free space.
const INTERVAL: Duration = Duration::from_millis(100);
/// The time in which a full disk must recover, for example because a job ends.
const FULL_MAX: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct Space {
    /// The space that the films in progress may still take.
    reserved: Cell<u64>,
    /// Films get space in their order, so that small ones do not keep a large one waiting.
    admission: Mutex<()>,
}

/// The space of one film, until it is dropped.
pub(super) struct Room<'a>(&'a Cell<u64>, u64);

impl Drop for Room<'_> {
    fn drop(&mut self) {
        self.0.update(|it| it - self.1);
    }
}

impl Space {
    /// Waits until the other films leave room for the copies of a source with this size. Fails if it does not fit alone.
    pub(super) async fn reserve(&self, bytes: u64, is_stored: bool) -> anyhow::Result<Room<'_>> {
        let (_turn, copies) = (self.admission.lock().await, bytes.saturating_mul(COPIES));
        while let Some((free, least)) = measure().filter(|_| !is_stored)
            && let needed = copies.saturating_add(least)
            && free.saturating_sub(self.reserved.get()) < needed
        {
            ensure!(
                self.reserved.get() > 0,
                "the film needs {} of free space for {DIR} in this directory, which has {}; free some, or run the command in a directory on another disk",
                size(needed),
                size(free)
            );
            tokio::time::sleep(INTERVAL).await;
        }
        self.reserved.update(|it| it + copies);
        Ok(Room(&self.reserved, copies))
    }
}

/// Awaits `work`, but fails if the disk stays full. The queue and its worker would wait for room.
pub(super) async fn unless_full<T>(
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let full = async {
        let mut had_room = Instant::now();
        loop {
            match measure().filter(|(free, least)| free < least) {
                Some(found) if had_room.elapsed() > FULL_MAX => return found,
                Some(_) => {}
                None => had_room = Instant::now(),
            }
            tokio::time::sleep(INTERVAL).await;
        }
    };
    let is_full = |error: &anyhow::Error| {
        error
            .downcast_ref::<Error>()
            .is_some_and(|it| it.code == Code::StorageFull)
    };
    let (free, least) = tokio::select! {
        outcome = work => match outcome {
            Err(error) if is_full(&error) => measure().ok_or(error)?,
            outcome => return outcome,
        },
        found = full => found,
    };
    bail!(
        "the disk of {DIR} in this directory is full: {} are free, and {} must stay free; make room, and the same command continues",
        size(free),
        size(least)
    )
}

/// Returns the free bytes, and those that the replica needs. Some file systems do not report them.
fn measure() -> Option<(u64, u64)> {
    let disk = rustix::fs::statvfs(DIR).ok().filter(|it| it.f_blocks > 0)?;
    let [free, all] = [disk.f_bavail, disk.f_blocks].map(|it| it.saturating_mul(disk.f_frsize));
    Some((free, REPLICA_BYTES.min(all / 4)))
}
