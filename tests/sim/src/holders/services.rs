//! The service traits over the simulated network. They number and retry calls with the code of the remote clients.

use super::host::Host;
use super::network::{Call, Packet};
use super::server::Leader;
use async_trait::async_trait;
use futures::{StreamExt as _, stream};
use quorate_core::error::Error;
use quorate_core::machine::StateMachine as _;
use quorate_core::retry::{self, RetryPolicy};
use quorate_core::sequence::SequenceNumbers;
use quorate_core::service::{ClusterInfo, RequestContext};
use quorate_core::types::Name;
use quorate_leader_election::machine as election;
use quorate_leader_election::numbered;
use quorate_leader_election::service::{ElectionService, Executed, Observation};
use quorate_leader_election::store::StoreService;
use quorate_work_queue::machine as queue;
use quorate_work_queue::service::{QueueService, Retrying};
use std::sync::Arc;
use tokio::sync::mpsc;

impl Host {
    pub(super) fn queue(&self) -> Arc<dyn QueueService> {
        Arc::new(Retrying::new(self.clone()))
    }

    pub(super) fn elections(&self) -> Arc<dyn ElectionService> {
        if self.has_store() {
            return Arc::new(StoreService::new(Arc::new(self.clone())));
        }
        Arc::new(Elections(self.clone(), SequenceNumbers::default()))
    }
}

#[async_trait]
impl QueueService for Host {
    async fn execute(
        &self,
        caller: &RequestContext,
        command: queue::Command,
    ) -> Result<queue::Reply, Error> {
        let host = self.clone();
        let execute = move |leader: Leader, caller| {
            let (host, command) = (host.clone(), command.clone());
            async move {
                let reply = leader.queue()?.execute(&caller, command).await?;
                if matches!(&reply, queue::Reply::Settled { leased: Some((_, leases)), .. } if !leases.is_empty())
                {
                    host.shared().after_grant(host.process);
                }
                Ok(reply)
            }
        };
        self.call(Call::Command, caller, execute).await
    }

    async fn query(
        &self,
        caller: &RequestContext,
        query: queue::Query,
    ) -> Result<queue::Answer, Error> {
        let execute = move |leader: Leader, caller| {
            let query = query.clone();
            async move { leader.queue()?.query(&caller, query).await }
        };
        self.call(Call::Read, caller, execute).await
    }

    async fn renew(
        &self,
        caller: &RequestContext,
        renewal: queue::Renewal,
    ) -> Result<queue::Renewed, Error> {
        let call = match queue::QueueStateMachine::is_repeatable(&renewal) {
            true => Call::Read,
            false => Call::Once,
        };
        let execute = move |leader: Leader, caller| {
            let renewal = renewal.clone();
            async move { leader.queue()?.renew(&caller, renewal).await }
        };
        self.call(call, caller, execute).await
    }

    async fn open_stream(
        &self,
        caller: &RequestContext,
        queue: Option<Name>,
    ) -> Result<u64, Error> {
        let execute = move |leader: Leader, caller| {
            let queue = queue.clone();
            async move { leader.queue()?.open_stream(&caller, queue).await }
        };
        self.call(Call::Read, caller, execute).await
    }

    async fn cluster(&self) -> Result<ClusterInfo, Error> {
        let execute = async |leader: Leader, _| leader.queue()?.cluster().await;
        self.call(Call::Read, &RequestContext::default(), execute)
            .await
    }
}

struct Elections(Host, SequenceNumbers);

impl Elections {
    async fn call<A, T, F>(
        &self,
        (call, caller): (Call, &RequestContext),
        argument: A,
        execute: fn(Leader, RequestContext, A) -> F,
    ) -> Result<T, Error>
    where
        A: Clone + Send + Sync + 'static,
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let attempt = |timeout| {
            let (mut caller, argument) = (caller.clone(), argument.clone());
            caller.timeout = timeout;
            let execute = move |leader, caller| execute(leader, caller, argument.clone());
            async move { self.0.call(call, &caller, execute).await }
        };
        retry::run(caller.timeout, RetryPolicy::Always, attempt).await
    }
}

#[async_trait]
impl ElectionService for Elections {
    async fn execute(
        &self,
        caller: &RequestContext,
        command: election::Command,
    ) -> Result<Executed, Error> {
        if numbered::is_needed(caller, &command) {
            return numbered::execute(self, &self.1, caller, &command).await;
        }
        self.call((Call::Command, caller), command, |leader, caller, command| async move {
            leader.election()?.execute(&caller, command).await
        })
        .await
    }

    async fn query(
        &self,
        caller: &RequestContext,
        query: election::Query,
    ) -> Result<election::Answer, Error> {
        self.call(
            (Call::Read, caller),
            query,
            |leader, caller, query| async move { leader.election()?.query(&caller, query).await },
        )
        .await
    }

    async fn renew(
        &self,
        caller: &RequestContext,
        renewal: election::Renewal,
    ) -> Result<election::Renewed, Error> {
        self.call((Call::Read, caller), renewal, |leader, caller, renewal| async move {
            leader.election()?.renew(&caller, renewal).await
        })
        .await
    }

    async fn observe(
        &self,
        caller: &RequestContext,
        election: Name,
        after: Option<u64>,
        state: bool,
    ) -> Result<Observation, Error> {
        let argument = (self.0.clone(), election, after, state);
        self.call(
            (Call::Once, caller),
            argument,
            |leader, caller, argument| async move {
                let (host, election, after, state) = argument;
                let observation = leader
                    .election()?
                    .observe(&caller, election, after, state)
                    .await?;
                Ok(forward(host, &leader, observation))
            },
        )
        .await
    }

    async fn open_stream(
        &self,
        caller: &RequestContext,
        election: Option<Name>,
    ) -> Result<u64, Error> {
        self.call(
            (Call::Read, caller),
            election,
            |leader, caller, election| async move {
                leader.election()?.open_stream(&caller, election).await
            },
        )
        .await
    }

    async fn cluster(&self) -> Result<ClusterInfo, Error> {
        let caller = RequestContext::default();
        self.call((Call::Read, &caller), (), |leader, _, ()| async move {
            leader.election()?.cluster().await
        })
        .await
    }
}

/// Returns the end of an observation in the process of `host`. Its events arrive in order, and a lost one breaks it.
fn forward(host: Host, leader: &Leader, mut observation: Observation) -> Observation {
    let (to, mut events) = mpsc::unbounded_channel();
    let send_all = async move {
        let mut arrival = 0;
        while let Some(event) = observation.next().await.filter(|_| !to.is_closed()) {
            let to = to.clone();
            let packet = Packet::Response(Box::new(move || drop(to.send(event))));
            arrival = host.shared().send(host.process, packet, arrival)?;
        }
        Some(())
    };
    tokio::spawn(leader.ended.clone().run_until_cancelled_owned(send_all));
    let broken = stream::iter([Err(Error::no_quorum("the connection has ended"))]);
    stream::poll_fn(move |context| events.poll_recv(context))
        .chain(broken)
        .boxed()
}
