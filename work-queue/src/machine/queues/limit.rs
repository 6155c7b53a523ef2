//! Limits on concurrency and rate, and the turns of fairness keys.
//!
//! A rate is a token bucket in the form of the generic cell rate algorithm: a bucket stores the time at which it is full again.
//! It also stores whether it is empty, and only its alarm clears that flag. The choice of the next job therefore does not depend
//! on the time, and the alarm wakes the waiting workers.
//!
//! Fairness is deficit round robin (Shreedhar and Varghese, 1995) in which each job costs one and the quantum is the weight. The
//! *round* orders the flows (see `lanes`) by the revision (see `history`) at which each has joined it or has ended its last turn.

use super::keys::{Key, Keys};
use super::lanes::{Flow, Lanes};
use crate::machine::advance::Alarm;
use crate::machine::planted::{self, Bug};
use crate::machine::state::index::IndexedFields;
use crate::machine::state::rows::QueueId;
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{Fairness, Order, Settings, State};
use quorate_core::table::Table;
use quorate_core::types::LogTime;
use serde::{Deserialize, Serialize};

const NANOS_PER_MS: u64 = 1_000_000;

/// The approximate memory of a bucket with its alarm.
const BUCKET_MEMORY: u64 = 256;

/// The time for which a full bucket is kept, so that a busy key does not create one for each log entry.
const FULL_KEPT_MS: u64 = 1_000;

/// A queue, and one of its concurrency keys or none.
pub(in crate::machine) type BucketKey = (QueueId, Option<Key>);

/// A token bucket that was used recently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct Bucket {
    /// The time in nanoseconds at which it is full.
    full_ns: u64,
    is_empty: bool,
    /// For an empty bucket, the time at which it has a token again. For any other, the time at which it is removed, unless more
    /// tokens were taken meanwhile.
    alarm: LogTime,
}

/// The place of a flow in the round. A flow with a key has one while it has ready jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct Turn {
    number: u64,
    /// The jobs that it may still start in the turn that it has begun.
    deficit: u32,
    /// The number of its ready jobs. A restore counts them again.
    pub(in crate::machine) ready: u64,
}

/// The settings and the replicated state that decide which jobs of a queue may start, and in which order.
pub(in crate::machine) struct Policy<'a> {
    queue: QueueId,
    settings: &'a Settings,
    buckets: &'a Table<BucketKey, Bucket>,
    turns: &'a Table<(QueueId, Flow), Turn>,
}

impl Policy<'_> {
    /// Returns the time at which the bucket of a key or of the queue has a token, if it has none.
    pub(in crate::machine) fn empty_until(&self, key: Option<Key>) -> Option<LogTime> {
        rate_of(self.settings, key.is_some()).0?;
        let bucket = self.buckets.get(&(self.queue, key))?;
        bucket.is_empty.then_some(bucket.alarm)
    }

    /// Returns the limit of a key or of the queue, if this number of live leases has reached it.
    pub(in crate::machine) fn reached_limit(
        &self,
        key: Option<Key>,
        live_leases: u64,
    ) -> Option<u32> {
        let limits = self.settings.concurrency;
        let limit = key.map_or(limits.max, |_| limits.per_key);
        let excess = u64::from(planted::is_active(Bug::LimitExceeded));
        limit.filter(|limit| live_leases >= u64::from(*limit) + excess)
    }

    /// Whether a job may start, for a key or for the queue with this number of live leases.
    pub(in crate::machine) fn allows(&self, key: Option<Key>, live_leases: u64) -> bool {
        self.reached_limit(key, live_leases).is_none() && self.empty_until(key).is_none()
    }

    pub(super) fn is_by_deadline(&self) -> bool {
        self.settings.order == Order::Deadline && !planted::is_active(Bug::DeadlineOrderIgnored)
    }

    pub(in crate::machine) fn is_fair(&self) -> bool {
        self.settings.fairness == Fairness::Weighted
    }

    /// Returns the *turn* of a flow, which is its place in the order in which the flows of its priority are served. Lower numbers
    /// come first, and no two of these flows have the same one.
    pub(in crate::machine) fn turn(&self, flow: &Flow) -> u64 {
        let turn = self.is_fair().then(|| self.turns.get(&(self.queue, *flow)));
        turn.flatten().map_or(0, |turn| turn.number)
    }
}

