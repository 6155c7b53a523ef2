//! The record of a finished film, from which its reports are made.

use super::copy::{self, Copied, CopySummary};
use super::encode::Encoded;
use super::losses;
use super::plan::Plan;
use super::property::{self, Property};
use super::quality::Quality;
use super::recipe::Recipe;
use super::settings::{AudioCodec, Package};
use super::verdict::Verdicts;
use super::verify::Check;
use serde::{Deserialize, Serialize};

/// The largest factor by which a rendition exceeds its bit rate without a note.
const BIT_RATE_EXCESS_MAX: f64 = 1.1;

/// How a film was cut and encoded.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    /// The source and its cuts.
    pub plan: Plan,
    /// The renditions and the settings.
    pub recipe: Recipe,
    /// For each rendition, its chunks in order. It is empty before they are encoded.
    pub encoded: Vec<Vec<Encoded>>,
    /// The ID of the job that joined them.
    pub join: Option<String>,
    /// What the workers have checked. It is empty before the join.
    #[serde(default)]
    pub verdicts: Verdicts,
    /// The positions of the audio tracks that are copies.
    #[serde(default)]
    pub copied_audio: Vec<usize>,
    /// Set if the picture is a copy.
    #[serde(default)]
    pub copy: Option<CopySummary>,
    /// Whether `--only-if-smaller` asks for a copy, and none is possible.
    #[serde(default)]
    pub lacks_copy: bool,
    /// The request that such a copy would undo.
    #[serde(skip)]
    pub kept_request: Option<String>,
}

impl Summary {
    /// Returns the summary of a film that is only planned.
    pub(crate) fn new(plan: Plan, recipe: Recipe) -> Self {
        Self {
            plan,
            recipe,
            encoded: Vec::new(),
            join: None,
            verdicts: Verdicts::default(),
            copied_audio: Vec::new(),
            copy: None,
            lacks_copy: false,
            kept_request: None,
        }
    }

    pub(crate) fn copied(&self) -> Option<Copied> {
        self.copy.as_ref().map(|copy| copy.kind)
    }

    pub(crate) fn has_copied_all_sound(&self) -> bool {
        self.copied_audio.len() == self.plan.streams.audio.len()
    }

    /// Returns the length of the film.
    pub fn length_s(&self) -> f64 {
        self.plan.length_us as f64 / 1e6
    }

    /// Whether a worker of version 0.1.2 has split or joined the film. It does not pass on the codec of the source.
    pub(crate) fn is_of_older_worker(&self) -> bool {
        self.plan.streams.codec.is_empty()
    }

    /// Returns the properties of the source that the result lacks.
    pub(crate) fn left_out(&self) -> Vec<Property> {
        match &self.copy {
            Some(copy) => copy.left_out.clone(),
            None => losses::with_settings(&self.plan.streams, &self.recipe.settings),
        }
    }

    /// Returns a sentence for each way in which the result differs from the source or from the request.
    pub fn notes(&self) -> Vec<String> {
        let renditions = self.recipe.renditions.iter().zip(&self.encoded);
        let excesses = renditions.filter_map(|(rendition, chunks)| {
            let (name, requested, kbps) =
                (rendition.name(), rendition.rung.kbps?, self.kbps(chunks));
            (kbps > f64::from(requested) * BIT_RATE_EXCESS_MAX).then(|| {
                format!("{name} has {kbps:.0} kbit/s instead of the requested {requested}.")
            })
        });
        let mut notes = self.notes_on_tracks();
        notes.extend(self.notes_on_picture());
        notes.extend(excesses);
        notes
    }

