//! Encodes the same film with one ffmpeg and without a queue, to compare the times.

use crate::ffmpeg::{Failure, Tools, tool};
use crate::film::codec;
use crate::film::encode::{self, Encoder, Sampling};
use crate::film::plan::Chunk;
use crate::film::summary::Summary;
use std::path::Path;
use std::time::Instant;

/// Longer films are measured with an excerpt of this length.
const WHOLE_S: f64 = 120.0;

/// Returns the length of the excerpt, if the film is not encoded as a whole.
pub fn excerpt_s(summary: &Summary) -> Option<f64> {
    (summary.length_s() > WHOLE_S).then_some(WHOLE_S)
}

/// Returns the seconds that one ffmpeg in each pass needs for all renditions and audio tracks, and discards its output.
/// It does not measure the quality. `threads` 0 leaves the choice to ffmpeg.
pub fn measure(
    tools: &Tools,
    summary: &Summary,
    source: &Path,
    threads: u32,
) -> Result<f64, Failure> {
    let share = excerpt_s(summary).map_or(1.0, |excerpt_s| excerpt_s / summary.length_s());
    let began = Instant::now();
    encode(tools, summary, source, threads, share)?;
    Ok(began.elapsed().as_secs_f64() / share)
}

/// Encodes this share of a film, from its start.
pub(crate) fn encode(
    tools: &Tools,
    summary: &Summary,
    source: &Path,
    threads: u32,
    share: f64,
) -> Result<(), Failure> {
    let (plan, mut recipe) = (&summary.plan, summary.recipe.clone());
    recipe.settings.threads = threads;
    let first = plan.chunks.first();
    let whole = Chunk {
        frames: (f64::from(plan.frames) * share).ceil() as u32,
        length_us: plan.length_us,
        file_us: plan.origin_us,
        lead_us: 0,
        ..(first.cloned()).ok_or_else(|| Failure::unreadable("the film has no chunks"))?
    };
    let encoder = Encoder {
        tools,
        recipe: &recipe,
        chunk: &whole,
        input: source,
    };
    let renditions = recipe.renditions.iter();
    let outputs: Vec<_> = (renditions.map(|it| (it, codec::rate(&recipe, it, 0)))).collect();
    let end_s = whole.first_s() + summary.length_s() * share;
    let scratch = tool::scratch()?;
    encoder.encode(&outputs, scratch.path(), |command| {
        for track in &plan.streams.audio {
            let kbps = encode::audio_kbps(recipe.settings.audio_kbps, track.channels);
            let sampling = track.sample_rate.map(|sample_rate| Sampling {
                channels: track.channels,
                sample_rate: sample_rate.get(),
            });
            command
                .args(["-map", &format!("0:{}", track.index)])
                .args(["-af", &format!("atrim=end={end_s}")])
                .args(encode::aac_options(kbps, sampling))
                .args(["-f", "null", "-"]);
        }
    })
}
