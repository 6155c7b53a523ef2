//! The steps for a film: plan, split, encode, join, verify. None of them uses the queue.

pub mod appearance;
pub(crate) mod cause;
pub mod codec;
pub mod copy;
pub mod encode;
pub mod encoder;
pub mod extras;
pub mod join;
pub mod labels;
pub mod ladder;
mod language;
pub(crate) mod losses;
pub mod manifests;
pub mod matroska;
pub mod mp4;
pub mod plan;
pub mod property;
pub mod quality;
pub mod ratio;
pub mod recipe;
pub mod scenes;
pub mod segments;
pub mod settings;
pub mod split;
pub mod summary;
pub mod sync;
pub mod tags;
pub mod test_film;
pub(crate) mod tone_map;
pub mod tracks;
pub mod verdict;
pub mod verify;

use crate::ffmpeg::{Failure, Tools, probe};
use cause::Cause;
use plan::{Plan, PlanError};
use settings::Settings;
use std::path::Path;

/// Reads a film and decides where to cut it. Rejects a damaged film unless the settings accept it. With
/// [`Plan::from_packets`], the encoders reject a film whose damage only a decoder can find.
pub fn plan_film(tools: &Tools, source: &Path, settings: &Settings) -> Result<Plan, Failure> {
    Ok(read_and_plan(tools, source, settings)?.1)
}

/// Like [`plan_film`], and also returns what was read.
fn read_and_plan(
    tools: &Tools,
    source: &Path,
    settings: &Settings,
) -> Result<(probe::Contents, Plan), Failure> {
    // A damaged packet may have no frame. Chunks that start at scene cuts overlap, which would hide a missing frame.
    let mut film = match settings.accept_damage || settings.scene_cuts {
        true => probe::read_tracks(tools, source, &settings.tracks)?,
        false => probe::read_for_plan(tools, source, &settings.tracks)?,
    };
    if !film.damage.is_empty() && !settings.accept_damage {
        return Err(Cause::Damaged.refusal(film.damage.join("; ")));
    }
    let package = losses::package(&film.streams, settings);
    losses::leave_out_subtitles(&mut film, package);
    let mut scenes = Vec::new();
    if settings.scene_cuts {
        let miniatures = sync::miniatures(tools, source, &film.streams.video.appearance)?;
        scenes = scenes::cuts(miniatures.get(film.incomplete..).unwrap_or_default());
    }
    let plan = plan::plan(&film, settings.chunk_seconds, &scenes).map_err(|error| match error {
        PlanError::Empty => Cause::Unreadable.refusal(error),
        PlanError::Time(_) | PlanError::TooLong => Cause::NeedsRepair.refusal(error),
    })?;
    Ok((film, plan))
}
