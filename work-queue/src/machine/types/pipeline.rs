//! The definition of a pipeline. The same types are read from files, sent in requests and stored in the log.

use super::image::StageResources;
use super::job::Blob;
use super::resources::{self, Resources};
use quorate_core::types::{LogTime, Name, integer};
use quorate_core::{codec, hash};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The definition of a pipeline: stages that pass items to each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PipelineSpec {
    /// The name of the pipeline. If a request names the pipeline too, both must be equal.
    pub name: Option<Name>,
    /// The first stage receives the input of a run. In edition 2, so does each other stage without sources.
    #[cfg_attr(feature = "server", schema(min_items = 1, max_items = 64))]
    pub stages: Vec<Stage>,
    /// How long a final run and its results are stored. Default one day.
    #[serde(default, deserialize_with = "integer")]
    #[cfg_attr(
        feature = "server",
        schema(minimum = 10_000, maximum = 31_622_400_000_u64)
    )]
    pub retention_ms: Option<u64>,
    /// When a run completes, its jobs give up their files, and the next cleanup deletes those that only passed from one stage to
    /// another, without a keep time.
    #[serde(default)]
    pub free_intermediate_files: bool,
    /// Selects the defaults. Edition 2 caches results and keeps directories. Absent is 1.
    #[serde(default, deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(minimum = 1, maximum = 2))]
    pub edition: Option<u32>,
    /// In edition 2: how long a cached result is stored after its last use. Default 30 days.
    #[serde(default, deserialize_with = "integer")]
    #[cfg_attr(
        feature = "server",
        schema(minimum = 10_000, maximum = 31_622_400_000_u64)
    )]
    pub cache_retention_ms: Option<u64>,
    /// In edition 2: the size to which the cache shrinks after each run. Default 100 GiB.
    #[serde(default, deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(maximum = 9_007_199_254_740_992_u64))]
    pub cache_max_bytes: Option<u64>,
}

/// A stage of a pipeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Stage {
    pub name: Name,
    /// Default `map`.
    #[serde(default)]
    pub kind: StageKind,
    /// The stages whose items this stage receives. Without any, it receives the input of the run.
    #[serde(default)]
    pub from: Vec<Name>,
    /// The queue of its jobs. Defaults to `PIPELINE--STAGE`. A copier, a merger, a sharder, and a filter or splitter with a
    /// `label` need no jobs. The first three have jobs if they have a queue, a command or a URL, and then also act as a map.
    pub queue: Option<Name>,
    /// The program and its arguments, for workers. The cluster only stores them.
    #[serde(default)]
    pub command: Vec<String>,
    /// The URL that workers call instead of a command. The cluster only stores it, without its login.
    pub http: Option<String>,
    /// The label by which a filter, splitter or sharder decides. Without it, the jobs of a filter or splitter decide, and a
    /// sharder uses the content of the item.
    pub label: Option<String>,
    /// A filter keeps the items whose label has one of these values. If there are none, it keeps all items that have the label.
    #[serde(default)]
    pub values: Vec<String>,
    /// The exit code with which the command of a filter drops its item. A filter with a command needs it.
    #[serde(default, deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(minimum = 1, maximum = 255))]
    pub drop_exit_code: Option<u32>,
    /// The next stage for each route of a splitter. The route `*` matches all others. Without routes, the names of the next
    /// stages are the routes.
    #[serde(default)]
    pub routes: BTreeMap<String, Name>,
    /// The number of shards of a sharder. It sets the label `shard`, and the next jobs require the resource `shard` with
    /// the same label.
    #[serde(default, deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(minimum = 1, maximum = 256))]
    pub shards: Option<u32>,
    /// The number of adjacent items that a job of a reduce stage combines. Default 2.
    #[serde(default, deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(minimum = 2, maximum = 1000))]
    pub group: Option<u32>,
    #[serde(default)]
    pub job: StageJob,
    /// Whether the stage passes on only the items that its jobs emit. Otherwise, the result of a job that emits nothing is an item.
    #[serde(default)]
    pub emits: bool,
    /// Whether its items are results of the run even if other stages receive them.
    #[serde(default)]
    pub publish: bool,
    /// Makes a join run one job for each group of items.
    pub by: Option<JoinBy>,
    /// In edition 2: a script for `sh -eu`. It is stored as a `command`.
    pub shell: Option<String>,
    /// In edition 2: the parameters and their defaults. A command receives each as `WORK_PARAM_NAME`.
    #[serde(default)]
    pub params: BTreeMap<String, String>,
    /// In edition 2: the relative paths of the files and directories that a command finds in `WORK_FILES_DIR`.
    #[serde(default)]
    pub files: Vec<String>,
    /// The content of each of these files, by its path. The command line uploads them when it stores a definition.
    #[serde(default)]
    pub stored_files: BTreeMap<String, Blob>,
    /// In edition 2: whether an unchanged job takes its stored result. By default, a stage with a command does.
    pub cache: Option<bool>,
    /// The container image in which workers run the command. The cluster only stores it.
    pub image: Option<String>,
    pub resources: Option<StageResources>,
    /// In edition 2: a script for `bash -euo pipefail`, in which each command of a pipe can fail the job. It is stored as a `command`.
    pub bash: Option<String>,
    /// In edition 2: whether input files have the modification time of the run's input file from which their item comes. That time
    /// is then in the key of each job.
    #[serde(default)]
    pub keep_times: bool,
    #[serde(skip)]
    pub(crate) cache_origin: CacheOrigin,
}

