//! `quorate kubernetes check`: the hook that refuses an upgrade, which would stop a pod that the majority needs.

use super::report;
use crate::cmd::cluster::lacks_majority;
use crate::connect;
use crate::errors::{Failure, Outcome};
use clap::Args;
use quorate_core::error::Code;
use quorate_core::kubernetes::Kubernetes;
use quorate_core::runtime::settings::ClientFlags;
use quorate_core::standalone::LOST_MAJORITY;
use quorate_proto::cluster::GetResponse;
use std::time::{Duration, Instant};

/// The limit on one request, and the pause between two.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(500);

/// Check that each pod of a StatefulSet may be restarted; exits 1 unless all voters are healthy
///
/// A StatefulSet that does not exist or has no replicas passes.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  quorate kubernetes check quorate-work-queue --servers https://quorate-work-queue:7072")]
pub(super) struct Check {
    /// Name of the StatefulSet
    name: String,
    /// Time for which it waits for the voters
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = crate::parse::time)]
    timeout: Duration,
    #[command(flatten)]
    client: ClientFlags,
}

impl Check {
    pub(super) async fn run(self) -> Outcome {
        let pods = Kubernetes::of_pod()?.pods_of(&self.name).await?;
        if pods.is_none_or(|pods| pods.is_empty()) {
            report(format_args!("{} has no pods yet", self.name));
            return Ok(());
        }
        let (cluster, begin) = (connect::cluster(&self.client)?, Instant::now());
        loop {
            let problems = match cluster.describe_once(REQUEST_TIMEOUT).await {
                Ok(state) => problems(&state),
                // Without a majority, no pod is ready, so the Service has no endpoint.
                Err(error) if matches!(error.code, Code::NoQuorum | Code::DeadlineExceeded) => {
                    vec![error.detail, LOST_MAJORITY.to_owned()]
                }
                Err(error) => vec![error.detail],
            };
            if problems.is_empty() {
                report(format_args!("all voters of {} are healthy", self.name));
                return Ok(());
            }
            if begin.elapsed() >= self.timeout {
                return Err(Failure::refused(format!(
                    "a restart could stop {}: {}. Repair that first. If the upgrade is the repair, set the value checkBeforeUpgrade=false, omit --wait, and then delete each pod that is not ready",
                    self.name,
                    problems.join("; ")
                )));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

fn problems(cluster: &GetResponse) -> Vec<String> {
    let voters = cluster.members.iter().filter(|member| !member.learner);
    let unhealthy = voters.filter_map(|member| match &member.state {
        Some(state) if state.ready => None,
        Some(state) => Some(format!(
            "node {} is not ready ({})",
            member.node_id, state.reason
        )),
        None => Some(format!(
            "node {} at {} does not respond",
            member.node_id, member.peer
        )),
    });
    let changing = cluster
        .changing
        .then(|| "the members are being changed".to_owned());
    let advice = lacks_majority(cluster).then(|| LOST_MAJORITY.to_owned());
    unhealthy.chain(changing).chain(advice).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_proto::cluster::Member;

    #[test]
    fn a_lost_majority_names_the_recovery() {
        let cluster = GetResponse {
            members: vec![Member::default(); 3],
            ..GetResponse::default()
        };
        assert_eq!(problems(&cluster).last().unwrap(), LOST_MAJORITY);
    }
}
