//! Passes inputs, messages and disk operations to the nodes.

use super::*;

/// The pause before a write is repeated on a full disk.
const FULL_PAUSE: u64 = 200 * MS;

/// Whether an output is the response of the state machine to a client.
fn is_service<M: StateMachine>(output: &Output<M>) -> bool {
    let Output::Response { result, .. } = output else {
        return false;
    };
    matches!(
        result,
        Ok(Response::Executed(..) | Response::Answered(_) | Response::Renewed(_))
    )
}

impl<P: Workload> World<P> {
    pub(super) fn is_current(&self, node: NodeId, incarnation: u64) -> bool {
        self.nodes
            .get(&node)
            .is_some_and(|node| node.incarnation == incarnation && node.running.is_some())
    }

    /// Returns a node if it is running, and switches to its version.
    pub(super) fn running(&mut self, id: NodeId) -> Option<&mut RunningNode<P::Machine>> {
        let node = self.nodes.get_mut(&id)?;
        next_level::run(node.next);
        node.running.as_mut()
    }

    /// Passes an input to a node, or delays it while the node is paused.
    pub(super) fn input(&mut self, node: NodeId, input: Input<P::Machine>) {
        let jitter = self.rng.below(5 * MS);
        let Some(sim) = self.nodes.get_mut(&node) else {
            return;
        };
        if sim.paused_until > self.now {
            // The input waits in a socket while the process is paused, and is then read in any order.
            let later = match (sim.clients_first, &input) {
                (false, _) => jitter,
                (true, Input::Message { .. }) => targeted_faults::CLIENTS_FIRST,
                (true, _) => 0,
            };
            let (at, incarnation) = (sim.paused_until + later, sim.incarnation);
            return self.at(
                at,
                Event::Late {
                    node,
                    incarnation,
                    input,
                },
            );
        }
        if let (Some(pods), Input::Peer { node: from, .. }) = (&mut self.operator.pods, &input) {
            pods.receives(node, *from, self.now);
        }
        sim.step(self.now, input);
        self.turn(node);
    }

    /// Runs a node, unless it is paused.
    pub(super) fn turn(&mut self, id: NodeId) {
        let mut out = Vec::new();
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };
        let Some(running) = &mut node.running else {
            return;
        };
        if node.paused_until > self.now {
            let at = node.paused_until;
            if running.wake_at.replace(at) != Some(at) {
                self.at(at, Event::Wake { node: id });
            }
            return;
        }
        node.turn(self.now, &mut out);
        let incarnation = node.incarnation;
        self.begin_loads(id, incarnation);
        let has_served = out.iter().any(is_service);
        for output in out {
            self.output(id, output);
        }
        if has_served {
            self.check_served_level(id);
        }
        self.check_memory(id);
        self.after_store_turn(id, incarnation);
        self.begin_disk(id);
        self.schedule_wake(id);
    }

    pub(super) fn schedule_wake(&mut self, id: NodeId) {
        if let Some(node) = self.nodes.get_mut(&id)
            && let Some(wake) = node.next_wake(self.now)
            && let Some(running) = &mut node.running
            && running.wake_at.is_none_or(|at| wake < at)
        {
            running.wake_at = Some(wake);
            self.at(wake, Event::Wake { node: id });
        }
    }

    /// Runs a node whose timer is due. A timer that was replaced has no effect, because it would start a second series of timers.
    pub(super) fn wake(&mut self, id: NodeId) {
        let running = self
            .nodes
            .get_mut(&id)
            .and_then(|node| node.running.as_mut());
        if running.is_some_and(|running| running.wake_at.take_if(|at| *at == self.now).is_some()) {
            self.turn(id);
        }
    }

    pub(super) fn output(&mut self, id: NodeId, output: Output<P::Machine>) {
        Self::note(&mut self.trace, format_args!("{id}>{output:?}"));
        match output {
            Output::Persist { ticket, write } => self.disk_work(id, DiskWork::Write(ticket, write)),
            Output::Send { to, message } => {
                let verdict = Quorums::sent(&message, self.known.get(&id));
                self.check(|_| verdict);
                let faults = self.faults;
                for at in self.network.arrivals(id, to, self.now, &faults) {
                    self.at(
                        at,
                        Event::Deliver {
                            to,
                            from: id,
                            message: message.clone(),
                        },
                    );
                }
            }
            Output::SendSnapshot { to, message, meta } => {
                self.send_snapshot(id, to, message, meta);
            }
            Output::Snapshot(job) => self.snapshot_job(id, job),
            Output::Response {
                id: request,
                result,
            } => self.respond(id, request, result),
            Output::Events(events) => {
                for event in &events {
                    P::on_event(&mut self.ledger, id, event);
                }
            }
            Output::Status(status) => {
                let leads = |status: &Status| status.leader == Some(id);
                if leads(&status) && !self.statuses.get(&id).is_some_and(leads) {
                    self.count("leaders");
                }
                let before = self.statuses.insert(id, status.clone());
                self.check(|quorums| quorums.reported(id, before.as_ref(), &status));
            }
            Output::Members(members) => self.learned(id, members),
            Output::Fatal(reason) => self.fatal.push(format!("node {id}: {reason}")),
        }
    }

    pub(super) fn disk_work(&mut self, id: NodeId, work: DiskWork) {
        if let Some(running) = self.running(id) {
            running.disk_queue.push_back(work);
        }
    }

    /// Starts all queued operations if the disk is idle. They are appended now and synced later.
    pub(super) fn begin_disk(&mut self, id: NodeId) {
        let most = self.faults.sync_ms_max.max(1) * MS;
        let slow = self.rng.chance(self.faults.sync_slow_permille);
        let longest = if slow { most } else { MS };
        let delay = self.rng.range(20_000, longest);
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };
        let incarnation = node.incarnation;
        let Some(running) = &mut node.running else {
            return;
        };
        let is_blocked = running.store.is_blocked();
        if running.disk_busy || (running.disk_queue.is_empty() && !is_blocked) {
            return;
        }
        let delay = if is_blocked { FULL_PAUSE } else { delay };
        running.disk_busy = true;
        running.begin_writes();
        self.at(
            self.now + delay,
            Event::DiskDone {
                node: id,
                incarnation,
            },
        );
    }

    pub(super) fn disk_done(&mut self, id: NodeId) {
        let Some(running) = self.running(id) else {
            return;
        };
        let links = |running: &RunningNode<_>| running.store.values.disk().stats().links;
        let links_before = links(running);
        let written = running.end_writes();
        let has_adopted = links(running) > links_before;
        let inputs = match written {
            Ok(inputs) => inputs,
            Err(error) if has_adopted => {
                return self.disk_failed(id, "interrupted adoptions", &error);
            }
            Err(error) => return self.disk_failed(id, "interrupted writes", &error),
        };
        running.disk_busy = false;
        if has_adopted {
            self.count("adoptions");
        }
        let has_stored = inputs
            .iter()
            .any(|it| matches!(it, Input::SnapshotStored(_)));
        for input in inputs {
            if let Some(node) = self.nodes.get_mut(&id) {
                node.step(self.now, input);
            }
        }
        self.turn(id);
        if has_stored {
            self.reclaim_before_record(id);
        }
    }
}
