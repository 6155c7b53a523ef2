//! Takes one film of a batch from its source to its result.

use super::decide::Task;
use super::engine::Engine;
use super::file::{Content, File, shown};
use super::record::Record;
use super::tally::{Facts, State};
use super::{Batch, is_refusal, local, refusal};
use crate::destination::check_directory;
use crate::ffmpeg::Unavailable;
use crate::film::cause::Cause;
use crate::film::copy::film::{CheckedFilm, Copier};
use crate::film::plan::CHUNK_SECONDS;
use crate::film::verify::{self, Check, Verified};
use crate::item::Request;
use crate::job::start::Film;
use crate::job::{blocking, history};
use crate::order;
use anyhow::Context as _;
use quorate_work_queue::files::BlobError;
use quorate_work_queue::jobs::State as JobState;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

const CHANGED: &str =
    "the film has changed while it was transcoded; repeat the command once nothing writes to it";

impl Batch<'_> {
    /// Shows the outcome of the film on the screen. Fails only if the other films cannot continue either.
    pub(super) async fn transcode(
        &self,
        engine: &Engine<'_>,
        task: &Task<'_>,
    ) -> anyhow::Result<()> {
        if let Some(slot) = &task.to_renew {
            let outcome = Box::pin(self.renew(task, slot)).await;
            let state = outcome.map_or_else(|error| State::failed(&error), State::Renewed);
            self.screen.end(task.at, state);
            return Ok(());
        }
        let (mut film, mut _room) = (None, None);
        let outcome = Box::pin(async {
            _room = engine.reserve(&task.key, task.source.size()?).await?;
            self.encode(engine, task, &mut film).await
        })
        .await;
        let outcome = match outcome {
            // No worker has the encoder, so each further film would be copied and split in vain.
            Err(error) if error.is::<Unavailable>() => return Err(error),
            outcome => outcome,
        };
        let can_continue = outcome.as_ref().is_err_and(|it| !is_refusal(it));
        self.screen.end(
            task.at,
            outcome.map_or_else(|it| State::failed(&it), State::Done),
        );
        engine.end(&task.key, film.as_ref(), can_continue).await
    }

    /// Sets `started` as soon as the film has a run.
    async fn encode(
        &self,
        engine: &Engine<'_>,
        task: &Task<'_>,
        started: &mut Option<Film>,
    ) -> anyhow::Result<Facts> {
        let upload = self.turns.upload().await;
        self.screen.step(task.at, "copying");
        let (download, staging) = (self.output.scratch()?, self.output.scratch()?);
        let version = task.source.version();
        let source = task.source.on_disk(download.path()).await?;
        check_directory(&source, staging.path())?;
        if let Some(dir) = self.output.nearest_directory(&task.places[0].good) {
            check_directory(&source, &dir)?;
        }
        let tools = self.tools.clone().with_scratch(download.path());
        let copier = Copier {
            tools: tools.clone(),
            source: source.clone(),
            settings: self.settings.for_copy(),
            staging: download.path().to_owned(),
            allows_file: self.allows_file_copy(task).await?,
        };
        if let Some(facts) = self.copy(task, &copier, version.clone()).await? {
            return Ok(facts);
        }
        let request = self.request(task, &source).await;
        let (film, copy) = engine.start(&task.key, &source, &request).await?;
        self.turns.queued(task.at, upload);
        let film = started.insert(film);
        let mut content = Content {
            size: copy.size,
            sha256: copy.sha256.to_string(),
            version,
        };
        // The film can wait for others, so the screen applies the patience to the whole batch.
        let show = |progress| self.screen.progress(task.at, progress);
        let survey = async {
            let _turn = self
                .turns
                .spare_check()
                .filter(|_| !self.options.skips_checks)?;
            order::survey(&tools, &source, &self.settings).await.ok()
        };
        let (followed, survey) = tokio::join!(film.follow(Duration::MAX, show), survey);
        self.screen.step(task.at, "waiting");
        let _turn = self.turns.check(task.at).await;
        let checked = async {
            followed?;
            self.screen.step(task.at, "checking");
            let summary = film
                .fetch(engine.blobs(), staging.path())
                .await
                .map_err(|it| unfetched(it, staging.path()))?;
            let verified = if self.options.skips_checks {
                Verified {
                    checks: Vec::new(),
                    source_s: 0.0,
                    film_s: 0.0,
                }
            } else {
                order::check(
                    &tools,
                    &source,
                    staging.path(),
                    &summary,
                    &self.settings,
                    survey,
                )
                .await?
            };
            let encoded = CheckedFilm {
                dir: staging,
                summary,
                verified,
            };
            order::smallest(&copier, encoded).await
        };
        let checked = checked.await;
        check_unchanged(task.source, &mut content).await?;
        self.screen.step(task.at, "delivering");
        let (reason, result) = match checked {
            Ok(result) if result.has_passed() => return self.deliver(task, content, &result).await,
            Ok(result) => (
                Cause::FailedCheck.reason(failed_checks(&result.verified.checks)),
                Some(result),
            ),
            Err(error) if is_refusal(&error) => {
                // The error names the run and its jobs, which are about to be removed.
                let dead = film.jobs(Some(JobState::Dead)).await.unwrap_or_default();
                let said = dead.iter().find_map(history::refusal);
                (
                    said.map_or_else(|| format!("{error:#}"), str::to_owned),
                    None,
                )
            }
            Err(error) => return Err(error),
        };
        Err(refusal(self.remember(task, content, reason, result).await?))
    }

    /// Delivers a film that needs no encoding of its picture. `version` is that of the source before it was read.
    async fn copy(
        &self,
        task: &Task<'_>,
        copier: &Copier,
        version: Option<String>,
    ) -> anyhow::Result<Option<Facts>> {
        let mut result = order::copy_same_codec(copier).await?;
        if result.is_none() && task.is_too_large {
            let copier = copier.clone();
            result = blocking(move || copier.unencoded()).await?;
        }
        let Some(result) = result else {
            return Ok(None);
        };
        let content = File::Local(copier.source.clone()).content().await?;
        // The hash is taken after the copy, so only the version shows a change in between.
        if version.is_some() && version != task.source.version() {
            return Err(refusal(CHANGED));
        }
        self.screen.step(task.at, "delivering");
        let facts = self
            .deliver(task, Content { version, ..content }, &result)
            .await?;
        Ok(Some(facts))
    }

    /// Whether a copy of the file would replace nothing but an earlier result of this film. Its place can be that of the source.
    async fn allows_file_copy(&self, task: &Task<'_>) -> anyhow::Result<bool> {
        let Some(slot) = task
            .file_copy
            .as_ref()
            .filter(|_| self.settings.only_if_smaller)
        else {
            return Ok(false);
        };
        let existing = self.output.existing(&slot.name).await?;
        Ok(match self.output.load(slot).await? {
            _ if existing.is_empty() => true,
            Some(mut record) => {
                let is_of_film = record.source == task.source.location().to_string_lossy();
                is_of_film && !record.own(&existing).await?.is_empty()
            }
            None => false,
        })
    }

    /// Each chunk costs a start of ffmpeg and a key frame, so on one host, a short film has only one for each core.
    async fn request(&self, task: &Task<'_>, source: &Path) -> Request {
        let mut settings = self.settings.clone();
        settings.skips_checks = self.options.skips_checks;
        if self.options.local && settings.chunk_seconds.is_none() {
            let extent = match task.source {
                File::Local(_) => task.extent,
                File::Object(..) => self
                    .read_header(source)
                    .await
                    .ok()
                    .and_then(|(_, extent)| extent),
            };
            let seconds = extent.map(|it| (it.length_s / local::cores() as f64).ceil());
            settings.chunk_seconds =
                seconds.map(|it| it.clamp(*CHUNK_SECONDS.start(), *CHUNK_SECONDS.end()) as u32);
        }
        Request {
            settings,
            ..Request::default()
        }
    }

    async fn deliver(
        &self,
        task: &Task<'_>,
        content: Content,
        result: &CheckedFilm,
    ) -> anyhow::Result<Facts> {
        let summary = &result.summary;
        let checks = &result.verified.checks;
        let dir = result.dir.path();
        let facts = Facts::new(summary, checks, result.bytes()?);
        let package = summary.recipe.settings.package();
        let slot = task.slot(package, facts.copied);
        let mut settings = self.settings.clone();
        settings.accept_damage = verify::accepts_damage(checks);
        let mut record = Record::new(task.source, content, settings, Ok(facts.clone()));
        record.package = Some(package);
        order::set_file_times(dir, package, task.source.modified()?)?;
        self.screen
            .update(task.at, |row| self.name_result(row, slot));
        self.output.deliver(slot, record.clone(), dir).await?;
        if let Err(error) = self.remove_outdated(task, slot, &record).await {
            self.screen
                .line(format_args!("An earlier result stays: {error:#}"));
        }
        Ok(facts)
    }

    /// Records a failure that the film causes, so that the next command does not encode it again. Keeps the files of a `result`
    /// that has failed a check, and returns the reason.
    async fn remember(
        &self,
        task: &Task<'_>,
        content: Content,
        mut reason: String,
        result: Option<CheckedFilm>,
    ) -> anyhow::Result<String> {
        let record = Record::new(
            task.source,
            content,
            self.settings.clone(),
            Err(reason.clone()),
        );
        if let Some(result) = result {
            let place = task.place(result.summary.recipe.settings.package());
            match self
                .output
                .deliver(&place.failed, record.clone(), result.dir.path())
                .await
            {
                Ok(()) => {
                    let kept = self.output.as_named(&place.failed);
                    self.screen
                        .update(task.at, |row| row.failed_result = Some(kept));
                    return Ok(reason);
                }
                Err(error) => reason += &format!("\nThe result cannot be kept: {error:#}"),
            }
        }
        let nothing = self.output.scratch()?;
        let recorded = self
            .output
            .deliver(&task.places[0].failed, record, nothing.path())
            .await;
        recorded.context(reason.clone())?;
        Ok(reason)
    }
}

