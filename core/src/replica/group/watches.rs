//! *Watches*, which are queries that wait for a change, such as the end of a job.
//!
//! A query starts to wait after a round in which a majority has confirmed the leadership (see `reads.rs`). Each later state of
//! the leader is committed, and was the current one at some time after that round. The answer is therefore linearizable without
//! another round.

use super::Group;
use super::requests::busy;
use crate::machine::{LeaderState as _, StateMachine};
use crate::replica::request::{RequestId, Response};
use crate::types::{ClockReading, MonoInstant};
use std::collections::{BTreeMap, BTreeSet};

/// The limit on waiting queries. A node also limits all its requests in flight, and most of that capacity must remain for
/// commands.
const WATCHES_MAX: usize = 16_384;

/// The limit on the keys of all waiting queries, in addition to the first of each. With their names, they take about 50 MiB.
const FURTHER_KEYS_MAX: usize = 500_000;

/// The waiting queries of a leader.
#[derive(Debug)]
pub(super) struct Watches<Q> {
    /// Each query with its keys and the end of its wait.
    queries: BTreeMap<RequestId, (Q, Vec<u64>, MonoInstant)>,
    keys: BTreeSet<(u64, RequestId)>,
    deadlines: BTreeSet<(MonoInstant, RequestId)>,
}

impl<Q> Default for Watches<Q> {
    fn default() -> Self {
        Self {
            queries: BTreeMap::new(),
            keys: BTreeSet::new(),
            deadlines: BTreeSet::new(),
        }
    }
}

impl<Q> Watches<Q> {
    /// Whether another query with this number of keys may wait.
    fn has_room(&self, keys: usize) -> bool {
        let queries = self.queries.len() + 1;
        queries <= WATCHES_MAX && self.keys.len() + keys <= queries + FURTHER_KEYS_MAX
    }

    /// Removes a query, and returns it with the end of its wait.
    pub(super) fn take(&mut self, id: RequestId) -> Option<(Q, MonoInstant)> {
        let (query, keys, until) = self.queries.remove(&id)?;
        for key in keys {
            self.keys.remove(&(key, id));
        }
        self.deadlines.remove(&(until, id));
        Some((query, until))
    }

    /// Removes all queries at the end of a leader term, and returns their requests.
    pub(super) fn take_all(&mut self) -> Vec<RequestId> {
        std::mem::take(self).queries.into_keys().collect()
    }

    /// Returns the time at which the next wait ends.
    pub(super) fn next_deadline(&self) -> Option<MonoInstant> {
        self.deadlines.first().map(|(until, _)| *until)
    }
}

impl<M: StateMachine> Group<M> {
    /// Answers a query whose round is confirmed, unless it waits for a change and `until` has not passed.
    pub(super) fn serve_query(
        &mut self,
        now: ClockReading,
        id: RequestId,
        query: M::Query,
        until: Option<MonoInstant>,
    ) {
        if let Some(term) = &mut self.leader_term {
            term.leader_state.query_received(self.loop_clock.reading());
        }
        let machine = &self.state.machine;
        let until = until.filter(|until| *until > now.mono);
        let wait = until.map(|until| (machine.watch_keys(&query), until));
        let wait = wait.filter(|(keys, _)| !keys.is_empty());
        let result = match (&self.leader_term, wait) {
            (None, _) => Err(self.no_quorum()),
            (Some(term), None) => {
                let (time, level) = (self.log_time(now), self.state.level);
                machine.query(&term.leader_state, time, level, query)
            }
            (_, Some((keys, _))) if !self.watches.has_room(keys.len()) => {
                Err(busy("too many callers are waiting for changes"))
            }
            (_, Some((keys, until))) => {
                self.watches.keys.extend(keys.iter().map(|key| (*key, id)));
                self.watches.queries.insert(id, (query, keys, until));
                self.watches.deadlines.insert((until, id));
                return;
            }
        };
        match result.map(Response::Answered) {
            Ok(response) if self.values().is_some() => self.respond_with_values(id, response),
            result => self.respond(id, result),
        }
    }

    /// Serves the queries whose objects the last entry has changed.
    pub(super) fn wake_watches(&mut self, now: ClockReading, events: &[M::Event]) {
        if self.watches.queries.is_empty() {
            return;
        }
        let keys = &self.watches.keys;
        let of = |key| keys.range((key, RequestId(0))..=(key, RequestId(u64::MAX)));
        let machine = &self.state.machine;
        let changed = machine.changed_keys();
        let watched: BTreeSet<u64> = changed.filter(|key| of(*key).next().is_some()).collect();
        let mut woken = Vec::from_iter(watched.into_iter().flat_map(of).map(|(_, id)| *id));
        let signaled = events
            .iter()
            .filter_map(|it| Some((M::signaled_key(it)?, it)));
        for (key, event) in BTreeMap::from_iter(signaled) {
            let may_end =
                |id: &RequestId| machine.may_end_watch(&self.watches.queries[id].0, event);
            woken.extend(of(key).map(|(_, id)| *id).filter(may_end));
        }
        let mut seen = BTreeSet::new();
        woken.retain(|id| seen.insert(*id));
        for id in woken {
            self.resume_watch(now, id);
        }
    }

    /// Answers the queries whose wait has ended.
    pub(super) fn expire_watches(&mut self, now: ClockReading) {
        while let Some((until, id)) = self.watches.deadlines.first().copied()
            && until <= now.mono
        {
            self.resume_watch(now, id);
        }
    }

    fn resume_watch(&mut self, now: ClockReading, id: RequestId) {
        if let Some((query, until)) = self.watches.take(id) {
            self.serve_query(now, id, query, Some(until));
        }
    }
}
