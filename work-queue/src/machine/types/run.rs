//! The runs of pipelines, and their items.

use super::environment::RunEnvironment;
use super::ids::{JobId, RunId};
use super::job::{Blob, blobs_bytes, labels_bytes};
use super::pipeline::StageKind;
use super::view::Counts;
use bytes::Bytes;
use quorate_core::types::{LogTime, Name};
use quorate_core::{codec, hash};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;
use std::sync::Arc;

/// The data that passes from one stage to the next. [`Queue::item`](crate::Queue::item) creates one with a JSON payload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Item {
    /// Opaque bytes, up to 512 KiB.
    pub payload: Bytes,
    /// Whether the payload is JSON text.
    pub payload_is_json: bool,
    /// Files.
    pub inputs: Vec<Blob>,
    /// The items that a job produces inherit its labels.
    pub labels: Vec<(Arc<str>, Arc<str>)>,
}

impl Item {
    /// The label with the path of the input file from which an item comes. That of a directory ends with a slash. Like all labels, it is inherited.
    pub const INPUT: &str = "quorate.input";
    /// The label with the common directory of the input files of a run, if they are in several directories.
    pub const INPUT_ROOT: &str = "quorate.input_root";
    /// The label with the modification time of the input file, in seconds since 1970 with up to nine decimals. It is in the key of a job
    /// only with [`Stage::keep_times`](super::Stage::keep_times), and does not count toward the limit on labels.
    pub const INPUT_TIME: &str = "quorate.input_time";

    /// Whether a label describes the input file. Users do not set such a label, so it does not count toward the limit of an emitted
    /// item. A job that combines several inputs does not inherit it.
    pub fn is_origin(key: &str) -> bool {
        matches!(key, Self::INPUT | Self::INPUT_ROOT | Self::INPUT_TIME)
    }

    /// Returns the size of the payload and of all texts.
    pub fn bytes(&self) -> usize {
        self.payload.len() + blobs_bytes(&self.inputs) + labels_bytes(&self.labels)
    }

    /// Returns the value of a label.
    pub fn label(&self, key: &str) -> Option<&str> {
        let found = self.labels.iter().find(|(name, _)| **name == *key);
        found.map(|(_, value)| &**value)
    }

    /// Returns a hash of the payload and the files. A file is identified by its SHA-256 if that is known, because the same
    /// content can be stored under several names.
    pub(crate) fn content_hash(&self) -> u64 {
        Self::hash_with_files(hash::fold_bytes(0, &self.payload), &self.inputs)
    }

    pub(crate) fn hash_with_files(payload_hash: u64, files: &[Blob]) -> u64 {
        let files = files.iter().map(|file| match &*file.sha256 {
            "" => file.uri.as_bytes(),
            sha256 => sha256.as_bytes(),
        });
        files.fold(payload_hash, hash::fold_bytes)
    }

    /// Returns the hash by which the inputs of two runs with the same key are compared.
    pub fn fingerprint<'a>(items: impl IntoIterator<Item = &'a Self>) -> u64 {
        items.into_iter().fold(1, |all, item| {
            let labels = item.labels.iter();
            let labels = labels.map(|label| hash::fold_bytes(0, &codec::encode(label)));
            hash::fold(all, labels.fold(item.content_hash(), u64::wrapping_add))
        })
    }
}

/// A run to start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NewRun {
    /// Starting a run with the same key and the same input returns the first one, unless that was cancelled.
    pub key: Option<Arc<str>>,
    pub items: Vec<Item>,
    /// Whether more items follow with [`Run::feed`](crate::pipelines::Run::feed).
    pub open: bool,
    /// Any hash of the whole input. If it is set, it is compared instead of `items` when the key exists.
    pub fingerprint: Option<u64>,
    /// The key applies for at least this time, even if the run is removed earlier. After that removal, the key matches any input.
    pub key_window_ms: Option<u64>,
    /// W3C trace context for all jobs of the run.
    pub traceparent: Option<Arc<str>>,
    /// Overrides parameters, in each stage that declares them.
    pub params: BTreeMap<String, String>,
    /// This stage and the later ones take no results from the cache.
    pub from: Option<Name>,
    /// Whether a completed run with the same key gives it to a new run, instead of being returned.
    pub again: bool,
    /// The client's list of the files that the run does not need in the blob store. Workers read it.
    #[doc(hidden)]
    pub absent_files: Option<Blob>,
    /// The scripts that its workers must have, and the locale of their commands. A run that exists already keeps its own.
    pub environment: Option<RunEnvironment>,
    /// How long the run is stored once it is final, instead of the retention of its pipeline.
    pub retention_ms: Option<u64>,
}

impl NewRun {
    /// Returns a run whose whole input is these items.
    pub fn new(items: Vec<Item>) -> Self {
        Self {
            items,
            ..Self::default()
        }
    }
}

/// The decision of a completed job about its item, if that differs from the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    /// Whether the completion passes nothing on. A filter or splitter then drops its item. In other stages, the result of the job
    /// does not become an item. The result of a job that has emitted items never becomes one, regardless of this flag.
    pub drop: bool,
    /// The routes on which a splitter sends its item.
    pub routes: Vec<Arc<str>>,
}

impl Handover {
    /// Returns the value of [`Completion::handover`](super::Completion::handover).
    pub fn boxed(self) -> Option<Box<Self>> {
        (self != Self::default()).then(|| Box::new(self))
    }
}

