//! The playlists of HLS (RFC 8216) and the manifest of DASH (ISO/IEC 23009-1). Both name the same segments.
//!
//! ffmpeg 5.1 can write them too, but without subtitles in DASH, with estimated bit rates, and with a name for HEVC that
//! browsers reject.

use super::mp4::Fragment;
use super::plan::Plan;
use super::ratio::Ratio;
use super::recipe::Recipe;
use super::segments::{self, MANIFEST, MASTER};
use super::tracks::Track;
use crate::say::escape;
use serde_json::json;

/// The file with the chapters.
pub const CHAPTERS: &str = "chapters.json";
/// The file with the tags.
pub const TAGS: &str = "tags.json";
/// AAC with low complexity.
const AUDIO_CODEC: &str = "mp4a.40.2";
/// The samples in a frame of AAC.
const AAC_FRAME_SAMPLES: f64 = 1024.0;

/// A track in segments.
#[derive(Clone, Debug)]
pub struct Media {
    /// The start of the names of its files.
    pub name: String,
    /// The segments, in the order of display.
    pub fragments: Vec<Fragment>,
}

impl Media {
    /// Returns the bits and the seconds of each segment.
    fn sizes(&self) -> impl Iterator<Item = (f64, f64)> {
        self.fragments.iter().map(|it| {
            let bits = (it.bytes.end - it.bytes.start) as f64 * 8.0;
            (bits, it.duration.max(1) as f64 / f64::from(it.timescale))
        })
    }

    fn longest_s(&self) -> f64 {
        self.sizes().map(|(_, s)| s).fold(0.0, f64::max)
    }

    fn average_bps(&self) -> u64 {
        let (bits, s) = (self.sizes()).fold((0.0, 0.0), |a, b| (a.0 + b.0, a.1 + b.1));
        (bits / s).ceil() as u64
    }

    /// Returns the bit rate of the largest segment. A short one at the end consists mostly of its key frame, and does not
    /// count.
    fn peak_bps(&self) -> u64 {
        let least_s = self.longest_s() / 2.0;
        let full = self.sizes().filter(|(_, s)| *s >= least_s);
        let rates = full.map(|(bits, s)| (bits / s).ceil() as u64);
        rates.fold(self.average_bps(), u64::max)
    }

    fn playlist(&self) -> (String, String) {
        let mut lines = format!("#EXT-X-MAP:URI=\"{}\"\n", segments::init(&self.name));
        for ((_, seconds), number) in self.sizes().zip(1..) {
            let file = segments::segment(&self.name, number);
            lines += &format!("#EXTINF:{seconds:.6},\n{file}\n");
        }
        playlist(&self.name, self.longest_s(), &lines)
    }

    fn representation(&self, attributes: &str, children: &str) -> String {
        let (name, bandwidth) = (&self.name, self.peak_bps());
        let (init, media) = (segments::init(name), segments::segment(name, "$Number$"));
        let timescale = self.fragments.first().map_or(1, |it| it.timescale);
        let entry = |same: &[Fragment]| {
            let (start, duration, repeats) = (same[0].start, same[0].duration, same.len() - 1);
            format!(r#"<S t="{start}" d="{duration}" r="{repeats}"/>"#)
        };
        let runs = self.fragments.chunk_by(|a, b| a.duration == b.duration);
        let timeline: String = runs.map(entry).collect();
        format!(
            r#"   <Representation id="{name}" bandwidth="{bandwidth}" {attributes}>{children}
    <SegmentTemplate timescale="{timescale}" initialization="{init}" media="{media}" startNumber="1">
     <SegmentTimeline>{timeline}</SegmentTimeline>
    </SegmentTemplate>
   </Representation>
"#
        )
    }
}

/// A film in segments.
#[derive(Clone, Debug)]
pub struct Presentation<'a> {
    /// The plan of the film.
    pub plan: &'a Plan,
    /// The renditions and the settings.
    pub recipe: &'a Recipe,
    /// The segments and the codec of each rendition.
    pub video: Vec<(Media, String)>,
    /// The segments of each audio track.
    pub audio: Vec<Media>,
    /// The end of each audio track. The times of its segments include the priming in some versions of ffmpeg.
    pub audio_ends_s: Vec<f64>,
}