/// Where the value of [`Stage::cache`] comes from. It is neither stored nor sent, so it must not make two stages differ.
#[derive(Clone, Copy, Debug, Default, Eq)]
pub(crate) enum CacheOrigin {
    #[default]
    Definition,
    Default,
}

impl PartialEq for CacheOrigin {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The groups of a join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum JoinBy {
    /// The items that come from one input of the run. An input of which no item arrives has no job.
    Input,
}

/// The function of a stage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum StageKind {
    /// Runs a job for each item. Its result is the next item, unless it emits items.
    #[default]
    Map,
    /// Sends each item to all next stages.
    Copier,
    /// Drops some items, and passes the others on unchanged.
    Filter,
    /// Sends each item unchanged to the next stage of its route.
    Splitter,
    /// Assigns each item to a shard by a hash.
    Sharder,
    /// Passes on the items of several stages.
    Merger,
    /// Runs one job for all items, after the earlier stages have ended.
    Join,
    /// Combines adjacent items until one is left, after the earlier stages have ended.
    Reduce,
}

/// The options of the jobs of a stage. They have the same meaning as those of an enqueued job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct StageJob {
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(maximum = 15))]
    pub priority: Option<u32>,
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(minimum = 1, maximum = 1000))]
    pub max_attempts: Option<u32>,
    #[cfg_attr(feature = "server", schema(value_type = Option<String>))]
    pub concurrency_key: Option<Arc<str>>,
    #[cfg_attr(feature = "server", schema(value_type = Option<String>))]
    pub fairness_key: Option<Arc<str>>,
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(minimum = 1, maximum = 1000))]
    pub weight: Option<u32>,
    #[serde(with = "resources::by_name")]
    #[cfg_attr(feature = "server", schema(value_type = resources::ResourcesIn))]
    pub requires: Resources,
    pub idempotent: bool,
    /// The time limit of an attempt; 0 means no limit. Defaults to the queue's setting.
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(maximum = 31_622_400_000_u64))]
    pub timeout_ms: Option<u64>,
}

/// A stored version of a pipeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PipelineView {
    pub name: Name,
    /// Starts at 1.
    pub version: u64,
    /// The definition as [`PipelineSpec::check`] returns it.
    pub spec: PipelineSpec,
    pub created: LogTime,
}

impl PipelineSpec {
    /// Returns a definition with these stages.
    pub fn new(stages: Vec<Stage>) -> Self {
        Self {
            stages,
            ..Self::default()
        }
    }

