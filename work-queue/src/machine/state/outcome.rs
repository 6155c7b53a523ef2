//! The forms in which a job contains a completion and a failure. They have the encoding of the settlements, but the result and
//! the log tail can be outside the row.

use crate::machine::types::{Blob, Completion, Failure, Handover, blobs_bytes};
use bytes::Bytes;
use quorate_core::value::{Value, Values};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, LazyLock};

/// See [`Completion`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct CompletionRow {
    pub(in crate::machine) result: Value,
    pub(in crate::machine) result_is_json: bool,
    pub(in crate::machine) outputs: Vec<Blob>,
    pub(in crate::machine) log: Option<Box<Blob>>,
    pub(in crate::machine) handover: Option<Box<Handover>>,
    /// Whether the job has given up its files, see `intermediate`.
    pub(in crate::machine) is_freed: bool,
}

/// See [`Failure`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct FailureRow {
    pub(in crate::machine) error: Arc<str>,
    pub(in crate::machine) retry: bool,
    pub(in crate::machine) delay_ms: Option<u64>,
    pub(in crate::machine) exit_code: Option<i32>,
    pub(in crate::machine) signal: Option<i32>,
    pub(in crate::machine) log_tail: Value,
    uncounted: bool,
    pub(in crate::machine) log: Option<Box<Blob>>,
}

fn log_bytes(log: Option<&Blob>) -> usize {
    log.map_or(0, |log| blobs_bytes(std::slice::from_ref(log)))
}

impl CompletionRow {
    /// Empty completions are common, and need no allocation.
    pub(in crate::machine) fn new(done: Completion, values: &mut Values) -> Arc<Self> {
        static EMPTY: LazyLock<Arc<CompletionRow>> = LazyLock::new(Arc::default);
        if EMPTY.matches(&done) {
            return Arc::clone(&EMPTY);
        }
        let Completion {
            result,
            result_is_json,
            outputs,
            log,
            handover,
            cache: _,
        } = done;
        Arc::new(Self {
            result: values.store(result),
            result_is_json,
            outputs,
            log,
            handover,
            is_freed: false,
        })
    }

    /// Whether the job has produced nothing.
    pub(in crate::machine) fn is_empty(&self) -> bool {
        !self.is_freed && self.matches(&Completion::default())
    }

    /// Whether the row was made from this completion.
    pub(in crate::machine) fn matches(&self, done: &Completion) -> bool {
        let Completion {
            result,
            result_is_json,
            outputs,
            log,
            handover,
            cache: _,
        } = done;
        (&self.result_is_json, &self.handover) == (result_is_json, handover)
            && (self.is_freed || (&self.outputs, &self.log) == (outputs, log))
            && self.result.matches(result)
    }

    /// See [`Completion::bytes`].
    pub(in crate::machine) fn bytes(&self) -> usize {
        let routes = self.handover.iter().flat_map(|it| &it.routes);
        let routes = routes.map(|route| route.len()).sum::<usize>();
        self.result.len() + blobs_bytes(&self.outputs) + log_bytes(self.log.as_deref()) + routes
    }
}

impl FailureRow {
    pub(in crate::machine) fn new(failure: Failure, values: &mut Values) -> Box<Self> {
        let Failure {
            error,
            retry,
            delay_ms,
            exit_code,
            signal,
            log_tail,
            uncounted,
            log,
        } = failure;
        let log_tail = values.store(Bytes::copy_from_slice(log_tail.as_bytes()));
        Box::new(Self {
            error,
            retry,
            delay_ms,
            exit_code,
            signal,
            log_tail,
            uncounted,
            log,
        })
    }

    /// Whether the row was made from this failure. The logs are not compared if the job `is_freed`.
    pub(in crate::machine) fn matches(&self, failure: &Failure, is_freed: bool) -> bool {
        let Failure {
            error,
            retry,
            delay_ms,
            exit_code,
            signal,
            log_tail,
            uncounted,
            log,
        } = failure;
        (&self.error, &self.retry, &self.delay_ms, &self.uncounted)
            == (error, retry, delay_ms, uncounted)
            && (&self.exit_code, &self.signal) == (exit_code, signal)
            && (is_freed || self.log == *log)
            && self.log_tail.matches(log_tail.as_bytes())
    }

    /// See [`Failure::bytes`].
    pub(in crate::machine) fn bytes(&self) -> usize {
        self.error.len() + self.log_tail.len() + log_bytes(self.log.as_deref())
    }
}
