//! Computes the retry backoff after a failed attempt.
//!
//! The backoff is exponential, with ±10 % of jitter so that jobs that failed together are not retried together. The
//! jitter is derived from the job and the attempt, because every replica must compute the same delay.

use crate::machine::types::{BackoffSettings, JobId};
use quorate_core::hash;

/// Returns the delay after the `nth` failure of this job, counted from 1. If `nth` is 0, there is no delay.
pub(in crate::machine) fn delay_ms(backoff: BackoffSettings, job: JobId, nth: u32) -> u64 {
    let Some(doublings) = nth.checked_sub(1) else {
        return 0;
    };
    let exact = backoff
        .initial_ms
        .saturating_mul(1_u64 << doublings.min(63))
        .min(backoff.max_ms);
    let permille = 900 + hash::fold(job.0, nth.into()) % 201;
    exact.saturating_mul(permille) / 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_up_to_the_longest_delay_within_ten_percent() {
        let backoff = BackoffSettings {
            initial_ms: 1_000,
            max_ms: 60_000,
        };
        for job in 1..200 {
            for nth in 1..80 {
                let exact = (1_000_u64 << (nth - 1).min(20)).min(60_000);
                let delay = delay_ms(backoff, JobId(job), nth);
                assert!(
                    (exact * 9 / 10..=exact * 11 / 10).contains(&delay),
                    "{nth}: {delay}"
                );
            }
        }
        let drawn: std::collections::BTreeSet<_> = (1..200)
            .map(|job| delay_ms(backoff, JobId(job), 1))
            .collect();
        assert!(
            drawn.len() > 100,
            "jobs that failed together come back apart"
        );
    }
}
