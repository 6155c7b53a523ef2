//! The streams of a file, as its container and the decoders describe them.

mod choice;
mod origin;
mod previews;
mod stream;
mod unreported;

use super::tool::{self, Failure, Tools};
use crate::film::appearance::Appearance;
use crate::film::cause::Cause;
use crate::film::property::Property;
use crate::film::ratio::Ratio;
use crate::film::tags::{self, Tags, take};
use crate::film::tracks::{Selection, Track};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use stream::{SideData, StreamReport};

/// Packet sizes of MPEG transport streams: plain, with time stamps (Blu-ray), and with error correction.
const TRANSPORT_PACKET_BYTES: [u64; 3] = [188, 192, 204];
/// The codecs and the codec tags of data streams that only describe the old file, or whose content is kept in another way:
/// the timecode, hints for streaming, descriptors of MPEG-4 objects, and the navigation of a DVD.
const REPLACED_DATA: [&str; 4] = ["tmcd", "rtp ", "mp4s", "dvd_nav_packet"];
/// The name of the side data that marks a stream or a frame as 3D.
pub(super) const STEREO_3D: &str = "Stereo 3D";
/// Formats that name other files. A worker does not receive those, and would read its own files instead.
const PLAYLISTS: [&str; 4] = ["concat", "dash", "hls", "imf"];

/// The first video stream that is not a cover picture.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Video {
    /// Width in pixels, without a cropped part and before a rotation.
    pub width: u32,
    /// Height in the same sense.
    pub height: u32,
    /// Unit of its timestamps in seconds.
    pub time_base: Ratio,
    /// Frames per second, on average or as the container states.
    pub frame_rate: Ratio,
    /// How its pictures are displayed.
    pub appearance: Appearance,
}

/// The streams of a file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Streams {
    /// The picture.
    pub video: Video,
    /// The number of video streams without cover pictures.
    pub pictures: usize,
    /// The audio tracks.
    pub audio: Vec<Track>,
    /// The subtitle tracks.
    pub subtitles: Vec<Track>,
    /// Whether the pictures contain closed captions that are to be kept. The header does not show them.
    #[serde(default)]
    pub has_captions: bool,
    /// The cover pictures.
    pub covers: Vec<Track>,
    /// The tags of each attached file, such as a font.
    pub attachments: Vec<Tags>,
    /// Title, artist, timecode of the first frame, and other tags of the file.
    pub tags: Vec<(String, String)>,
    /// Language, name and other tags of the picture.
    #[serde(default)]
    pub video_tags: Tags,
    /// The chapters.
    pub chapters: Vec<Chapter>,
    /// The properties that a result can lose. The header does not show all of them.
    #[serde(default)]
    pub properties: BTreeSet<Property>,
    /// The codec of the picture, as ffprobe names it.
    #[serde(default)]
    pub codec: String,
    /// The time, place and camera of the recording, as far as ffprobe does not report them among the tags.
    #[serde(default)]
    pub origin: Tags,
    /// The requested languages and numbers for which the film has no track, such as `--audio eng`.
    #[serde(default)]
    pub missing_tracks: Vec<String>,
    /// Whether `audio` has all tracks because none was a requested one.
    #[serde(default)]
    pub has_other_audio: bool,
    /// Whether the film has subtitles, but none that was requested.
    #[serde(default)]
    pub has_other_subtitles: bool,
    /// Whether the container replaces the header of the decoder within the film. The first header does not show that.
    #[serde(default)]
    pub changes_header: bool,
    /// The pixel format of the picture, as ffprobe names it.
    #[serde(default)]
    pub pixel_format: String,
}

impl Streams {
    /// Reads the picture and the chosen tracks from the header of a file, without decoding it.
    pub fn read(tools: &Tools, file: &Path, tracks: &Selection) -> Result<Self, Failure> {
        Report::read(tools, file)?.streams(file, tracks)
    }

