//! The rule for an election whose leader changes too often.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use crate::machine::{Cause, Leaderships, Tenure, limits};
use quorate_core::runtime::dashboard::Number as _;
use quorate_core::runtime::monitor::{Hint, History, MINUTE_MS, median};
use std::collections::BTreeMap;

pub(super) const KINDS: &[&str] = &["unstable_leader"];

/// An election is unstable if this number of leaderships have both begun and ended within the window. A rolling restart of the
/// candidates causes fewer.
const ENDED_MIN: usize = 5;
pub(super) const WINDOW_MS: u64 = 10 * MINUTE_MS;

/// Returns the hints about the leaderships that have begun within the window.
pub(super) fn examine(recent: &Leaderships, _: &mut History) -> Vec<Hint> {
    let mut elections = BTreeMap::<_, Vec<(u64, Cause)>>::new();
    for Tenure {
        election,
        since,
        ended,
        ..
    } in &recent.items
    {
        let ended = ended.map(|(end, cause)| (end.saturating_ms_since(*since), cause));
        elections
            .entry(election.as_str())
            .or_default()
            .extend(ended);
    }
    elections.retain(|_, ended| ended.len() >= ENDED_MIN);
    // A full sample lacks the earlier leaderships of the window.
    let is_full = recent.items.len() >= limits::HISTORY_PAGE_MAX as usize;
    let at_least = if is_full { "at least " } else { "" };
    let hint = |(election, ended): (&str, Vec<(u64, Cause)>)| {
        let count = |cause: Cause| ended.iter().filter(|it| it.1 == cause).count();
        let cause = Cause::ALL.iter().copied().max_by_key(|it| count(*it))?;
        let lasted_ms = median(ended.iter().map(|it| it.0))?;
        Some(Hint {
            kind: KINDS[0],
            name: election.to_owned(),
            subject: format!("election {election}"),
            problem: format!(
                "has lost its leader {at_least}{} times within {}",
                ended.len(),
                WINDOW_MS.duration()
            ),
            detail: format!(
                "A leadership typically lasted {}. In {}, {}.",
                lasted_ms.duration(),
                count(cause).of("case"),
                super::explain(cause)
            ),
            remedy: match cause {
                Cause::Expired => {
                    "look for crashes, pauses and network faults of the candidates, or raise their `ttl_ms`"
                }
                Cause::Resigned | Cause::Left | Cause::Closed => {
                    "read the logs of the candidates to find why they stop"
                }
                _ => {
                    "check the health checks of the candidates, the settings `preempt` and `stable_ms`, and the audit log"
                }
            },
            evidence: vec![
                ("ended", ended.len() as u64),
                ("window_ms", WINDOW_MS),
                ("median_term_ms", lasted_ms),
            ],
            page: format!("/ui/elections/{election}"),
            ..Hint::default()
        })
    };
    elections.into_iter().filter_map(hint).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::runtime::monitor::recording::{self, Row};
    use quorate_core::types::{FencingToken, LogTime, Name};

    /// A sample has the leaderships that have ended since the last one. The healthy election has a rolling restart and one failover.
    #[test]
    fn a_real_election_is_unstable_until_its_short_leaderships_leave_the_window() {
        let tenure = |row: &Row<'_>| {
            let cause = Cause::ALL
                .iter()
                .find(|it| it.as_str() == row.text("cause"))?;
            Some(Tenure {
                election: Name::new("e").unwrap(),
                candidate: Name::new(row.text("leader")).unwrap(),
                token: FencingToken(row.number("token")),
                since: LogTime(row.number("began_ms")),
                ended: Some((LogTime(row.number("ended_ms")), *cause)),
            })
        };
        let found = |samples: &str| {
            let mut items = Vec::<Tenure>::new();
            recording::replay(samples, |rows, history| {
                let as_of = history.now();
                items.extend(rows.iter().filter_map(tenure));
                items.retain(|it| as_of.saturating_ms_since(it.since) <= WINDOW_MS);
                let recent = Leaderships {
                    items: items.clone(),
                    lease: None,
                    as_of,
                };
                examine(&recent, history)
            })
        };
        assert_eq!(found(include_str!("recorded/healthy.csv")), [""; 0]);
        assert_eq!(
            found(include_str!("recorded/faulty.csv")),
            [
                "120 to 650 s: election e has lost its leader 5 times within 10m. A leadership typically lasted 19s. In 5 cases, the session expired."
            ]
        );
    }

    #[test]
    fn five_short_leaderships_of_one_election_are_too_many() {
        let problems = |elections: &str| {
            let tenure = |(at, election): (u64, char)| Tenure {
                election: Name::new(&election.to_string()).unwrap(),
                candidate: Name::new("app").unwrap(),
                token: FencingToken(at),
                since: LogTime(at * 10_000),
                ended: (at > 0).then_some((LogTime(at * 10_000 + 4_000), Cause::Expired)),
            };
            let recent = Leaderships {
                items: (0..).zip(elections.chars()).map(tenure).collect(),
                lease: None,
                as_of: LogTime(0),
            };
            let hints = examine(&recent, &mut History::default());
            Vec::from_iter(
                hints
                    .iter()
                    .map(|it| format!("{} {}. {}", it.subject, it.problem, it.detail)),
            )
        };
        assert!(problems("aaaaabbbbcccc").is_empty());
        assert_eq!(
            problems("aaabaaa"),
            [
                "election a has lost its leader 5 times within 10m. A leadership typically lasted 4s. In 5 cases, the session expired."
            ]
        );
    }
}
