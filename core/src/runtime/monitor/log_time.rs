//! The hint about a log time that differs from the wall clocks.

use super::{Hint, Sampler};
use crate::error::Error;
use crate::machine::StateMachine;
use crate::node::Node;
use crate::replica::{Group, LogTimeOffset};
use crate::runtime::dashboard::{Instant as _, Number as _};

const KIND: &str = "log_time";

const AHEAD_REMEDY: &str = "check the clocks with `timedatectl`; if they are right, wait, or move to a new cluster as \"A clock was wrong\" in the manual describes, because log time never goes back";
const BEHIND_REMEDY: &str = "check the clocks with `timedatectl`; only if they are right, restart the leader, because the next one jumps to their time, which cannot be undone";

/// Returns the sampler that compares the log time of a node with the clocks.
pub(in crate::runtime) fn log_time<M: StateMachine>(node: Node<M>) -> Sampler {
    Sampler::new(
        &[KIND],
        move || sample(node.clone()),
        |offset: &LogTimeOffset, _| Vec::from_iter(offset.is_large().then(|| hint(*offset))),
    )
}

async fn sample<M: StateMachine>(node: Node<M>) -> Result<LogTimeOffset, Error> {
    let offset = node.observe(Group::<M>::log_time_offset).await.flatten();
    offset.ok_or_else(|| Error::no_quorum("the clocks of the cluster are unknown"))
}

fn hint(offset: LogTimeOffset) -> Hint {
    let (side, effect, remedy) = match offset.is_ahead() {
        true => ("ahead of", "early", AHEAD_REMEDY),
        false => ("behind", "late", BEHIND_REMEDY),
    };
    let ends_in_ms = offset.ends_in_ms();
    Hint {
        kind: KIND,
        subject: "cluster".to_owned(),
        problem: format!("has a log time that is {side} the wall clock"),
        detail: format!(
            "Whatever is due at a given time happens up to {} {effect}. This ends in about {}, at {}.",
            offset.ms().duration(),
            ends_in_ms.duration(),
            offset.wall.saturating_add_ms(ends_in_ms).rfc3339()
        ),
        remedy,
        evidence: vec![
            ("log_time_ms", offset.log.0),
            ("wall_ms", offset.wall.0),
            ("ends_in_ms", ends_in_ms),
        ],
        page: "/ui/cluster".to_owned(),
        ..Hint::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;
    use crate::node::Config;
    use crate::replica::tests::Counter;
    use crate::runtime::Pattern;
    use crate::runtime::monitor::{MINUTE_MS, Monitor, SAMPLE_INTERVAL};
    use crate::service::RequestContext;

    /// Returns the hints of a node after its clock was set from 2027-01-15 08:00 by this number of minutes.
    async fn hints_after_step(minutes: i64) -> String {
        clock::use_tokio_time_at(1_800_000_000_000);
        let node: Node<Counter> = Node::start(Config::in_memory()).await.unwrap();
        node.ready(SAMPLE_INTERVAL).await.unwrap();
        let monitor = Monitor::new(Pattern::WorkQueue);
        tokio::spawn(log_time(node.clone()).run(&monitor));
        tokio::time::sleep(SAMPLE_INTERVAL / 2).await;
        let step_ms = minutes * MINUTE_MS as i64;
        clock::use_tokio_time_at(clock::wall_ms().saturating_add_signed(step_ms));
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let hints = monitor.hints(&RequestContext::default());
        node.shutdown().await;
        String::from_iter(hints.into_iter().map(|it| it.detail))
    }

    #[tokio::test(start_paused = true)]
    async fn a_log_time_that_is_ahead_or_behind_is_reported_with_its_end() {
        let minutes = 30 * 24 * 60 + 10;
        assert_eq!(hints_after_step(0).await, "");
        for (step, expected) in [
            (
                -minutes,
                "30d early. This ends in about 60d, at 2027-02-14T",
            ),
            (minutes, "30d late. This ends in about 30d, at 2027-03-16T"),
        ] {
            let found = hints_after_step(step).await;
            assert!(found.contains(expected), "{found}");
        }
    }
}
