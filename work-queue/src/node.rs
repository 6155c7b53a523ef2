//! Implements [`QueueService`] with a replica in this process.

mod payload;
mod search;

use crate::NodeConfig;
use crate::blobs::OWN;
use crate::check;
use crate::machine::{Answer, Command, Query, QueueStateMachine, Renewal, Renewed, Reply};
use crate::service::{ClusterInfo, QueueService, RequestContext};
use async_trait::async_trait;
use futures::future::BoxFuture;
use quorate_core::error::{Code, Error};
use quorate_core::machine::Origin;
use quorate_core::node::{LogStore, Node, StartError, Store};
use quorate_core::standalone::STORE;
use quorate_core::types::Name;
use search::Search;
use std::sync::Arc;
use tokio::time::Instant;

/// A replica of the queue. Clones share it.
pub type QueueNode = Node<QueueStateMachine>;

/// Like [`Node::start`], but compiled in this crate, and not again in each program that calls it.
#[inline(never)]
pub(crate) fn start(config: NodeConfig) -> BoxFuture<'static, Result<QueueNode, StartError>> {
    Box::pin(async {
        match config.store.as_ref().map(open_store).transpose()? {
            Some(store) => Node::start_in_store(config, store).await,
            None => Node::start(config).await,
        }
    })
}

/// Returns the store for the log. It connects with the first call.
///
/// # Errors
/// `invalid_argument` if the URL is not valid, or if this build lacks the store.
pub fn open_store(
    Store {
        url, password_file, ..
    }: &Store,
) -> Result<Arc<dyn LogStore>, Error> {
    ensure!(
        matches!(
            url.trim_start().split_once("://"),
            Some(("postgres" | "postgresql", _))
        ),
        InvalidArgument,
        "the work queue can keep its log only in PostgreSQL; write the store as postgres://USER@HOST/DATABASE, or remove {STORE}"
    );
    #[cfg(feature = "postgres-log")]
    return Ok(Arc::new(quorate_store_postgres::PostgresLog::open(
        url,
        password_file.as_deref(),
    )?));
    #[cfg(not(feature = "postgres-log"))]
    {
        let _ = password_file;
        bail!(
            InvalidArgument,
            "this program was built without that store; build it with the feature postgres, or postgres-log for the library"
        )
    }
}

/// Sets the lease durations to 0 in a stored response that is returned to a retry. The age of the response is unknown, so the
/// client must renew its leases before it treats them as valid.
fn clear_lease_durations(reply: &mut Reply) {
    let leases = match reply {
        Reply::LeaseUpdated { lease_ms, .. } => {
            *lease_ms = 0;
            return;
        }
        Reply::Settled {
            leased: Some((_, leases)),
            ..
        } => leases,
        _ => return,
    };
    for lease in leases {
        lease.lease_ms = 0;
    }
}

/// Returns the ID of the cluster, which never changes once the node has one.
fn cluster_of(node: &QueueNode) -> Result<Arc<str>, Error> {
    let Some(id) = node.status().borrow().cluster else {
        bail!(
            NoQuorum,
            "this node is not a member of a cluster yet; retry the request"
        );
    };
    Ok(id.to_string().into())
}

#[async_trait]
impl QueueService for QueueNode {
    async fn execute(&self, caller: &RequestContext, mut command: Command) -> Result<Reply, Error> {
        check::command(&mut command)?;
        let mut timeout = caller.timeout;
        if let Command::Redrive {
            queue,
            redrive,
            after,
        } = &command
            && search::is_needed(redrive)
        {
            let begin = Instant::now();
            let search = Search::new(self, queue, timeout);
            command = Box::pin(search.redrive(redrive, *after)).await?;
            timeout = timeout.saturating_sub(begin.elapsed());
        }
        if let Command::CollectBlobs {
            cluster_id, names, ..
        } = &command
        {
            let own = cluster_of(self)?;
            let folder = format!("{OWN}{own}/");
            ensure!(
                *cluster_id == own && names.iter().all(|name| name.starts_with(&folder)),
                InvalidArgument,
                "this cluster deletes only below {folder}; connect to the servers of one cluster, and run the cleanup again"
            );
        }
        if let Command::PutSchedule { name, schedule } = &command
            && let Err(invalid) = check::cron::steps(&schedule.cron)
        {
            // A stored expression stays valid, so that its schedule can be paused and deployed again.
            let query = Query::Schedule { name: name.clone() };
            match QueueService::query(self, caller, query).await {
                Ok(Answer::Schedule(stored)) if stored.schedule.cron == schedule.cron => {}
                Err(error) if error.code != Code::NotFound => return Err(error),
                _ => return Err(invalid),
            }
        }
        // An idempotency key is valid for one queue, or for the job, batch, lease or session that the command names instead.
        let scope = caller.key.as_ref().and_then(|_| command.scope());
        let caller = caller.within(scope.as_ref());
        let origin = Origin::Client {
            principal: caller.principal.clone(),
            key: caller.key.clone(),
        };
        Self::execute(self, origin, command, caller.wait, timeout)
            .await
            .map(|(mut reply, replayed)| {
                if replayed {
                    clear_lease_durations(&mut reply);
                }
                reply
            })
    }