    /// Returns the title of the film.
    pub fn title(&self) -> Option<&str> {
        let mut tags = self.tags.iter();
        tags.find_map(|(name, value)| name.eq_ignore_ascii_case("title").then_some(&**value))
    }
}

/// A chapter, in the file's own time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Chapter {
    /// Its start in microseconds.
    pub start_us: i64,
    /// Its end in microseconds.
    pub end_us: i64,
    /// Its title, which can be empty.
    pub title: String,
    /// Its other tags.
    #[serde(default)]
    pub tags: Tags,
}

/// The properties that the container and the decoders state, as ffprobe prints them in JSON.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Report {
    streams: Vec<StreamReport>,
    format: FormatReport,
    chapters: Vec<ChapterReport>,
    programs: Vec<ProgramReport>,
    /// Whether `chapters` does not describe the chapters of a Matroska file completely.
    #[serde(skip)]
    has_chapter_structure: bool,
    /// See [`Streams::origin`].
    #[serde(skip)]
    origin: Tags,
    /// Whether an MP4 file consists of fragments, and does not state how many follow.
    #[serde(skip)]
    is_open_ended: bool,
}

/// A channel of a broadcast.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ProgramReport {
    streams: Vec<StreamReport>,
    tags: Tags,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ChapterReport {
    start_time: String,
    end_time: String,
    tags: Tags,
}

impl ChapterReport {
    fn chapter(&self) -> Option<Chapter> {
        let us = |text: &str| Some((text.parse::<f64>().ok()? * 1e6).round() as i64);
        let mut tags = self.tags.clone();
        Some(Chapter {
            start_us: us(&self.start_time)?,
            end_us: us(&self.end_time)?,
            title: take(&mut tags, "title").unwrap_or_default(),
            tags,
        })
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct FormatReport {
    format_name: String,
    duration: Option<String>,
    size: Option<String>,
    tags: Tags,
}

/// Adds the HDR metadata of the first key frame, which is in the first `packets` packets.
pub(super) fn add_hdr(
    tools: &Tools,
    file: &Path,
    packets: usize,
    appearance: &mut Appearance,
) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Frames {
        frames: Vec<Frame>,
    }
    #[derive(Deserialize)]
    struct Frame {
        #[serde(default)]
        side_data_list: Vec<SideData>,
    }
    if !appearance.is_hdr() {
        return Ok(());
    }
    let mut command = tools.ffprobe();
    command
        .args(["-select_streams", "V:0", "-read_intervals"])
        .arg(format!("%+#{packets}"))
        .args(["-of", "json", "-show_frames"])
        .arg(file);
    let read: Frames = json(command)?;
    for data in read.frames.iter().flat_map(|it| &it.side_data_list) {
        data.add_to(&mut appearance.hdr);
    }
    Ok(())
}

/// Parses the output of ffprobe.
fn json<T: DeserializeOwned>(command: Command) -> Result<T, Failure> {
    let mut json = String::new();
    tool::lines(command, |line| json.push_str(line))?;
    serde_json::from_str(&json)
        .map_err(|error| Failure::machine(format!("unexpected output of ffprobe: {error}")))
}

/// Returns the errors in a failure of ffprobe without its exit code and the path of the file.
fn header_error(reason: &str, file: &Path) -> String {
    let errors = reason.split_once(": ").map_or(reason, |(_, errors)| errors);
    errors.replace(&format!("{}: ", file.display()), "")
}

/// The duration of a file as its container announces it, in seconds.
pub fn duration_s(tools: &Tools, file: &Path) -> Result<Option<f64>, Failure> {
    Ok(Report::read(tools, file)?.format.duration())
}

/// Fails unless a film has each track that the selection names. For one film, the names are demands and not preferences.
pub(crate) fn check_choice(tools: &Tools, file: &Path, tracks: &Selection) -> Result<(), Failure> {
    Report::read(tools, file)?.check_choice(tracks)
}

/// Returns [`Streams::read`] and [`duration_s`] from one run of ffprobe.
pub(crate) fn with_duration_s(
    tools: &Tools,
    file: &Path,
    tracks: &Selection,
) -> Result<(Streams, Option<f64>), Failure> {
    let report = Report::read(tools, file)?;
    Ok((report.streams(file, tracks)?, report.format.duration()))
}

impl FormatReport {
    fn duration(&self) -> Option<f64> {
        self.duration.as_ref()?.parse().ok()
    }
}

impl Report {
    pub(super) fn read(tools: &Tools, file: &Path) -> Result<Self, Failure> {
        let mut command = tools.ffprobe();
        command
            .args(["-of", "json=string_validation=ignore", "-show_format"])
            .args(["-show_streams", "-show_chapters", "-show_programs"])
            .arg(file);
        let mut report: Self = json(command).map_err(|failure| match failure {
            Failure::Unreadable(reason) => Cause::Unreadable.refusal(header_error(&reason, file)),
            other => other,
        })?;
        report.add_unreported(tools, file)?;
        report.mark_undecodable_audio(tools)?;
        report.mark_previews(tools, file)?;
        Ok(report)
    }

