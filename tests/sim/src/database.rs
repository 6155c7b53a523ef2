//! A simulated database with the log of a group. It follows the rules of `LogStore`, and each call takes effect at one moment.

use super::ledger::SimTime;
use super::node::{CLUSTER, Clock};
use bytes::Bytes;
use quorate_core::log::values::StoredSnapshot;
use quorate_core::machine::InboxRow;
use quorate_core::planted;
use quorate_core::replica::store::{
    Bug, Call, Head, Mark, Poll, Position, Process, Rejection, Reply, StoredEntry,
};
use quorate_core::types::{LogIndex, NodeId, Term};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A process that is silent for this time keeps no old entries. It is short, so that processes fall behind the log.
const KEEP_MS: u64 = 700;

/// The limit on the rows of one fetch.
const FETCH_MAX: usize = 3;

/// A row of the inbox.
#[derive(Clone, Debug)]
pub(crate) struct Waiting {
    pub(crate) row: InboxRow,
    /// The time from which it is fetched, if ever.
    due_ms: Option<u64>,
    pub(crate) reason: Option<String>,
    entry: Option<LogIndex>,
}

/// The committed data. A copy is what an asynchronous standby has.
#[derive(Clone, Debug)]
pub(crate) struct Tables {
    epoch: Term,
    mark: Mark,
    log: BTreeMap<LogIndex, StoredEntry>,
    snapshots: BTreeMap<LogIndex, StoredSnapshot>,
    parts: BTreeMap<u64, Bytes>,
    /// Each process with the time of its last poll.
    processes: BTreeMap<NodeId, (Process, u64)>,
    pub(crate) inbox: BTreeMap<u64, Waiting>,
}

#[derive(Debug)]
pub(crate) struct Database {
    pub(crate) tables: Tables,
    pub(crate) clock: Clock,
    /// The time after which the owner of this run is taken for dead.
    pub(crate) timeout: Duration,
    last_part: u64,
}

impl Database {
    pub(crate) fn new(clock: Clock, timeout: Duration) -> Self {
        let tables = Tables {
            epoch: Term(1),
            mark: Mark::default(),
            log: BTreeMap::from([(LogIndex(0), StoredEntry::default())]),
            snapshots: BTreeMap::new(),
            parts: BTreeMap::new(),
            processes: BTreeMap::new(),
            inbox: BTreeMap::new(),
        };
        Self {
            tables,
            clock,
            timeout,
            last_part: 0,
        }
    }

    pub(crate) fn call(&mut self, at: SimTime, call: Call) -> Reply {
        let (tables, now_ms) = (&mut self.tables, self.clock.now(at).wall_ms);
        let accepted = match call {
            Call::Poll {
                process,
                after,
                bytes_max,
                timeout,
            } => {
                tables.processes.insert(process.id, (process, now_ms));
                return Reply::Polled(Box::new(tables.poll(now_ms, after, bytes_max, timeout)));
            }
            Call::Fetch => {
                let is_due = |it: &&Waiting| {
                    it.entry.is_none() && it.due_ms.is_some_and(|due| due <= now_ms)
                };
                let due = tables.inbox.values().filter(is_due).take(FETCH_MAX);
                return Reply::Rows(due.map(|it| it.row.clone()).collect());
            }
            Call::TakeOver {
                process,
                expected,
                mark,
            } => tables.take_over(now_ms, process, expected, mark),
            Call::Append {
                entry,
                previous,
                settled,
            } => tables.append(now_ms, entry, previous, settled),
            Call::Confirm(position) => tables.mark == position.mark && tables.has(position),
            Call::Reject(rows) => {
                tables.reject(now_ms, rows, None);
                true
            }
            Call::Leave(process) => tables.processes.remove(&process).is_some(),
        };
        Reply::Accepted(accepted)
    }

    /// Commits a row of an application.
    pub(crate) fn insert(&mut self, row: InboxRow) {
        let waiting = Waiting {
            row,
            due_ms: Some(0),
            reason: None,
            entry: None,
        };
        self.tables.inbox.insert(waiting.row.id, waiting);
    }

    /// Whether every row has become a job or waits for an operator.
    pub(crate) fn is_settled(&self) -> bool {
        self.tables
            .inbox
            .values()
            .all(|it| it.due_ms.is_none() && it.entry.is_none())
    }

    /// Lets a process seem dead at once, as a step of the clock does.
    pub(crate) fn forget(&mut self, process: NodeId) {
        self.tables.processes.remove(&process);
    }

    pub(crate) fn snapshot(&self) -> Option<StoredSnapshot> {
        self.tables.snapshots.values().next_back().cloned()
    }

    pub(crate) fn put_part(&mut self, data: Vec<u8>) -> u64 {
        self.last_part += 1;
        self.tables.parts.insert(self.last_part, data.into());
        self.last_part
    }

    pub(crate) fn part(&self, id: u64) -> Option<Vec<u8>> {
        self.tables.parts.get(&id).map(|part| part.to_vec())
    }