/// Returns the rate and the burst of the keys or of the queue.
fn rate_of(settings: &Settings, is_of_key: bool) -> (Option<f64>, Option<u32>) {
    let rate = &settings.rate;
    match is_of_key {
        true => (rate.per_key.per_second, rate.per_key.burst),
        false => (rate.per_second, rate.burst),
    }
}

/// Returns the nanoseconds between two tokens and the number of tokens, if the keys or the queue have a rate.
fn bucket_size(settings: &Settings, is_of_key: bool) -> Option<(u64, u64)> {
    let (per_second, burst) = rate_of(settings, is_of_key);
    let per_second = per_second?;
    let burst = burst.map_or_else(|| round_up(per_second), u64::from);
    Some((round_up(1e9 / per_second), burst.max(1)))
}

/// Returns the time at which a bucket that is full at this time is removed.
fn removal(full_ns: u64) -> LogTime {
    LogTime(full_ns.div_ceil(NANOS_PER_MS) + FULL_KEPT_MS)
}

/// Rounds up. IEEE 754 makes the result the same on all replicas.
pub(in crate::machine) fn round_up(number: f64) -> u64 {
    number.ceil() as u64
}

impl QueueStateMachine {
    pub(in crate::machine) fn policy(&self, queue: QueueId) -> Policy<'_> {
        Policy {
            queue,
            settings: &self.queue(queue).settings,
            buckets: &self.buckets,
            turns: &self.turns,
        }
    }

    fn update_lanes(&mut self, queue: QueueId, update: impl FnOnce(&mut Lanes, &Policy<'_>)) {
        let (Some(row), Some(index)) = (self.queues.get(&queue), self.index.get_mut(&queue)) else {
            return;
        };
        let policy = Policy {
            queue,
            settings: &row.settings,
            buckets: &self.buckets,
            turns: &self.turns,
        };
        update(&mut index.lanes, &policy);
    }

    /// Updates the lanes and the round for a job of this size that has keys or requirements.
    pub(in crate::machine) fn reindex_keyed(
        &mut self,
        queue: QueueId,
        (keys, bytes): (&Keys, u64),
        (before, after): (Option<&IndexedFields>, Option<&IndexedFields>),
    ) {
        let [was, is] =
            [before, after].map(|fields| fields.filter(|fields| fields.state == State::Ready));
        if let Some(fields) = was.xor(is)
            && keys.fairness.is_some()
        {
            let flow = (queue, (fields.priority, keys.fairness));
            match self.turns.get_mut(&flow) {
                Some(turn) if is.is_some() => turn.ready += 1,
                Some(turn) if turn.ready > 1 => turn.ready -= 1,
                Some(_) => drop(self.turns.remove(&flow)),
                None => {
                    let turn = Turn {
                        number: self.header.revision,
                        deficit: 0,
                        ready: 1,
                    };
                    self.turns.insert(flow, turn);
                }
            }
        }
        self.update_lanes(queue, |lanes, policy| {
            lanes.replace((keys, bytes), (before, after), policy);
        });
    }

    /// Charges a job that was just leased to the turn of its flow.
    pub(in crate::machine) fn take_turn(
        &mut self,
        queue: QueueId,
        priority: u8,
        keys: Option<&Keys>,
    ) {
        if !self.policy(queue).is_fair() {
            return;
        }
        let key = (queue, (priority, keys.and_then(|keys| keys.fairness)));
        if key.1.1.is_none() && !self.turns.contains_key(&key) {
            self.turns.insert(key, Turn::default());
        }
        let Some(turn) = self.turns.get_mut(&key) else {
            return;
        };
        // Jobs without a fairness key always have the weight 1. Their `Turn` is not removed with the last of them, so the unused
        // rest of a longer turn would pass to later jobs.
        let weight = keys.and_then(|keys| keys.fairness.and(keys.sharing.weight));
        let weight = weight.unwrap_or(1) + u32::from(planted::is_active(Bug::TurnTooLong));
        if turn.deficit == 0 {
            turn.deficit = weight;
        }
        turn.deficit = turn.deficit.saturating_sub(1);
        if turn.deficit == 0 {
            let number = self.header.revision;
            turn.number = number;
            self.index_mut(queue).lanes.update_turn(&key.1, number);
        }
    }

    /// Takes a token from the bucket of a key or of the queue.
    pub(in crate::machine) fn take_rate_token(
        &mut self,
        now: LogTime,
        queue: QueueId,
        key: Option<Key>,
    ) {
        let Some((interval_ns, burst)) = bucket_size(&self.queue(queue).settings, key.is_some())
        else {
            return;
        };
        let (place, now_ns) = ((queue, key), now.0.saturating_mul(NANOS_PER_MS));
        let known = self.buckets.get_mut(&place);
        let full_ns = known
            .as_ref()
            .map_or(now_ns, |bucket| bucket.full_ns.max(now_ns));
        let full_ns = full_ns.saturating_add(interval_ns);
        let spare = burst - 1 + u64::from(planted::is_active(Bug::BurstTooLarge));
        let token_ns = full_ns.saturating_sub(spare.saturating_mul(interval_ns));
        let is_empty = token_ns > now_ns;
        if let Some(bucket) = known.filter(|_| !is_empty) {
            bucket.full_ns = full_ns;
            return;
        }
        let alarm = match is_empty {
            true => LogTime(token_ns.div_ceil(NANOS_PER_MS)),
            false => removal(full_ns),
        };
        self.unlink_bucket(&place);
        let bucket = Bucket {
            full_ns,
            is_empty,
            alarm,
        };
        self.link_bucket(place, bucket);
        if let Some(key) = key.filter(|_| is_empty) {
            self.update_lanes(queue, |lanes, policy| lanes.update_key(key, policy));
        }
    }

    /// Handles the alarm of a bucket.
    pub(in crate::machine) fn refill(&mut self, ctx: &mut Ctx<'_>, place: &BucketKey) {
        let Some(mut bucket) = self.unlink_bucket(place) else {
            return;
        };
        let was_empty = std::mem::take(&mut bucket.is_empty);
        bucket.alarm = removal(bucket.full_ns);
        if bucket.alarm > ctx.time {
            self.link_bucket(*place, bucket);
        }
        if was_empty {
            if let Some(key) = place.1 {
                self.update_lanes(place.0, |lanes, policy| lanes.update_key(key, policy));
            }
            self.emit_ready(ctx, place.0);
        }
    }

    /// Inserts a bucket with its alarm. Returns false if there is one with its key.
    pub(in crate::machine) fn link_bucket(&mut self, place: BucketKey, bucket: Bucket) -> bool {
        self.memory += BUCKET_MEMORY;
        self.alarms.insert((bucket.alarm, Alarm::Bucket(place)));
        self.buckets.insert(place, bucket).is_none()
    }

    fn unlink_bucket(&mut self, place: &BucketKey) -> Option<Bucket> {
        let bucket = self.buckets.remove(place)?;
        self.memory -= BUCKET_MEMORY;
        self.alarms.remove(&(bucket.alarm, Alarm::Bucket(*place)));
        Some(bucket)
    }

    /// Removes a bucket of a queue. Returns false if it has none.
    pub(super) fn remove_bucket(&mut self, queue: QueueId) -> bool {
        let first = self.buckets.range((queue, None)..).next();
        let place = first.map(|(place, _)| *place);
        place.is_some_and(|place| place.0 == queue && self.unlink_bucket(&place).is_some())
    }

    /// Applies new settings to the jobs of a queue. The work grows with the number of keys. A new rate begins with full buckets.
    pub(super) fn apply_limits(&mut self, queue: QueueId, old: &Settings) {
        let order = |new: &Settings| (new.order, new.fairness, new.concurrency.per_key);
        let new = &self.queue(queue).settings;
        let (has_new_rate, has_new_order) = (new.rate != old.rate, order(new) != order(old));
        while has_new_rate && self.remove_bucket(queue) {}
        if has_new_rate || has_new_order {
            self.update_lanes(queue, Lanes::update_all);
        }
    }
}