/// Returns the name of a subtitle track. They are numbered from 1, and the file has the extension `vtt`.
pub fn subtitles(number: usize) -> String {
    format!("subtitles-{number}")
}

impl Presentation<'_> {
    /// Returns the name and the content of each file.
    pub fn files(&self) -> Vec<(String, String)> {
        let (plan, length_s) = (self.plan, self.length_s());
        let media = self.video.iter().map(|(it, _)| it).chain(&self.audio);
        let mut files: Vec<_> = media.map(Media::playlist).collect();
        for name in (1..=plan.streams.subtitles.len()).map(subtitles) {
            let lines = format!("#EXTINF:{length_s:.6},\n{name}.vtt\n");
            files.push(playlist(&name, length_s, &lines));
        }
        let mut data = String::new();
        let mut add = |id: &str, name: &str, content: serde_json::Value| {
            data += &format!("#EXT-X-SESSION-DATA:DATA-ID=\"{id}\",URI=\"{name}\"\n");
            files.push((name.to_owned(), format!("{content:#}\n")));
        };
        let chapters = plan.chapters().map(|it| {
            json!({
                "start-time": it.start_us as f64 / 1e6,
                "duration": (it.end_us - it.start_us) as f64 / 1e6,
                "titles": [{"language": "und", "title": it.title}],
            })
        });
        if plan.chapters().next().is_some() {
            add("com.apple.hls.chapters", CHAPTERS, chapters.collect());
        }
        if !plan.tags().is_empty() {
            add("quorate.tags", TAGS, plan.tags().into_iter().collect());
        }
        files.push((MASTER.to_owned(), self.master(&data)));
        files.push((MANIFEST.to_owned(), self.manifest()));
        files
    }

    /// Returns the end of the picture, or that of the sound if it is more than one frame of AAC later. Less is usually the
    /// padding of the source.
    fn length_s(&self) -> f64 {
        let picture_s = self.plan.length_us as f64 / 1e6;
        let later_end_s = |(media, end_s): (&Media, &f64)| {
            // The timescale of sound is its sample rate.
            let frame_s = AAC_FRAME_SAMPLES / f64::from(media.fragments.last()?.timescale);
            (*end_s > picture_s + frame_s).then_some(*end_s)
        };
        let ends_s = (self.audio.iter().zip(&self.audio_ends_s)).filter_map(later_end_s);
        ends_s.fold(picture_s, f64::max)
    }

    fn master(&self, session_data: &str) -> String {
        let streams = &self.plan.streams;
        let mut text = format!("#EXTM3U\n#EXT-X-INDEPENDENT-SEGMENTS\n{session_data}");
        let (mut groups, mut sound) = (String::new(), String::new());
        let main = default_track(&streams.audio).unwrap_or(0);
        for (at, (track, media)) in streams.audio.iter().zip(&self.audio).enumerate() {
            let channels = format!("CHANNELS=\"{}\"", track.channels);
            text += &alternative(
                "AUDIO",
                &streams.audio,
                at,
                Some(main),
                &channels,
                &media.name,
            );
        }
        if !self.audio.is_empty() {
            (groups, sound) = (",AUDIO=\"AUDIO\"".to_owned(), format!(",{AUDIO_CODEC}"));
        }
        let shown = default_track(&streams.subtitles);
        for (at, track) in streams.subtitles.iter().enumerate() {
            let forced = format!("FORCED={}", yes(track.is("forced")));
            let name = subtitles(at + 1);
            text += &alternative("SUBTITLES", &streams.subtitles, at, shown, &forced, &name);
        }
        if !streams.subtitles.is_empty() {
            groups += ",SUBTITLES=\"SUBTITLES\"";
        }
        let range = match self.recipe.video.appearance.result_colors().0 {
            Some("smpte2084") => "PQ",
            Some("arib-std-b67") => "HLG",
            _ => "SDR",
        };
        let fps = self.recipe.frame_rate().value();
        for (rendition, (media, codec)) in self.recipe.renditions.iter().zip(&self.video) {
            let [peak, average] = [Media::peak_bps, Media::average_bps]
                .map(|rate| rate(media) + self.audio.iter().map(rate).max().unwrap_or(0));
            let shape = self.recipe.video.appearance.shape();
            let width = (f64::from(rendition.width) * shape.map_or(1.0, Ratio::value)).round();
            text += &format!(
                "#EXT-X-STREAM-INF:BANDWIDTH={peak},AVERAGE-BANDWIDTH={average},CODECS=\"{codec}{sound}\",\
                 RESOLUTION={width}x{},FRAME-RATE={fps:.3},VIDEO-RANGE={range}{groups}\n{}.m3u8\n",
                rendition.height, media.name
            );
        }
        text
    }

    fn manifest(&self) -> String {
        let streams = &self.plan.streams;
        let shape = self.recipe.video.appearance.shape();
        let ((num, den), fps) = (shape.map_or((1, 1), Ratio::parts), self.recipe.frame_rate());
        let mut sets = format!(
            "  <AdaptationSet contentType=\"video\" mimeType=\"video/mp4\" segmentAlignment=\"true\" \
             startWithSAP=\"1\" sar=\"{num}:{den}\" frameRate=\"{fps}\">\n"
        );
        for (rendition, (media, codec)) in self.recipe.renditions.iter().zip(&self.video) {
            let (width, height) = (rendition.width, rendition.height);
            let attributes = format!(r#"codecs="{codec}" width="{width}" height="{height}""#);
            sets += &media.representation(&attributes, "");
        }
        sets += "  </AdaptationSet>\n";
        let main = default_track(&streams.audio).unwrap_or(0);
        for (at, (track, media)) in streams.audio.iter().zip(&self.audio).enumerate() {
            let channels = format!(
                r#"<AudioChannelConfiguration schemeIdUri="urn:mpeg:dash:23003:3:audio_channel_configuration:2011" value="{}"/>"#,
                track.channels
            );
            let content = media.representation(&format!("codecs=\"{AUDIO_CODEC}\""), &channels);
            let roles = [
                ("main", at == main),
                ("alternate", at != main),
                ("description", track.is("visual_impaired")),
                (
                    "enhanced-audio-intelligibility",
                    track.is("hearing_impaired"),
                ),
                ("commentary", track.is("comment")),
            ];
            sets += &adaptation_set("audio", "mp4", &roles, &streams.audio, at, &content);
        }
        for (at, track) in streams.subtitles.iter().enumerate() {
            let name = subtitles(at + 1);
            let content = format!(
                "   <Representation id=\"{name}\" bandwidth=\"256\"><BaseURL>{name}.vtt</BaseURL></Representation>\n"
            );
            let (is_forced, is_caption) = (track.is("forced"), track.is("hearing_impaired"));
            let roles = [
                ("forced-subtitle", is_forced),
                ("caption", is_caption),
                ("subtitle", !is_forced && !is_caption),
                ("commentary", track.is("comment")),
                ("main", default_track(&streams.subtitles) == Some(at)),
            ];
            sets += &adaptation_set("text", "vtt", &roles, &streams.subtitles, at, &content);
        }
        let title = escape(streams.title().unwrap_or_default());
        let longest = self.video.iter().map(|(it, _)| it.longest_s());
        let (length_s, buffer_s) = (self.length_s(), longest.fold(0.0, f64::max));
        format!(
            r#"<?xml version="1.0" encoding="utf-8"?>
<MPD xmlns="urn:mpeg:dash:schema:mpd:2011" profiles="urn:mpeg:dash:profile:isoff-live:2011" type="static" mediaPresentationDuration="PT{length_s:.3}S" minBufferTime="PT{buffer_s:.3}S">
 <ProgramInformation><Title>{title}</Title></ProgramInformation>
 <Period id="0" start="PT0S">
{sets} </Period>
</MPD>
"#
        )
    }
}

