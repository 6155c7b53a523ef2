//! The errors that a handler returns.

use crate::machine::Failure;
use std::cell::Cell;
use std::convert::Infallible;
use std::error::Error;
use std::fmt::{self, Display, Formatter};
use std::pin::Pin;
use std::time::Duration;

/// The error of an attempt, which decides what happens to the job.
///
/// The `?` operator converts `anyhow::Error`, and everything else that converts to `Box<dyn Error + Send + Sync>`. The text
/// includes all sources of the error. The result is a [`Fail`], unless the error contains a [`Retry`] or a [`Dead`]: as
/// a source, as a context of anyhow or eyre, or in a variant that displays it. To let your own error type decide, implement [`IntoJobError`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobError {
    /// The attempt failed.
    Fail(Fail),
    /// The job cannot run now.
    Retry(Retry),
    /// No attempt can succeed.
    Dead(Dead),
}

/// The attempt failed. Another one follows after the queue's backoff if attempts are left.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Fail(pub String);

/// The job cannot run now. Another attempt follows after a delay. This one does not count towards `max_attempts`, but a
/// job can return to the queue only 1,000 times.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Retry {
    /// Reason for the delay.
    pub error: String,
    /// Delay before the next attempt.
    pub delay: Duration,
}

/// No attempt can succeed, so the job is dead immediately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dead(pub String);

/// What a [`Retry`] or a [`Dead`] asks for.
#[derive(Clone, Copy)]
enum Effect {
    Retry(Duration),
    Dead,
}

thread_local! {
    /// The effect of the first `Retry` or `Dead` that this thread has displayed since the value was taken.
    ///
    /// Many wrappers hide the type of what they contain from `source` and `downcast_ref`: a context of anyhow, a report of eyre, a box
    /// around either, and a transparent variant of thiserror. All of them display it.
    static DISPLAYED: Cell<Option<Effect>> = const { Cell::new(None) };
}

impl Effect {
    fn note(self) {
        DISPLAYED.set(DISPLAYED.get().or(Some(self)));
    }
}

impl Display for Retry {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        Effect::Retry(self.delay).note();
        f.write_str(&self.error)
    }
}

impl Display for Dead {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        Effect::Dead.note();
        f.write_str(&self.0)
    }
}

impl Display for JobError {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fail(fail) => fail.fmt(f),
            Self::Retry(retry) => retry.fmt(f),
            Self::Dead(dead) => dead.fmt(f),
        }
    }
}

impl Error for Retry {}

impl Error for Dead {}

impl Fail {
    /// Returns a failure with this text.
    pub fn new(error: impl Display) -> Self {
        Self(format!("{error:#}"))
    }
}

impl Retry {
    /// Returns a request for another attempt, with the delay and the reason.
    pub fn after(delay: Duration, error: impl Display) -> Self {
        let error = format!("{error:#}");
        Self { error, delay }
    }
}

impl Dead {
    /// Returns a failure with this text.
    pub fn new(error: impl Display) -> Self {
        Self(format!("{error:#}"))
    }
}

impl JobError {
    fn from_sources(error: &(dyn Error + 'static)) -> Self {
        DISPLAYED.take();
        let texts: Vec<String> = anyhow::Chain::new(error).map(ToString::to_string).collect();
        let text = texts.join(": ");
        match DISPLAYED.take() {
            Some(Effect::Retry(delay)) => Self::Retry(Retry { error: text, delay }),
            Some(Effect::Dead) => Self::Dead(Dead(text)),
            None => Self::Fail(Fail(text)),
        }
    }

    /// Returns the error as middleware expects it. `JobError::from` reverses this.
    pub(crate) fn into_boxed(self) -> Box<dyn Error + Send + Sync> {
        match self {
            Self::Fail(fail) => fail.into(),
            Self::Retry(retry) => retry.into(),
            Self::Dead(dead) => dead.into(),
        }
    }

    /// Logs the error, and returns it as the queue records it.
    pub(super) fn logged(self) -> Failure {
        match self {
            Self::Fail(Fail(error)) => {
                tracing::warn!(error, "the attempt failed");
                Failure::new(error)
            }
            Self::Retry(Retry { error, delay }) => {
                tracing::info!(error, ?delay, "the job returns to the queue");
                Failure {
                    delay_ms: Some(crate::millis(delay)),
                    ..Failure::new(error).uncounted()
                }
            }
            Self::Dead(Dead(error)) => {
                tracing::warn!(error, "the attempt failed, and the job is dead");
                Failure::dead(error)
            }
        }
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>> + 'static> From<E> for JobError {
    fn from(error: E) -> Self {
        Self::from_sources(&*error.into())
    }
}

/// An error type that the handler of a [`Worker`](super::Worker) or of a stage can return. It chooses between [`Fail`], [`Retry`] and [`Dead`].
///
/// ```
/// use quorate_work_queue::workers::IntoJobError;
/// use quorate_work_queue::{Dead, JobError, Retry};
/// use std::time::Duration;
///
/// enum MailError {
///     Throttled(Duration),
///     UnknownAddress,
///     Io(std::io::Error),
/// }
///
/// impl IntoJobError for MailError {
///     fn into_job_error(self) -> JobError {
///         match self {
///             Self::Throttled(delay) => Retry::after(delay, "too many mails").into(),
///             Self::UnknownAddress => Dead::new("the address does not exist").into(),
///             Self::Io(error) => error.into(),
///         }
///     }
/// }
/// ```
///
/// The worker calls this trait for the error that the handler returns. The `?` operator, [`any_error`] and
/// [`Workers`](crate::Workers) do not call it. With them, write `.map_err(MailError::into_job_error)?` in a handler that returns
/// [`JobError`].
#[diagnostic::on_unimplemented(
    message = "a worker does not know what `{Self}` means for a job",
    note = "pass `any_error(handler)` from `quorate_work_queue::workers`, which counts each error as a failed attempt",
    note = "or return `JobError` or `anyhow::Error` from the handler, or implement `IntoJobError` for an error type of your own"
)]
pub trait IntoJobError {
    /// Returns what happens to the job, and the reason.
    fn into_job_error(self) -> JobError;
}