    /// Whether two checked definitions have the same stages, queues and rules, so that a run can move from one to the other. Their
    /// commands and the options of their jobs may differ.
    pub fn has_graph_of(&self, other: &Self) -> bool {
        let node = |stage: &Stage| Stage {
            command: Vec::new(),
            http: None,
            drop_exit_code: None,
            job: StageJob::default(),
            emits: false,
            params: BTreeMap::new(),
            files: Vec::new(),
            stored_files: BTreeMap::new(),
            cache: None,
            image: None,
            resources: None,
            ..stage.clone()
        };
        self.edition == other.edition
            && self
                .stages
                .iter()
                .map(node)
                .eq(other.stages.iter().map(node))
    }

    /// Whether the definition has the defaults of edition 2.
    #[doc(hidden)]
    pub fn is_edition_2(&self) -> bool {
        self.edition >= Some(2)
    }

    /// Whether the items of a run need the label [`Item::INPUT_TIME`](super::Item::INPUT_TIME).
    pub fn keeps_times(&self) -> bool {
        self.stages.iter().any(|stage| stage.keep_times)
    }

    /// Returns for each stage of a checked definition whether it is the stage `first`, or receives items that have passed it.
    #[doc(hidden)]
    pub fn stages_from(&self, first: Option<&Name>) -> Vec<bool> {
        let mut found = Vec::with_capacity(self.stages.len());
        for (index, stage) in self.stages.iter().enumerate() {
            found.push(Some(&stage.name) == first || self.sources(index).any(|it| found[it]));
        }
        found
    }

    /// Returns the indexes of the stages of a checked definition through which items can reach a stage.
    pub fn ancestors(&self, stage: usize) -> Vec<usize> {
        let (mut names, mut found) = (Vec::from_iter(&self.stages[stage].from), Vec::new());
        for (index, earlier) in self.stages[..stage].iter().enumerate().rev() {
            if names.contains(&&earlier.name) {
                names.extend(&earlier.from);
                found.push(index);
            }
        }
        found
    }

    /// Returns the indexes of the stages that receive the input of a run.
    pub(crate) fn roots(&self) -> impl Iterator<Item = usize> {
        (0..self.stages.len()).filter(|it| self.stages[*it].from.is_empty())
    }

    /// Returns the contents of the declared files of all stages.
    pub(crate) fn stored_files(&self) -> impl Iterator<Item = &Blob> {
        self.stages.iter().flat_map(|it| it.stored_files.values())
    }

    /// Returns the index of each stage that receives the items of `source`, with the position of `source` in its `from`.
    pub(crate) fn consumers(&self, source: usize) -> impl Iterator<Item = (usize, u32)> {
        let name = &self.stages[source].name;
        let stages = self.stages.iter().enumerate();
        stages.filter_map(move |(index, stage)| {
            let (position, _) = (0..).zip(&stage.from).find(|(_, from)| *from == name)?;
            Some((index, position))
        })
    }

    /// Returns the indexes of the stages whose items a stage receives.
    pub(crate) fn sources(&self, stage: usize) -> impl Iterator<Item = usize> {
        let from = &self.stages[stage].from;
        (0..self.stages.len()).filter(move |source| from.contains(&self.stages[*source].name))
    }
}

impl Stage {
    /// The label that a sharder sets, and the resource that the next jobs require.
    pub const SHARD: &str = "shard";
    /// The resource in which `quorate pipeline work` lists the commands that it knows, each as a hash.
    pub const COMMANDS: &str = "commands";
    /// The route that matches all names that no other route has.
    pub const OTHER_ROUTES: &str = "*";
    /// The words that precede the script of `shell` in the stored command.
    #[doc(hidden)]
    pub const SHELL: &[&str] = &["sh", "-eu", "-c"];
    /// The words that precede the script of `bash` in the stored command.
    #[doc(hidden)]
    pub const BASH: &[&str] = &["bash", "-euo", "pipefail", "-c"];
    /// The beginning of `item` in each cache key of a stage with `keep_times`. It proves that the worker knows this setting.
    #[doc(hidden)]
    pub const TIMED_KEY: &str = "timed-";

