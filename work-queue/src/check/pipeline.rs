//! Validates the definitions of pipelines, and checks the items of runs.

use super::field::{at_most, blobs, bytes, each, optional, positive, range, text, within};
use super::job::labels;
use crate::machine::{
    Item, NewJob, NewRun, PipelineSpec, Sharing, Stage, StageJob, StageKind, limits,
};
use quorate_core::codec;
use quorate_core::error::Error;
use quorate_core::types::Name;

pub(super) fn size(len: usize, max: usize) -> Result<(), Error> {
    ensure!(
        len <= max,
        TooLarge,
        "the definition has {len} bytes, but the limit is {max}; move long commands into scripts"
    );
    Ok(())
}

/// Checks a definition that a caller wants to store, and removes the logins from its URLs.
///
/// [`PipelineSpec::check`] also runs in the state machine, for the entries of earlier versions, so it can gain neither rule.
pub(super) fn new_definition(name: &Name, spec: &mut PipelineSpec) -> Result<(), Error> {
    *spec = spec.without_logins();
    spec.check(name)?;
    filters(spec)
}

/// Fails if a filter with a command does not say which exit code drops an item. No default is safe, because most programs exit with
/// 1 when they crash.
pub(super) fn filters(spec: &PipelineSpec) -> Result<(), Error> {
    for stage in &spec.stages {
        let has_command =
            !stage.command.is_empty() || stage.shell.is_some() || stage.bash.is_some();
        let is_decided_by_command =
            stage.kind == StageKind::Filter && has_command && stage.has_jobs();
        ensure!(
            !is_decided_by_command || stage.drop_exit_code.is_some(),
            InvalidArgument,
            "stage {}: a filter must state the exit code that drops an item, so that a crash drops none; add `drop_exit_code = 3` and let the command exit with 3, or add `drop_exit_code = 1` if it never crashes with 1, like grep or test",
            stage.name
        );
    }
    Ok(())
}

impl PipelineSpec {
    /// Validates the definition of the pipeline `name`, and brings it into the form that the cluster stores: the name, the
    /// queues and the other defaults are filled in, and each stage follows its sources. A second call changes nothing.
    ///
    /// # Errors
    /// Fails if the stages form a cycle, if a stage cannot be reached, or if an option is invalid. The message names the stage.
    pub fn check(&mut self, name: &Name) -> Result<(), Error> {
        let own = self.name.get_or_insert_with(|| name.clone());
        ensure!(
            own == name,
            InvalidArgument,
            "name: the definition is for pipeline {own}, and not for {name}; use the same name, or leave the field out"
        );
        let retention_ms = *self.retention_ms.get_or_insert(limits::RUN_RETENTION_MS);
        range("retention_ms", retention_ms, limits::RETENTION_MS)?;
        ensure!(
            !self.stages.is_empty(),
            InvalidArgument,
            "stages: the list is empty; define at least one stage"
        );
        at_most("stages", self.stages.len(), limits::STAGES_MAX)?;
        let links = self.stages.iter().map(|stage| stage.from.len());
        at_most("from, in all stages", links.sum(), limits::STAGE_LINKS_MAX)?;
        self.check_edition()?;
        self.each_stage(Self::check_sources)?;
        self.sort()?;
        self.each_stage(Self::check_edition_of_stage)?;
        self.each_stage(|spec, index| options(name, &mut spec.stages[index]))?;
        self.each_stage(Self::check_routes)?;
        self.each_stage(Self::check_groups)?;
        self.check_fan_out()?;
        size(codec::encode(self).len(), limits::PIPELINE_BYTES_MAX)
    }

    fn each_stage(
        &mut self,
        check: impl Fn(&mut Self, usize) -> Result<(), Error>,
    ) -> Result<(), Error> {
        (0..self.stages.len()).try_for_each(|index| {
            let checked = check(self, index);
            checked.map_err(|e| within(format_args!("stage {}", self.stages[index].name), e))
        })
    }

    fn check_sources(&mut self, index: usize) -> Result<(), Error> {
        let Stage { name, from, .. } = &self.stages[index];
        ensure!(
            self.stages[..index].iter().all(|other| other.name != *name),
            InvalidArgument,
            "another stage has the same name; rename one of them"
        );
        ensure!(
            index == 0 || !from.is_empty() || self.is_edition_2(),
            InvalidArgument,
            "no item can reach it, because only the first stage receives the input; name its sources in from, or set edition to 2 in the definition"
        );
        for (position, source) in from.iter().enumerate() {
            ensure!(
                self.stages.iter().any(|other| other.name == *source),
                InvalidArgument,
                "from: there is no stage {source}; name a stage of this pipeline"
            );
            ensure!(
                !from[..position].contains(source),
                InvalidArgument,
                "from: {source} occurs more than once; name it once"
            );
        }
        Ok(())
    }

