//! Bounds the steps of a batch that use the cores and the disk of the client, and records which film is at which step.
//!
//! Uploads and checks have separate turns, so that long checks do not leave the workers without films.

use super::admission::{FILMS_MIN, Load};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Instant;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The films in progress, by the numbers of their rows.
pub(super) struct Turns {
    /// The number of uploads at a time, and also that of checks.
    at_once: usize,
    uploads: Semaphore,
    checks: Semaphore,
    films: RefCell<BTreeMap<usize, Film>>,
}

struct Film {
    step: Step,
    download_bytes: u64,
}

#[derive(Clone, Copy)]
enum Step {
    Uploading,
    Queued { since: Instant },
    Encoded { since: Instant },
    Checking,
}

impl Turns {
    /// Transfers mostly wait, so a client with few cores still has a turn for each of the first films.
    pub(super) fn new(cores: usize) -> Self {
        let at_once = cores.max(FILMS_MIN);
        Self {
            at_once,
            uploads: Semaphore::new(at_once),
            checks: Semaphore::new(at_once),
            films: RefCell::default(),
        }
    }

    /// Adds a film whose source takes `download_bytes` on the disk of the client.
    pub(super) fn begin(&self, at: usize, download_bytes: u64) {
        let film = Film {
            step: Step::Uploading,
            download_bytes,
        };
        self.films.borrow_mut().insert(at, film);
    }

    /// Waits until a film may copy its source.
    pub(super) async fn upload(&self) -> SemaphorePermit<'_> {
        acquire(&self.uploads).await
    }

    /// Ends the `upload` of a film that now has a run.
    pub(super) fn queued(&self, at: usize, upload: SemaphorePermit<'_>) {
        let since = Instant::now();
        self.set(at, Step::Queued { since });
        drop(upload);
    }

    /// Waits until a film may fetch, check and deliver its result.
    pub(super) async fn check(&self, at: usize) -> SemaphorePermit<'_> {
        let since = Instant::now();
        self.set(at, Step::Encoded { since });
        let turn = acquire(&self.checks).await;
        self.set(at, Step::Checking);
        turn
    }

    /// Returns a turn for the part of the checks that needs only the source, if no film is waiting for one.
    pub(super) fn spare_check(&self) -> Option<SemaphorePermit<'_>> {
        self.checks.try_acquire().ok()
    }

    pub(super) fn end(&self, at: usize) {
        self.films.borrow_mut().remove(&at);
    }

    /// Returns the load for a backlog that was requested at `requested_at`.
    pub(super) fn load(&self, requested_at: Instant) -> Load {
        let mut load = Load::default();
        let mut uploads = 0;
        for film in self.films.borrow().values() {
            load.films += 1;
            load.download_bytes += film.download_bytes;
            match film.step {
                Step::Uploading => uploads += 1,
                Step::Queued { since } if since >= requested_at => load.arriving += 1,
                Step::Encoded { since } => load.check_delay = load.check_delay.max(since.elapsed()),
                Step::Queued { .. } | Step::Checking => {}
            }
        }
        load.arriving += uploads;
        load.are_uploads_busy = uploads >= self.at_once;
        load
    }

    fn set(&self, at: usize, step: Step) {
        if let Some(film) = self.films.borrow_mut().get_mut(&at) {
            film.step = step;
        }
    }
}

async fn acquire(turns: &Semaphore) -> SemaphorePermit<'_> {
    let turn = turns.acquire().await;
    turn.expect("nothing closes the semaphores")
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    fn with_films(films: usize) -> Turns {
        let turns = Turns::new(2);
        for at in 0..films {
            turns.begin(at, 10);
        }
        turns
    }

    #[test]
    fn a_film_waits_for_a_check_to_end_but_an_upload_does_not() {
        let turns = with_films(6);
        let start_check = |at| turns.check(at).now_or_never().unwrap();
        let mut checks: Vec<_> = (0..FILMS_MIN).map(start_check).collect();
        let mut fifth = Box::pin(turns.check(4));
        assert!((&mut fifth).now_or_never().is_none());
        assert!(turns.upload().now_or_never().is_some());
        checks.pop();
        assert!(fifth.now_or_never().is_some());
    }

    #[test]
    fn a_film_is_arriving_until_a_later_backlog_includes_it() {
        let turns = with_films(FILMS_MIN);
        let before = Instant::now();
        assert!(turns.load(before).are_uploads_busy);
        turns.queued(0, turns.upload().now_or_never().unwrap());
        turns.end(1);
        let load = turns.load(before);
        assert_eq!((load.films, load.arriving, load.download_bytes), (3, 3, 30));
        assert!(!load.are_uploads_busy);
        let later = Instant::now() + std::time::Duration::from_secs(1);
        assert_eq!(turns.load(later).arriving, 2);
    }
}
