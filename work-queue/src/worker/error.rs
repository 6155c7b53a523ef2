//! The errors that a handler returns.

use crate::machine::Failure;
use std::any::Any;
use std::convert::Infallible;
use std::error::Error;
use std::fmt::Display;
use std::time::Duration;

/// The error of an attempt, which decides what happens to the job.
///
/// The `?` operator converts `anyhow::Error`, and everything else that converts to `Box<dyn Error + Send + Sync>`. The text
/// includes all sources of the error. The result is a [`Fail`], unless the error or one of its sources is a [`Retry`] or a
/// [`Dead`]. To let your own error type decide, implement [`IntoJobError`].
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
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
#[non_exhaustive]
pub struct Retry {
    /// Reason for the delay.
    pub error: String,
    /// Delay before the next attempt.
    pub delay: Duration,
}

/// No attempt can succeed, so the job is dead immediately.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Dead(pub String);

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
        let sources = || anyhow::Chain::new(error);
        let text = sources()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(": ");
        if let Some(retry) = sources().find_map(|source| source.downcast_ref::<Retry>()) {
            Self::Retry(Retry::after(retry.delay, text))
        } else if sources().any(<dyn Error>::is::<Dead>) {
            Self::Dead(Dead(text))
        } else {
            Self::Fail(Fail(text))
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
        // Converting an `anyhow::Error` to a box would hide the type of the error that it wraps.
        match (&error as &dyn Any).downcast_ref::<anyhow::Error>() {
            Some(error) => Self::from_sources(error.as_ref()),
            None => Self::from_sources(&*error.into()),
        }
    }
}

/// An error type that a handler can return. It chooses between [`Fail`], [`Retry`] and [`Dead`].
///
/// ```
/// use quorate_work_queue::{Dead, IntoJobError, JobError, Retry};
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
/// The worker calls this trait for the error that the handler returns. The `?` operator does not call it, so write
/// `.map_err(MailError::into_job_error)?` in a handler that returns [`JobError`].
#[diagnostic::on_unimplemented(
    note = "return `JobError` or `anyhow::Error` from the handler, or implement `IntoJobError` for `{Self}`"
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

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::anyhow;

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
}
