//! Moves between replicas in memory. `tests/sites/moves.py` kills real processes.

mod content;
mod faults;
mod leftovers;
mod refusals;

use super::*;
use crate::machine::{
    Command, Completion, JobFilter, Lease, LeaseRequest, Settings, Settle, Settlement, State,
};
use crate::service::RequestContext;
use tempfile::TempDir;

const HOUR: Duration = Duration::from_secs(3_600);

/// Returns two clusters with their own blob stores.
async fn clusters() -> (Cluster, Cluster, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let start = async |name: &str| {
        let blobs = Blobs::open(&format!("file://{}/{name}", dir.path().display())).unwrap();
        Cluster {
            name: name.to_owned(),
            client: Queue::in_memory().await.unwrap().blobs(blobs.clone()),
            blobs: Ok(Some(blobs)),
            served: None,
            memory: None,
        }
    };
    (start("east").await, start("west").await, dir)
}

async fn plan(queue: &str, from: &Cluster, to: &Cluster) -> Result<Plan, Error> {
    let name = Name::new(queue).unwrap();
    Box::pin(Plan::new(&name, from.clone(), to.clone(), |_, _| ())).await
}

async fn start(queue: &str, from: &Cluster, to: &Cluster) -> Result<Move, Error> {
    Box::pin(plan(queue, from, to).await?.start()).await
}

/// Runs steps until no job waits.
async fn finish(moving: &mut Move) -> Result<Step, Error> {
    for _ in 0..100 {
        match Box::pin(moving.step()).await? {
            Step::More => {}
            step => return Ok(step),
        }
    }
    panic!("the move makes no progress");
}

async fn move_all(from: &Cluster, to: &Cluster) -> Totals {
    let mut moving = start("q", from, to).await.unwrap();
    assert_eq!(finish(&mut moving).await, Ok(Step::Done));
    moving.totals()
}

impl Cluster {
    fn store(&self) -> &Blobs {
        self.blobs.as_ref().unwrap().as_ref().unwrap()
    }

    /// Returns the jobs that have run or will run.
    async fn live(&self, queue: &str) -> Vec<JobView> {
        let jobs = self.client.jobs(queue, JobFilter::default(), usize::MAX);
        let mut jobs = jobs.await.unwrap();
        jobs.retain(|job| job.state != State::Cancelled);
        jobs
    }

    async fn numbers(&self, queue: &str) -> Vec<u32> {
        let number = |job: &JobView| serde_json::from_slice(&job.job.payload).unwrap();
        self.live(queue).await.iter().map(number).collect()
    }

    async fn set(&self, queue: &str, change: impl FnOnce(&mut Settings)) {
        let mut settings = Settings::default();
        change(&mut settings);
        self.client.configure(queue, settings).await.unwrap();
    }

    async fn lease(&self, queue: &str, max: u32) -> Vec<Lease> {
        let then = Some(LeaseRequest {
            queue: Name::new(queue).unwrap(),
            worker: "w".into(),
            session: None,
            max,
            lease_ms: Some(3_600_000),
            heartbeat: 0,
            provides: Default::default(),
            temporary_ms: None,
        });
        self.send(Vec::new(), then).await
    }

    async fn settle(&self, lease: &Lease, settlement: Settlement) {
        let settle = Settle {
            lease: lease.id,
            session: None,
            settlement,
        };
        self.send(vec![settle], None).await;
    }

    async fn send(&self, settle: Vec<Settle>, then: Option<LeaseRequest>) -> Vec<Lease> {
        let (service, caller) = (self.client.service(), RequestContext::default());
        let reply = service.execute(&caller, Command::Settle { settle, then });
        let (_, leased) = reply.await.unwrap().settled().unwrap();
        leased.map(|(_, leases)| leases).unwrap_or_default()
    }

    /// Completes all ready jobs.
    async fn work(&self, queue: &str) {
        for lease in self.lease(queue, 100).await {
            let done = Settlement::Complete(Completion::default());
            self.settle(&lease, done).await;
        }
    }
}
