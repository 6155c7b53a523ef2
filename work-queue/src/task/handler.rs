//! The signatures that the handler of a task may have.
#![allow(
    unreachable_pub,
    reason = "the bounds of `TaskHandler` need public items, which users must not name"
)]

use super::state::{Shared, States};
use super::{Task, TaskRequest};
use crate::queue::{Queue, from_json};
use crate::worker::{AnyError, Context, Job, JobError, typed, undecodable};
use futures::future::BoxFuture;
use quorate_core::error::Error;
use std::any::type_name;
use std::sync::Arc;

/// Runs an attempt, and returns its result as JSON.
pub(super) type RunAttempt =
    Arc<dyn Fn(TaskRequest) -> BoxFuture<'static, Result<Vec<u8>, JobError>> + Send + Sync>;

/// What the arguments of handlers come from.
pub struct Environment {
    pub(super) queue: Queue,
    pub(super) states: States,
}

/// An async function or closure that runs a [`Task`].
///
/// - Its first argument is the task. With [`Job<T>`](Job) instead, it also has the ID, the attempt and the labels of the job.
/// - Up to five more arguments follow in any order: [`Shared<S>`](Shared) for each state, the [`Context`], and the [`Queue`].
/// - It returns the output of the task, or a `Result` of the output and [any error](AnyError).
///
/// A closure needs the types of its arguments, and is cloned for each job. The compiler infers `Signature`.
///
/// ```compile_fail,E0277
/// # use quorate_work_queue::{Queue, Task, Workers};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Count;
/// impl Task for Count {
///     const QUEUE: &'static str = "count";
///     type Output = u64;
/// }
///
/// // The output has another type.
/// async fn count(_: Count) -> String { String::new() }
/// # fn start(queue: &Queue) { let _ = Workers::new(queue).handle(count); }
/// ```
#[diagnostic::on_unimplemented(
    message = "this function cannot handle a task",
    label = "not a handler",
    note = "a handler is an `async fn` whose first argument is `T` or `Job<T>`, by value, where `T` implements `Task`",
    note = "up to five more arguments can be `Shared<S>` for a value of `Workers::state`, `Context` or `Queue`",
    note = "it returns `T::Output` or `Result<T::Output, E>`, where `E` implements `std::error::Error` or is a boxed error, `anyhow::Error`, `eyre::Report`, `JobError` or a text",
    note = "a closure needs the types of its arguments, and what it captures must be `Clone`, `Send` and `Sync`"
)]
pub trait TaskHandler<Signature>: Send + Sync + 'static {
    #[doc(hidden)]
    const QUEUE: &'static str;

    /// The future of the handler. `Workers::handle` requires it to be `Send`, so that the compiler names the value that is not.
    type Future;

    /// Finds the state for the arguments, and returns the function that runs an attempt.
    #[doc(hidden)]
    fn bind(self, environment: &Environment) -> Result<RunAttempt, Error>
    where
        Self::Future: Send;
}

/// The first argument of a handler.
pub trait First: Send + 'static {
    type Task: Task;

    fn from_job(job: Job<Self::Task>) -> Self;
}

impl<T: Task> First for T {
    type Task = T;

    fn from_job(job: Job<T>) -> T {
        job.payload
    }
}

impl<T: Task> First for Job<T> {
    type Task = T;

    fn from_job(job: Self) -> Self {
        job
    }
}

/// A further argument of a handler.
pub trait Argument: Send + Sized + 'static {
    /// The part that all jobs have in common.
    type Bound: Send + Sync + 'static;

    /// Fails with the name of the missing state.
    fn bind(environment: &Environment) -> Result<Self::Bound, &'static str>;

    fn for_job(bound: &Self::Bound, context: &Context) -> Self;
}

impl<S: ?Sized + Send + Sync + 'static> Argument for Shared<S> {
    type Bound = Self;

    fn bind(environment: &Environment) -> Result<Self, &'static str> {
        environment.states.get().ok_or(type_name::<S>())
    }

    fn for_job(state: &Self, _: &Context) -> Self {
        state.clone()
    }
}

impl Argument for Queue {
    type Bound = Self;

    fn bind(environment: &Environment) -> Result<Self, &'static str> {
        Ok(environment.queue.clone())
    }

    fn for_job(queue: &Self, _: &Context) -> Self {
        queue.clone()
    }
}

impl Argument for Context {
    type Bound = ();

    fn bind(_: &Environment) -> Result<(), &'static str> {
        Ok(())
    }

    fn for_job((): &(), context: &Context) -> Self {
        context.clone()
    }
}

/// What a handler returns for a task with the output `O`. `Form` keeps the implementations apart.
pub trait Outcome<O, Form> {
    fn into_result(self) -> Result<O, JobError>;
}

impl<O> Outcome<O, ()> for O {
    fn into_result(self) -> Result<O, JobError> {
        Ok(self)
    }
}

impl<O, Form, E: AnyError<Form>> Outcome<O, (Form,)> for Result<O, E> {
    fn into_result(self) -> Result<O, JobError> {
        self.map_err(E::into_any)
    }
}

/// Returns the function that decodes the task, passes it to `call`, and encodes the output.
fn run_attempt<T, Form, W>(
    queue: &Queue,
    call: impl Fn(Job<T>, &Context) -> W + Send + Sync + 'static,
) -> RunAttempt
where
    T: Task,
    W: Future<Output: Outcome<T::Output, Form>> + Send,
{
    let common = Arc::new((queue.clone(), call));
    Arc::new(move |TaskRequest { job, context }| {
        let common = Arc::clone(&common);
        Box::pin(async move {
            let (queue, call) = &*common;
            let task = match from_json(&job.payload) {
                Ok(task) => task,
                Err(error) => {
                    return Err(
                        Box::pin(undecodable::verdict(queue, job.id, job.attempt, error)).await,
                    );
                }
            };
            let work = call(job.with_payload(task), &context);
            typed::encode(&work.await.into_result()?)
        })
    })
}

fn missing_state<T: Task>(state: &str) -> Error {
    let task = type_name::<T>();
    Error::invalid(format!(
        "the handler of {task} takes Shared<{state}>, but the workers have no such state; add it with Workers::state"
    ))
}

macro_rules! task_handler {
    ($($argument:ident $bound:ident),*) => {
        #[diagnostic::do_not_recommend]
        impl<F, W, Form, J, $($argument),*> TaskHandler<(Form, J, $($argument),*)> for F
        where
            F: FnOnce(J, $($argument),*) -> W + Clone + Send + Sync + 'static,
            J: First,
            $($argument: Argument,)*
            W: Future<Output: Outcome<<J::Task as Task>::Output, Form>>,
        {
            const QUEUE: &'static str = <J::Task as Task>::QUEUE;

            type Future = W;

            fn bind(self, environment: &Environment) -> Result<RunAttempt, Error>
            where
                W: Send,
            {
                $(let $bound = $argument::bind(environment).map_err(missing_state::<J::Task>)?;)*
                Ok(run_attempt(&environment.queue, move |job, _context| {
                    self.clone()(J::from_job(job), $($argument::for_job(&$bound, _context)),*)
                }))
            }
        }
    };
}

task_handler!();
task_handler!(A a);
task_handler!(A a, B b);
task_handler!(A a, B b, C c);
task_handler!(A a, B b, C c, D d);
task_handler!(A a, B b, C c, D d, E e);