    /// Whether the pixel format of the picture has an alpha channel or a palette, so that pixels can be transparent.
    pub(super) fn has_alpha(&self) -> bool {
        let format = (self.of_type("video").next()).and_then(|(_, it)| it.pix_fmt.as_deref());
        let names = "yuva ayuv vuya ya8 ya16 rgba bgra argb abgr gbrap pal8";
        format.is_some_and(|format| names.split(' ').any(|it| format.starts_with(it)))
    }

    /// Whether the picture has an alpha channel next to its frames, as in WebM. The default decoder ignores it.
    pub(super) fn has_separate_alpha(&self) -> bool {
        let tags = self.of_type("video").next().map(|(_, it)| it.tags.clone());
        tags.and_then(|mut it| take(&mut it, "alpha_mode")) == Some("1".to_owned())
    }

    /// Whether the container states the views of the picture. Newer versions of ffmpeg then mark each frame, also a flat one.
    pub(super) fn states_views(&self) -> bool {
        let video = self.of_type("video").next();
        video.is_some_and(|(_, stream)| {
            stream
                .side_data_list
                .iter()
                .any(|data| data.side_data_type == STEREO_3D)
        })
    }

    /// The number of the picture among the streams.
    pub(super) fn video_index(&self) -> Option<usize> {
        Some(self.of_type("video").next()?.0)
    }

    /// The codec of the picture.
    pub(super) fn codec(&self) -> Option<&str> {
        Some(&self.of_type("video").next()?.1.codec_name)
    }

    /// The properties that the header shows.
    fn properties(&self, video: &StreamReport) -> BTreeSet<Property> {
        let is_data = |it: &StreamReport| {
            let (name, tag) = (&*it.codec_name, &*it.codec_tag_string);
            let is_chapters = !self.chapters.is_empty() && ["text", "tx3g"].contains(&tag);
            let is_replaced = REPLACED_DATA.contains(&name) || REPLACED_DATA.contains(&tag);
            // Skeleton is the index of an Ogg file. A stream that ffprobe does not know has no type there.
            let is_index = self.format.format_name == "ogg" && it.codec_type == "data";
            let is_other = is_chapters || is_replaced || is_index;
            ["data", "unknown", ""].contains(&&*it.codec_type) && !is_other
        };
        let (has_alpha, has_structure) = (self.has_separate_alpha(), self.has_chapter_structure);
        let has_attachments = self.of_type("attachment").next().is_some();
        let side_data = video.side_data_list.iter();
        (side_data.filter_map(|it| Property::of_side_data(&it.side_data_type)))
            .chain(has_alpha.then_some(Property::Transparency))
            .chain(self.streams.iter().any(is_data).then_some(Property::Data))
            .chain(has_attachments.then_some(Property::Attachments))
            .chain(has_structure.then_some(Property::ChapterStructure))
            .chain(video.has_second_view.then_some(Property::SecondView))
            .chain(self.further_videos())
            .collect()
    }

