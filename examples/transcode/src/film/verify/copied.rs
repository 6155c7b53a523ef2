//! The checks of tracks that were copied.
//!
//! Identical packets need no decode. The key frames and the header show that a player displays them as in the source, although
//! another container now states their rotation, shape and colors.

use super::{Check, MeasuredRendition, Resemblance, Source, Verified, complete, files};
use crate::ffmpeg::probe::{self, Contents};
use crate::ffmpeg::streams::Streams;
use crate::ffmpeg::{Failure, Tools, tool};
use crate::film::appearance::Appearance;
use crate::film::copy::comparison::Files;
use crate::film::ratio::Ratio;
use crate::film::settings::Settings;
use crate::film::summary::Summary;
use crate::film::sync::{self, Miniature};
use crate::film::tracks::Selection;
use std::path::Path;
use std::time::Instant;

/// Compares the copied audio tracks of each rendition in `dir` with those of the source.
pub(crate) fn copied_sounds(
    tools: &Tools,
    source: &Path,
    dir: &Path,
    summary: &Summary,
) -> Result<Vec<Check>, Failure> {
    let plan = &summary.plan;
    let mut checks = Vec::new();
    for (name, result) in files(dir)? {
        let pair = Files {
            source,
            origin_s: plan.origin_us as f64 / 1e6,
            result: &result,
        };
        let tracks = plan.streams.audio.iter().enumerate();
        for (at, track) in tracks.filter(|(at, _)| summary.copied_audio.contains(at)) {
            let mut check = pair.compare_sound(tools, track, at)?;
            if summary.recipe.renditions.len() > 1 {
                check.rendition.clone_from(&name);
            }
            checks.push(check);
        }
    }
    Ok(checks)
}

/// Runs the checks for the one file in `dir`, whose picture is that of a source with these contents. Also returns its streams.
pub(crate) fn copied_picture(
    tools: &Tools,
    file: &Path,
    contents: Contents,
    dir: &Path,
    settings: &Settings,
) -> Result<(Verified, Streams), Failure> {
    let began = Instant::now();
    let (_, result) = files(dir)?
        .pop()
        .ok_or_else(|| Failure::machine("ffmpeg wrote no file"))?;
    let source = Source::new(tools, file, contents, &result)?;
    let expected = &source.contents;
    let seen = probe::read_for_plan(tools, &result, &Selection::default())?;
    let [originals, pictures] = miniatures(tools, [(file, expected), (&result, &seen)])?;
    let video = &seen.streams.video;
    let measure = |_: &str, _: &Path| {
        Ok::<_, Failure>(MeasuredRendition {
            contents: seen.clone(),
            resemblance: Resemblance::measure(&pictures, &originals, (video.width, video.height)),
            flashes: sync::flashes(&pictures),
        })
    };
    let mut checks = vec![complete(expected, settings.accept_damage)];
    source.compare_all(tools, &settings.tracks, &result, &mut checks, measure)?;
    checks.push(same_display(
        &video.appearance,
        &expected.streams.video.appearance,
    ));
    let pair = Files {
        source: file,
        origin_s: expected.frame_times_s().first().copied().unwrap_or(0.0),
        result: &result,
    };
    checks.push(pair.compare_picture(tools, &expected.streams.codec)?);
    let verified = Verified {
        checks,
        source_s: 0.0,
        film_s: began.elapsed().as_secs_f64(),
    };
    Ok((verified, seen.streams))
}

/// Returns the miniatures of the key frames of both files, or of all frames if those are unusual or the flashes are needed.
fn miniatures(
    tools: &Tools,
    [source, result]: [(&Path, &Contents); 2],
) -> Result<[Vec<Miniature>; 2], Failure> {
    let key_frames = |(file, contents): (&Path, &Contents)| {
        let streams = &contents.streams;
        sync::key_frames(tools, file, streams, &streams.video.appearance)
    };
    if !sync::is_test_film(&source.1.streams) {
        let (originals, pictures) = tool::both(|| key_frames(source), || key_frames(result));
        if let (Some(originals), Some(pictures)) = (originals?, pictures?)
            && !originals.is_empty()
            && originals.len() == pictures.len()
        {
            return Ok([originals, pictures].map(|frames| frames.into_values().collect()));
        }
    }
    let all_frames = |(file, contents): (&Path, &Contents)| {
        let mut frames = sync::miniatures(tools, file, &contents.streams.video.appearance)?;
        frames.drain(..contents.incomplete.min(frames.len()));
        Ok::<_, Failure>(frames)
    };
    let (originals, pictures) = tool::both(|| all_frames(source), || all_frames(result));
    Ok([originals?, pictures?])
}

/// Fails if the result lacks or changes a statement about the display that miniatures do not show.
fn same_display(seen: &Appearance, source: &Appearance) -> Check {
    let shape = |appearance: &Appearance| appearance.pixel_shape.map_or(1.0, Ratio::value);
    let keeps = |seen: &Option<String>, source: &Option<String>| source.is_none() || seen == source;
    let has_metadata = |appearance: &Appearance| {
        (
            appearance.hdr.display.is_some(),
            appearance.hdr.light.is_some(),
        )
    };
    let statements = [
        ("rotation", seen.orientation == source.orientation),
        ("crop", seen.crop == source.crop),
        // Matroska stores the shape as a size in whole pixels.
        (
            "aspect ratio",
            (shape(seen) / shape(source) - 1.0).abs() < 0.01,
        ),
        ("transfer function", keeps(&seen.transfer, &source.transfer)),
        ("primaries", keeps(&seen.primaries, &source.primaries)),
        ("HDR metadata", has_metadata(seen) == has_metadata(source)),
    ];
    match statements.iter().find(|(_, is_kept)| !is_kept) {
        Some((name, _)) => Check::new("display", false, format!("changed: {name}")),
        None => Check::new(
            "display",
            true,
            "rotation, shape and colors are as in the source".to_owned(),
        ),
    }
}