    /// Returns a stage without sources and options.
    pub fn new(name: Name, kind: StageKind) -> Self {
        Self {
            name,
            kind,
            from: Vec::new(),
            queue: None,
            command: Vec::new(),
            http: None,
            label: None,
            values: Vec::new(),
            drop_exit_code: None,
            routes: BTreeMap::new(),
            shards: None,
            group: None,
            job: StageJob::default(),
            emits: false,
            publish: false,
            by: None,
            shell: None,
            params: BTreeMap::new(),
            files: Vec::new(),
            stored_files: BTreeMap::new(),
            cache: None,
            image: None,
            resources: None,
            bash: None,
            keep_times: false,
            cache_origin: CacheOrigin::Definition,
        }
    }

    /// Whether workers run jobs for this stage. Otherwise, the cluster applies its rule itself.
    pub fn has_jobs(&self) -> bool {
        match self.kind {
            StageKind::Map | StageKind::Join | StageKind::Reduce => true,
            StageKind::Filter | StageKind::Splitter => self.label.is_none(),
            StageKind::Copier | StageKind::Sharder | StageKind::Merger => {
                self.queue.is_some() || self.is_runnable()
            }
        }
    }

    /// Whether two stages have the same command, image, URL, parameters and declared files.
    pub fn has_work_of(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|it| {
            it.stored_files
                .iter()
                .map(|(path, file)| (path, &file.sha256))
        });
        (&self.command, &self.http, &self.params) == (&other.command, &other.http, &other.params)
            && self.image == other.image
            && own.eq(others)
    }

    /// Returns the script of a command that begins with [`Stage::SHELL`] or [`Stage::BASH`], whichever is given.
    #[doc(hidden)]
    pub fn script_for(&self, interpreter: &[&str]) -> Option<&str> {
        let (script, words) = self.command.split_last()?;
        (words == interpreter).then_some(script.as_str())
    }

    /// Returns the variable in which a command receives a parameter.
    #[doc(hidden)]
    pub fn param_variable(name: &str) -> String {
        format!("WORK_PARAM_{}", name.to_ascii_uppercase().replace('-', "_"))
    }

    /// Whether the definition itself says `cache = true`. Only the process that has checked the definition can tell this from the
    /// default.
    #[doc(hidden)]
    pub fn asks_for_cache(&self) -> bool {
        self.cache == Some(true) && matches!(self.cache_origin, CacheOrigin::Definition)
    }

    /// Whether the stage has a command or a URL.
    pub fn is_runnable(&self) -> bool {
        !self.command.is_empty() || self.http.is_some()
    }

    /// Returns the label of the stage in [`Stage::COMMANDS`], `QUEUE:WORK`. `QUEUE` is a hash of its queue. `WORK` is a hash of
    /// the pipeline's name, and of the stage's name, kind, command, URL, image, resources and `keep_times`.
    #[doc(hidden)]
    pub fn command_label(&self, pipeline: &Name) -> String {
        let queue = codec::encode(&self.queue);
        let mut work = codec::encode(&(pipeline, &self.name, self.kind, &self.command, &self.http));
        // Only edition 2 sets this field, and a worker of version 0.1.1 does not know that edition.
        work.extend(self.cache.map(|_| 2));
        if self.image.is_some() {
            work.extend(codec::encode(&(&self.image, &self.resources)));
        }
        if self.keep_times {
            work.extend(b"keep_times");
        }
        let [queue, work] = [queue, work].map(|bytes| hash::fold_bytes(0, &bytes));
        format!("{queue:016x}:{work:016x}")
    }

    /// Returns the next stage for a route of a splitter.
    pub(crate) fn route(&self, name: Option<&str>) -> Option<&Name> {
        let named = name.and_then(|name| self.routes.get(name));
        named.or_else(|| self.routes.get(Self::OTHER_ROUTES))
    }
}

impl StageKind {
    /// Whether a job of this kind combines several items, which it reads with [`Queue::job_items`](crate::Queue::job_items).
    pub fn combines(self) -> bool {
        matches!(self, Self::Join | Self::Reduce)
    }

    /// Whether a job of this kind only decides where its item goes. Its result is then not an item.
    pub fn filters_or_routes(self) -> bool {
        matches!(self, Self::Filter | Self::Splitter)
    }

    /// Whether a job of this kind may emit items.
    pub fn emits(self) -> bool {
        !self.filters_or_routes() && self != Self::Reduce
    }
}
