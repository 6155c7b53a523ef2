//! The workers of several kinds of tasks.

use super::handler::{Environment, RunAttempt, TaskHandler};
use super::layer::{self, TaskRequest, TaskService};
use super::state::States;
use crate::machine::{Lease, Settlement};
use crate::queue::Queue;
use crate::worker::{
    Context, Fail, Handler, Job, JobError, Readiness, Worker, WorkerHandle, WorkerReport, typed,
};
use async_trait::async_trait;
use futures::FutureExt as _;
use quorate_core::error::Error;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tower_layer::{Identity, Layer, Stack};
use tower_service::Service;

/// The default number of slots. With one, a long task would delay all other kinds.
const SLOTS: usize = 8;

type Bind = Box<dyn FnOnce(&Environment) -> Result<RunAttempt, Error> + Send>;

/// Runs [tasks](super::Task). Their handlers share the state, the slots, the connection and the shutdown.
///
/// ```no_run
/// # use quorate_work_queue::{Queue, Shared, Task, Workers, shutdown_signal};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Welcome { to: String }
/// # impl Task for Welcome { const QUEUE: &'static str = "welcome"; type Output = (); }
/// # struct Mailer;
/// # impl Mailer { async fn send(&self, _: &str) -> std::io::Result<()> { Ok(()) } }
/// async fn welcome(task: Welcome, mailer: Shared<Mailer>) -> std::io::Result<()> {
///     mailer.send(&task.to).await
/// }
///
/// # async fn run(queue: Queue, mailer: Mailer) -> anyhow::Result<()> {
/// Workers::new(&queue).state(mailer).handle(welcome).run_until(shutdown_signal()).await?;
/// # Ok(()) }
/// ```
///
/// The order of the calls does not matter, except among the layers. All that [`Worker`] says about crashes, blocking and dropping
/// applies here too.
#[must_use = "the workers run only after spawn() or run_until()"]
pub struct Workers<L = Identity> {
    environment: Environment,
    /// The settings of the worker of each queue.
    worker: Worker,
    handlers: Vec<(&'static str, Bind)>,
    layers: L,
    readiness: Readiness,
}

impl<L> std::fmt::Debug for Workers<L> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let queues: Vec<_> = self.handlers.iter().map(|(queue, _)| queue).collect();
        f.debug_struct("Workers")
            .field("queues", &queues)
            .finish_non_exhaustive()
    }
}

impl Workers {
    /// Returns workers without handlers.
    pub fn new(queue: &Queue) -> Self {
        Self {
            environment: Environment {
                queue: queue.clone(),
                states: States::default(),
            },
            worker: Worker::new(queue, "").slots(SLOTS),
            handlers: Vec::new(),
            layers: Identity::new(),
            readiness: Readiness::new(queue),
        }
    }
}

impl<L> Workers<L> {
    /// Adds the handler of a task. [`TaskHandler`] lists the signatures that it may have.
    pub fn handle<H, Signature>(mut self, handler: H) -> Self
    where
        H: TaskHandler<Signature>,
        H::Future: Send,
    {
        let bind = |environment: &Environment| handler.bind(environment);
        self.handlers.push((H::QUEUE, Box::new(bind)));
        self
    }

