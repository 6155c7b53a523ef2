//! Decides how a source is encoded, and refuses one that would look wrong or lose more than `--drop` accepts.

use super::appearance::Hdr;
use super::cause::{self, Cause};
use super::codec::Codec;
use super::copy;
use super::encoder;
use super::ladder::{self, RUNGS_MAX, Rendition};
use super::losses;
use super::plan::Plan;
use super::property::Property;
use super::ratio::Ratio;
use super::settings::Settings;
use crate::ffmpeg::Failure;
use crate::ffmpeg::streams::{Streams, Video};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum number of cover pictures. They are files of one job.
const COVERS_MAX: usize = 8;

/// The parameters of the film that every encoder needs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Recipe {
    /// The video stream of the source.
    pub video: Video,
    /// Unit of the timestamps in the result.
    pub time_base: Ratio,
    /// Set if the frame rate is constant.
    pub constant_rate: Option<Ratio>,
    /// Whether the encoders must detect damage. See [`Plan::from_packets`].
    #[serde(default)]
    pub from_packets: bool,
    /// Whether the encoders compare their results with the source, because the client can probably use their verdicts.
    #[serde(default)]
    pub checks_chunks: bool,
    /// The codec of the source, as ffprobe names it.
    #[serde(default)]
    pub source_codec: String,
    /// The renditions, the largest first.
    pub renditions: Vec<Rendition>,
    /// The settings of the user, with the form that the result gets.
    pub settings: Settings,
}

impl Recipe {
    /// Returns the parameters of a planned film. Fails like [`check`].
    pub fn new(plan: &Plan, settings: &Settings) -> Result<Self, Failure> {
        check(&plan.streams, settings)?;
        Ok(Self::unchecked(plan, settings))
    }

    pub(super) fn unchecked(plan: &Plan, settings: &Settings) -> Self {
        let mut video = plan.streams.video.clone();
        if video.appearance.is_tone_mapped {
            video.appearance.hdr = Hdr::default();
        }
        // The bit rate of such an encoder depends on the average, for which the recording of a browser can state 1,000.
        if !settings.encoder.is_usual(settings.codec) {
            video.frame_rate = average_rate(plan).unwrap_or(video.frame_rate);
        }
        Self {
            video,
            time_base: plan.time_base,
            constant_rate: plan.constant_rate,
            from_packets: plan.from_packets,
            checks_chunks: has_plain_frames(plan)
                && !settings.accept_damage
                && !settings.skips_checks,
            source_codec: plan.streams.codec.clone(),
            renditions: ladder::renditions(&plan.streams.video, settings),
            settings: settings.with_package(losses::package(&plan.streams, settings)),
        }
    }

    /// Returns the frames per second, on average if the rate is variable.
    pub fn frame_rate(&self) -> Ratio {
        self.constant_rate.unwrap_or(self.video.frame_rate)
    }

    /// Whether the result has 10 bits.
    pub fn is_deep(&self) -> bool {
        self.settings.keeps_depth(&self.video.appearance)
    }

    /// Returns a sentence for each way in which the pictures differ from the source or from the request.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for rung in &self.settings.ladder {
            if !self.renditions.iter().any(|it| it.rung == *rung) {
                notes.push(format!("The source is too small for {}p.", rung.lines));
            }
        }
        for rendition in &self.renditions {
            if self.video.appearance.fields.is_some() && rendition.fields.is_none() {
                notes.push(format!(
                    "The interlaced pictures of the source became full pictures of {}×{}.",
                    rendition.width, rendition.height
                ));
            }
        }
        notes.extend(self.note_on_sdr());
        notes.extend(self.note_on_depth());
        notes
    }

    fn note_on_sdr(&self) -> Option<String> {
        let settings = &self.settings;
        let appearance = &self.video.appearance;
        let is_unasked = settings.tracks.shortcomings.needs_sdr && !settings.tracks.sdr;
        let change = if appearance.is_tone_mapped {
            "The HDR colors of the source became SDR"
        } else if appearance.deep && is_unasked {
            "The result has 8 bits"
        } else {
            return None;
        };
        if !is_unasked {
            return Some(format!("{change}."));
        }
        let name = settings.encoder.name(settings.codec);
        Some(format!(
            "{change}, because {name} is not known to write 10 bits."
        ))
    }

    pub(super) fn note_on_depth(&self) -> Option<String> {
        let advice = "Few devices play H.264 with 10 bits; add --sdr for a result that plays everywhere, or keep the colors with --codec hevc.";
        (self.is_deep() && self.settings.codec == Codec::H264).then(|| advice.to_owned())
    }
}

/// Returns the frames in a second, to a thousandth.
fn average_rate(plan: &Plan) -> Option<Ratio> {
    let per_second = f64::from(plan.frames) * 1e6 / plan.length_us as f64;
    Ratio::new((per_second * 1000.0).round() as u32, 1000)
}

/// Whether the plan knows no reason why a packet of the film is not simply one of its frames.
fn has_plain_frames(plan: &Plan) -> bool {
    let streams = &plan.streams;
    matches!(&*streams.codec, "h264" | "hevc" | "av1" | "vp9")
        && streams.video.appearance.fields.is_none()
        && !streams.has_captions
        && !plan.untimed
        && !plan.has_equal_times
}

