//! Completes the result of an encoder that is not the usual one, because ffmpeg can give it neither the average of a variable
//! frame rate nor the metadata of HDR10.
//!
//! For a variable rate, ffmpeg states a guess, or one frame for each tick. An encoder then misses its bit rate, and hardware
//! may refuse the rate. The encoder therefore gets numbered frames at the average rate, and its *draft* gets their times afterwards.

use super::hdr_units::HdrUnits;
use super::part;
use crate::ffmpeg::Failure;
use crate::film::ladder::Rendition;
use crate::film::mp4::Samples;
use crate::film::ratio::Ratio;
use crate::film::recipe::Recipe;
use std::path::{Path, PathBuf};

/// What is missing in the files that ffmpeg writes for a chunk.
pub(super) struct Draft<'a> {
    recipe: &'a Recipe,
    /// The absolute path of the directory in which ffmpeg runs.
    pub(super) scratch: PathBuf,
    /// The frames in a second, if they are numbered.
    numbered_rate: Option<u32>,
    hdr: Option<HdrUnits>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(recipe: &'a Recipe, scratch: PathBuf) -> Self {
        let codec = recipe.settings.codec;
        let is_named = !recipe.settings.encoder.is_usual(codec);
        let average = (recipe.frame_rate().value().round() as u32).max(1);
        Self {
            recipe,
            scratch,
            numbered_rate: (is_named && recipe.constant_rate.is_none()).then_some(average),
            hdr: HdrUnits::new(&recipe.video.appearance.hdr, codec).filter(|_| is_named),
        }
    }

    /// Returns the same, but the encoder gets the real times.
    pub(super) fn unnumbered(self) -> Self {
        Self {
            numbered_rate: None,
            ..self
        }
    }

    /// Returns the directory to which ffmpeg writes the renditions that belong into `dir`.
    pub(super) fn directory<'p>(&'p self, dir: &'p Path) -> &'p Path {
        if self.is_complete() {
            dir
        } else {
            &self.scratch
        }
    }

    fn is_complete(&self) -> bool {
        self.numbered_rate.is_none() && self.hdr.is_none()
    }

    /// Returns the unit of the times that the encoder gets.
    pub(super) fn time_base(&self) -> Ratio {
        let of_numbers = self.numbered_rate.and_then(|rate| Ratio::new(1, rate));
        of_numbers.unwrap_or(self.recipe.time_base)
    }

    /// Returns the last filters of a rendition, after a comma.
    pub(super) fn filters(&self, rendition: &Rendition) -> String {
        let Some(rate) = self.numbered_rate else {
            return String::new();
        };
        // The filter prints only frames that have metadata.
        format!(
            ",metadata=add:listed:1,metadata=print:listed:file={}.times,\
             settb=1/{rate},setpts=N,fps={rate}:eof_action=pass",
            rendition.name()
        )
    }

    /// Whether the numbers are useless. They start again, and so does the list of times, if the source changes its size.
    pub(super) fn has_lost_count(&self, rendition: &Rendition) -> bool {
        if self.numbered_rate.is_none() {
            return false;
        }
        let times = self.times(rendition);
        let is_rising = times.is_sorted_by(|earlier, later| earlier < later);
        !is_rising || times.first().is_some_and(|first| *first != 0)
    }

    /// Returns the real times of the numbered frames.
    fn times(&self, rendition: &Rendition) -> Vec<i64> {
        let file = self.scratch.join(format!("{}.times", rendition.name()));
        let list = std::fs::read_to_string(file).unwrap_or_default();
        let words = list.split_whitespace();
        let times = words.filter_map(|word| word.strip_prefix("pts:")?.parse().ok());
        times.collect()
    }

    /// Writes the complete rendition to `dir`.
    pub(super) fn complete(&self, rendition: &Rendition, dir: &Path) -> Result<(), Failure> {
        if self.is_complete() {
            return Ok(());
        }
        let file = part(&self.scratch, rendition);
        let mut samples = Samples::read(&file)?;
        if self.numbered_rate.is_some() {
            // The filters can be ahead of the encoder, which stops after the frames of the chunk.
            let times = self.times(rendition);
            let times = times.get(..samples.count());
            let times = times.ok_or_else(|| Failure::machine("ffmpeg did not list all frames"))?;
            samples.set_times(times, self.recipe.time_base)?;
        }
        samples.write(&file, &part(dir, rendition), |key_frame| {
            if let Some(hdr) = &self.hdr {
                hdr.insert(key_frame);
            }
        })
    }
}
