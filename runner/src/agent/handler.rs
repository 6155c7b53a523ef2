//! Handles one leased job: runs the command or calls the endpoint, and shows the job on the display.

use super::attempt::{Attempt, transfer};
use super::cache::{Cache, Decision, KeyedJob};
use super::display::{Entry, ProgressDisplay};
use super::files::name_blob_setting;
use super::http::Endpoint;
use super::image::{Place, engine_failure};
use super::scripts::{Script, ScriptHashes, Scripts};
use super::setup::Setup;
use super::workspace::Workspace;
use super::{Config, JobExecutor, StartError, checkpoint, stage};
use async_trait::async_trait;
use quorate_core::error::Error;
use quorate_work_queue::files::BlobError;
use quorate_work_queue::internal::{is_value, is_value_or_command_result};
use quorate_work_queue::machine::{Failure, Lease, Settlement};
use quorate_work_queue::{Context, Handler, Queue};
use std::path::Path;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Runs the jobs of an agent.
pub(super) struct JobHandler {
    pub(super) queue: Queue,
    runner: Runner,
    cache: Box<Cache>,
    display: Arc<ProgressDisplay>,
}

enum Runner {
    Command(Box<Setup>),
    /// With a workspace, the endpoint has the files of its jobs.
    Http(Arc<Endpoint>, Option<Box<Workspace>>),
}

impl JobHandler {
    /// The relative paths in the command start at `dir`.
    pub(super) async fn new(
        queue: &Queue,
        config: &Config,
        (dir, place): (&Path, Place),
        display: Arc<ProgressDisplay>,
        shutdown: &CancellationToken,
    ) -> Result<Self, StartError> {
        let place = Arc::new(place);
        let runner = match &config.task {
            JobExecutor::Http(url) => {
                let endpoint = Arc::new(Endpoint::new(url, config)?);
                let workspace = config.endpoint.has_files.then(|| Workspace::new(config));
                Runner::Http(endpoint, workspace.transpose()?.map(Box::new))
            }
            JobExecutor::Command(argv) => {
                Runner::Command(Box::new(Setup::new(config, argv, dir, Arc::clone(&place))?))
            }
        };
        let blobs = match &runner {
            Runner::Command(setup) => setup.workspace.blobs.clone(),
            Runner::Http(_, Some(workspace)) => workspace.blobs.clone(),
            Runner::Http(_, None) => config.open_blobs()?,
        };
        if let Some(blobs) = &blobs {
            match shutdown.run_until_cancelled(blobs.check()).await {
                // The worker starts, and requests jobs once the store is back.
                None | Some(Err(BlobError::Unavailable { .. })) => {}
                Some(checked) => checked?,
            }
        }
        let queue = blobs.map_or_else(|| queue.clone(), |blobs| queue.clone().blobs(blobs));
        let command: Vec<String> = match &config.task {
            JobExecutor::Command(argv) => argv
                .iter()
                .map(|word| word.to_string_lossy().into_owned())
                .collect(),
            JobExecutor::Http(_) => Vec::new(),
        };
        let mut scripts = Scripts::new(&command, dir, &config.env);
        if place.has_image() {
            scripts = scripts.in_image(place.containers().is_none());
            if let Some(problem) = scripts.problem() {
                return Err(Error::invalid(problem).into());
            }
        }
        if let (Runner::Command(setup), Some(containers)) = (&runner, place.containers()) {
            let prepared = shutdown.run_until_cancelled(Box::pin(containers.prepare(setup)));
            prepared.await.transpose()?;
        }
        let hashes = ScriptHashes::new(scripts);
        Ok(Self {
            cache: Box::new(Cache::new(queue.clone(), config.clone(), hashes, place)),
            queue,
            runner,
            display,
        })
    }