    pub(crate) fn add_snapshot(&mut self, mark: Mark, snapshot: StoredSnapshot) -> bool {
        let (tables, index) = (&mut self.tables, snapshot.position.index);
        let is_accepted = tables.mark == mark
            && tables.has(snapshot.position)
            && snapshot
                .parts
                .iter()
                .all(|id| tables.parts.contains_key(id))
            && tables.inbox.values().all(|it| it.entry != Some(index));
        if is_accepted {
            tables.snapshots.insert(index, snapshot);
        }
        is_accepted
    }

    pub(crate) fn trim(&mut self, at: SimTime, mark: Mark) {
        let (tables, now_ms) = (&mut self.tables, self.clock.now(at).wall_ms);
        let recent = tables
            .processes
            .values()
            .filter(|(_, seen_ms)| seen_ms.abs_diff(now_ms) <= KEEP_MS);
        let slowest = recent
            .map(|(it, _)| it.applied)
            .min()
            .unwrap_or(LogIndex(u64::MAX));
        if let Some((&kept, _)) = tables.snapshots.range(..=slowest).next_back() {
            tables.snapshots.retain(|index, _| *index >= kept);
        }
        let first = tables
            .snapshots
            .keys()
            .next()
            .copied()
            .unwrap_or_default()
            .min(slowest);
        tables.log.retain(|index, _| *index >= first);
        if tables.mark == mark {
            let used = BTreeSet::from_iter(tables.snapshots.values().flat_map(|it| &it.parts));
            tables.parts.retain(|id, _| used.contains(id));
        }
    }
}

impl Tables {
    fn has(&self, position: Position) -> bool {
        self.log
            .get(&position.index)
            .is_some_and(|it| it.position == position)
    }

    fn poll(&self, now_ms: u64, after: Position, bytes_max: u64, timeout: Duration) -> Poll {
        let snapshot = self.snapshots.values().next_back();
        let head = Head {
            cluster: CLUSTER,
            epoch: self.epoch,
            mark: self.mark,
            first: self.log.keys().next().copied().unwrap_or_default(),
            last: self.log.keys().next_back().copied().unwrap_or_default(),
            snapshot: snapshot.map(|it| it.position.index).unwrap_or_default(),
            snapshot_bytes: snapshot.map_or(0, |it| it.rows_bytes),
            rejected_rows: self.inbox.values().filter(|it| it.reason.is_some()).count() as u64,
            is_copy: false,
        };
        let aged = |(process, seen_ms): &(Process, u64)| {
            (
                process.clone(),
                Duration::from_millis(seen_ms.abs_diff(now_ms)),
            )
        };
        let mut bytes = 0;
        let fits = |entry: &&StoredEntry| {
            let before = bytes;
            bytes += entry.data.len() as u64;
            before < bytes_max
        };
        let next = self
            .log
            .range(LogIndex(after.index.0 + 1)..)
            .map(|(_, entry)| entry);
        Poll {
            head,
            time_ms: now_ms,
            processes: self
                .processes
                .values()
                .map(aged)
                .filter(|(_, age)| *age < timeout)
                .collect(),
            has_position: self.has(after),
            entries: next.take_while(fits).cloned().collect(),
        }
    }

    fn take_over(&mut self, now_ms: u64, process: NodeId, expected: Mark, mark: Mark) -> bool {
        if self.mark != expected {
            return false;
        }
        (self.epoch, self.mark) = (Term(self.epoch.0 + 1), mark);
        if let Some((process, seen_ms)) = self.processes.get_mut(&process) {
            (process.mark, *seen_ms) = (Some(mark), now_ms);
        }
        true
    }

    fn append(
        &mut self,
        now_ms: u64,
        entry: StoredEntry,
        previous: Mark,
        settled: Option<Vec<Rejection>>,
    ) -> bool {
        let Position { index, mark } = entry.position;
        let before = Position {
            index: LogIndex(index.0 - 1),
            mark: previous,
        };
        let is_blind = planted::is_active(Bug::AppendWithoutEpoch);
        if !(is_blind || self.mark == mark) || !self.has(before) {
            return false;
        }
        if self.log.contains_key(&index) {
            return is_blind || self.has(entry.position);
        }
        let is_free =
            |(_, id): &(usize, u64)| self.inbox.get(id).is_some_and(|it| it.entry.is_none());
        if !entry.rows.iter().all(is_free) {
            return false;
        }
        if let Some(rejected) = settled {
            self.reject(now_ms, rejected, Some(before.index));
            self.inbox.retain(|_, it| it.entry != Some(before.index));
        }
        for (_, id) in &entry.rows {
            self.inbox
                .entry(*id)
                .and_modify(|it| it.entry = Some(index));
        }
        self.log.insert(index, entry);
        true
    }

    /// Rejects the rows that belong to this entry.
    fn reject(&mut self, now_ms: u64, rows: Vec<Rejection>, entry: Option<LogIndex>) {
        for Rejection {
            row,
            reason,
            retry_after,
        } in rows
        {
            if let Some(waiting) = self.inbox.get_mut(&row).filter(|it| it.entry == entry) {
                waiting.due_ms = retry_after.map(|delay| now_ms + delay.as_millis() as u64);
                (waiting.reason, waiting.entry) = (Some(reason), None);
            }
        }
    }
}