/// Fails with advice if the settings contradict each other.
pub(crate) fn check_settings(settings: &Settings) -> Result<(), Failure> {
    let refuse = |reason: String| Err(Failure::Unreadable(reason));
    let (codec, ladder) = (settings.codec, &settings.ladder);
    let (name, (_, crf_max)) = (codec.name(), codec.crf());
    let sizes: BTreeSet<u32> = ladder.iter().map(|rung| rung.lines).collect();
    if sizes.len() < ladder.len() || sizes.len() > RUNGS_MAX {
        return refuse(format!("--ladder takes up to {RUNGS_MAX} different sizes"));
    }
    if (ladder.windows(2)).any(|pair| pair[0].kbps.is_some() != pair[1].kbps.is_some()) {
        return refuse("give all sizes in --ladder a bit rate, or none of them".to_owned());
    }
    if settings.crf.is_some_and(|crf| crf > crf_max) {
        return refuse(format!("the highest --crf of {name} is {crf_max}"));
    }
    // A batch would take the word for a language that no film has.
    if settings.tracks.audio == "copy" {
        return refuse(
            "--audio selects tracks; to copy the sound, use --audio-codec copy".to_owned(),
        );
    }
    if settings.tracks.subtitles == "copy" {
        return refuse("--subtitles selects tracks; leave it out to keep all of them".to_owned());
    }
    encoder::check_settings(settings)
}

/// Fails with advice if the settings contradict each other, if the result would look wrong, or if it would lose a property
/// that `--drop` does not accept.
pub fn check(streams: &Streams, settings: &Settings) -> Result<(), Failure> {
    check_settings(settings)?;
    check_appearance(streams)?;
    check_codec(&streams.video, settings)?;
    encoder::check_film(&streams.video.appearance, settings)?;
    check_losses(losses::with_settings(streams, settings), settings)
}

/// Like [`check`], for the client. A film whose picture it will copy needs no encoder, and keeps what is within that picture.
pub(crate) fn check_request(streams: &Streams, settings: &Settings) -> Result<(), Failure> {
    if !copy::is_picture_copied(streams, settings) {
        return check(streams, settings);
    }
    check_settings(settings)?;
    check_appearance(streams)?;
    let mut lost = losses::with_settings(streams, settings);
    lost.retain(|property| ![Property::DynamicHdr, Property::ClosedCaptions].contains(property));
    check_losses(lost, settings)
}

fn check_losses(mut lost: Vec<Property>, settings: &Settings) -> Result<(), Failure> {
    lost.retain(|property| !settings.tracks.may_drop(*property));
    if !lost.is_empty() {
        return Err(cause::refused_loss(&lost, &settings.tracks));
    }
    Ok(())
}

/// Fails for a film that no option helps.
fn check_appearance(streams: &Streams) -> Result<(), Failure> {
    let appearance = &streams.video.appearance;
    if appearance.is_3d_or_360 {
        return Err(Cause::LooksWrong.refusal(
            "the film is marked as 3D or 360°, and players would show it distorted without this mark, which cannot be \
             kept; use a flat version of the film",
        ));
    }
    if appearance.hdr.needs_dolby_vision {
        return Err(Cause::LooksWrong.refusal(
            "the colors of the film are only right with Dolby Vision, which cannot be kept; use a source in HDR10",
        ));
    }
    if appearance.is_tone_mapped && appearance.matrix.as_deref() == Some("ictcp") {
        return Err(Cause::LooksWrong.refusal(
            "--sdr cannot convert colors that are stored as ICtCp; use a source in HDR10",
        ));
    }
    // The options of a repair that copy the other tracks. Matroska does not support the subtitles of MP4.
    let others = match streams.subtitles.first().map(|track| &*track.codec) {
        None => "-map 0:a? -c copy",
        Some("mov_text") => "-map 0:a? -map 0:s -c copy -c:s srt",
        Some(_) => "-map 0:a? -map 0:s -c copy",
    };
    if appearance.changes_aspect {
        return Err(Cause::NeedsRepair.refusal(format_args!(
            "the aspect ratio changes within the film, so a part of the result would be distorted; fit the pictures into \
             one size first: ffmpeg -i IN -map 0:V {others} -c:v libx264 -qp 0 -vf \
             \"scale='min(1280,720*dar)':'min(720,1280/dar)':eval=frame,pad=1280:720:-1:-1:eval=frame,setsar=1\" OUT.mkv"
        )));
    }
    if streams.covers.len() > COVERS_MAX {
        return Err(Cause::NeedsRepair.refusal(format_args!(
            "it has more than {COVERS_MAX} cover pictures; remove them first: ffmpeg -i IN -map 0:V {others} OUT.mkv"
        )));
    }
    Ok(())
}

fn check_codec(video: &Video, settings: &Settings) -> Result<(), Failure> {
    let name = settings.codec.name();
    let side_min = settings.codec.side_min();
    let renditions = ladder::renditions(video, settings);
    let is_small = |rendition: &&Rendition| rendition.width.min(rendition.height) < side_min;
    if let Some(small) = renditions.iter().find(is_small) {
        return Err(Cause::NeedsCodec.refusal(format_args!(
            "{}x{} is too small for {name}, which needs {side_min} pixels on each side; use --codec h264",
            small.width, small.height
        )));
    }
    if settings.codec == Codec::Vp9 && video.appearance.keeps_hdr_metadata() {
        return Err(Cause::NeedsCodec.refusal(
            "VP9 cannot keep the HDR metadata of the film; use --codec hevc, av1 or h264",
        ));
    }
    Ok(())
}
