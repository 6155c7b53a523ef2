//! Decides whether a batch starts another film.
//!
//! Workers do not report their slots, they come and go, and a film can have one job or a thousand. So the batch follows the
//! demand instead: it starts films until the queue has a reserve of ready jobs. Idle slots use that reserve up at once.

use std::time::Duration;

/// The number of films that are in progress on a cluster even if its queue is full, or its counts are unknown.
pub(super) const FILMS_MIN: usize = 4;
/// The largest number of films in progress. Each keeps one request open that waits for its run.
pub(super) const FILMS_MAX: u16 = 256;
/// The smallest reserve of ready jobs.
const RESERVE_MIN: u64 = 4;
/// The reserve has one job for this number of leased ones. It feeds the slots until the next films are split, and it shows an
/// autoscaler more work than there are slots.
const LEASED_PER_RESERVED: u64 = 2;
/// If an encoded film has waited longer for its checks, the client limits the batch, and more films would only wait too.
/// Films that merely end together wait less.
const CHECK_DELAY_MAX: Duration = Duration::from_secs(10);
/// The disk space for sources from a bucket, which stay on the client until their films are checked. The first [`FILMS_MIN`]
/// films can exceed it.
const DOWNLOADS_MAX_BYTES: u64 = 4 << 30;

/// What limits the number of films in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    /// This number of films.
    Fixed(usize),
    /// The demand of the workers.
    Demand,
}

/// The jobs in the queue, including those of other clients.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backlog {
    pub(super) ready: u64,
    pub(super) leased: u64,
}

/// The films that a batch has in progress.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    pub(super) films: usize,
    /// The films whose first job the backlog may not include yet.
    pub(super) arriving: usize,
    /// Whether another film would have to wait for its upload.
    pub(super) are_uploads_busy: bool,
    /// The longest time for which one of the films has been waiting for its checks.
    pub(super) check_delay: Duration,
    /// The size of the sources from a bucket, including that of the next film.
    pub(super) download_bytes: u64,
}

/// Returns whether the next film starts now.
pub(super) fn admits(limit: Limit, load: Load, backlog: Option<Backlog>) -> bool {
    if let Limit::Fixed(films) = limit {
        return load.films < films;
    }
    if load.films < FILMS_MIN {
        return true;
    }
    let client_has_room = load.films < usize::from(FILMS_MAX)
        && !load.are_uploads_busy
        && load.check_delay <= CHECK_DELAY_MAX
        && load.download_bytes <= DOWNLOADS_MAX_BYTES;
    client_has_room && backlog.is_some_and(|backlog| backlog.lacks_jobs(load.arriving))
}

impl Backlog {
    /// Each arriving film adds at least one job.
    fn lacks_jobs(self, arriving: usize) -> bool {
        let reserve = (self.leased / LEASED_PER_RESERVED).max(RESERVE_MIN);
        self.ready.saturating_add(arriving as u64) < reserve
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE_WORKERS: Option<Backlog> = Some(Backlog {
        ready: 0,
        leased: 8,
    });

    fn load_of(films: usize) -> Load {
        Load {
            films,
            ..Load::default()
        }
    }

    #[test]
    fn films_start_until_the_queue_has_its_reserve() {
        // The numbers are the films, the arriving films, the ready jobs and the leased jobs.
        let cases = [
            ("no workers yet", (3, 0, 3, 0), true),
            ("no workers", (4, 0, 4, 0), false),
            ("another client fills the queue", (3, 0, 9000, 32), true),
            ("long films", (4, 0, 2000, 32), false),
            ("the last chunks of long films", (4, 0, 15, 32), true),
            ("clips and idle slots", (20, 0, 0, 20), true),
            ("clips and a reserve", (48, 0, 16, 32), false),
            ("the reserve is arriving", (48, 3, 13, 32), false),
            ("more workers have started", (48, 0, 8, 40), true),
            ("workers have stopped", (48, 0, 46, 2), false),
            ("one slot", (4, 0, 3, 1), true),
            ("one slot and a reserve", (5, 0, 4, 1), false),
            ("below the bound", (255, 0, 0, 255), true),
            ("at the bound", (256, 0, 0, 256), false),
        ];
        for (name, (films, arriving, ready, leased), expected) in cases {
            let load = Load {
                arriving,
                ..load_of(films)
            };
            let backlog = Some(Backlog { ready, leased });
            assert_eq!(admits(Limit::Demand, load, backlog), expected, "{name}");
        }
    }

    #[test]
    fn a_busy_client_starts_only_the_first_films() {
        // The values are busy uploads, the delay of the checks in seconds, and the downloads.
        let cases = [
            ((false, 10, DOWNLOADS_MAX_BYTES), true),
            ((true, 0, 0), false),
            ((false, 11, 0), false),
            ((false, 0, DOWNLOADS_MAX_BYTES + 1), false),
        ];
        for ((are_uploads_busy, delay_s, download_bytes), expected) in cases {
            let load = Load {
                are_uploads_busy,
                check_delay: Duration::from_secs(delay_s),
                download_bytes,
                ..load_of(FILMS_MIN)
            };
            let is_admitted = admits(Limit::Demand, load, IDLE_WORKERS);
            assert_eq!(is_admitted, expected, "{load:?}");
            let few = Load { films: 3, ..load };
            assert!(admits(Limit::Demand, few, IDLE_WORKERS), "{few:?}");
        }
    }

    #[test]
    fn a_fixed_limit_or_an_unknown_backlog_gives_a_constant_number() {
        let cases = [
            (Limit::Fixed(2), IDLE_WORKERS, 2),
            (Limit::Fixed(40), None, 40),
            (Limit::Demand, None, FILMS_MIN),
        ];
        for (limit, backlog, films) in cases {
            assert!(admits(limit, load_of(films - 1), backlog), "{limit:?}");
            assert!(!admits(limit, load_of(films), backlog), "{limit:?}");
        }
    }
}
