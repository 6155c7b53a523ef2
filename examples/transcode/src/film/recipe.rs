//! Decides how a source is encoded, and refuses one whose properties the result cannot keep.

use super::codec::Codec;
use super::ladder::{self, RUNGS_MAX, Rendition};
use super::plan::Plan;
use super::property::{self, Property};
use super::ratio::Ratio;
use super::settings::{Package, Settings};
use crate::ffmpeg::Failure;
use crate::ffmpeg::streams::{Streams, Video};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum number of channels of AAC in ffmpeg.
const CHANNELS_MAX: u32 = 8;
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
    /// The renditions, the largest first.
    pub renditions: Vec<Rendition>,
    /// The settings of the user.
    pub settings: Settings,
}

impl Recipe {
    /// Returns the parameters of a planned film. Fails like [`check`].
    pub fn new(plan: &Plan, settings: &Settings) -> Result<Self, Failure> {
        check(&plan.streams, settings)?;
        Ok(Self {
            video: plan.streams.video.clone(),
            time_base: plan.time_base,
            constant_rate: plan.constant_rate,
            from_packets: plan.from_packets,
            renditions: ladder::renditions(&plan.streams.video, settings),
            settings: settings.clone(),
        })
    }

    /// Returns the frames per second, on average if the rate is variable.
    pub fn frame_rate(&self) -> Ratio {
        self.constant_rate.unwrap_or(self.video.frame_rate)
    }

    /// Whether the result has 10 bits.
    pub fn is_deep(&self) -> bool {
        self.video.appearance.deep && !self.settings.eight_bit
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
                notes.push(format!("{} is deinterlaced.", rendition.name()));
            }
        }
        if self.is_deep() && self.settings.codec == Codec::H264 {
            notes.push(
                "Few devices play H.264 with 10 bits; consider --codec hevc or --eight-bit.".into(),
            );
        }
        notes
    }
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
    Ok(())
}

/// Fails with advice if the settings contradict each other, or if the result would lose a property of the source.
pub fn check(streams: &Streams, settings: &Settings) -> Result<(), Failure> {
    check_settings(settings)?;
    let refuse = |reason: String| Err(Failure::Unreadable(reason));
    let codec = settings.codec;
    let (name, side_min) = (codec.name(), codec.side_min());
    let renditions = ladder::renditions(&streams.video, settings);
    if let Some(small) = (renditions.iter()).find(|it| it.width.min(it.height) < side_min) {
        return refuse(format!(
            "{}x{} is too small for {name}, which needs {side_min} pixels on each side; use --codec h264",
            small.width, small.height
        ));
    }
    // The options of a repair that copy the other tracks. Matroska does not support the subtitles of MP4.
    let others = match streams.subtitles.first().map(|it| &*it.codec) {
        None => "-map 0:a? -c copy",
        Some("mov_text") => "-map 0:a? -map 0:s -c copy -c:s srt",
        Some(_) => "-map 0:a? -map 0:s -c copy",
    };
    if streams.pictures > 1 {
        return refuse(format!(
            "the film has {} video streams, and the result has only one; copy the one that you want first: \
             ffmpeg -i IN -map 0:V:0 {others} OUT.mkv",
            streams.pictures
        ));
    }
    if streams.video.appearance.is_3d_or_360 {
        return refuse(
            "the film is marked as 3D or 360°, and players would show it distorted without this mark, which cannot be \
             kept; use a flat version of the film"
                .to_owned(),
        );
    }
    if streams.video.appearance.changes_aspect {
        return refuse(format!(
            "the aspect ratio changes within the film, so a part of the result would be distorted; fit the pictures into \
             one size first: ffmpeg -i IN -map 0:V {others} -c:v libx264 -qp 0 -vf \
             \"scale='min(1280,720*dar)':'min(720,1280/dar)':eval=frame,pad=1280:720:-1:-1:eval=frame,setsar=1\" OUT.mkv"
        ));
    }
    let hdr = &streams.video.appearance.hdr;
    if hdr.needs_dolby_vision {
        return refuse(
            "the colors of the film are only right with Dolby Vision, which cannot be kept; use a source in HDR10"
                .to_owned(),
        );
    }
    if codec == Codec::Vp9 && (hdr.display.is_some() || hdr.light.is_some()) {
        return refuse(
            "VP9 cannot keep the HDR metadata of the film; use --codec hevc or --codec av1".into(),
        );
    }
    if let Some(track) = streams.audio.iter().find(|it| it.channels > CHANNELS_MAX) {
        return refuse(format!(
            "an audio track has {} channels, but the limit is {CHANNELS_MAX}; choose other tracks with --audio",
            track.channels
        ));
    }
    for track in streams.subtitles.iter().filter(|it| !it.is_text()) {
        let in_matroska = ["dvd_subtitle", "dvb_subtitle", "hdmv_pgs_subtitle"];
        let advice = match in_matroska.contains(&&*track.codec) {
            true if settings.package() == Package::Mkv => continue,
            true => "use --package mkv, or ",
            false => "",
        };
        return refuse(format!(
            "the result cannot contain subtitles in {}; {advice}leave them out with --subtitles",
            track.codec
        ));
    }
    for track in &streams.subtitles {
        if let (Package::Mp4, Some(overlap_us)) = (settings.package(), track.overlap_us) {
            return refuse(format!(
                "the cues of a subtitle track ({}) overlap at {:.1} s, but MP4 ends each cue when the next one starts; \
                 use --package mkv, or leave the track out with --subtitles",
                track.language().unwrap_or("und"),
                overlap_us as f64 / 1e6
            ));
        }
    }
    // ffmpeg 5.1 passes closed captions only to x264.
    if streams.has_captions && codec != Codec::H264 {
        return refuse(format!(
            "the closed captions of the film cannot be kept in {name}; use --codec h264, or leave them out by choosing tracks or none with --subtitles"
        ));
    }
    if streams.covers.len() > COVERS_MAX {
        return refuse(format!(
            "the film has more than {COVERS_MAX} cover pictures; remove them first: \
             ffmpeg -i IN -map 0:V {others} OUT.mkv"
        ));
    }
    check_properties(streams, settings)
}

/// Returns the properties of a source that the result cannot keep.
pub fn lost_properties(streams: &Streams, settings: &Settings) -> Vec<Property> {
    let is_lost = |it: &_| *it != Property::Attachments || settings.package() != Package::Mkv;
    streams.properties.iter().copied().filter(is_lost).collect()
}

/// Fails if the result would lose a property that `--drop` does not name.
fn check_properties(streams: &Streams, settings: &Settings) -> Result<(), Failure> {
    let mut lost = lost_properties(streams, settings);
    lost.retain(|it| !settings.tracks.may_drop(*it));
    if lost.is_empty() {
        return Ok(());
    }
    let matroska = match lost.contains(&Property::Attachments) {
        true => "use --package mkv to keep the files, or ",
        false => "",
    };
    Err(Failure::unreadable(format!(
        "the result cannot keep the {} of the film; {matroska}add {} to accept this loss",
        property::describe(&lost),
        property::option(&lost)
    )))
}
