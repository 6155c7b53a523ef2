//! Looks ahead at a run, to find out which files it needs in the blob store.
//!
//! A job whose files have left the store counts as cached if the directory of the results has them, or if no job that runs will
//! read them. Otherwise it runs again, and then needs its own inputs. The forecast is repeated until nothing is missing.

use super::ValidatedRun;
use crate::agent::{AbsentFiles, Forecast, KnownRecipes, Outlook};
use crate::error::{Error, Result};
use crate::event::Events;
use crate::hashes::{LocalFiles, changed};
use crate::inputs::content::Content;
use crate::inputs::upload::upload_failure;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_core::text::count;
use quorate_work_queue::Queue;
use quorate_work_queue::files::Blob;
use quorate_work_queue::internal::{StandIns as _, TRANSFERS_MAX, blocking};
use quorate_work_queue::pipelines::{Item, PipelineSpec, RunEnvironment};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How far a plan relies on its forecast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trust {
    /// A job that is predicted to be cached needs no files. On a cluster, a change of the workers can make that wrong.
    Forecast,
    /// Each job may run.
    Nothing,
}

/// What a run will do, and what it needs.
pub(super) struct Plan {
    pub(super) outlook: Outlook,
    /// Whether the run may lack files. That needs a directory of results.
    omits_files: bool,
    /// The hashes of the files that jobs may read, and of the results.
    read: BTreeSet<Arc<str>>,
    results: BTreeSet<Arc<str>>,
    /// The files in the directory of the results.
    pub(super) delivered: Arc<LocalFiles>,
    /// The hashes of those among them that a job can have whose key is not known yet.
    expected: BTreeSet<Arc<str>>,
}

/// The facts from which a plan is made.
pub(super) struct Planner<'a> {
    pub(super) validated: &'a ValidatedRun,
    /// The cluster with its store, unless nothing is cached.
    pub(super) queue: Option<&'a Queue>,
    pub(super) spec: &'a PipelineSpec,
    pub(super) recipes: &'a KnownRecipes,
    /// The stand-ins of the runner, which learn the files of the directory.
    pub(super) delivered: Arc<LocalFiles>,
    pub(super) trust: Trust,
}

impl Planner<'_> {
    pub(super) async fn plan(self, items: &[Item]) -> Result<Plan> {
        let expected = self.read_directory()?;
        let omits_files = self.queue.is_some() && self.validated.delivery.is_some();
        let mut remade = BTreeSet::new();
        loop {
            let mut outlook = self.forecast(items, omits_files.then_some(&remade)).await?;
            let mut read = std::mem::take(&mut outlook.read);
            if self.trust == Trust::Nothing {
                read.append(&mut outlook.unread);
            }
            let files = outlook
                .results
                .iter()
                .flat_map(|result| &result.item.inputs);
            let results: BTreeSet<Arc<str>> = files.map(|file| Arc::clone(&file.sha256)).collect();

            let is_needed =
                |file: &&Blob| read.contains(&file.sha256) || results.contains(&file.sha256);
            let needed = outlook.absent.values().filter(is_needed).cloned().collect();
            let found = find_all(&self.delivered, needed).await?;
            let lacking = found.into_iter().filter(|(_, path)| path.is_none());
            let before = remade.len();
            remade.extend(lacking.map(|(file, _)| file.sha256));
            if remade.len() == before {
                return Ok(Plan {
                    outlook,
                    omits_files,
                    read,
                    results,
                    delivered: self.delivered,
                    expected,
                });
            }
        }
    }

    /// Adds the files of the directory to the stand-ins, and returns [`Plan::expected`].
    fn read_directory(&self) -> Result<BTreeSet<Arc<str>>> {
        let Some(delivery) = &self.validated.delivery else {
            return Ok(BTreeSet::new());
        };
        let is_local = self.validated.request.workers.is_some();
        let mut expected = BTreeSet::new();
        let mut files = Vec::new();
        for (file, stage) in delivery.recorded_files()? {
            // The workers of a cluster could not read such a file for a later stage.
            let is_last = stage.is_some_and(|name| {
                !self
                    .spec
                    .stages
                    .iter()
                    .any(|next| next.from.contains(&name))
            });
            // A last stage can have the content of an earlier one, so even that can be wrong.
            let may_expect = is_local || (is_last && self.trust == Trust::Forecast);
            if may_expect && file.is_unchanged() {
                expected.insert(Arc::clone(&file.sha256));
            }
            files.push(file);
        }
        self.delivered.add_results(files);
        Ok(expected)
    }

    async fn forecast(
        &self,
        items: &[Item],
        remade: Option<&BTreeSet<Arc<str>>>,
    ) -> Result<Outlook> {
        let validated = self.validated;
        let request = &validated.request;
        let is_local = request.workers.is_some();
        let forecast = Forecast {
            queue: self.queue,
            pipeline: &request.definition.name,
            spec: self.spec,
            spec_of_workers: &validated.spec,
            dir: &request.definition.dir,
            env: is_local.then_some(request.env()),
            has_http_files: is_local,
            images: is_local.then_some(&validated.images),
            params: &request.params,
            from: request.resume.from.as_ref(),
            remade,
            recipes: self.recipes,
        };
        Ok(Box::pin(forecast.run(items)).await?)
    }
}

