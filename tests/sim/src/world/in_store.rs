//! The runs in which the log is in a [`Database`]. Its connections break before or after a call takes effect, calls arrive after
//! their callers have given up, its clock steps, and applications commit rows out of order. In some runs it loses commits.

use super::*;
use crate::database::{Database, Tables};
use quorate_core::log::values::StoredSnapshot;
use quorate_core::machine::InboxRow;
use quorate_core::replica::store::{Mark, Position, Reply, Stale, Task, Ticket, Upkeep};
use std::cell::RefCell;
use std::rc::Rc;

/// The place of the database in the network.
pub(super) const DATABASE: NodeId = NodeId(99);

/// Mean time between two rows, and between two losses of commits.
const ROW_EVERY_MS: u64 = 60;
const LOSS_EVERY_MS: u64 = 1_200;

/// The time after the faults at which a run with lost commits ends. Its actors may wait for jobs that no longer exist.
const LOSSY_CALM_MS: u64 = 6_000;

/// The database of a run, and what the checks need.
pub(super) struct InStore {
    pub(super) database: Rc<RefCell<Database>>,
    /// Whether it loses commits. Then the only promises are that no token is issued twice, and that the processes recover.
    is_lossy: bool,
    last_row: u64,
    /// The rows that were committed.
    rows: Vec<InboxRow>,
    /// The state hash after each entry, from the first node that has applied it.
    hashes: BTreeMap<Position, u64>,
}

/// Work that reaches the database.
#[derive(Debug)]
pub(super) enum Work {
    Task(Task),
    /// The end of an upload.
    AddSnapshot(Mark, StoredSnapshot),
}

/// A node that waits for a result.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    node: NodeId,
    incarnation: u64,
    ticket: Ticket,
}

#[derive(Debug)]
pub(super) enum StoreEvent {
    /// Work arrives. Its caller may have given up.
    Arrive(Work, Option<Caller>),
    Finish(Caller, Result<Reply, Error>),
    /// An application begins a transaction with a row, or commits it.
    BeginRow,
    CommitRow(InboxRow),
    /// An asynchronous standby receives its last commit, or becomes the primary.
    StallStandby,
    Promote(Box<Tables>),
}

impl<P: Workload> World<P> {
    /// Makes this a run with a database. It has no next version, and its nodes have only caches.
    pub(super) fn use_database(&mut self) {
        self.upgrade = None;
        self.storage.rotting = None;
        let timeout = Duration::from_millis(self.rng.pick(&[400, 400, 2_000]));
        let is_lossy = self.seed.is_multiple_of(5);
        self.in_store = Some(InStore {
            database: Rc::new(RefCell::new(Database::new(self.clock(), timeout))),
            is_lossy,
            last_row: 0,
            rows: Vec::new(),
            hashes: BTreeMap::new(),
        });
        self.again(ROW_EVERY_MS, Event::Store(StoreEvent::BeginRow));
        if is_lossy {
            self.ledger.check_only(&["P3", "P10"]);
            self.again(LOSS_EVERY_MS, Event::Store(StoreEvent::StallStandby));
        }
    }