fn playlist(name: &str, longest_s: f64, lines: &str) -> (String, String) {
    let target = longest_s.round().max(1.0);
    let text = format!(
        "#EXTM3U\n#EXT-X-VERSION:6\n#EXT-X-TARGETDURATION:{target}\n#EXT-X-PLAYLIST-TYPE:VOD\n{lines}#EXT-X-ENDLIST\n"
    );
    (format!("{name}.m3u8"), text)
}

/// Returns the line of the master playlist for the track `at` of a group.
fn alternative(
    kind: &str,
    tracks: &[Track],
    at: usize,
    default: Option<usize>,
    attribute: &str,
    name: &str,
) -> String {
    // HLS cannot escape characters.
    let quoted = |text: &str| text.replace('"', "'").replace(char::is_control, " ");
    let language = tracks[at].exact_language();
    let language = language.map(|it| format!("LANGUAGE=\"{}\",", quoted(it)));
    // The tracks that a player selects by itself should differ in these properties (RFC 8216, section 4.3.4.1.1). The
    // default must be one of them.
    let properties = |at: usize| {
        let track = &tracks[at];
        (
            track.exact_language(),
            track.is("forced"),
            characteristics(kind, track),
        )
    };
    let alike = (0..tracks.len()).filter(|it| properties(*it) == properties(at));
    let selectable = alike.filter(|it| default == Some(*it) || !tracks[*it].is("comment"));
    let selected = selectable.min_by_key(|it| default != Some(*it));
    let purpose = characteristics(kind, &tracks[at]).map(|it| format!("CHARACTERISTICS=\"{it}\","));
    format!(
        "#EXT-X-MEDIA:TYPE={kind},GROUP-ID=\"{kind}\",NAME=\"{}\",{}DEFAULT={},AUTOSELECT={},{}{attribute},\
         URI=\"{name}.m3u8\"\n",
        quoted(&label(tracks, at)),
        language.unwrap_or_default(),
        yes(default == Some(at)),
        yes(selected == Some(at)),
        purpose.unwrap_or_default()
    )
}

