//! Passes calls, responses and signals between actors and nodes.

use super::*;

impl<P: Workload> World<P> {
    pub(super) fn settle_in(&mut self, actor: P::Actor) {
        let clock = self.clock();
        self.sim_actors.push(SimActor {
            actor,
            clock,
            incarnation: 0,
            paused_until: 0,
            held_until: 0,
            home: NodeId(0),
        });
        let actor = self.sim_actors.len() - 1;
        self.at(
            300 * MS,
            Event::Signal {
                actor,
                incarnation: 0,
                signal: Signal::Start,
            },
        );
    }

    pub(super) fn call(
        &mut self,
        node: NodeId,
        actor: usize,
        incarnation: u64,
        number: u64,
        call: Call<P::Machine>,
    ) {
        P::on_call(&mut self.ledger, &call);
        let via = node;
        let (request, kind, wait_ms) = call.into_request();
        let (node, request) = match self.forward(via, request) {
            Ok(forwarded) => forwarded,
            Err(error) => {
                return self.reply(
                    actor,
                    incarnation,
                    number,
                    CallResult::new(kind, Err(error)),
                );
            }
        };
        self.request_last += 1;
        let id = RequestId(self.request_last);
        let Some(sim) = self.nodes.get(&node) else {
            return;
        };
        if sim.running.is_none() {
            return;
        }
        let waiter = Waiter {
            actor,
            incarnation,
            number,
            kind,
            via,
            arrived: (
                self.now,
                self.statuses
                    .get(&node)
                    .map(|status| status.applied)
                    .unwrap_or_default(),
            ),
        };
        self.requests.insert((node, id), waiter);
        let mono = sim.clock.mono(self.now);
        let renews = matches!(request, Request::Renew(_));
        self.input(
            node,
            Input::Request {
                id,
                request,
                wait_until: (wait_ms > 0).then(|| mono + Duration::from_millis(wait_ms)),
            },
        );
        if renews {
            self.pause_leader(node);
        }
    }

    pub(super) fn respond(
        &mut self,
        node: NodeId,
        request: RequestId,
        result: Result<Response<P::Machine>, Error>,
    ) {
        if request == UNWATCHED || self.operator.receives(request, &result) {
            return;
        }
        let Some(waiter) = self.requests.remove(&(node, request)) else {
            self.fatal
                .push(format!("node {node} answered request {request:?} twice"));
            return;
        };
        if matches!(result, Ok(Response::Answered(_) | Response::Renewed(_))) {
            self.check(|quorums| quorums.answered(node, waiter.arrived.0, waiter.arrived.1));
        }
        let result = match result.map(|response| self.pass_back(node, waiter.via, response)) {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(_)) if !self.admits(node, waiter.via) => return,
            Ok(Err(reason)) => return self.fatal.push(reason),
            Err(error) => Err(error),
        };
        let result = CallResult::new(waiter.kind, result);
        P::on_result(&mut self.ledger, &result);
        self.reply(waiter.actor, waiter.incarnation, waiter.number, result);
    }

    fn reply(
        &mut self,
        actor: usize,
        incarnation: u64,
        number: u64,
        result: CallResult<P::Machine>,
    ) {
        if self.rng.chance(self.faults.reply_lost_permille) {
            self.count("lost responses");
            return;
        }
        let delay = self.rng.range(50_000, self.faults.delay_ms_max.max(1) * MS);
        self.at(
            self.now + delay,
            Event::Signal {
                actor,
                incarnation,
                signal: Signal::Answer(number, result),
            },
        );
    }

    pub(super) fn signal(&mut self, index: usize, incarnation: u64, signal: Signal<P::Machine>) {
        let Some(sim_actor) = self.sim_actors.get_mut(index) else {
            return;
        };
        if sim_actor.incarnation != incarnation {
            return;
        }
        if sim_actor.paused_until > self.now {
            let at = sim_actor.paused_until;
            return self.at(
                at,
                Event::Signal {
                    actor: index,
                    incarnation,
                    signal,
                },
            );
        }
        let mut effects = Effects::<P> {
            at: self.now,
            mono: sim_actor.clock.mono(self.now),
            clock: sim_actor.clock,
            rng: &mut self.rng,
            ledger: &mut self.ledger,
            counts: &mut self.counts,
            winding_down: self.winding_down,
            calls: Vec::new(),
            timers: Vec::new(),
        };
        P::signal(&mut sim_actor.actor, signal, &mut effects);
        let (calls, timers) = (effects.calls, effects.timers);
        for (delay_ms, number) in timers {
            self.at(
                self.now + delay_ms * MS,
                Event::Signal {
                    actor: index,
                    incarnation,
                    signal: Signal::Timer(number),
                },
            );
        }
        for (number, call) in calls {
            let node = self.next_node(index);
            let delay = self.rng.range(50_000, self.faults.delay_ms_max.max(1) * MS);
            let at = self.delayed_arrival(index).unwrap_or(self.now + delay);
            self.at(
                at,
                Event::Call {
                    node,
                    actor: index,
                    incarnation,
                    number,
                    call,
                },
            );
        }
    }

    /// Returns the node for the next call of this actor.
    fn next_node(&mut self, index: usize) -> NodeId {
        let home = self.sim_actors.get(index).map(|one| one.home);
        let leads = |home: &NodeId| {
            let status = self.statuses.get(home);
            status.is_some_and(|status| status.leader == Some(*home))
        };
        // The other half learns what a new leader did.
        let is_sticky = P::STICKY_CLIENTS && index.is_multiple_of(2);
        if let Some(home) = home.filter(|home| is_sticky && leads(home)) {
            return home;
        }
        let node = self.pick_node();
        if let Some(sim_actor) = self.sim_actors.get_mut(index) {
            sim_actor.home = node;
        }
        node
    }

    /// Returns the node for a call. It is usually one that considers itself the leader.
    pub(super) fn pick_node(&mut self) -> NodeId {
        let leaders: Vec<NodeId> = self
            .statuses
            .iter()
            .filter(|(id, status)| {
                status.leader == Some(**id)
                    && self
                        .nodes
                        .get(id)
                        .is_some_and(|node| node.running.is_some())
            })
            .map(|(id, _)| *id)
            .collect();
        let any = self.any_node();
        if leaders.is_empty() || self.rng.chance(50) {
            return any;
        }
        let index = usize::try_from(self.rng.below(leaders.len() as u64)).unwrap_or(0);
        leaders.get(index).copied().unwrap_or(any)
    }
}