    /// Adds a value that handlers receive as [`Shared<S>`](super::Shared). An `Arc<S>` is also received as `Shared<S>`. There is one
    /// value of each type, so a later one replaces an earlier one.
    pub fn state<S: Send + Sync + 'static>(mut self, state: S) -> Self {
        self.environment.states.insert(state);
        self
    }

    /// Sets the maximum number of concurrent jobs of all kinds together, from 1 to 1,000. Default 8.
    ///
    /// One kind can use all slots, and kinds with a backlog share them equally. A job that arrives while all slots are busy waits
    /// here for up to a second, and then returns to its queue. That raises [`Job::attempt`], but is not a failure.
    pub fn slots(self, slots: usize) -> Self {
        self.options(|worker| worker.slots(slots))
    }

    /// Sets how long running jobs may continue after the shutdown begins, as [`Worker::drain`] does. Default 8 s.
    pub fn drain(self, drain: Duration) -> Self {
        self.options(|worker| worker.drain(drain))
    }

    /// Sets the other options of a [`Worker`], as in `workers.options(|worker| worker.name("mailer"))`.
    pub fn options(mut self, options: impl FnOnce(Worker) -> Worker) -> Self {
        self.worker = options(self.worker);
        self
    }

    /// Wraps all handlers in one instance of a layer of [tower](https://docs.rs/tower), such as a timeout or a rate limit. A later
    /// layer wraps the earlier ones. An error of a layer counts like one of the handler. A job that waits in a layer has a slot.
    pub fn layer<Outer>(self, layer: Outer) -> Workers<Stack<L, Outer>> {
        Workers {
            environment: self.environment,
            worker: self.worker,
            handlers: self.handlers,
            layers: Stack::new(self.layers, layer),
            readiness: self.readiness,
        }
    }

    /// Returns what a readiness probe checks. It reports that the workers are not ready until they have started.
    pub fn readiness(&self) -> Readiness {
        self.readiness.clone()
    }
}

impl<L> Workers<L>
where
    L: Layer<TaskService, Service: Send + 'static>,
    L::Service: Service<TaskRequest, Response = Vec<u8>, Error: Into<JobError>, Future: Send>,
{
    /// Runs until `signal` completes, for example [`shutdown_signal`](crate::shutdown_signal), and the running jobs have ended or
    /// returned to their queues.
    ///
    /// # Errors
    /// Fails at once for the reasons of [`Workers::spawn`], and with `stopped` after [`Queue::shutdown`].
    pub async fn run_until(self, signal: impl Future) -> Result<WorkerReport, Error> {
        self.spawn()?.run_until(signal).await
    }

    /// Starts the workers, and returns at once. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// Fails if a name or an option is invalid, a handler takes a state that is missing, or two handlers have the same queue.
    pub fn spawn(self) -> Result<WorkerHandle, Error> {
        ensure!(
            !self.handlers.is_empty(),
            InvalidArgument,
            "the workers have no handler; add one with Workers::handle"
        );
        let mut routes = BTreeMap::new();
        for (queue, bind) in self.handlers {
            ensure!(
                routes.insert(queue, bind(&self.environment)?).is_none(),
                InvalidArgument,
                "two handlers have the queue {queue}; give each type of task its own QUEUE, and one handler"
            );
        }
        let queues: Vec<&str> = routes.keys().copied().collect();
        let run = layer::wrap(router(routes), &self.layers);
        let queue = self.environment.queue;
        let handler: Arc<dyn Handler> = Arc::new(Tasks { queue, run });
        let handlers = queues
            .into_iter()
            .map(|queue| (queue, Arc::clone(&handler)));
        self.worker.start_each(handlers.collect(), self.readiness)
    }
}

/// Returns the function that passes each attempt to the handler of its queue.
fn router(routes: BTreeMap<&'static str, RunAttempt>) -> RunAttempt {
    Arc::new(
        move |request| match routes.get(request.job.queue.as_str()) {
            Some(run) => run(request),
            None => {
                let queue = request.job.queue;
                let error = Fail(format!(
                    "a layer has changed the queue to {queue}, which has no handler"
                ));
                std::future::ready(Err(JobError::Fail(error))).boxed()
            }
        },
    )
}

/// The handlers with their layers, as the engine calls them.
struct Tasks {
    queue: Queue,
    run: RunAttempt,
}

#[async_trait]
impl Handler for Tasks {
    async fn handle(&self, lease: Lease, context: Context) -> Settlement {
        let work = |mut lease: Lease| {
            let payload = std::mem::take(&mut lease.payload);
            (self.run)(TaskRequest {
                job: Job::new(lease, payload),
                context: context.clone(),
            })
        };
        typed::run_json(&self.queue, lease, &context, work, Vec::new).await
    }
}
