//! Keeps the dependencies of a stage up to date during a run, so that its jobs share one search.

use super::dependencies::{Dependencies, Subject};
use super::hashes::SEARCH_VALID;
use crate::hashes::HashCache;
use quorate_work_queue::internal::blocking;
use std::io;
use std::sync::Arc;
use std::time::Instant;

/// A search stays valid for this many times its duration, so that a large directory takes only a small share of the time.
const VALID_DURATIONS: u32 = 50;

/// How sure a caller must be that the dependencies are the present ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::agent) enum Freshness {
    /// The last search is recent. This needs no system call.
    Recent,
    /// The files that it has found are unchanged too.
    Verified,
    /// The search is repeated.
    Searched,
}

/// The dependencies of one stage in one run.
pub(in crate::agent) struct Tracker {
    subject: Arc<Subject>,
    hashes: Arc<HashCache>,
    /// The other slots wait for this lock, instead of repeating a search.
    last: tokio::sync::Mutex<Option<LastSearch>>,
}

#[derive(Clone)]
struct LastSearch {
    found: Arc<Dependencies>,
    expires: Instant,
    /// Whether the stamps show each later change.
    is_settled: bool,
}

impl Tracker {
    pub(in crate::agent) fn new(subject: Subject) -> Self {
        Self {
            subject: Arc::new(subject),
            hashes: Arc::default(),
            last: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the dependencies with their hashes.
    pub(in crate::agent) async fn get(
        &self,
        freshness: Freshness,
    ) -> io::Result<Arc<Dependencies>> {
        let mut last = self.last.lock().await;
        if let Some(known) = last.clone().filter(|known| Instant::now() < known.expires) {
            let found = Arc::clone(&known.found);
            let is_valid = match freshness {
                Freshness::Recent => true,
                Freshness::Verified if known.is_settled => {
                    blocking(move || Ok(found.seem_unchanged())).await?
                }
                Freshness::Verified | Freshness::Searched => false,
            };
            if is_valid {
                return Ok(known.found);
            }
        }
        let subject = Arc::clone(&self.subject);
        let hashes = Arc::clone(&self.hashes);
        let new = blocking(move || Ok(search(&subject, &hashes))).await?;
        Ok(Arc::clone(&last.insert(new).found))
    }
}

fn search(subject: &Subject, hashes: &HashCache) -> LastSearch {
    let begin = Instant::now();
    let mut found = Dependencies::find(subject);
    let valid = SEARCH_VALID.max(begin.elapsed() * VALID_DURATIONS);
    let is_settled = found.settle();
    found.hash(hashes, subject);
    LastSearch {
        found: Arc::new(found),
        expires: Instant::now() + valid,
        is_settled,
    }
}