    /// Moves each stage behind its sources. Without a cycle, all stages can be reached, because those without a source receive the input.
    fn sort(&mut self) -> Result<(), Error> {
        for sorted in 0..self.stages.len() {
            let waits_for = |stage| self.sources(stage).find(|source| *source >= sorted);
            let Some(next) = (sorted..self.stages.len()).find(|it| waits_for(*it).is_none()) else {
                // Each remaining stage waits for another one, so a long enough walk along the sources ends in a cycle.
                let walk = std::iter::successors(Some(sorted), |stage| waits_for(*stage));
                let walk = Vec::from_iter(walk.take(self.stages.len() + 1));
                let mut back = walk.iter().rev().map(|stage| &self.stages[*stage].name);
                let first = back.next().expect("the walk contains its start");
                let others = back.take_while(|name| *name != first);
                let others = String::from_iter(others.map(|name| format!("{name} -> ")));
                bail!(
                    InvalidArgument,
                    "stage {first}: its items would return to it in the cycle {first} -> {others}{first}; remove one of these stages from a list of sources"
                );
            };
            self.stages[sorted..=next].rotate_right(1);
        }
        Ok(())
    }

    fn check_routes(&mut self, index: usize) -> Result<(), Error> {
        if self.stages[index].kind != StageKind::Splitter {
            return Ok(());
        }
        let next = self.consumers(index);
        let next = Vec::from_iter(next.map(|(next, _)| self.stages[next].name.clone()));
        let stage = &mut self.stages[index];
        ensure!(
            !next.is_empty(),
            InvalidArgument,
            "no stage receives its items; name it in the from of the stages between which it chooses"
        );
        if stage.routes.is_empty() {
            stage.routes = next.iter().map(|it| (it.to_string(), it.clone())).collect();
        }
        for (route, target) in &stage.routes {
            text("routes", route)?;
            ensure!(
                next.contains(target),
                InvalidArgument,
                "routes: {route:?} leads to {target}, which is not a stage with {} in its from; add it there, or change the route",
                stage.name
            );
        }
        for target in &next {
            ensure!(
                stage.routes.values().any(|other| other == target),
                InvalidArgument,
                "routes: no item can reach stage {target}; add a route that leads to it"
            );
        }
        ensure!(
            stage.has_jobs() || stage.route(None).is_some(),
            InvalidArgument,
            "routes: an item whose label matches no route would be lost; add the route \"*\""
        );
        Ok(())
    }

    /// Fails if a join by input can receive an item that combines several inputs.
    fn check_groups(&mut self, index: usize) -> Result<(), Error> {
        let earlier = self.stages[index].by.map(|_| self.ancestors(index));
        let mut earlier = earlier.into_iter().flatten().map(|it| &self.stages[it]);
        if let Some(other) = earlier.find(|it| it.kind.combines() && it.by.is_none()) {
            bail!(
                InvalidArgument,
                "by: the items of stage {} combine all inputs; leave the field out, or join by input before that stage",
                other.name
            );
        }
        Ok(())
    }

    /// Limits the work for one item, which doubles with each pair of a copier and a merger that have no jobs.
    fn check_fan_out(&self) -> Result<(), Error> {
        let mut visits = vec![0; self.stages.len()];
        for (index, stage) in self.stages.iter().enumerate().rev() {
            let next = self.consumers(index).map(|(next, _)| {
                1 + if self.stages[next].has_jobs() {
                    0
                } else {
                    visits[next]
                }
            });
            visits[index] = next.sum::<usize>();
            ensure!(
                visits[index] <= limits::FAN_OUT_MAX,
                InvalidArgument,
                "stage {}: each of its items would enter more than {} stages at once; make fewer copies, or put a map in between",
                stage.name,
                limits::FAN_OUT_MAX
            );
        }
        let roots = self.roots().filter(|it| !self.stages[*it].has_jobs());
        ensure!(
            roots.map(|it| visits[it]).sum::<usize>() <= limits::FAN_OUT_MAX,
            InvalidArgument,
            "each input would enter more than {} stages at once; make fewer copies, or put a map in between",
            limits::FAN_OUT_MAX
        );
        Ok(())
    }
}

