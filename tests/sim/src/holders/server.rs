//! The process of the node, and the changes of its term.

use super::NAME;
use super::host::Shared;
use super::network::Request;
use super::process::Process;
use crate::Rng;
use quorate_core::error::Error;
use quorate_core::log::MemDisk;
use quorate_core::node::{Config, Node};
use quorate_core::{clock, lock};
use quorate_leader_election::node::ElectionNode;
use quorate_leader_election::service::ElectionService;
use quorate_work_queue::Queue;
use quorate_work_queue::queues::Settings;
use quorate_work_queue::service::QueueService;
use std::sync::{Arc, Mutex};
use tokio_util::sync::CancellationToken;

const WALL_START_MS: u64 = 1_800_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pattern {
    Queue,
    Election,
}

#[derive(Clone)]
enum Service {
    Queue(Arc<dyn QueueService>),
    Election(Arc<dyn ElectionService>),
}

/// The node during one term.
#[derive(Clone)]
pub(super) struct Leader {
    service: Service,
    pub(super) ended: CancellationToken,
}

impl Leader {
    pub(super) fn queue(&self) -> Result<&Arc<dyn QueueService>, Error> {
        match &self.service {
            Service::Queue(service) => Ok(service),
            Service::Election(_) => Err(Error::internal("this seed has no queue")),
        }
    }

    pub(super) fn election(&self) -> Result<&Arc<dyn ElectionService>, Error> {
        match &self.service {
            Service::Election(service) => Ok(service),
            Service::Queue(_) => Err(Error::internal("this seed has no elections")),
        }
    }
}

pub(super) struct Server {
    pub(super) pattern: Pattern,
    disk: MemDisk,
    leader: Option<Leader>,
    /// The true time at which the next term begins, while there is no leader.
    elected_at: u64,
    pub(super) process: Process,
}

impl Server {
    /// Starts the node, and virtual time with it.
    pub(super) fn start(pattern: Pattern, rng: &mut Rng, lease_ms: u64) -> Self {
        let process = Process::start(rng, 0);
        process.complete(async { clock::use_tokio_time_at(WALL_START_MS) });
        let mut server = Self {
            pattern,
            disk: MemDisk::default(),
            leader: None,
            elected_at: 0,
            process,
        };
        let leader = server.begin_term();
        if let Ok(service) = leader.queue() {
            let mut settings = Settings::default();
            (settings.lease_ms, settings.max_attempts) = (lease_ms, 1_000);
            (settings.backoff.initial_ms, settings.backoff.max_ms) = (10, 100);
            let queue = Queue::from_service(Arc::clone(service));
            let configured = server.process.complete(queue.configure(NAME, settings));
            configured.expect("the settings are valid");
        }
        server.leader = Some(leader);
        server
    }

    fn begin_term(&self) -> Leader {
        let (mut config, disk) = (Config::in_memory(), self.disk.clone());
        config.memory_bytes = Some(1 << 30);
        let start = async {
            anyhow::Ok(match self.pattern {
                Pattern::Queue => {
                    let node: quorate_work_queue::node::QueueNode =
                        Node::start_on(config, disk).await?;
                    Service::Queue(Arc::new(node))
                }
                Pattern::Election => {
                    let node = Node::start_on(config, disk).await?;
                    Service::Election(Arc::new(ElectionNode::new(node)))
                }
            })
        };
        Leader {
            service: self
                .process
                .complete(start)
                .expect("the disk has no faults"),
            ended: CancellationToken::new(),
        }
    }

    pub(super) fn run_until(&mut self, now: u64, shared: &Mutex<Shared>) {
        let is_paused = now < self.process.paused_until;
        self.process.run_until(now);
        let mut shared = lock(shared);
        if is_paused {
            return;
        }
        if self.leader.is_none() && now >= self.elected_at {
            self.leader = Some(self.begin_term());
            shared.network.release_stalled(now);
        } else if shared.leader_changes_at.take_if(|at| *at <= now).is_some()
            && let Some(leader) = self.leader.take()
        {
            // The node stops when its calls have dropped it.
            leader.ended.cancel();
            self.elected_at = now + shared.rng.pick(&[50, 200, 300, 2_000]);
            shared.count("leader changes");
        }
    }

    pub(super) fn receive(&self, request: Request) {
        self.process.spawn(request(self.leader.clone()));
    }
}