    async fn query(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error> {
        check::query(&query)?;
        let wait = query.wait();
        let timeout = caller.timeout;
        let mut answer = match query {
            Query::FindJobs {
                queue,
                filter,
                after,
                limit,
            } => Box::pin(Search::new(self, &queue, timeout).jobs(&filter, after, limit)).await?,
            Query::Causes { queue, after } => {
                Box::pin(Search::new(self, &queue, timeout).causes(after)).await?
            }
            query => self.watch(query, wait, timeout).await?,
        };
        if let Answer::BlobStore(view) = &mut answer {
            view.cluster_id = cluster_of(self)?;
        }
        answer.mask_logins();
        Ok(answer)
    }

    async fn renew(&self, caller: &RequestContext, mut renewal: Renewal) -> Result<Renewed, Error> {
        check::renewal(&mut renewal)?;
        Self::renew(self, renewal, caller.timeout).await
    }

    async fn open_stream(
        &self,
        caller: &RequestContext,
        queue: Option<Name>,
    ) -> Result<u64, Error> {
        Self::open_stream(self, &caller.principal, queue, caller.timeout).await
    }

    async fn cluster(&self) -> Result<ClusterInfo, Error> {
        Ok(self.status().borrow().clone().into())
    }

    fn known_level(&self) -> u16 {
        self.applied_level()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::{LeaseRequest, NewJob, State};
    use quorate_core::machine::OpKey;
    use quorate_core::node::Config;

    fn keyed(key: u128) -> RequestContext {
        RequestContext {
            key: Some(OpKey::Idempotency { key, body: key }),
            ..RequestContext::default()
        }
    }

    #[tokio::test]
    async fn an_idempotency_key_is_valid_for_one_queue_or_job() {
        let node = QueueNode::start(Config::in_memory()).await.unwrap();
        let service: &dyn QueueService = &node;
        let mut ids = Vec::new();
        for queue in ["a", "b", "a"] {
            let enqueue = Command::Enqueue {
                queue: Name::new(queue).unwrap(),
                jobs: vec![NewJob::default()],
            };
            let reply = service.execute(&keyed(1), enqueue).await.unwrap();
            ids.push(reply.enqueued().unwrap()[0].0);
        }
        assert_ne!(ids[0], ids[1]);
        assert_eq!(ids[0], ids[2]);
        for job in [ids[0], ids[1]] {
            let cancel = Command::CancelJob { job };
            service.execute(&keyed(2), cancel).await.unwrap();
            let caller = RequestContext::default();
            let view = service.query(&caller, Query::Job { job }).await;
            assert_eq!(view.unwrap().job().unwrap().state, State::Cancelled);
        }
        node.shutdown().await;
    }

    #[tokio::test]
    async fn a_node_permits_deletions_only_below_its_own_cluster() {
        let node = QueueNode::start(Config::in_memory()).await.unwrap();
        let (service, caller): (&dyn QueueService, _) = (&node, RequestContext::default());
        let view = service
            .query(&caller, Query::BlobStore { names: Vec::new() })
            .await;
        let own = view.unwrap().blob_store().unwrap().cluster_id;
        for (id, folder, is_accepted) in
            [(&*own, &*own, true), ("0", &own, false), (&own, "0", false)]
        {
            let names = vec![format!("quorate/{folder}/jobs/j10000000000000001/2/").into()];
            let collect = Command::CollectBlobs {
                cluster_id: id.into(),
                names,
                usage: None,
            };
            assert_eq!(service.execute(&caller, collect).await.is_ok(), is_accepted);
        }
        node.shutdown().await;
    }

    #[tokio::test]
    async fn a_step_beyond_its_field_is_refused_unless_it_is_stored() {
        let node = QueueNode::start(Config::in_memory()).await.unwrap();
        let (service, caller): (&dyn QueueService, _) = (&node, RequestContext::default());
        let put = |cron, paused| {
            let name = Name::new("s").unwrap();
            let mut schedule =
                crate::machine::types::Schedule::new(cron, name.clone(), NewJob::default());
            schedule.paused = paused;
            let schedule = Box::new(schedule);
            Command::PutSchedule { name, schedule }
        };
        let (old, changed) = ("*/90 * * * *", "*/91 * * * *");
        let error = service.execute(&caller, put(old, false)).await.unwrap_err();
        assert_eq!(error.code, Code::InvalidArgument);
        // Version 0.1.0 writes such a command to the log.
        let origin = Origin::Client {
            principal: caller.principal.clone(),
            key: None,
        };
        let logged = node.execute(origin, put(old, false), caller.wait, caller.timeout);
        logged.await.unwrap();
        for (cron, is_accepted) in [(old, true), (changed, false)] {
            let paused = service.execute(&caller, put(cron, true)).await;
            assert_eq!(paused.is_ok(), is_accepted, "{cron}");
        }
        node.shutdown().await;
    }

    #[tokio::test]
    async fn the_login_of_a_stage_is_not_stored_and_an_old_one_is_masked() {
        let node = QueueNode::start(Config::in_memory()).await.unwrap();
        let service: &dyn QueueService = &node;
        let caller = RequestContext::default();
        let spec = r#"{"stages": [{"name": "a", "http": "http://app:word@host/"}]}"#;
        let put = |name| Command::PutPipeline {
            pipeline: Name::new(name).unwrap(),
            spec: serde_json::from_str(spec).unwrap(),
        };
        service.execute(&caller, put("new")).await.unwrap();
        // Version 0.1.3 writes such a command to the log.
        let origin = Origin::Client {
            principal: caller.principal.clone(),
            key: None,
        };
        let logged = node.execute(origin, put("old"), caller.wait, caller.timeout);
        logged.await.unwrap();
        let query = Query::Pipelines {
            after: None,
            limit: 0,
        };
        let (views, _) = service
            .query(&caller, query)
            .await
            .unwrap()
            .pipelines()
            .unwrap();
        let urls = views
            .iter()
            .map(|view| view.spec.stages[0].http.as_deref().unwrap());
        assert_eq!(
            urls.collect::<Vec<_>>(),
            ["http://host/", "http://***@host/"]
        );
        node.shutdown().await;
    }

    #[tokio::test]
    async fn a_stored_response_renews_no_lease() {
        let node = QueueNode::start(Config::in_memory()).await.unwrap();
        let service: &dyn QueueService = &node;
        let queue = Name::new("q").unwrap();
        let enqueue = Command::Enqueue {
            queue: queue.clone(),
            jobs: vec![NewJob::default()],
        };
        service
            .execute(&RequestContext::default(), enqueue)
            .await
            .unwrap();
        let lease = Command::lease(LeaseRequest {
            queue,
            worker: "w".into(),
            session: None,
            max: 1,
            lease_ms: Some(30_000),
            heartbeat: 0,
            provides: Default::default(),
            temporary_ms: None,
        });
        let mut granted = Vec::new();
        for _ in 0..2 {
            let reply = service.execute(&keyed(1), lease.clone()).await.unwrap();
            let (_, leases) = reply.leased().unwrap();
            granted.push((leases[0].id, leases[0].lease_ms));
        }
        let id = granted[0].0;
        assert_eq!(granted, [(id, 30_000), (id, 0)]);
        let extend = Command::Extend {
            lease: id,
            session: None,
            lease_ms: 60_000,
        };
        for expected in [60_000, 0] {
            let kept = service.execute(&keyed(2), extend.clone()).await.unwrap();
            assert!(
                matches!(kept, Reply::LeaseUpdated { lease_ms, .. } if lease_ms == expected),
                "{kept:?}"
            );
        }
        node.shutdown().await;
    }
}
