//! Typed tasks, a thin layer over [`Queue::job`] and [`Worker`](crate::Worker). A type names its queue and its result, and its jobs
//! are ordinary ones with JSON.

mod handler;
mod layer;
mod schedule;
mod state;
mod workers;

pub use handler::TaskHandler;
pub use layer::{TaskRequest, TaskService};
pub use schedule::TaskSchedule;
pub use state::Shared;
pub use workers::Workers;

use crate::machine::JobId;
use crate::queue::{Enqueued, JobBuilder, JobFailed, Queue};
use quorate_core::error::Error;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::marker::PhantomData;

/// A kind of job. [`Queue::push`] enqueues one, and [`Workers`] runs it.
///
/// The job is an ordinary one in the queue [`Task::QUEUE`], with the JSON of the task as its payload and that of the output as its
/// result. Programs in other languages can enqueue and run it.
///
/// ```
/// use quorate_work_queue::Task;
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Resize {
///     image: String,
///     width: u32,
/// }
///
/// impl Task for Resize {
///     const QUEUE: &'static str = "resize";
///     type Output = String;
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a task",
    note = "add `impl Task for {Self} {{ const QUEUE: &'static str = \"name\"; type Output = (); }}`, or use `Queue::enqueue` with the name of a queue"
)]
pub trait Task: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The name of the queue. Each type needs its own. The first job creates the queue.
    const QUEUE: &'static str;

    /// The result of the handler.
    type Output: Serialize + DeserializeOwned + 'static;

    /// Sets options for each job of this type, such as `job.max_attempts(10)` or `job.dedupe_key(&self.id)`. The methods that
    /// take the name of a queue, such as [`Queue::enqueue`], do not call this.
    fn options(&self, job: JobBuilder) -> JobBuilder {
        job
    }
}

impl Queue {
    /// Enqueues a task. When this returns, a majority of replicas has synced its job to disk.
    pub async fn push<T: Task>(&self, task: &T) -> Result<TaskHandle<T>, Error> {
        self.push_with(task, |job| job).await
    }

    /// Like [`Queue::push`], but with options: `queue.push_with(&task, |job| job.delay(hour))`. They apply after
    /// [`Task::options`].
    pub async fn push_with<T: Task>(
        &self,
        task: &T,
        options: impl FnOnce(JobBuilder) -> JobBuilder,
    ) -> Result<TaskHandle<T>, Error> {
        Ok(TaskHandle {
            enqueued: options(self.job_of(task)?).enqueue().await?,
            queue: self.clone(),
            task: PhantomData,
        })
    }

    /// Enqueues many tasks at a high rate, in their order, and returns their number. This is not atomic. It stops at the first
    /// failure, as a [`Producer`](crate::jobs::Producer) does, and the error says how many of the first tasks are stored.
    pub async fn push_all<T: Task>(
        &self,
        tasks: impl IntoIterator<Item = T>,
    ) -> Result<u64, Error> {
        let producer = self.producer(T::QUEUE)?;
        for task in tasks {
            let fed = async { producer.feed_job(self.job_of(&task)?.build()?).await };
            if let Err(mut error) = fed.await {
                // If an earlier task has failed, `finish` returns that failure instead.
                let stored = producer.finish().await?;
                error.detail = format!(
                    "the first {stored} tasks are stored, but not the next one: {}",
                    error.detail
                );
                return Err(error);
            }
        }
        Ok(producer.finish().await?)
    }

    fn job_of<T: Task>(&self, task: &T) -> Result<JobBuilder, Error> {
        let job = self.job(T::QUEUE, task);
        // JSON turns NaN and infinity into `null`, which no worker could decode.
        let json = job.clone().build()?.payload;
        if json.windows(4).any(|text| text == b"null")
            && let Err(error) = serde_json::from_slice::<T>(&json)
        {
            bail!(
                InvalidArgument,
                "the task cannot be read back from its JSON: {error}; JSON has no NaN or infinity, so use an Option or a string"
            );
        }
        Ok(task.options(job))
    }
}

/// A task that is in its queue. Dropping the handle does not affect the job.
pub struct TaskHandle<T> {
    queue: Queue,
    enqueued: Enqueued,
    task: PhantomData<fn() -> T>,
}

impl<T: Task> TaskHandle<T> {
    /// Returns the ID of the job, for [`Queue::get`], [`Queue::cancel`] and the command line.
    pub fn id(&self) -> JobId {
        self.enqueued.id
    }

    /// Whether the job existed before, with the same dedupe key.
    pub fn is_duplicate(&self) -> bool {
        self.enqueued.duplicate
    }

    /// Waits for the output of the task, as [`Queue::wait`] does. This has no time limit.
    pub async fn wait(&self) -> Result<T::Output, JobFailed> {
        self.queue.wait(self.id()).await
    }
}

impl<T> Clone for TaskHandle<T> {
    fn clone(&self) -> Self {
        Self {
            queue: self.queue.clone(),
            ..*self
        }
    }
}

impl<T> fmt::Debug for TaskHandle<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TaskHandle")
            .field(&self.enqueued.id)
            .finish()
    }
}