    /// The streams of a type with their numbers. Cover pictures have the type `cover`.
    fn of_type(&self, codec_type: &str) -> impl Iterator<Item = (usize, &StreamReport)> {
        self.streams.iter().enumerate().filter(move |(_, stream)| {
            match stream.disposition.get("attached_pic") {
                Some(1) => codec_type == "cover",
                _ => codec_type == stream.codec_type,
            }
        })
    }

    /// If the file is MP4 or Matroska, which store one frame in each packet, returns the number of frames by which the
    /// decoder of the picture reorders at the start.
    pub(super) fn delay(&self) -> Option<usize> {
        let (_, video) = self.of_type("video").next()?;
        matches!(self.container(), "mov" | "matroska").then_some(video.has_b_frames)
    }

    /// Returns [`Self::delay`] if the picture is H.264.
    pub(super) fn h264_delay(&self) -> Option<usize> {
        self.delay().filter(|_| self.codec() == Some("h264"))
    }

    /// Whether the picture has a codec and a container that results can have.
    pub(super) fn is_common_format(&self) -> bool {
        matches!(self.codec(), Some("h264" | "hevc" | "av1" | "vp9"))
            && matches!(self.container(), "mov" | "matroska")
    }

    /// The announced end of the picture.
    pub(super) fn video_end_s(&self) -> Option<f64> {
        self.end_s(self.of_type("video").next()?.0)
    }

    /// The time at which MP4 ends the display of the picture. The announced end is that of the decoding, which is earlier if a
    /// variable rate has B-frames.
    pub(super) fn display_end_s(&self) -> Option<f64> {
        self.of_type("video").next()?.1.display_end_s
    }

    /// The announced end of the stream with this number. The duration of the file counts only if the file has no other
    /// stream.
    pub(super) fn end_s(&self, index: usize) -> Option<f64> {
        let stream = self.streams.get(index)?;
        let start_s = stream
            .start_time
            .as_ref()
            .and_then(|s| s.parse::<f64>().ok());
        let length_s = match &*self.format.format_name {
            "avi" => stream.avi_length_s(),
            _ => stream.duration.as_ref().and_then(|s| s.parse().ok()),
        };
        let tag = |name: &str| stream.tags.get(name).and_then(|text| parse_clock(text));
        match length_s {
            Some(length_s) => Some(start_s.unwrap_or(0.0) + length_s),
            None => tag("DURATION").or(match self.streams.len() {
                1 => self.format.duration(),
                _ => None,
            }),
        }
    }

    /// The announced end of the file, if it announces none for the streams.
    pub(super) fn file_end_s(&self) -> Option<f64> {
        let known = (self.of_type("video").chain(self.of_type("audio")))
            .any(|(at, _)| self.end_s(at).is_some());
        // For an AVI file without lengths, ffprobe estimates one from a placeholder.
        self.format
            .duration()
            .filter(|_| !known && self.container() != "avi")
    }

    /// Whether the file states its length, so that a missing end shows. A recorder that is interrupted cannot state it.
    pub(super) fn states_length(&self) -> bool {
        match self.container() {
            "mpeg" | "mpegts" | "ogg" | "dv" | "h264" | "hevc" | "mpegvideo" => false,
            "mov" => !self.is_open_ended,
            "avi" => self.video_end_s().is_some_and(|end_s| end_s > 0.0),
            "matroska" | "flv" => self.format.duration().is_some_and(|length| length > 0.0),
            _ => true,
        }
    }

    /// The first name of the format, such as `mov` for MP4.
    pub(super) fn container(&self) -> &str {
        let mut names = self.format.format_name.split(',');
        names.next().unwrap_or_default()
    }