/// Returns each file with its stand-in.
async fn find_all(
    delivered: &Arc<LocalFiles>,
    files: Vec<Blob>,
) -> Result<Vec<(Blob, Option<PathBuf>)>> {
    let delivered = Arc::clone(delivered);
    let find = move |file: Blob| {
        let path = delivered.find(&file).unwrap_or_default();
        (file, path)
    };
    let found = blocking(move || Ok(files.into_iter().map(find).collect()));
    found.await.map_err(Error::temporary)
}

impl Plan {
    /// Says which stages repeat work, and what has changed.
    pub(super) fn report_changes(&self, events: &Events) {
        for stage in self
            .outlook
            .stages
            .iter()
            .filter(|stage| !stage.changes.is_empty())
        {
            let changes: Vec<&str> = stage.changes.iter().map(String::as_str).collect();
            let mut text = format!(
                "stage {} runs again, because {}",
                stage.name,
                changes.join(", and ")
            );
            let mut variables = changes.iter().filter_map(|change| {
                change
                    .strip_prefix("the variable ")?
                    .strip_suffix(" has changed")
            });
            if variables.any(|name| !RunEnvironment::is_variable(name)) {
                text += "; --secret passes a variable that repeats no job";
            }
            events.notice(text);
        }
    }

    /// Whether the workers of a cluster need a copy of an input.
    pub(super) fn needs(&self, input: &Blob) -> bool {
        self.read.contains(&input.sha256) || self.results.contains(&input.sha256)
    }

    /// Stores the list of absent files for a new run, unless it needs none. For a cluster, it first uploads the delivered results that
    /// jobs will read.
    pub(super) async fn store_list(
        &self,
        queue: &Queue,
        is_local: bool,
        content: &Content,
        events: &Events,
    ) -> Result<Option<Blob>> {
        if !self.omits_files {
            return Ok(None);
        }
        let mut list = AbsentFiles::default();
        list.hashes.extend(self.outlook.absent.keys().cloned());
        if self.outlook.has_unknown_keys {
            list.hashes.extend(self.expected.iter().cloned());
        }
        let mut inputs = content.items.iter().flat_map(|item| &item.inputs);
        let omits_inputs = !is_local && inputs.any(|input| !self.needs(input));
        if list.hashes.is_empty() && self.outlook.restored == 0 && !omits_inputs {
            return Ok(None);
        }

        let absent = self.outlook.absent.values();
        let read: Vec<Blob> = absent
            .filter(|file| !is_local && self.read.contains(&file.sha256))
            .cloned()
            .collect();
        if !read.is_empty() {
            let results = count(read.len() as u64, "earlier result");
            events.notice(format_args!("uploading {results} for later stages"));
        }
        let found = find_all(&self.delivered, read).await?;
        let uploads: Vec<_> = found
            .iter()
            .filter_map(|(file, path)| Some(upload(queue, file, path.as_ref()?)))
            .collect();
        list.uploads = stream::iter(uploads)
            .buffer_unordered(TRANSFERS_MAX)
            .try_collect()
            .await?;
        Ok(Some(list.store(queue).await.map_err(upload_failure)?))
    }
}

async fn upload(queue: &Queue, file: &Blob, path: &Path) -> Result<(Arc<str>, Blob)> {
    let copy = queue
        .upload_hashed(path, file, None)
        .await
        .map_err(upload_failure)?;
    Ok((Arc::clone(&file.sha256), copy.ok_or_else(|| changed(path))?))
}
