//! Ends an *outdated* state, whose machine level is below [`StateMachine::LEVEL_MIN`], during a rolling upgrade.
//!
//! A leader of this version activates the minimum itself, but one of an earlier version would go on serving at the old level. A
//! follower of this version therefore holds the requests of its clients, and asks that leader for the activation. The leader refuses
//! while a member is absent. The follower then asks for the leadership, with which it needs only a majority.

use super::handle::{Node, unexpected_response};
use super::status::NodeStatus;
use crate::error::{Code, Error};
use crate::machine::StateMachine;
use crate::replica::{Control, LEVEL_FIRST, Request, Response};
use crate::types::Principal;
use std::time::Duration;
use tokio::time::timeout;

/// The limit on each step of an attempt.
const STEP_MAX: Duration = Duration::from_secs(5);

/// The pause between two attempts, in which a transfer of the leadership can end.
const PAUSE: Duration = Duration::from_secs(1);

/// Whether a node has applied only machine levels at which it serves no requests.
pub(super) fn is_outdated<M: StateMachine>(status: &NodeStatus) -> bool {
    (LEVEL_FIRST..M::LEVEL_MIN).contains(&status.replica.level)
}

fn has_minimum<M: StateMachine>(status: &NodeStatus) -> bool {
    status.replica.level >= M::LEVEL_MIN
}

/// Runs until this node has applied the minimum level.
pub(super) async fn reach_minimum<M: StateMachine>(node: Node<M>) {
    let mut status = node.status();
    let mut logged = None;
    let needs_leader = |status: &NodeStatus| {
        let leader = status.replica.leader;
        is_outdated::<M>(status) && leader.is_some_and(|leader| leader != status.node)
    };
    while status
        .wait_for(|status| has_minimum::<M>(status) || needs_leader(status))
        .await
        .is_ok_and(|status| !has_minimum::<M>(&status))
    {
        if let Err(error) = ask_leader(&node).await
            && logged.as_ref() != Some(&error)
        {
            let level = M::LEVEL_MIN;
            tracing::warn!(%error, level, "cannot activate the machine level that this version needs; retrying");
            logged = Some(error);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Asks the leader to activate the minimum level, or else to hand over its leadership.
async fn ask_leader<M: StateMachine>(node: &Node<M>) -> Result<(), Error> {
    // The activation may be among the entries that this node has not applied yet.
    if !catch_up(node).await? || has_minimum::<M>(&node.status().borrow()) {
        return Ok(());
    }
    let principal = Principal("_upgrade".into());
    let activate = Control::Activate {
        level: M::LEVEL_MIN,
    };
    let Err(refusal) = node.control(&principal, activate, STEP_MAX).await else {
        return Ok(());
    };
    // A store has no absent members, and no transfers.
    if refusal.code != Code::LevelNotActive || node.shared.store.is_some() {
        return Err(refusal);
    }
    let transfer = Request::Transfer(Some(node.shared.node()));
    if node
        .request(transfer, Duration::ZERO, STEP_MAX)
        .await
        .is_err()
    {
        let detail = format!("{}; or run this version on a voter", refusal.detail);
        return Err(Error::new(refusal.code, detail));
    }
    tracing::info!(
        "taking over the leadership, to activate the machine level that this version needs"
    );
    Ok(())
}

/// Waits until this node has applied the entries that are committed now. Returns `false` if that takes long.
async fn catch_up<M: StateMachine>(node: &Node<M>) -> Result<bool, Error> {
    let read = node.request(Request::ReadIndex, Duration::ZERO, STEP_MAX);
    let Response::ReadIndex(index) = read.await? else {
        return Err(unexpected_response());
    };
    let mut status = node.status();
    let applied = status.wait_for(|status| status.replica.applied >= index);
    Ok(matches!(timeout(STEP_MAX, applied).await, Ok(Ok(_))))
}
