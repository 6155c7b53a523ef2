//! The job that joins the results of a film.

use super::payload::Payload;
use super::{AUDIO_FILE, AudioSource, Contract, Made, SUMMARY_FILE, read_json};
use crate::ffmpeg::tool::cannot;
use crate::ffmpeg::{Failure, Tools};
use crate::film::encode;
use crate::film::join::{self, Parts};
use crate::film::summary::Summary;
use crate::json::write_json;
use serde::Deserialize;
use std::fs;
use std::path::{Path, PathBuf};

pub(super) fn run(tools: &Tools, contract: &Contract) -> Result<(), Failure> {
    let manifest = contract.manifest.as_deref().ok_or_else(|| {
        Failure::unreadable("WORK_MANIFEST_FILE is missing: the last stage must be a join")
    })?;
    let text = fs::read_to_string(manifest).map_err(cannot("read", manifest))?;
    let (mut summary, parts) = read_manifest(&text)?;
    let results = contract.results()?;
    join::join(tools, &summary.plan, &summary.recipe, &parts, &results)?;
    summary.join = Some(contract.job.clone());
    write_json(&results.join(SUMMARY_FILE), &summary)
}

/// One line of the manifest: the outputs of one job that encoded.
#[derive(Debug, Deserialize)]
struct ManifestLine {
    payload: Payload<Made>,
    inputs: Vec<ManifestFile>,
}

#[derive(Debug, Deserialize)]
struct ManifestFile {
    uri: String,
    path: PathBuf,
}

impl ManifestFile {
    fn name(&self) -> &str {
        self.uri.rsplit('/').next().unwrap_or_default()
    }
}

impl ManifestLine {
    fn file(&self, name: &Path) -> Result<PathBuf, Failure> {
        let file = self.inputs.iter().find(|it| Path::new(it.name()) == name);
        let missing = || Failure::unreadable(format!("a job left no {}", name.display()));
        Ok(file.ok_or_else(missing)?.path.clone())
    }
}

/// Returns the summary with the results of the chunks, and the files. The lines are in the order of the split.
fn read_manifest(text: &str) -> Result<(Summary, Parts), Failure> {
    let invalid = |error| Failure::unreadable(format!("the manifest is invalid: {error}"));
    let lines = text
        .lines()
        .map(|line| serde_json::from_str(line).map_err(invalid));
    let mut lines: Vec<ManifestLine> = lines.collect::<Result<_, _>>()?;
    let at = lines
        .iter()
        .position(|line| line.payload.content == Made::Extras);
    let at = at.ok_or_else(|| Failure::unreadable("the manifest does not contain the plan"))?;
    let extras = lines.remove(at);
    if lines
        .iter()
        .any(|line| line.payload.content == Made::Extras)
    {
        return Err(Failure::unreadable(
            "the join has received several films; add by = \"input\" to the stage package, or use `transcode run`",
        ));
    }
    let mut summary: Summary = read_json(&extras.file(Path::new(SUMMARY_FILE))?)?;
    let renditions = &summary.recipe.renditions;
    let mut parts = Parts::default();
    let named = |file: &ManifestFile| (file.name().to_owned(), file.path.clone());
    parts.extras = extras.inputs.iter().map(named).collect();
    parts.renditions = vec![Vec::new(); renditions.len()];
    summary.encoded = vec![Vec::new(); renditions.len()];
    summary.verdicts.source_sounds = std::mem::take(&mut summary.plan.decoded_sounds);
    let mut expected = 0;
    for line in &lines {
        match &line.payload.content {
            Made::Audio { source, verdict } => {
                let track = summary.plan.streams.audio.get(parts.audio.len());
                if track.map(|track| AudioSource::new(&summary.plan, track)) != Some(*source) {
                    return Err(differs_from_plan("an audio track"));
                }
                summary.verdicts.sounds.push(verdict.clone());
                parts.audio.push(line.file(Path::new(AUDIO_FILE))?);
            }
            Made::Chunk {
                number,
                frames,
                encoded,
                verdict,
            } if *number == expected => {
                let planned = summary.plan.chunks.get(expected);
                if planned.is_some_and(|chunk| chunk.frames != *frames) {
                    return Err(differs_from_plan(&format!("chunk {number}")));
                }
                for (at, (rendition, encoded)) in renditions.iter().zip(encoded).enumerate() {
                    parts.renditions[at].push(line.file(&encode::part(Path::new(""), rendition))?);
                    summary.encoded[at].push(*encoded);
                }
                summary.verdicts.chunks.push(verdict.as_deref().cloned());
                expected += 1;
            }
            _ => {
                return Err(Failure::unreadable(format!(
                    "the manifest does not continue with chunk {expected}; a film cannot be joined without a job"
                )));
            }
        }
    }
    Ok((summary, parts))
}

fn differs_from_plan(piece: &str) -> Failure {
    Failure::unreadable(format!(
        "{piece} does not match the plan, because two attempts of the split read the film differently; \
         give all workers the same ffmpeg, and add --again"
    ))
}
