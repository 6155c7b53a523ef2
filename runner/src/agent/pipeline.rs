//! An agent for the stages of a pipeline. It runs only the commands in its local file of the pipeline, and never one from the
//! definition that the cluster stores.

use super::agreement::Agreement;
use super::display::ProgressDisplay;
use super::http::{Endpoint, Throttled, monitor};
use super::image::Containers;
use super::intake::{Gated, Intake, Subject};
use super::scripts::Scripts;
use super::{Config, Images, JobExecutor, JobHandler, StartError, serve};
use async_trait::async_trait;
use quorate_core::error::{Code, Error, Kind};
use quorate_core::lock;
use quorate_core::types::Name;
use quorate_work_queue::internal::{Dispatcher, decline, provides};
use quorate_work_queue::machine::{
    Failure, Lease, PipelineSpec, PipelineView, Resources, RunEnvironment, RunId, Settlement,
    Stage, limits,
};
use quorate_work_queue::workers::WorkerReport;
use quorate_work_queue::{Context, Handler, Queue};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::Path;
use std::sync::{Arc, Mutex};
use tokio_util::sync::CancellationToken;

/// Runs the stages `names` of a checked definition, or all that have a command or an endpoint, like [`run`](super::run). Each
/// queue has `config.slots` slots. `config.provides` adds to the resources that the stages need, or replaces them by name. The
/// relative path of a program or a script starts at `dir`.
pub async fn run_stages(
    queue: &Queue,
    pipeline: (&Name, &PipelineSpec, &Path),
    names: &[Name],
    config: Config,
    shutdown: CancellationToken,
) -> Result<WorkerReport, StartError> {
    run_stages_in(&Images::default(), queue, pipeline, names, config, shutdown).await
}

/// Like [`run_stages`], with options for the stages that have an image.
pub async fn run_stages_in(
    images: &Images,
    queue: &Queue,
    (pipeline, spec, dir): (&Name, &PipelineSpec, &Path),
    names: &[Name],
    mut config: Config,
    shutdown: CancellationToken,
) -> Result<WorkerReport, StartError> {
    let stages = select(spec, names)?;
    if images.own.is_some() && stages.iter().any(|it| it.image != stages[0].image) {
        return Err(Error::invalid(
            "--in-image: the stages have different images; choose those of this image with --stage",
        )
        .into());
    }
    config.provides = provides(spec, &stages, config.provides)?;
    let stored = shutdown
        .run_until_cancelled(queue.pipeline(pipeline.as_str(), None))
        .await;
    let mut stored_stages = stored.iter().flatten().flat_map(|view| &view.spec.stages);
    let stores_login = stored_stages.any(Stage::has_login);
    config.provides = with_commands(config.provides, pipeline, &stages, stores_login);
    let display = Arc::new(ProgressDisplay::new(config.display));
    let (mut dispatcher, mut queues) = (Dispatcher::new(pipeline), BTreeMap::new());
    for &stage in &stages {
        config.task = match &stage.http {
            Some(url) => JobExecutor::Http(url.clone()),
            None => JobExecutor::Command(stage.command.iter().map(OsString::from).collect()),
        };
        config.asks_for_cache = stage.asks_for_cache();
        if stage.image.is_none()
            && let Some(problem) = Scripts::new(&stage.command, dir, &config.env).problem()
        {
            return Err(Error::invalid(format!("stage {}: {problem}", stage.name)).into());
        }
        let within = |error: StartError| Error::invalid(format!("stage {}: {error}", stage.name));
        let place = Box::pin(images.place(stage.image.as_deref(), stage.resources.as_ref())).await;
        let place = place.map_err(|error| within(error.into()))?;
        let containers = place.containers().filter(|_| images.fits_slots);
        let slots_max = containers.map_or(usize::MAX, Containers::slots_max);
        let handler = JobHandler::new(
            queue,
            &config,
            (dir, place),
            Arc::clone(&display),
            &shutdown,
        );
        let handler = handler.await.map_err(within)?;
        let agreement = Arc::new(Agreement::new(stage, dir, &config));
        let mut intake = Arc::default();
        if let Some(name) = &stage.queue {
            let served = queues.entry(name).or_insert_with(|| ServedQueue {
                queue: handler.queue.clone(),
                slots: config.slots,
                endpoints: Vec::new(),
                stages: Vec::new(),
                intake: Arc::default(),
            });
            served.slots = slots_max.min(served.slots);
            served.endpoints.extend(handler.endpoint());
            served.stages.push(Arc::clone(&agreement));
            intake = Arc::clone(&served.intake);
        }
        let handler = StageHandler {
            handler,
            agreement,
            intake,
            checked: Mutex::default(),
        };
        dispatcher.add(stage, Arc::new(handler));
    }
    match stored {
        Some(Ok(stored)) => {
            let check = |stored: &PipelineView| {
                let is_served = |stage: &&Stage| {
                    names.is_empty() || stages.iter().any(|own| own.name == stage.name)
                };
                stored.spec.stages.iter().filter(is_served).try_for_each(|stage| {
                    let own = spec.stages.iter().find(|own| own.name == stage.name);
                    let remedy = "start the worker with the file of that version, or store this file with `quorate pipeline apply FILE`";
                    compare(pipeline, stage, own, stored.version, remedy)
                })
            };
            // The pods of a new file must become ready before a run stores it.
            if let (Err(error), None) = (check(&stored), &images.own) {
                // The file may instead match an older version that still has unfinished runs.
                let in_use = shutdown
                    .run_until_cancelled(versions_in_use(queue, pipeline))
                    .await;
                if !in_use.iter().flatten().any(|old| check(old).is_ok()) {
                    return Err(error.into());
                }
            }
        }
        Some(Err(error)) if error.outcome == Kind::Rejected && error.code != Code::NotFound => {
            return Err(error.into());
        }
        // The pipeline is not stored yet, or the cluster is down. The first job of each stage causes the comparison.
        _ => {}
    }
    Box::pin(serve_all(
        pipeline,
        &queues,
        Arc::new(dispatcher),
        &config,
        &shutdown,
    ))
    .await
}

