//! Commands that open and end sessions. A process opens and closes its sessions, and the Raft leader ends expired ones.

use super::store::{Ctx, ElectionStateMachine, Session};
use super::types::{Cause, Done, Event, OpenedSession, Reply, SessionId};
use quorate_core::error::{Code, Error};
use quorate_core::lease::LeaseParams;
use quorate_core::types::{FencingToken, Slot};
use std::collections::BTreeSet;

impl ElectionStateMachine {
    pub(super) fn open(
        &mut self,
        ctx: &mut Ctx<'_>,
        slot: Slot,
        ttl_ms: u64,
    ) -> Result<OpenedSession, Error> {
        if self.sessions.len() >= self.bounds.sessions {
            let reason = format!(
                "there are {} sessions, which is the limit; share one session among the elections of a process, and close those that are no longer used",
                self.sessions.len()
            );
            return Err(Error::new(Code::OverQuota, reason).retry_after_ms(1_000));
        }
        let session = SessionId(ctx.next_id(slot));
        let terms = LeaseParams::new(ttl_ms);
        let row = Session {
            terms,
            last_loss_revision: 0,
            left: BTreeSet::new(),
            owner: ctx.principal.client_name().map(|_| ctx.principal.clone()),
        };
        self.sessions.insert(session, row);
        ctx.events.push(Event::SessionOpened { session, terms });
        Ok(OpenedSession { session, terms })
    }

    /// Ends sessions with all their candidacies, and revoked leaderships. Each of `numbers` is a session ID or a fencing token,
    /// and those that have already ended are skipped. All candidacies end before another leader is elected, so that no session
    /// that is about to end takes over.
    pub(super) fn end(&mut self, ctx: &mut Ctx<'_>, numbers: &[u64], cause: Cause) -> Reply {
        let mut touched = BTreeSet::new();
        let mut ended = false;
        for number in numbers {
            let session = SessionId(*number);
            if let Some(row) = self.sessions.remove(&session) {
                self.left -= row.left.len();
                for (election, candidate) in self.candidacies.remove(&session).unwrap_or_default() {
                    ended |= self.update_election(ctx, &election, |row, step| {
                        row.remove(step, &candidate, cause)
                    });
                    touched.insert(election);
                }
                ctx.events.push(Event::SessionEnded { session });
            } else if let Some(election) = self.index.revoking.get(&FencingToken(*number)).cloned()
            {
                ended |= self.update_election(ctx, &election, |row, step| {
                    row.end(step, Cause::Revoked, None)
                });
                touched.insert(election);
            }
        }
        for election in &touched {
            self.reconcile(ctx, election);
        }
        let revision = self.header.revision;
        Reply::Done(Done { ended, revision })
    }
}