/// Checks the options of a stage, and fills in their defaults.
fn options(pipeline: &Name, stage: &mut Stage) -> Result<(), Error> {
    let (kind, has_jobs) = (stage.kind, stage.has_jobs());
    let is_filter = kind == StageKind::Filter;
    let with_jobs = "a stage with jobs, which a filter or splitter with a label is not";
    #[rustfmt::skip]
    let fields = [
        ("label", stage.label.is_some(), kind.filters_or_routes() || kind == StageKind::Sharder, "a filter, splitter or sharder"),
        ("values", !stage.values.is_empty(), is_filter && !has_jobs, "a filter with a label"),
        ("drop_exit_code", stage.drop_exit_code.is_some(), is_filter && has_jobs, "a filter without a label"),
        ("routes", !stage.routes.is_empty(), kind == StageKind::Splitter, "a splitter"),
        ("shards", stage.shards.is_some(), kind == StageKind::Sharder, "a sharder"),
        ("group", stage.group.is_some(), kind == StageKind::Reduce, "a reduce stage"),
        ("queue", stage.queue.is_some(), has_jobs, with_jobs),
        ("command", !stage.command.is_empty(), has_jobs, with_jobs),
        ("http", stage.http.is_some(), has_jobs, with_jobs),
        ("http", stage.http.is_some(), stage.command.is_empty(), "a stage without a command"),
        ("emits", stage.emits, has_jobs && kind.emits(), "a stage with jobs that is no filter, splitter or reduce stage"),
        ("by", stage.by.is_some(), kind == StageKind::Join, "a join"),
        ("params", !stage.params.is_empty(), has_jobs && stage.http.is_none(), "a stage that runs a command"),
        ("files", !stage.files.is_empty(), has_jobs && stage.http.is_none(), "a stage that runs a command"),
        ("keep_times", stage.keep_times, has_jobs && stage.http.is_none(), "a stage that runs a command"),
        ("cache", stage.cache.is_some(), has_jobs, "a stage with jobs"),
        ("image", stage.image.is_some(), !stage.command.is_empty(), "a stage that runs a command"),
        ("resources", stage.resources.is_some(), stage.image.is_some(), "a stage with an image"),
        ("job", stage.job != StageJob::default(), has_jobs, "a stage with jobs"),
    ];
    for (field, is_set, fits, stages) in fields {
        ensure!(
            fits || !is_set,
            InvalidArgument,
            "{field}: the field is only for {stages}; leave it out"
        );
    }
    for (field, value) in [
        ("label", stage.label.as_ref()),
        ("http", stage.http.as_ref()),
        ("command[0]", stage.command.first()),
    ] {
        value.map_or(Ok(()), |value| text(field, value))?;
    }
    positive("drop_exit_code", stage.drop_exit_code, 255)?;
    if kind == StageKind::Sharder {
        let Some(shards) = stage.shards else {
            bail!(
                InvalidArgument,
                "shards: the field is missing; set it to the number of shards"
            );
        };
        range("shards", shards, 1..=limits::SHARDS_MAX)?;
    }
    if kind == StageKind::Reduce {
        let group = *stage.group.get_or_insert(2);
        range("group", group, 2..=limits::GROUP_MAX)?;
    }
    if has_jobs && stage.queue.is_none() {
        let Ok(queue) = Name::new(&format!("{pipeline}--{}", stage.name)) else {
            bail!(
                InvalidArgument,
                "queue: the default, PIPELINE--STAGE, has more than {} characters; use shorter names, or name a queue",
                Name::BYTES_MAX
            );
        };
        stage.queue = Some(queue);
    }
    super::image::of_stage(stage)?;
    job(&stage.job).map_err(|e| within("job", e))
}

fn job(job: &StageJob) -> Result<(), Error> {
    let priority = job.priority.unwrap_or(0);
    range("priority", priority, 0..=NewJob::PRIORITY_MAX.into())?;
    positive("max_attempts", job.max_attempts, limits::ATTEMPTS_MAX)?;
    super::job::timeout_ms(job.timeout_ms)?;
    for name in [Stage::SHARD, Stage::COMMANDS] {
        ensure!(
            job.requires.labels_of(name).is_none(),
            InvalidArgument,
            "requires: the resource {name} is reserved for pipelines; use another name"
        );
    }
    // This leaves room for the resource `shard`, which the jobs after a sharder also require.
    at_most(
        "requires",
        job.requires.iter().len(),
        limits::RESOURCES_MAX - 1,
    )?;
    super::job::sharing(&job.sharing())
}

impl StageJob {
    pub(crate) fn sharing(&self) -> Sharing {
        Sharing {
            concurrency_key: self.concurrency_key.clone(),
            fairness_key: self.fairness_key.clone(),
            weight: self.weight,
            requires: self.requires.clone(),
            idempotent: self.idempotent,
        }
    }
}

pub(super) fn new_run(run: &mut NewRun) -> Result<(), Error> {
    optional("key", run.key.as_ref())?;
    optional("traceparent", run.traceparent.as_ref())?;
    if let Some(ms) = run.key_window_ms {
        range("key_window_ms", ms, 1..=limits::DELAY_MS_MAX)?;
        ensure!(
            run.key.is_some(),
            InvalidArgument,
            "key_window_ms: the run has no key; add one, or leave the field out"
        );
    }
    if let Some(ms) = run.retention_ms {
        range("retention_ms", ms, limits::RETENTION_MS)?;
    }
    super::edition::params(&run.params)?;
    blobs("absent_files", run.absent_files.as_slice())?;
    super::environment::environment(run.environment.as_ref())?;
    items(&mut run.items)
}

/// Checks the items of a request, and sorts their labels.
pub(crate) fn items(items: &mut [Item]) -> Result<(), Error> {
    at_most("items", items.len(), limits::JOBS_PER_ENQUEUE_MAX)?;
    each("items", items.iter_mut(), |item| {
        bytes("payload", item.payload.len())?;
        blobs("inputs", &item.inputs)?;
        labels(&mut item.labels)
    })?;
    super::list_bytes("items", items.iter().map(Item::bytes).sum())
}