/// A queue of the stages that an agent runs.
struct ServedQueue {
    /// The cluster, with the blob store of the agent.
    queue: Queue,
    slots: usize,
    endpoints: Vec<Arc<Endpoint>>,
    stages: Vec<Arc<Agreement>>,
    intake: Arc<Intake>,
}

/// Runs a worker for each queue.
async fn serve_all(
    pipeline: &Name,
    queues: &BTreeMap<&Name, ServedQueue>,
    dispatcher: Arc<dyn Handler>,
    config: &Config,
    shutdown: &CancellationToken,
) -> Result<WorkerReport, StartError> {
    let endpoints: Vec<_> = queues
        .values()
        .flat_map(|served| served.endpoints.clone())
        .collect();
    let reports = monitor(&endpoints, config.status.clone(), |status| {
        let mut workers = Vec::new();
        for (name, served) in queues {
            let supervising = served.intake.supervise(Subject {
                queue: &served.queue,
                pipeline,
                worker: &config.worker,
                stages: &served.stages,
            });
            let config = Config {
                queue: name.to_string(),
                slots: served.slots,
                status: status.clone(),
                ..config.clone()
            };
            let handler = Throttled {
                handler: Arc::clone(&dispatcher),
                endpoints: served.endpoints.clone(),
            };
            let intake = Arc::clone(&served.intake);
            let handler = Gated { handler, intake };
            let serving = serve(&served.queue, config, handler, shutdown.clone());
            workers.push(async {
                tokio::select! {
                    report = serving => report,
                    never = supervising => match never {},
                }
            });
        }
        futures::future::try_join_all(workers)
    });
    Ok(reports.await?.into_iter().sum())
}

/// Returns the versions of a pipeline that have unfinished runs, as far as they can be read.
async fn versions_in_use(queue: &Queue, pipeline: &Name) -> Vec<PipelineView> {
    let runs = queue.runs(pipeline.as_str(), usize::MAX).await;
    let runs = runs.iter().flatten().filter(|run| !run.state.is_final());
    let mut found = Vec::new();
    for version in BTreeSet::from_iter(runs.map(|run| run.version)) {
        found.extend(queue.pipeline(pipeline.as_str(), Some(version)).await);
    }
    found
}

/// Returns the stages with these names, and those that share a queue with them, because a worker receives their jobs too.
fn select<'a>(spec: &'a PipelineSpec, names: &[Name]) -> Result<Vec<&'a Stage>, Error> {
    let mut stages = Vec::from_iter(spec.stages.iter().filter(|stage| stage.is_runnable()));
    if stages.is_empty() {
        return Err(Error::invalid(
            "no stage has a command or an HTTP endpoint; set command or http in a stage",
        ));
    }
    let mut queues = BTreeSet::new();
    for name in names {
        let Some(stage) = stages.iter().find(|stage| stage.name == *name) else {
            let known = Vec::from_iter(stages.iter().map(|stage| stage.name.as_str()));
            return Err(Error::invalid(format!(
                "there is no stage {name} with a command or an HTTP endpoint; choose from {}",
                known.join(", ")
            )));
        };
        queues.insert(stage.queue.clone());
    }
    stages.retain(|stage| names.is_empty() || queues.contains(&stage.queue));
    Ok(stages)
}