/// Returns the accessibility features of a track (RFC 8216, section 4.3.4.1).
fn characteristics(kind: &str, track: &Track) -> Option<&'static str> {
    match kind {
        "AUDIO" if track.is("visual_impaired") => Some("public.accessibility.describes-video"),
        "SUBTITLES" if track.is("hearing_impaired") => Some(
            "public.accessibility.transcribes-spoken-dialog,public.accessibility.describes-music-and-sound",
        ),
        _ => None,
    }
}

/// Returns the element for the track `at`. `roles` has the name of each role, and whether the track has it. Some players
/// read only the first one.
fn adaptation_set(
    kind: &str,
    format: &str,
    roles: &[(&str, bool)],
    tracks: &[Track],
    at: usize,
    content: &str,
) -> String {
    let language = escape(tracks[at].exact_language().unwrap_or("und"));
    let label = escape(&label(tracks, at));
    let mut elements = String::new();
    for (role, _) in roles.iter().filter(|(_, applies)| *applies) {
        elements +=
            &format!("   <Role schemeIdUri=\"urn:mpeg:dash:role:2011\" value=\"{role}\"/>\n");
    }
    format!(
        r#"  <AdaptationSet contentType="{kind}" mimeType="{kind}/{format}" lang="{language}">
   <Label>{label}</Label>
{elements}{content}  </AdaptationSet>
"#
    )
}

/// Returns the name of a track in the menu of a player, which differs from those of the other tracks.
fn label(tracks: &[Track], at: usize) -> String {
    fn name(track: &Track) -> &str {
        let title = track.tags.get("title").map(String::as_str);
        title.or(track.exact_language()).unwrap_or("Track")
    }
    let own = name(&tracks[at]);
    match tracks.iter().filter(|it| name(it) == own).count() {
        1 => own.to_owned(),
        _ => format!("{own} {}", at + 1),
    }
}

/// Returns the first default track. A source can have several, but a group of HLS at most one.
fn default_track(tracks: &[Track]) -> Option<usize> {
    tracks.iter().position(|it| it.is("default"))
}

fn yes(value: bool) -> &'static str {
    if value { "YES" } else { "NO" }
}