async fn check_unchanged(source: &File, content: &mut Content) -> anyhow::Result<()> {
    if source.has(content).await? {
        Ok(())
    } else {
        Err(refusal(CHANGED))
    }
}

/// Replaces the advice of `--again`, which would repeat all films. Only a new run helps against a lost file.
fn unfetched(error: anyhow::Error, dir: &Path) -> anyhow::Error {
    match error.downcast::<BlobError>() {
        Ok(lost @ (BlobError::Missing { .. } | BlobError::Damaged { .. })) => {
            refusal(format!("the encoded film is lost: {lost}"))
        }
        Ok(BlobError::Failed { error, .. }) if error.kind() == ErrorKind::StorageFull => {
            anyhow::anyhow!(
                "the disk of {} has no room for the result; free some, and repeat the command",
                shown(dir.parent().unwrap_or(dir))
            )
        }
        Ok(error) => anyhow::anyhow!("cannot fetch the result: {error}"),
        Err(error) => error,
    }
}

pub(super) fn failed_checks(checks: &[Check]) -> String {
    let failed = checks
        .iter()
        .filter(|it| it.passed == Some(false))
        .map(|it| {
            let name = format!("{} {}", it.name, it.rendition);
            format!("`{}`: {}", name.trim_end(), it.seen)
        });
    Vec::from_iter(failed).join("\n")
}