/// Adds the resource that lists the commands of these stages, unless it would exceed the limits on resources. Without it, the
/// cluster assumes that the worker knows all commands. The weak hash of a label would reveal the password in a URL, so it covers
/// one only if an earlier version has stored it.
fn with_commands(
    provides: Resources,
    pipeline: &Name,
    stages: &[&Stage],
    stores_login: bool,
) -> Resources {
    if stages.len() > limits::RESOURCE_LABELS_MAX || provides.iter().len() >= limits::RESOURCES_MAX
    {
        return provides;
    }
    let mut commands: Vec<String> = stages
        .iter()
        .map(|stage| stage.without_login().command_label(pipeline))
        .collect();
    let mut older = Vec::new();
    for end in ["\n", "\r\n"] {
        older.extend(
            stages
                .iter()
                .map(|stage| label_without_edition(&stage.without_login(), pipeline, end)),
        );
    }
    for stage in stages.iter().filter(|_| stores_login) {
        older.push(stage.command_label(pipeline));
        older.push(label_without_edition(stage, pipeline, "\n"));
    }
    for label in older {
        if commands.len() < limits::RESOURCE_LABELS_MAX && !commands.contains(&label) {
            commands.push(label);
        }
    }
    provides.labels(Stage::COMMANDS, commands.iter().map(String::as_str))
}

/// Returns the label that a stage has in a stored pipeline without an edition, if the lines of its command end like this. A worker
/// with the same commands serves such a pipeline too. Version 0.1.0 stored the line ends of the file.
fn label_without_edition(stage: &Stage, pipeline: &Name, end: &str) -> String {
    let mut stage = stage.clone();
    stage.cache = None;
    for word in &mut stage.command {
        *word = word.replace("\r\n", "\n").replace('\n', end);
    }
    stage.command_label(pipeline)
}

/// Fails if the command of a stage in the cluster differs from that in the definition of this worker.
fn compare(
    pipeline: &Name,
    stored: &Stage,
    own: Option<&Stage>,
    version: u64,
    remedy: &str,
) -> Result<(), Error> {
    let label = |stage: &Stage| label_without_edition(&stage.without_login(), pipeline, "\n");
    let is_same = own.is_some_and(|own| label(own) == label(stored));
    let mut what = stored
        .without_login()
        .http
        .unwrap_or_else(|| format!("{:?}", stored.command));
    what.extend(stored.image.iter().map(|image| format!(" in {image}")));
    if own.is_some_and(|own| own.resources != stored.resources) {
        what += " with other resources";
    }
    if own.is_some_and(|own| own.keep_times != stored.keep_times) {
        what += &format!(" with keep_times = {}", stored.keep_times);
    }
    if !is_same && stored.is_runnable() {
        return Err(Error::invalid(format!(
            "in version {version} of the pipeline in the cluster, stage {} runs {what} for the queue {}, but the file of this worker \
         differs; {remedy}",
            stored.name,
            stored.queue.as_ref().map_or("", Name::as_str)
        )));
    }
    Ok(())
}

/// Runs a job only if its version of the pipeline has the command of this worker, and its run has the scripts of this worker.
struct StageHandler {
    handler: JobHandler,
    agreement: Arc<Agreement>,
    intake: Arc<Intake>,
    /// The last run and version that have passed the comparison. The version alone would not identify a definition, because the
    /// numbers can start again after a pipeline is deleted.
    checked: Mutex<(RunId, u64)>,
}

impl StageHandler {
    /// Returns the environment of the run, after it has compared the command.
    async fn prepare(&self, lease: &Lease) -> Result<Option<Arc<RunEnvironment>>, Error> {
        self.check(lease).await?;
        match &lease.stage {
            Some(info) => self.agreement.environment(&self.handler.queue, info).await,
            None => Ok(None),
        }
    }

    async fn check(&self, lease: &Lease) -> Result<(), Error> {
        let checked = *lock(&self.checked);
        let info = lease.stage.as_ref();
        let Some(info) = info.filter(|info| (info.run, info.version) != checked) else {
            return Ok(());
        };
        let (queue, name) = (&self.handler.queue, &info.pipeline);
        let stored = queue.pipeline(name.as_str(), Some(info.version)).await?;
        if let Some(stage) = stored.spec.stages.iter().find(|it| it.name == info.name) {
            let remedy = "start a worker with the file of that version; if the file of this worker is the newer one, `quorate pipeline retry FILE --resume` moves the run to it";
            compare(
                name,
                stage,
                Some(&self.agreement.stage),
                info.version,
                remedy,
            )?;
        }
        *lock(&self.checked) = (info.run, info.version);
        Ok(())
    }
}