    fn database(&self) -> Option<std::cell::RefMut<'_, Database>> {
        Some(self.in_store.as_ref()?.database.borrow_mut())
    }

    /// Sends the tasks of a turn, compares the state with that of the other nodes, and replaces a stale replica.
    pub(super) fn after_store_turn(&mut self, node: NodeId, incarnation: u64) {
        let Some(engine) = self.running(node).map(|it| &mut it.replica) else {
            return;
        };
        let (_, hash) = engine.group().state_hash();
        let Some(replica) = engine.store() else {
            return;
        };
        let (tasks, position, stale) = (replica.take_tasks(), replica.position(), replica.stale());
        let Some(in_store) = &mut self.in_store else {
            return;
        };
        if *in_store.hashes.entry(position).or_insert(hash) != hash {
            self.fatal
                .push(format!("node {node} has another state after {position:?}"));
        }
        if stale == Some(Stale::LostCommits) && !in_store.is_lossy {
            self.fatal.push(format!(
                "node {node} has applied an entry that is not in the log"
            ));
        }
        for (ticket, task) in tasks {
            self.send_work(
                Work::Task(task),
                Caller {
                    node,
                    incarnation,
                    ticket,
                },
            );
        }
        if let Some(stale) = stale {
            self.count(if stale == Stale::Behind {
                "reloads"
            } else {
                "noticed losses"
            });
            self.at(self.now, Event::Interrupt { node, incarnation });
        }
    }

    fn send_work(&mut self, work: Work, caller: Caller) {
        let faults = self.faults;
        if !self.network.passes(caller.node, DATABASE) || self.rng.chance(faults.drop_permille / 4)
        {
            return self.time_out(caller);
        }
        if self.rng.chance(faults.duplicate_permille / 4) {
            self.count("late calls");
            let at = self.now + self.rng.range(1, 800) * MS;
            self.at(at, Event::Store(StoreEvent::Arrive(work, None)));
            return self.time_out(caller);
        }
        let at = self.now + self.network.delay(&faults);
        self.at(at, Event::Store(StoreEvent::Arrive(work, Some(caller))));
    }

    fn time_out(&mut self, caller: Caller) {
        let at = self.now + self.rng.range(1, 150) * MS;
        let result = Err(Error::no_quorum("the connection broke"));
        self.at(at, Event::Store(StoreEvent::Finish(caller, result)));
    }

    fn answer(&mut self, caller: Option<Caller>, reply: Reply) {
        let (Some(caller), faults) = (caller, self.faults) else {
            return;
        };
        if !self.network.passes(DATABASE, caller.node) || self.rng.chance(faults.drop_permille / 4)
        {
            self.count("unknown outcomes");
            return self.time_out(caller);
        }
        let at = self.now + self.network.delay(&faults);
        self.at(at, Event::Store(StoreEvent::Finish(caller, Ok(reply))));
    }

    pub(super) fn store_event(&mut self, event: StoreEvent) {
        let Some(database) = self.in_store.as_ref().map(|it| Rc::clone(&it.database)) else {
            return;
        };
        match event {
            StoreEvent::Arrive(Work::Task(Task::Call(call)), caller) => {
                let reply = database.borrow_mut().call(self.now, call);
                self.answer(caller, reply);
            }
            StoreEvent::Arrive(Work::Task(Task::Upkeep(upkeep)), Some(caller)) => {
                self.upload(&database, upkeep, caller);
            }
            // The shell does this work, so it ends with its connection.
            StoreEvent::Arrive(Work::Task(Task::Upkeep(_)), None) => {}
            StoreEvent::Arrive(Work::AddSnapshot(mark, snapshot), caller) => {
                let is_added = database.borrow_mut().add_snapshot(mark, snapshot);
                self.count(if is_added {
                    "uploads"
                } else {
                    "refused uploads"
                });
                if caller.is_some() {
                    database.borrow_mut().trim(self.now, mark);
                }
                self.answer(caller, Reply::Accepted(is_added));
            }
            StoreEvent::Finish(caller, result) => self.finish_task(caller, result),
            StoreEvent::BeginRow => self.begin_row(),
            StoreEvent::CommitRow(row) => {
                P::on_row(&mut self.ledger, &row);
                self.in_store
                    .iter_mut()
                    .for_each(|it| it.rows.push(row.clone()));
                database.borrow_mut().insert(row);
                self.count("rows");
            }
            StoreEvent::StallStandby => {
                let copy = Box::new(database.borrow().tables.clone());
                let at = self.now + self.rng.range(5, 900) * MS;
                self.at(at, Event::Store(StoreEvent::Promote(copy)));
            }
            StoreEvent::Promote(_) if self.winding_down => {}
            StoreEvent::Promote(tables) => {
                database.borrow_mut().tables = *tables;
                self.count("lost commits");
                self.again(LOSS_EVERY_MS, Event::Store(StoreEvent::StallStandby));
            }
        }
    }

    /// Uploads the parts of a snapshot, as `core/src/node/store/tasks.rs` does.
    fn upload(
        &mut self,
        database: &RefCell<Database>,
        Upkeep { mark, snapshot }: Upkeep,
        caller: Caller,
    ) {
        if !self.is_current(caller.node, caller.incarnation) {
            return;
        }
        let base = database.borrow().snapshot();
        let is_new = |(_, position): &(_, Position)| {
            base.as_ref()
                .is_none_or(|it| it.position.index < position.index)
        };
        let (Some((meta, position)), Some(running)) =
            (snapshot.filter(is_new), self.running(caller.node))
        else {
            database.borrow_mut().trim(self.now, mark);
            return self.answer(Some(caller), Reply::Accepted(true));
        };
        let put = |part| Ok(database.borrow_mut().put_part(part));
        match running
            .store
            .values
            .upload((&meta, position), base.as_ref(), put)
        {
            Ok(snapshot) => self.send_work(Work::AddSnapshot(mark, snapshot), caller),
            Err(_) => self.answer(Some(caller), Reply::Accepted(false)),
        }
    }

    fn finish_task(&mut self, caller: Caller, result: Result<Reply, Error>) {
        let node = self
            .nodes
            .get(&caller.node)
            .filter(|_| self.is_current(caller.node, caller.incarnation));
        let Some((paused_until, now)) = node.map(|it| (it.paused_until, it.clock.now(self.now)))
        else {
            return;
        };
        if paused_until > self.now {
            let at = paused_until + self.rng.below(5 * MS);
            return self.at(at, Event::Store(StoreEvent::Finish(caller, result)));
        }
        if let Some(replica) = self.running(caller.node).and_then(|it| it.replica.store()) {
            replica.finished(now, caller.ticket, result);
        }
        self.turn(caller.node);
    }

    /// The row gets its ID now, and is committed later or never.
    fn begin_row(&mut self) {
        self.again(ROW_EVERY_MS, Event::Store(StoreEvent::BeginRow));
        let Some(in_store) = &mut self.in_store else {
            return;
        };
        in_store.last_row += 1;
        if let Some(row) = P::row(in_store.last_row).filter(|_| !self.rng.chance(100)) {
            let at = self.now + self.rng.below(300 * MS);
            self.at(at, Event::Store(StoreEvent::CommitRow(row)));
        }
    }

    /// Disconnects a node from the database too. Sometimes the others learn at once that it is silent.
    pub(super) fn disconnect_database(&mut self, node: NodeId, outward: bool, inward: bool) {
        if self.in_store.is_none() {
            return;
        }
        if outward {
            self.network.cut(node, DATABASE);
        }
        if inward {
            self.network.cut(DATABASE, node);
        }
        self.may_forget(node);
    }

    /// Sometimes lets the others take over from a node long before it steps down. With lost commits, that could repeat a token.
    pub(super) fn may_forget(&mut self, node: NodeId) {
        if self.in_store.as_ref().is_some_and(|it| !it.is_lossy) && self.rng.chance(600) {
            self.database().iter_mut().for_each(|it| it.forget(node));
            self.count("early takeovers");
        }
    }

    /// Lets the clock of the database step, unless tokens depend on it.
    pub(super) fn step_database_clock(&mut self, jump_ms: i64) {
        if self.in_store.as_ref().is_some_and(|it| !it.is_lossy) && self.rng.chance(300) {
            self.database()
                .iter_mut()
                .for_each(|it| it.clock.wall_ms += jump_ms);
        }
    }

    /// Returns the end of a run with lost commits.
    pub(super) fn lossy_end(&self, options: Options) -> Option<SimTime> {
        let end = (options.faulty_ms + LOSSY_CALM_MS) * MS;
        self.is_lossy().then_some(end)
    }

    pub(super) fn is_lossy(&self) -> bool {
        self.in_store.as_ref().is_some_and(|it| it.is_lossy)
    }

    pub(super) fn has_settled_rows(&self) -> bool {
        self.database().is_none_or(|it| it.is_settled())
    }

    /// Returns the committed rows, each with its reason if it is still in the inbox.
    pub(super) fn final_rows(&self) -> Vec<(InboxRow, Option<String>)> {
        let Some((in_store, database)) = self.in_store.as_ref().zip(self.database()) else {
            return Vec::new();
        };
        let reason = |row: &InboxRow| {
            Some(
                database
                    .tables
                    .inbox
                    .get(&row.id)?
                    .reason
                    .clone()
                    .unwrap_or_default(),
            )
        };
        in_store
            .rows
            .iter()
            .map(|row| (row.clone(), reason(row)))
            .collect()
    }
}