/// The place of a job in a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct StageInfo {
    pub pipeline: Name,
    /// The version of the pipeline that the run uses.
    pub version: u64,
    pub run: RunId,
    /// The name of the stage.
    pub name: Name,
    pub kind: StageKind,
    /// Identifies the item of the job within the stage.
    pub path: Vec<u32>,
    /// The number of items that the attempts of the job have emitted.
    pub emitted: u32,
    /// The exit code with which the command of a filter drops its item.
    pub drop_exit_code: Option<u32>,
    /// The edition of the pipeline. Absent is 1.
    pub edition: Option<u32>,
    /// Whether the job must run even if the cache has its result.
    #[serde(default)]
    pub forced: bool,
    /// Increases when the run gets another environment, and is 0 if it has had none.
    #[serde(default)]
    pub environment: u64,
}

/// State of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RunState {
    /// Accepts more input.
    Open,
    Running,
    /// The run cannot end until a dead job is retried or skipped. Its other jobs continue.
    Held,
    /// Final: all stages are completed.
    Completed,
    /// Final: the run or one of its jobs was cancelled.
    Cancelled,
}

impl RunState {
    /// Whether the run has ended.
    pub fn is_final(self) -> bool {
        matches!(self, Self::Completed | Self::Cancelled)
    }
}

/// State of a stage in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum StageState {
    /// The stage has not begun.
    Waiting,
    Running,
    /// The stage has a dead job that was not skipped.
    Held,
    /// The stage has passed on all its items.
    Completed,
    /// The run was cancelled before the stage was completed.
    Cancelled,
}

/// A run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
#[must_use = "the run may be cancelled; check its `state`"]
pub struct RunView {
    pub id: RunId,
    pub pipeline: Name,
    /// The version of the pipeline that was current when the run started or was last resumed.
    pub version: u64,
    pub key: Option<Arc<str>>,
    pub state: RunState,
    /// The number of items in the input.
    pub items: u32,
    /// Whether more items can follow.
    pub open: bool,
    pub stages: Vec<StageView>,
    pub created: LogTime,
    pub finished: Option<LogTime>,
    /// The largest estimate of its stages.
    pub eta_ms: Option<u64>,
    /// Increases with each change of the run.
    pub revision: u64,
    /// When a client last resumed it, or asked for it again by its key.
    pub requested: Option<LogTime>,
    /// The hash of its input, see [`NewRun::fingerprint`].
    pub fingerprint: Option<u64>,
    /// The parameters that it overrides.
    pub params: BTreeMap<String, String>,
    /// See [`NewRun::absent_files`]. A final run has none.
    #[doc(hidden)]
    pub absent_files: Option<Blob>,
    /// See [`NewRun::environment`]. A final run has none.
    pub environment: Option<RunEnvironment>,
}

/// A stage in a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(as = StageStatus))]
#[non_exhaustive]
pub struct StageView {
    pub name: Name,
    pub kind: StageKind,
    /// Absent if the stage has no jobs.
    pub queue: Option<Name>,
    pub state: StageState,
    /// The number of items that the stage has received.
    pub items_in: u64,
    /// The number of items that it has passed on. An item counts once, even if several stages receive it.
    pub items_out: u64,
    /// The number of items that it has dropped, or for which it has produced no item.
    pub dropped: u64,
    /// Its jobs in this run, including final ones that are no longer stored.
    pub counts: Counts,
    /// The number of dead jobs that were skipped.
    pub skipped: u64,
    /// Up to ten of the dead jobs that hold the run.
    pub dead_jobs: Vec<JobId>,
    /// Completed jobs in a second since the stage began, or items if it has no jobs.
    pub per_second: f64,
    /// The estimated time until the stage is completed, at the rates so far.
    pub eta_ms: Option<u64>,
    /// The number of its completed jobs that took their result from the cache.
    #[serde(default)]
    pub cached: u64,
    /// In edition 2: whether its completed jobs differ in their command, image, scripts, declared files, parameters or variables.
    #[serde(default)]
    pub mixed: bool,
    /// Whether a result was not cached because its worker did not know the digest of its image.
    #[serde(default)]
    pub unpinned: bool,
    /// The running workers that return its jobs because they cannot run them, each with its reason.
    #[serde(default)]
    pub declined: BTreeMap<String, String>,
    /// Whether its jobs wait, and all workers that could lease them are in `declined`.
    #[serde(default)]
    pub is_declined: bool,
    /// One bit for each part of the recipe in which the jobs differ that were completed since the last resume.
    #[serde(default)]
    pub mixed_parts: u32,
}

/// An item that a run stores: a result, or the input of a join or reduce job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ItemView {
    /// The stage that has produced this result, or that combines this item.
    pub stage: Name,
    /// Identifies the item within the stage. Items are ordered by their paths.
    pub path: Vec<u32>,
    pub item: Item,
}

/// The start of a page of items: the index of a stage and a path. Its text is opaque.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ItemPosition(pub u32, pub Vec<u32>);

impl fmt::Display for ItemPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)?;
        self.1.iter().try_for_each(|index| write!(f, ".{index}"))
    }
}

impl FromStr for ItemPosition {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        let mut numbers = text.split('.');
        let stage = numbers.next().unwrap_or_default().parse()?;
        Ok(Self(
            stage,
            numbers.map(str::parse).collect::<Result<_, _>>()?,
        ))
    }
}