    fn notes_on_picture(&self) -> Vec<String> {
        let settings = &self.recipe.settings;
        if let Some(copied) = self.copied() {
            let depth = self
                .recipe
                .note_on_depth()
                .filter(|_| self.plan.streams.codec == "h264");
            return [copied.note().to_owned()]
                .into_iter()
                .chain(depth)
                .collect();
        }
        let mut notes = self.recipe.notes();
        if let Some(request) = &self.kept_request {
            notes.push(format!(
                "Encoding does not save a tenth, but the film is not copied, because {request}."
            ));
        } else if self.lacks_copy {
            notes.push(
                "Encoding does not save a tenth, but no exact copy of the chosen tracks fits the container.".to_owned(),
            );
        } else if copy::is_picture_copied(&self.plan.streams, settings) {
            notes.push(
                "The video is encoded, because its copy would not play like the source.".to_owned(),
            );
        }
        notes
    }

    fn notes_on_sound(&self) -> Vec<String> {
        let settings = &self.recipe.settings;
        if settings.audio_codec != AudioCodec::Copy || self.copied() == Some(Copied::File) {
            return Vec::new();
        }
        let tracks = self.plan.streams.audio.iter().enumerate();
        let encoded = tracks.filter(|(at, _)| !self.copied_audio.contains(at));
        let note = |(at, track)| copy::note_on_encoded_sound(at + 1, track, settings.package());
        encoded.map(note).collect()
    }

    fn notes_on_tracks(&self) -> Vec<String> {
        let mut notes = Vec::new();
        let lost = self.left_out();
        if !lost.is_empty() {
            notes.push(format!(
                "The result lacks the {} of the source.",
                property::describe(&lost)
            ));
        }
        let fits_matroska = [
            Property::UnusableSubtitles,
            Property::CueOverlaps,
            Property::Attachments,
        ];
        if self.recipe.settings.package() != Package::Mkv
            && lost.iter().any(|loss| fits_matroska.contains(loss))
        {
            notes.push(
                "Only --package mkv keeps the subtitles of discs, overlapping cues and fonts."
                    .to_owned(),
            );
        }
        if self.plan.streams.has_other_audio {
            notes.push(
                "No audio track matches --audio, so the result has all sound of the source."
                    .to_owned(),
            );
        }
        if self.plan.streams.has_other_subtitles {
            notes.push("No subtitle track matches --subtitles, so the result has none.".to_owned());
        }
        notes.extend(self.notes_on_sound());
        notes
    }

    /// Returns the average bit rate of the chunks of a rendition.
    pub fn kbps(&self, chunks: &[Encoded]) -> f64 {
        chunks.iter().map(|it| it.bytes as f64).sum::<f64>() / 125.0 / self.length_s()
    }

    /// Returns the mean of a metric over the frames of a rendition, and its value in the worst chunk.
    pub fn quality(&self, chunks: &[Encoded], metric: fn(Quality) -> f64) -> Option<(f64, f64)> {
        let mut chunks = chunks.iter().zip(&self.plan.chunks);
        chunks.try_fold((0.0, f64::MAX), |(mean, worst), (encoded, chunk)| {
            let value = metric(encoded.quality?);
            let share = f64::from(chunk.frames) / f64::from(self.plan.frames);
            Some((mean + value * share, worst.min(value)))
        })
    }

    /// Checks for each rendition that all chunks meet the target, if there is one.
    pub fn quality_checks(&self) -> Vec<Check> {
        let Some(target) = self.recipe.settings.quality else {
            return Vec::new();
        };
        let renditions = self.recipe.renditions.iter().zip(&self.encoded);
        let checks = renditions.map(|(rendition, chunks)| {
            let is_missed = |it: &&Encoded| !it.quality.is_some_and(|it| target.is_met(it));
            let (missed, all) = (chunks.iter().filter(is_missed).count(), chunks.len());
            let again = chunks.iter().filter(|it| it.tries > 1).count();
            let seen = match missed {
                0 => format!("all {all} chunks meet {target}; {again} were encoded again"),
                _ => format!(
                    "{missed} of {all} chunks miss {target}; lower the target, or allow more bits with --crf or --ladder"
                ),
            };
            Check {
                rendition: rendition.name(),
                ..Check::new("quality", missed == 0, seen)
            }
        });
        checks.collect()
    }
}
