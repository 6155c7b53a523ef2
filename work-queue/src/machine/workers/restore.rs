//! Ends the sessions and leases of the old cluster after a restore from a backup.

use super::settle::LeaseEnd;
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::AttemptOutcome;
use quorate_core::table::SortedSet;

impl QueueStateMachine {
    /// Ends all leases without counting a failed attempt or a lost lease, and removes all sessions. Returns the longest duration
    /// of these leases.
    pub(in crate::machine) fn end_all_sessions(&mut self, ctx: &mut Ctx<'_>) -> u64 {
        // Makes all event positions of the old cluster too old, so that its event streams continue with the event `reset`.
        self.history
            .begin_entry(&mut self.header.revision, *ctx.token_last);
        for queue in Vec::from_iter(self.index.keys().copied()) {
            self.queue_mut(queue).first_revision = self.header.revision;
        }
        let mut longest_ms = 0;
        for lease in Vec::from_iter(self.holds.values().flat_map(SortedSet::iter).copied()) {
            if let Some(grant) = self.live_grant(lease) {
                longest_ms = longest_ms.max(grant.lease_ms);
                // The outcome is not `Released`, because the holder would then receive `already_settled` instead of
                // `lease_expired`.
                self.end_lease(ctx, lease, LeaseEnd::Expired(AttemptOutcome::Unclaimed));
            }
        }
        let sessions = Vec::from_iter(self.sessions.iter().map(|(session, _)| *session));
        self.forget_sessions(ctx, &sessions);
        longest_ms
    }
}
