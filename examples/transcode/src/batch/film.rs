//! Takes one film of a batch from its source to its result.

use super::decide::Task;
use super::engine::Engine;
use super::file::{Content, File, shown};
use super::output::Place;
use super::record::Record;
use super::tally::{Facts, State};
use super::{Batch, is_refusal, local, refusal};
use crate::destination::check_directory;
use crate::film::cause::Cause;
use crate::film::plan::CHUNK_SECONDS;
use crate::film::summary::Summary;
use crate::film::verify::{self, Check};
use crate::item::Request;
use crate::job::history;
use crate::job::start::Film;
use crate::order;
use anyhow::Context as _;
use quorate_work_queue::{BlobError, State as JobState};
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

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
            let checks = match self.options.skips_checks {
                true => Vec::new(),
                false => {
                    order::check(
                        &tools,
                        &source,
                        staging.path(),
                        &summary,
                        &self.settings,
                        survey,
                    )
                    .await?
                    .checks
                }
            };
            anyhow::Ok((summary, checks))
        };
        let checked = checked.await;
        if !task.source.has(&mut content).await? {
            return Err(refusal(
                "the film has changed while it was transcoded; repeat the command once nothing writes to it",
            ));
        }
        self.screen.step(task.at, "delivering");
        let (reason, result) = match checked {
            Ok((summary, checks)) if verify::all_passed(&checks) => {
                return self
                    .deliver(task, content, (&summary, &checks), staging.path())
                    .await;
            }
            Ok((summary, checks)) => {
                let place = task.place(summary.recipe.settings.package());
                (
                    Cause::FailedCheck.reason(failed_checks(&checks)),
                    Some((place, staging.path())),
                )
            }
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
        (summary, checks): (&Summary, &[Check]),
        dir: &Path,
    ) -> anyhow::Result<Facts> {
        let facts = Facts::new(summary, checks, size_of(dir)?);
        let package = summary.recipe.settings.package();
        let place = task.place(package);
        let mut settings = self.settings.clone();
        settings.accept_damage = verify::accepts_damage(checks);
        let sha256 = content.sha256.clone();
        let mut record = Record::new(task.source, content, settings, Ok(facts.clone()));
        record.package = Some(package);
        order::set_file_times(dir, package, task.source.modified()?)?;
        self.screen
            .update(task.at, |row| self.name_result(row, place));
        self.output.deliver(&place.good, record, dir).await?;
        if let Err(error) = self.remove_outdated(task, place, &sha256).await {
            self.screen
                .line(format_args!("An earlier result stays: {error:#}"));
        }
        Ok(facts)
    }

    /// Removes the failures of a film that now has a good result, and its result in the other container if no option has asked
    /// for that. `sha256` is the hash of the source, because the result of another film must stay.
    async fn remove_outdated(
        &self,
        task: &Task<'_>,
        current: &Place,
        sha256: &str,
    ) -> anyhow::Result<()> {
        let is_replaced =
            |record: Record| record.settings.package.is_none() && record.content.sha256 == sha256;
        for place in &task.places {
            self.output.remove(&place.failed).await?;
            if place.package != current.package
                && self
                    .output
                    .load(&place.good)
                    .await?
                    .is_some_and(is_replaced)
            {
                self.output.remove(&place.good).await?;
                let [old, new] =
                    [place, current].map(|place| shown(&self.output.as_named(&place.good)));
                self.screen.line(format_args!("{new} replaces {old}"));
            }
        }
        Ok(())
    }

    /// Records a failure that the film causes, so that the next command does not encode it again. Keeps the files of a `result`
    /// that has failed a check, and returns the reason.
    async fn remember(
        &self,
        task: &Task<'_>,
        content: Content,
        mut reason: String,
        result: Option<(&Place, &Path)>,
    ) -> anyhow::Result<String> {
        let record = Record::new(
            task.source,
            content,
            self.settings.clone(),
            Err(reason.clone()),
        );
        if let Some((place, dir)) = result {
            match self
                .output
                .deliver(&place.failed, record.clone(), dir)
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

/// Returns the size of the files in a directory.
pub(super) fn size_of(dir: &Path) -> anyhow::Result<u64> {
    dir.read_dir()?
        .map(|entry| Ok(entry?.metadata()?.len()))
        .sum()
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