#[async_trait]
impl Handler for StageHandler {
    async fn handle(&self, lease: Lease, context: Context) -> Settlement {
        let prepared = tokio::select! {
            biased;
            () = context.cancelled() => return Settlement::Release,
            prepared = Box::pin(self.prepare(&lease)) => prepared,
        };
        let environment = match prepared {
            Ok(Some(environment)) => environment,
            Ok(None) => return self.handler.handle(lease, context).await,
            Err(error) => return decline(&lease, &context, Failure::new(error.detail)).await,
        };
        let attempt = lease.attempt;
        if let Some(reason) = self.agreement.objection(&environment).await {
            return self.intake.decline(attempt, &reason);
        }
        let settlement = self.handler.handle(lease, context).await;
        // After an edit, the outcome may be that of either script.
        match self.agreement.objection(&environment).await {
            Some(reason) => self.intake.decline(attempt, &reason),
            None => settlement,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_work_queue::machine::StageKind;

    #[test]
    fn a_worker_lists_at_most_32_commands_and_only_if_it_has_room_for_the_resource() {
        let name = |number: usize| Name::new(&format!("n{number}")).unwrap();
        for (stages, resources, listed) in [(32, 15, Some(32)), (33, 0, None), (1, 16, None)] {
            let stages = Vec::from_iter((0..stages).map(|n| Stage::new(name(n), StageKind::Map)));
            let own =
                (0..resources).fold(Resources::new(), |all, n| all.quantity(name(n).as_str(), 1));
            let provides = with_commands(own, &name(0), &stages.iter().collect::<Vec<_>>(), false);
            quorate_work_queue::check::resources("provides", &provides).unwrap();
            assert_eq!(provides.labels_of(Stage::COMMANDS).map(<[_]>::len), listed);
        }
    }

    /// Proves that a pipeline that is deleted and created again is compared again, although it has the same version.
    #[tokio::test(start_paused = true)]
    async fn a_recreated_pipeline_is_compared_again() {
        use quorate_work_queue::machine::{
            Command, Completion, Item, LeaseRequest, NewRun, Settle,
        };
        use quorate_work_queue::service::RequestContext;

        let queue = quorate_work_queue::testing::TestQueue::new().await;
        let (service, caller) = (queue.service(), RequestContext::default());
        let stage = |program: &str| {
            let mut stage = Stage::new(Name::new("a").unwrap(), StageKind::Map);
            stage.queue = Some(Name::new("q").unwrap());
            stage.command = vec![program.to_owned()];
            stage
        };
        // The handler is never called.
        let config = Config::new("q", JobExecutor::Http("http://localhost".into()));
        let display = Arc::new(ProgressDisplay::new(crate::agent::DisplayMode::Off));
        let shutdown = CancellationToken::new();
        let handler = JobHandler::new(
            &queue,
            &config,
            (Path::new(""), crate::agent::image::Place::Host),
            display,
            &shutdown,
        )
        .await;
        let own = StageHandler {
            handler: handler.unwrap(),
            agreement: Arc::new(Agreement::new(&stage("old"), Path::new(""), &config)),
            intake: Arc::default(),
            checked: Mutex::default(),
        };
        for program in ["old", "new"] {
            let mut spec = PipelineSpec::new(vec![stage(program)]);
            spec.retention_ms = Some(10_000);
            queue.put_pipeline("p", spec).await.unwrap();
            let run = NewRun::new(vec![Item::default()]);
            queue.start_run("p", run).await.unwrap();
            let request = Command::lease(LeaseRequest {
                queue: Name::new("q").unwrap(),
                worker: "w".into(),
                session: None,
                max: 1,
                lease_ms: None,
                heartbeat: 0,
                provides: Resources::new(),
                temporary_ms: None,
            });
            let reply = service.execute(&caller, request).await.unwrap();
            let lease = reply.leased().unwrap().1.remove(0);
            assert_eq!(lease.stage.as_ref().unwrap().version, 1);
            assert_eq!(own.check(&lease).await.is_ok(), program == "old");

            let settle = vec![Settle {
                lease: lease.id,
                session: None,
                settlement: Settlement::Complete(Completion::default()),
            }];
            let complete = Command::Settle { settle, then: None };
            service.execute(&caller, complete).await.unwrap();
            // The number of a version is free again after the retention of its runs.
            tokio::time::sleep(std::time::Duration::from_secs(20)).await;
            queue.delete_pipeline("p").await.unwrap();
        }
    }
}