    /// Whether a transport stream, in which a packet begins at `position`, ends within a packet.
    pub(super) fn ends_within_a_packet(&self, position: u64) -> bool {
        let size = self
            .format
            .size
            .as_ref()
            .and_then(|size| size.parse::<u64>().ok());
        let partial = |size: u64| {
            let mut sizes = TRANSPORT_PACKET_BYTES.iter();
            sizes.all(|packet| !size.abs_diff(position).is_multiple_of(*packet))
        };
        self.format.format_name == "mpegts" && size.is_some_and(partial)
    }

    pub(super) fn streams(&self, file: &Path, chosen: &Selection) -> Result<Streams, Failure> {
        if PLAYLISTS.contains(&self.format.format_name.as_str()) {
            return Err(Cause::NeedsRepair.refusal(format!(
                "{} is a playlist that names other files; copy the film into one file first: \
                 ffmpeg -i IN -c copy OUT.mkv",
                file.display()
            )));
        }
        if let Some((_, cover)) = self.of_type("cover").find(|(_, it)| it.width == 0) {
            let name = cover.tags.get("filename").map_or("cover", String::as_str);
            return Err(Cause::NeedsRepair.refusal(format!(
                "the picture {name:?} in {} is damaged or has the wrong media type; remove it, in Matroska with: \
                 mkvpropedit IN --delete-attachment name:NAME",
                file.display()
            )));
        }
        let mut videos = self.of_type("video");
        let Some((_, video)) = videos.next() else {
            return Err(Cause::Unreadable.refusal("it contains no video stream"));
        };
        if video.is_preview {
            let main = self
                .of_type("video")
                .position(|(_, other)| !other.is_preview);
            return Err(Cause::NeedsRepair.refusal(format_args!(
                "its first video stream is only a preview; copy the main one first: \
                 ffmpeg -i IN -map 0:V:{} -map 0:a? -c copy OUT.mkv",
                main.unwrap_or(1)
            )));
        }
        let mut streams = Streams {
            video: video.video().map_err(|field| {
                Cause::Unreadable.refusal(format_args!("its video stream states no usable {field}"))
            })?,
            pictures: 1 + videos.count(),
            audio: Vec::new(),
            subtitles: Vec::new(),
            has_captions: false,
            covers: self.tracks("cover"),
            attachments: (self.of_type("attachment").map(|(_, it)| it.tags.clone())).collect(),
            tags: self.tags(),
            video_tags: tags::kept_for_track(&video.tags, &video.codec_name),
            properties: self.properties(video),
            chapters: self.chapters(),
            codec: video.codec_name.clone(),
            origin: self.origin.clone(),
            missing_tracks: Vec::new(),
            has_other_audio: false,
            has_other_subtitles: false,
            changes_header: false,
            pixel_format: video.pix_fmt.clone().unwrap_or_default(),
        };
        let appearance = &mut streams.video.appearance;
        appearance.is_tone_mapped = chosen.becomes_sdr() && appearance.is_hdr();
        self.add_chosen_tracks(chosen, &mut streams);
        Ok(streams)
    }

    /// All tracks of a type.
    fn tracks(&self, codec_type: &str) -> Vec<Track> {
        let streams = self.of_type(codec_type);
        streams.map(|(index, stream)| stream.track(index)).collect()
    }

    /// The chapters. One that only marks a time lasts until the next one.
    fn chapters(&self) -> Vec<Chapter> {
        let mut chapters = Vec::from_iter(self.chapters.iter().filter_map(ChapterReport::chapter));
        let mut next_us = i64::MAX;
        for chapter in chapters.iter_mut().rev() {
            if chapter.end_us <= chapter.start_us {
                chapter.end_us = next_us;
            }
            next_us = chapter.start_us;
        }
        chapters
    }

