//! Checks that the renditions of a chunk have their key frames at the same times, so that a player can change between them.
//! The options of the usual encoders ensure that. Another encoder, or an option of the user, may add key frames at scene cuts.

use super::part;
use crate::ffmpeg::{Failure, Tools, tool};
use crate::film::recipe::Recipe;
use std::collections::BTreeSet;
use std::path::Path;

/// Fails if the renditions in `dir` become segments that would not match.
pub(super) fn check(tools: &Tools, recipe: &Recipe, dir: &Path) -> Result<(), Failure> {
    let settings = &recipe.settings;
    let has_alternatives = settings.package().is_stream() && recipe.renditions.len() > 1;
    if !has_alternatives || settings.encoder.is_plain(settings.codec) {
        return Ok(());
    }
    let mut variants = BTreeSet::new();
    for rendition in &recipe.renditions {
        variants.insert(times(tools, &part(dir, rendition))?);
    }
    if variants.len() > 1 {
        return Err(Failure::unreadable(format!(
            "{} has put the key frames of the renditions at different times, so their segments would not match; \
             turn off its detection of scene cuts with --encoder-option, or use another encoder",
            settings.encoder.name(settings.codec)
        )));
    }
    Ok(())
}

/// Returns the times of the key frames, as ffprobe prints them.
fn times(tools: &Tools, file: &Path) -> Result<Vec<String>, Failure> {
    let mut command = tools.ffprobe();
    command
        .args(["-show_entries", "packet=pts,flags"])
        .arg(file);
    let mut times = Vec::new();
    tool::lines(command, |line| {
        times.extend(line.split_once("|flags=K").map(|(time, _)| time.to_owned()));
    })?;
    Ok(times)
}
