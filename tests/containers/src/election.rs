//! Proves that candidates in containers never lead at the same time.

use super::Images;
use super::cluster::{Cluster, Options};
use super::faults::{AWAY, Fault};
use anyhow::{Context as _, ensure};
use quorate_core::lock;
use quorate_leader_election::Election;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The candidates.
const CANDIDATES: u64 = 3;

/// Time between two checks of a guard.
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// How long a candidate leads before it resigns.
const TERM: Duration = Duration::from_millis(400);

/// One leadership, from the first to the last moment at which `is_leader` returned true.
#[derive(Clone, Copy, Debug)]
struct Interval {
    candidate: u64,
    token: u64,
    from: Instant,
    to: Instant,
}

type Book = Arc<Mutex<Vec<Interval>>>;

pub(super) async fn one_at_a_time(images: Images) -> anyhow::Result<String> {
    let cluster = Cluster::start(
        "quorate-e2e-election",
        images.leader_election(),
        Options::default(),
    )
    .await?;
    let book = Book::default();
    let running = Arc::new(AtomicBool::new(true));
    let mut tasks = Vec::new();
    for candidate in 1..=CANDIDATES {
        let election = cluster
            .election()?
            .candidate(&format!("candidate-{candidate}"))?;
        tasks.push(tokio::spawn(run_candidate(
            election,
            candidate,
            Arc::clone(&book),
            Arc::clone(&running),
        )));
    }
    grows(&book, 2, "at the start").await?;
    let mut faults = 0;
    for kind in Fault::ALL {
        let leader = cluster.wait_leader().await?;
        let others = Cluster::ids().filter(|id| *id != leader);
        for id in std::iter::once(leader).chain(others) {
            kind.begin(&cluster, id)?;
            tokio::time::sleep(AWAY).await;
            // The node is still unavailable. Two of three are a majority.
            grows(
                &book,
                1,
                &format!("while node {id} was unavailable ({kind:?})"),
            )
            .await?;
            kind.end(&cluster, id)?;
            cluster.wait_ready(TIMEOUT).await?;
            faults += 1;
        }
    }
    grows(&book, 2, "after the last fault").await?;
    running.store(false, Ordering::SeqCst);
    for task in tasks {
        tokio::time::timeout(TIMEOUT, task)
            .await
            .context("a candidate does not stop")??;
    }
    let mut intervals = seen(&book).clone();
    ensure!(
        (1..=CANDIDATES).all(|id| intervals.iter().any(|i| i.candidate == id)),
        "not every candidate has led"
    );
    check(&mut intervals)?;
    Ok(format!(
        "{} leaderships, {faults} faults, no overlap",
        intervals.len()
    ))
}

fn seen(book: &Book) -> std::sync::MutexGuard<'_, Vec<Interval>> {
    lock(book)
}

/// Campaigns repeatedly, and leads for a short time each time.
async fn run_candidate(election: Election, candidate: u64, book: Book, running: Arc<AtomicBool>) {
    while running.load(Ordering::SeqCst) {
        let campaign = async { election.campaign("e2e").await };
        let guard = match tokio::time::timeout(Duration::from_secs(5), campaign).await {
            Ok(Ok(guard)) => guard,
            // The cluster is unavailable, or another candidate leads.
            Ok(Err(_)) | Err(_) => {
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        let end = Instant::now() + TERM;
        let mut interval: Option<Interval> = None;
        while Instant::now() < end {
            let asked = Instant::now();
            if !guard.is_leader() {
                break;
            }
            // The check happened between the two readings of the clock, so the period is not too long.
            let found = interval.get_or_insert(Interval {
                candidate,
                token: guard.token().0,
                from: Instant::now(),
                to: asked,
            });
            found.to = asked.max(found.from);
            tokio::time::sleep(LOOK_EVERY).await;
        }
        if let Some(interval) = interval {
            seen(&book).push(interval);
        }
        // The next campaign shows whether this succeeded.
        let _ = guard.resign().await;
    }
}

/// Waits for `more` further leaderships.
async fn grows(book: &Book, more: usize, when: &str) -> anyhow::Result<()> {
    let before = seen(book).len();
    let end = Instant::now() + TIMEOUT;
    while seen(book).len() < before + more {
        ensure!(Instant::now() < end, "no candidate leads {when}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// Checks that tokens increase with time, and that no leadership begins before the previous one has ended.
fn check(intervals: &mut [Interval]) -> anyhow::Result<()> {
    intervals.sort_by_key(|interval| interval.from);
    for pair in intervals.windows(2) {
        if let [one, next] = pair {
            ensure!(
                one.to <= next.from,
                "two candidates led at the same time: {one:?} and {next:?}"
            );
            // If a fault prevented the resignation, the leadership continues with the same token.
            let goes_on = one.candidate == next.candidate && one.token == next.token;
            ensure!(
                goes_on || one.token < next.token,
                "the token does not increase: {one:?}, {next:?}"
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Proves that the check can fail, with an overlap and with a token that does not increase.
    #[test]
    fn overlaps_and_stale_tokens_are_named() {
        let begin = Instant::now();
        let interval = |candidate, token, from, to| Interval {
            candidate,
            token,
            from: begin + Duration::from_millis(from),
            to: begin + Duration::from_millis(to),
        };
        let good = [interval(2, 8, 5, 9), interval(1, 7, 0, 5)];
        check(&mut good.clone()).unwrap();
        let overlap = check(&mut [good[0], interval(1, 7, 0, 6)]).unwrap_err();
        assert!(
            overlap.to_string().contains("at the same time"),
            "{overlap}"
        );
        let stale = check(&mut [good[0], interval(1, 8, 0, 5)]).unwrap_err();
        assert!(stale.to_string().contains("does not increase"), "{stale}");
    }
}