macro_rules! into_job_error {
    ($($error:ty),*) => {$(
        impl IntoJobError for $error {
            fn into_job_error(self) -> JobError {
                self.into()
            }
        }
    )*};
}

into_job_error! {
    JobError, Fail, Retry, Dead, anyhow::Error, Box<dyn Error + Send + Sync>, quorate_core::error::Error,
    std::io::Error, String, Infallible
}

impl IntoJobError for Box<dyn Error> {
    fn into_job_error(self) -> JobError {
        JobError::from_sources(&*self)
    }
}

/// Any usual type of error: one that implements [`std::error::Error`], a box of one, a report of anyhow or eyre, a text, or a
/// [`JobError`]. The compiler infers `Form`, which only keeps the implementations apart.
pub trait AnyError<Form>: Sized {
    #[doc(hidden)]
    fn into_any(self) -> JobError;
}

impl<E: Into<JobError>> AnyError<JobError> for E {
    fn into_any(self) -> JobError {
        self.into()
    }
}

impl AnyError<Box<dyn Error>> for Box<dyn Error> {
    fn into_any(self) -> JobError {
        self.into_job_error()
    }
}

/// The future of a handler that [`any_error`] has adapted.
type Adapted<R> = Pin<Box<dyn Future<Output = Result<R, JobError>> + Send>>;

/// Lets the handler of a [`Worker`](super::Worker) or of a stage return [any error](AnyError). It counts as a failed attempt,
/// unless it contains a [`Retry`] or a [`Dead`].
///
/// ```
/// use quorate_work_queue::workers::{Worker, any_error};
/// use quorate_work_queue::{Context, Job, Queue};
///
/// async fn parse(job: Job<String>, _: Context) -> Result<u32, std::num::ParseIntError> {
///     job.payload.parse()
/// }
///
/// # fn start(queue: &Queue) -> Result<(), quorate_work_queue::Error> {
/// let worker = Worker::new(queue, "parse").spawn(any_error(parse))?;
/// # Ok(()) }
/// ```
pub fn any_error<J, C, R, E, Form, W>(handler: impl Fn(J, C) -> W) -> impl Fn(J, C) -> Adapted<R>
where
    E: AnyError<Form>,
    W: Future<Output = Result<R, E>> + Send + 'static,
{
    move |job, context| {
        let work = handler(job, context);
        Box::pin(async move { work.await.map_err(E::into_any) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::{Context as _, anyhow};

    #[test]
    fn wrapped_errors_keep_their_sources_and_their_effect_on_the_job() {
        let delay = Duration::from_secs(7);
        let dead = || JobError::Dead(Dead::new("a"));
        assert_eq!(
            JobError::from(anyhow!("a").context("b")),
            JobError::Fail(Fail::new("b: a"))
        );
        assert_eq!(
            JobError::from(anyhow!(Retry::after(delay, "a")).context("b")),
            JobError::Retry(Retry::after(delay, "b: a"))
        );
        assert_eq!(JobError::from(anyhow!(Dead::new("a"))), dead());
        assert_eq!(
            JobError::from(Box::<dyn Error + Send + Sync>::from(Dead::new("a"))),
            dead()
        );
        assert_eq!(
            Box::<dyn Error>::from(Dead::new("a")).into_job_error(),
            dead()
        );
    }

    #[derive(Debug, thiserror::Error)]
    enum Own {
        #[error(transparent)]
        Transparent(Dead),
        #[error("b")]
        Source(#[source] Dead),
        #[error("b: {0}")]
        Field(Dead),
        #[error(transparent)]
        Other(anyhow::Error),
    }

    #[test]
    fn the_effect_survives_wrappers_that_hide_its_type() {
        let dead = || Dead::new("a");
        let context = || {
            Err::<(), _>(std::io::Error::other("b"))
                .context(dead())
                .unwrap_err()
        };
        for (error, text) in [
            (JobError::from(context()), "a: b"),
            (None::<()>.context(dead()).unwrap_err().into(), "a"),
            (context().context("c").into(), "c: a: b"),
            (
                Box::<dyn Error + Send + Sync>::from(context()).into(),
                "a: b",
            ),
            (Own::Transparent(dead()).into(), "a"),
            (Own::Source(dead()).into(), "b: a"),
            (Own::Field(dead()).into(), "b: a"),
            (Own::Other(context()).into(), "a: b"),
        ] {
            assert_eq!(error, JobError::Dead(Dead::new(text)));
        }
    }

    #[test]
    fn the_outermost_effect_counts() {
        let retry = || Retry::after(Duration::from_secs(7), "a");
        let error = JobError::from(anyhow!(Dead::new("b")).context(retry()));
        assert!(matches!(error, JobError::Retry(Retry { delay, .. }) if delay == retry().delay));
        let error = JobError::from(anyhow!(retry()).context(Dead::new("b")));
        assert_eq!(error, JobError::Dead(Dead::new("b: a")));
    }

    #[test]
    fn an_effect_that_was_displayed_earlier_does_not_count() {
        let text = JobError::Dead(Dead::new("a")).to_string();
        assert_eq!(JobError::from(text), JobError::Fail(Fail::new("a")));
    }
}