    /// The tags of the file and of its channel that are also true for the film, with the timecode and its reel, which can
    /// be tags of any stream.
    fn tags(&self) -> Vec<(String, String)> {
        let timecode = ["timecode", "reel_name"].into_iter().filter_map(|name| {
            let mut tags = self.streams.iter().flat_map(|stream| &stream.tags);
            tags.find(|(key, _)| key.eq_ignore_ascii_case(name))
        });
        let timecode = Vec::from_iter(timecode);
        let is_kept = |(name, _): &(&String, &String)| {
            tags::is_kept_for_file(name)
                && !timecode.iter().any(|(it, _)| it.eq_ignore_ascii_case(name))
        };
        let has_video = |it: &&ProgramReport| it.streams.iter().any(|it| it.codec_type == "video");
        let channel = self.programs.iter().find(has_video).map(|it| &it.tags);
        let kept = channel.into_iter().flatten().chain(&self.format.tags);
        (kept.filter(is_kept).chain(timecode.iter().copied()))
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect()
    }
}

/// Whether one of these channels contains low-frequency effects. `layout` is named as by ffprobe.
pub(super) fn has_lfe(channels: u32, layout: &str) -> bool {
    match layout {
        // ffmpeg assumes 2.1 for three channels.
        "unknown" => channels == 3,
        _ => layout.contains(".1") || layout.contains("LFE"),
    }
}

/// Parses a time such as `00:00:04.023000000` or `4.023`, and returns it in seconds.
pub(crate) fn parse_clock(text: &str) -> Option<f64> {
    text.split(':').try_fold(0.0, |sum, part| {
        Some(sum * 60.0 + part.parse::<f64>().ok()?)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stream(json: &str) -> StreamReport {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn the_header_shows_dolby_vision_and_the_data_of_a_camera() {
        let properties = |other: &str| {
            let report = Report {
                streams: vec![stream(other)],
                ..Report::default()
            };
            Vec::from_iter(report.properties(&report.streams[0]))
        };
        let dolby = r#"{"codec_type":"video","side_data_list":[{"side_data_type":"DOVI configuration record"}]}"#;
        assert_eq!(properties(dolby), [Property::DynamicHdr]);
        let data = |tag| format!(r#"{{"codec_type":"data","codec_tag_string":"{tag}"}}"#);
        assert_eq!(properties(&data("gpmd")), [Property::Data]);
        assert_eq!(properties(&data("tmcd")), []);
    }

    #[test]
    fn only_the_index_of_an_ogg_file_is_no_data() {
        for (other, is_data) in [(r#"{"codec_type":"data"}"#, false), ("{}", true)] {
            let text = format!(r#"{{"format":{{"format_name":"ogg"}},"streams":[{other}]}}"#);
            let report: Report = serde_json::from_str(&text).unwrap();
            let properties = report.properties(&report.streams[0]);
            assert_eq!(properties.contains(&Property::Data), is_data, "{other}");
        }
    }

    #[test]
    fn an_unknown_duration_is_not_zero() {
        let report = |json: &str| Report {
            streams: vec![stream(json), StreamReport::default()],
            ..Report::default()
        };
        let end_s = |json: &str| report(json).video_end_s();
        assert_eq!(end_s(r#"{"codec_type":"video"}"#), None);
        let matroska = r#"{"codec_type":"video","tags":{"DURATION":"01:00:04.500000000"}}"#;
        assert_eq!(end_s(matroska), Some(3604.5));
        let late = r#"{"codec_type":"video","start_time":"1.4","duration":"2.0"}"#;
        assert_eq!(end_s(late), Some(3.4));
        assert_eq!(FormatReport::default().duration(), None);
        let avi = |count: u32| {
            stream(&format!(r#"{{"time_base":"1/25","nb_frames":"{count}"}}"#)).avi_length_s()
        };
        assert_eq!((avi(50), avi(1 << 30)), (Some(2.0), None));
    }
}
