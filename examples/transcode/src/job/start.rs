//! Starts the run of a film. From then on, the film needs only the cluster and its workers.
//!
//! The key of the film identifies the run, so the start can be repeated: by this process after a lost response, or by
//! another one for the same film.

use super::watch::worker_advice;
use crate::ffmpeg::Failure;
use crate::film::settings::Settings;
use crate::item::Request;
use anyhow::Context as _;
use quorate_core::runtime::settings::FlagValues;
use quorate_work_queue::Queue;
use quorate_work_queue::errors::Code;
use quorate_work_queue::files::Blob;
use quorate_work_queue::pipelines::{NewRun, PipelineSpec, Run, RunState};
use sha2::{Digest as _, Sha256};
use std::path::{Path, PathBuf};

/// The label of the jobs of a film. Its value is the key of the film.
pub const LABEL: &str = "film";
/// Change this number if the jobs of an unfinished run would not fit those of this version. Such runs then start again.
const PLAN_VERSION: u32 = 10;

/// The run of a film.
#[derive(Clone, Debug)]
pub struct Film {
    /// The cluster.
    pub queue: Queue,
    /// The name of the queue and of the pipeline.
    pub name: String,
    /// Identifies the film by its content, the settings, and the place of the result.
    pub key: String,
    /// The run.
    pub run: Run,
    /// The advice for a run without workers.
    pub worker_advice: String,
}

/// Returns the absolute path of a film. The film is read several times, so it cannot be a pipe.
pub fn find_film(film: &Path) -> anyhow::Result<PathBuf> {
    let refuse =
        |reason| Failure::unreadable(format!("cannot use the film {}: {reason}", film.display()));
    let found = film.canonicalize().map_err(|it| refuse(it.to_string()))?;
    match found.is_file() {
        true => Ok(found),
        false => Err(refuse("it is not a regular file".to_owned()).into()),
    }
}

/// Starts a run in the pipeline `name`, or continues the run with the same content, request and `place`. Dead jobs are
/// retried, because the user has probably corrected the cause. `queue` needs a blob store.
pub async fn start(
    queue: &Queue,
    name: &str,
    source: &Path,
    request: &Request,
    place: &[u8],
) -> anyhow::Result<Film> {
    Ok(start_in(queue, (name, name), source, request, place)
        .await?
        .0)
}

/// Like [`start`], for a pipeline whose queue has another name. Also returns the copy of the source.
pub(crate) async fn start_in(
    queue: &Queue,
    (pipeline, name): (&str, &str),
    source: &Path,
    request: &Request,
    place: &[u8],
) -> anyhow::Result<(Film, Blob)> {
    define(queue, pipeline, name).await?;
    // The name of a film can contain bytes that the name of a blob cannot.
    let scratch = tempfile::tempdir().context("cannot create a temporary directory")?;
    let extension = source.extension().and_then(|it| it.to_str());
    let extension = extension.filter(|it| it.chars().all(|it| it.is_ascii_alphanumeric()));
    let link = (scratch.path().join("source")).with_extension(extension.unwrap_or_default());
    std::os::unix::fs::symlink(source, &link).context("cannot create a temporary file")?;
    let blob = queue.upload(&link).await?;
    let key = key(&blob.sha256, place, &request.settings)?;
    let mut item = queue.item(request).await?;
    item.inputs.push(blob.clone());
    item.labels.push((LABEL.into(), key.as_str().into()));
    let mut new = NewRun::new(vec![item]);
    new.key = Some(key.as_str().into());
    // The key covers everything that changes the film.
    new.fingerprint = Some(0);
    let run = queue.start_run(pipeline, new).await?;
    if run.view().await?.state == RunState::Held {
        run.retry().await?;
    }
    let film = Film {
        queue: queue.clone(),
        name: name.to_owned(),
        key,
        run,
        worker_advice: worker_advice(name, &FlagValues::new()),
    };
    Ok((film, blob))
}

/// Stores the pipeline unless it exists, so that an operator can change it, for example to require resources.
async fn define(queue: &Queue, name: &str, queue_name: &str) -> anyhow::Result<()> {
    match queue.pipeline(name, None).await {
        Err(error) if error.code == Code::NotFound => {}
        found => return Ok(found.map(drop)?),
    }
    let stored = queue.put_pipeline(name, definition(queue_name)?).await;
    stored.with_context(|| format!("cannot create the pipeline {name}"))
}

/// Returns the pipeline for runs of one film in this queue.
pub(crate) fn definition(queue: &str) -> anyhow::Result<PipelineSpec> {
    let mut spec = PipelineSpec::from_toml(include_str!("../../pipeline.toml"))?;
    // The transcoder recognizes finished films itself. Without an edition, workers compute no keys for the cache.
    spec.edition = None;
    for stage in &mut spec.stages {
        stage.cache = None;
        stage.queue = Some(queue.parse()?);
        // A run has only one film.
        stage.by = None;
    }
    Ok(spec)
}

fn key(content: &str, place: &[u8], settings: &Settings) -> anyhow::Result<String> {
    // Measuring does not change the film.
    let settings = Settings {
        measure: false,
        ..settings.clone()
    };
    let parts = serde_json::to_vec(&(content, place, settings, PLAN_VERSION))?;
    let hash = Sha256::digest(parts);
    Ok(quorate_core::text::hex(&hash[..16]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_the_stored_pipeline_nor_its_file_has_a_cache() {
        let mut stored = definition("films").unwrap();
        stored.check(&"films".parse().unwrap()).unwrap();
        assert_eq!(stored.edition, None);
        let file = PipelineSpec::from_toml(include_str!("../../pipeline.toml")).unwrap();
        assert!(file.stages.iter().all(|stage| stage.cache == Some(false)));
    }

    #[test]
    fn the_key_names_content_place_and_settings() {
        let mut settings = Settings::default();
        let base = key("film", b"/out", &settings).unwrap();
        assert_ne!(base, key("film", b"/other", &settings).unwrap());
        assert_ne!(base, key("other film", b"/out", &settings).unwrap());
        settings.measure = true;
        assert_eq!(base, key("film", b"/out", &settings).unwrap());
        settings.crf = Some(23);
        assert_ne!(base, key("film", b"/out", &settings).unwrap());
    }
}