    /// Runs a job, unless the cache of its pipeline has its result.
    async fn run(
        &self,
        lease: &mut Lease,
        entry: &Entry<'_>,
        context: &Context,
    ) -> Result<Settlement, Failure> {
        if let Runner::Command(setup) = &self.runner
            && let Some(containers) = setup.place.containers()
        {
            Box::pin(containers.recover(setup))
                .await
                .map_err(engine_failure)?;
        }
        let info = match &lease.stage {
            Some(info) if stage::is_edition_2(lease) => info.clone(),
            _ => return self.execute(lease, None, entry, context).await,
        };
        let blobs = self.queue.required_blobs().ok();
        let deciding = transfer(
            blobs,
            context,
            Box::pin(self.cache.decide(lease, &info, context)),
        );
        let decision = tokio::select! {
            biased;
            () = context.cancelled() => return Ok(Settlement::Release),
            decision = deciding => decision?,
        };
        let job = match decision {
            Decision::Reuse(done) => return Ok(Settlement::Complete(done)),
            Decision::Run(_) if context.is_cancelled() => return Ok(Settlement::Release),
            Decision::Run(job) => job,
        };
        lease
            .checkpoint
            .take_if(|data| !checkpoint::has_key(data, &job.checkpoint_key()));
        let mut settlement = self
            .execute(lease, Some(job.as_ref()), entry, context)
            .await?;
        if let Settlement::Complete(done) = &mut settlement {
            let noting = Box::pin(job.note(&self.queue, lease, &done.outputs));
            let note = transfer(blobs, context, noting).await;
            self.cache.count_stored(&done.outputs, &note);
            done.cache = Some(Box::new(note));
        }
        Ok(settlement)
    }

    async fn execute(
        &self,
        lease: &Lease,
        keyed: Option<&KeyedJob>,
        entry: &Entry<'_>,
        context: &Context,
    ) -> Result<Settlement, Failure> {
        let attempt = |workspace, scripts| Attempt {
            workspace,
            queue: &self.queue,
            entry,
            lease,
            context,
            scripts,
            keyed,
        };
        match &self.runner {
            Runner::Command(setup) => {
                let scripts = self.scripts_to_place(setup, lease, keyed).await;
                let attempt = attempt(&setup.workspace, &scripts);
                let dir = attempt.create_dir()?;
                let result = Box::pin(attempt.run_command(setup, &dir)).await;
                attempt.end(dir, result).await
            }
            Runner::Http(endpoint, Some(workspace)) => {
                let attempt = attempt(workspace, &[]);
                let dir = attempt.create_dir()?;
                let result = Box::pin(endpoint.run_in(&attempt, &dir)).await;
                attempt.end(dir, result).await
            }
            Runner::Http(endpoint, None) => {
                Box::pin(endpoint.run(&self.queue, lease, context, keyed)).await
            }
        }
    }

    async fn scripts_to_place(
        &self,
        setup: &Setup,
        lease: &Lease,
        keyed: Option<&KeyedJob>,
    ) -> Vec<Script> {
        let scripts = &self.cache.hashes.scripts;
        match keyed {
            Some(job) => job.scripts_to_place().await,
            None if setup.place.has_image() => scripts.to_place(true).await,
            None if lease.stage.is_some() => scripts.to_place(false).await,
            None => Vec::new(),
        }
    }

    /// Returns the endpoint that runs the jobs, if a command does not.
    pub(super) fn endpoint(&self) -> Option<Arc<Endpoint>> {
        match &self.runner {
            Runner::Command(_) => None,
            Runner::Http(endpoint, _) => Some(Arc::clone(endpoint)),
        }
    }
}

#[async_trait]
impl Handler for JobHandler {
    async fn handle(&self, mut lease: Lease, context: Context) -> Settlement {
        // The large `result.json` of an earlier command is fetched with the inputs of a command, so that it is never in memory.
        let is_payload = match self.runner {
            Runner::Command(_) => is_value,
            Runner::Http(..) => is_value_or_command_result,
        };
        let loaded = self.queue.load_payload(&mut lease, is_payload).await;
        let entry = self.display.begin(context.slot(), &lease);
        let result = match loaded {
            Ok(()) => self.run(&mut lease, &entry, &context).await,
            Err(failure) => Err(name_blob_setting(failure)),
        };
        let settlement = result.unwrap_or_else(Settlement::Fail);
        entry.end(&settlement, &context);
        if matches!(&settlement, Settlement::Fail(failure) if failure.is_release()) {
            context.pause_before_return().await;
        }
        settlement
    }
}
