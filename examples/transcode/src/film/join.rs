//! Joins the encoded chunks and the other tracks without encoding them again, and packages the result.

use super::codec::Codec;
use super::copy::sound::ALL_CODECS;
use super::extras::{self, ATTACHMENTS, GALLERY_TAGS, MATROSKA_TIME, SUBTITLES};
use super::manifests::{self, Media, Presentation};
use super::mp4::{self, GalleryTags, Header};
use super::plan::Plan;
use super::recipe::Recipe;
use super::segments;
use super::settings::{AudioCodec, Package};
use super::tags::{self, Tags};
use super::tracks::Track;
use crate::ffmpeg::streams::{self, Streams};
use crate::ffmpeg::tool::{self, cannot};
use crate::ffmpeg::{Failure, Tools, probe};
use crate::json::read_json;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The name of the list of parts.
const LIST: &str = "parts.ffconcat";
/// The name of the file with tags and chapters.
const METADATA: &str = "film.ffmetadata";

/// The files of which a film is made.
#[derive(Clone, Debug, Default)]
pub struct Parts {
    /// For each rendition, its chunks in order.
    pub renditions: Vec<Vec<PathBuf>>,
    /// The encoded audio tracks.
    pub audio: Vec<PathBuf>,
    /// The files of [`extras::extract`], and their original names.
    pub extras: Vec<(String, PathBuf)>,
}

/// Writes the film to the directory `dir`: one file for each rendition, or segments with their playlists.
pub fn join(
    tools: &Tools,
    plan: &Plan,
    recipe: &Recipe,
    parts: &Parts,
    dir: &Path,
) -> Result<(), Failure> {
    let is_complete = parts.renditions.len() == recipe.renditions.len()
        && (parts.renditions.iter()).all(|chunks| chunks.len() == plan.chunks.len())
        && parts.audio.len() == plan.streams.audio.len();
    if !is_complete {
        return Err(Failure::unreadable(format!(
            "parts are missing for a film of {} chunks and {} audio tracks",
            plan.chunks.len(),
            plan.streams.audio.len()
        )));
    }
    join_parts(tools, None, plan, recipe, parts, dir)
}

/// Writes one file like [`join`], with the picture of `source` instead of chunks.
pub(super) fn with_copied_picture(
    tools: &Tools,
    source: &Path,
    plan: &Plan,
    recipe: &Recipe,
    parts: &Parts,
    dir: &Path,
) -> Result<(), Failure> {
    join_parts(tools, Some(source), plan, recipe, parts, dir)
}

fn join_parts(
    tools: &Tools,
    source: Option<&Path>,
    plan: &Plan,
    recipe: &Recipe,
    parts: &Parts,
    dir: &Path,
) -> Result<(), Failure> {
    let scratch = tool::scratch()?;
    let joiner = Joiner {
        tools,
        source,
        plan,
        recipe,
        scratch: scratch.path(),
        dir: &tool::absolute(dir)?,
    };
    for (at, file) in parts.audio.iter().enumerate() {
        joiner.link(file, &audio_name(at))?;
    }
    for (name, file) in &parts.extras {
        joiner.link(file, name)?;
    }
    match recipe.settings.package().is_stream() {
        true => joiner.stream(parts),
        false => joiner.files(parts),
    }
}

struct Joiner<'a> {
    tools: &'a Tools,
    /// The absolute path of the source, if its picture is copied.
    source: Option<&'a Path>,
    plan: &'a Plan,
    recipe: &'a Recipe,
    /// The directory in which ffmpeg runs.
    scratch: &'a Path,
    dir: &'a Path,
}

impl Joiner<'_> {
    fn files(&self, parts: &Parts) -> Result<(), Failure> {
        let (streams, package) = (&self.plan.streams, self.recipe.settings.package());
        let gallery = parts.extras.iter().find(|(name, _)| name == GALLERY_TAGS);
        let gallery: Option<GalleryTags> = gallery.map(|(_, file)| read_json(file)).transpose()?;
        let mut listed = match package {
            Package::Mkv => Tags::new(),
            _ => self.plan.tags(),
        };
        if let Some(gallery) = &gallery {
            gallery.remove_places_from(&mut listed);
        }
        let free_form = tags::free_form(listed);
        let metadata = metadata(self.plan, package, free_form.placeholder().as_ref());
        write(&self.scratch.join(METADATA), &metadata)?;
        let covers = extras::covers(streams);
        let mut inputs: Vec<(String, &str)> = Vec::new();
        inputs.extend((0..streams.audio.len()).map(|at| (audio_name(at), "a")));
        inputs.extend((!streams.subtitles.is_empty()).then(|| (SUBTITLES.to_owned(), "s")));
        match package {
            Package::Mkv if !streams.attachments.is_empty() => {
                inputs.push((ATTACHMENTS.to_owned(), "t"));
            }
            Package::Mkv => {}
            _ => inputs.extend(covers.iter().map(|(name, _)| (name.clone(), "v"))),
        }
        for (at, rendition) in self.recipe.renditions.iter().enumerate() {
            let mut command = match self.source {
                Some(source) => self.shift(source),
                None => self.concatenate(&rendition.name(), &parts.renditions[at])?,
            };
            command.args(["-f", "ffmetadata", "-i", METADATA]);
            for (name, _) in &inputs {
                command.args(["-i", name]);
            }
            self.copy_picture(&mut command)?;
            command.args(["-map_metadata", "1", "-map_chapters", "1"]);
            for ((_, kind), number) in inputs.iter().zip(2..) {
                command.args(["-map", &format!("{number}:{kind}")]);
            }
            map_tags(&mut command, streams, package);
            let picture = Track {
                tags: streams.video_tags.clone(),
                dispositions: vec!["default".to_owned()],
                ..Track::default()
            };
            describe(&mut command, "v", &[picture], package);
            describe(&mut command, "a", &streams.audio, package);
            describe(&mut command, "s", &streams.subtitles, package);
            for (at, (name, media_type)) in covers.iter().enumerate() {
                if package == Package::Mkv {
                    let option = format!("-metadata:s:t:{}", streams.attachments.len() + at);
                    command.args(["-attach", name, &option, &format!("mimetype={media_type}")]);
                    for (name, value) in &streams.covers[at].tags {
                        command.args([&option, &format!("{}={value}", tags::matroska_name(name))]);
                    }
                } else {
                    command.args([&format!("-disposition:v:{}", at + 1), "attached_pic"]);
                }
            }
            match package {
                // The priming of AAC is before time 0, and would delay the picture.
                Package::Mkv => command
                    .args(["-avoid_negative_ts", "disabled"])
                    .args(MATROSKA_TIME),
                _ => command.args(["-c:s", "mov_text", "-movflags", "+faststart"]),
            };
            if package != Package::Mkv && self.plan.constant_rate.is_none() {
                // A timecode track counts frames, so its time would be wrong.
                command.args(["-write_tmcd", "0"]);
            }
            let name = format!("{}.{}", rendition.name(), package.extension());
            let file = self.dir.join(name);
            self.finish(command, &file)?;
            free_form.write(&file)?;
            let first = streams.subtitles.first();
            if package != Package::Mkv && first.is_some_and(|it| !it.is("default")) {
                mp4::disable_track(&file, 1 + streams.audio.len())?;
            }
            if let Some(gallery) = &gallery {
                gallery.write(&file)?;
            }
        }
        Ok(())
    }

    fn stream(&self, parts: &Parts) -> Result<(), Failure> {
        let streams = &self.plan.streams;
        let whole = &self.scratch.join("track.mp4");
        let cut = |name: String| {
            let fragments = segments::cut(whole, &name, self.dir)?;
            Ok::<_, Failure>(Media { name, fragments })
        };
        // The encoder changes unusual layouts, and the playlists describe its result.
        let mut plan = self.plan.clone();
        for (at, track) in plan.streams.audio.iter_mut().enumerate() {
            track.channels = probe::channels(self.tools, &self.scratch.join(audio_name(at)))?;
        }
        let mut presentation = Presentation {
            plan: &plan,
            recipe: self.recipe,
            video: Vec::new(),
            audio: Vec::new(),
            audio_ends_s: Vec::new(),
        };
        for (rendition, chunks) in self.recipe.renditions.iter().zip(&parts.renditions) {
            for flags in [segments::CMAF, segments::CMAF_BRAND] {
                let mut command = self.concatenate(&rendition.name(), chunks)?;
                self.copy_picture(&mut command)?;
                command.args(segments::options(true)).args(flags);
                self.finish(command, whole)?;
                if !mp4::has_negative_offsets(whole)? {
                    break;
                }
            }
            let codec = Header::read(whole)?.codec();
            let codec = codec.ok_or_else(|| Failure::machine("ffmpeg wrote an invalid header"))?;
            presentation.video.push((cut(rendition.name())?, codec));
        }
        for (at, track) in streams.audio.iter().enumerate() {
            let mut command = self.ffmpeg();
            command.args(["-i", &audio_name(at), "-c", "copy"]);
            describe(&mut command, "a", std::slice::from_ref(track), Package::Mp4);
            command
                .args(segments::options(false))
                .args(segments::CMAF)
                .arg(whole);
            tool::run(command)?;
            presentation.audio.push(cut(audio_name(at))?);
            let end_s = streams::duration_s(self.tools, &self.scratch.join(audio_name(at)))?;
            presentation.audio_ends_s.push(end_s.unwrap_or(0.0));
        }
        for at in 0..streams.subtitles.len() {
            let mut command = self.ffmpeg();
            let name = format!("{}.vtt", manifests::subtitles(at + 1));
            command.args(["-i", SUBTITLES, "-map", &format!("0:s:{at}")]);
            command.arg(self.dir.join(name));
            tool::run(command)?;
        }
        for (name, _) in extras::covers(streams) {
            let to = self.dir.join(&name);
            fs::copy(self.scratch.join(name), &to).map_err(cannot("write", &to))?;
        }
        let mut files = presentation.files().into_iter();
        files.try_for_each(|(name, text)| write(&self.dir.join(name), &text))
    }

    fn ffmpeg(&self) -> Command {
        let mut command = self.tools.ffmpeg();
        // Without -copyts, the first subtitle would move to time 0.
        command.current_dir(self.scratch).arg("-copyts");
        command
    }

    /// Gives a file a simple name, because ffmpeg reads some names as URLs or patterns.
    fn link(&self, file: &Path, name: &str) -> Result<(), Failure> {
        let link = self.scratch.join(name);
        // A rendition in segments can be joined twice.
        let _absent = fs::remove_file(&link);
        symlink(tool::absolute(file)?, &link).map_err(cannot("write", &link))
    }

    /// Returns a command whose first input is the sequence of the chunks. The length of each is that of the plan, and not
    /// the guess of the container. It is taken between rounded times, so that rounding never adds up.
    fn concatenate(&self, rendition: &str, chunks: &[PathBuf]) -> Result<Command, Failure> {
        let mut list = String::from("ffconcat version 1.0\n");
        let mut first = None;
        for (at, (part, chunk)) in chunks.iter().zip(&self.plan.chunks).enumerate() {
            // The film contains the configuration of the decoder only once.
            let configuration = Header::read(part)?.configuration;
            if *first.get_or_insert_with(|| configuration.clone()) != configuration {
                return Err(Failure::unreadable(format!(
                    "chunk {at} of {rendition} was encoded with another configuration than the first chunk; \
                     give all workers the same transcode, ffmpeg and encoders, and add --again"
                )));
            }
            let name = format!("{rendition}-{at}.mp4");
            self.link(part, &name)?;
            let length_s = chunk.length_us as f64 / 1e6;
            list += &format!("file {name}\nduration {length_s:.6}\n");
        }
        write(&self.scratch.join(LIST), &list)?;
        let mut command = self.ffmpeg();
        // The conversion would add the configuration to each key frame of H.264, so it would no longer be the checked packet.
        command.args(["-f", "concat", "-auto_convert", "0", "-i", LIST]);
        Ok(command)
    }

    /// Returns a command whose first input is the source, with its first frame at time 0.
    fn shift(&self, source: &Path) -> Command {
        let offset_s = -(self.plan.origin_us as f64) / 1e6;
        let mut command = self.ffmpeg();
        command.args(["-itsoffset", &format!("{offset_s:.6}"), "-i"]);
        command.arg(source);
        command
    }

    fn copy_picture(&self, command: &mut Command) -> Result<(), Failure> {
        command.args(["-map", "0:V:0", "-c", "copy"]);
        let settings = &self.recipe.settings;
        if self.source.is_some() || settings.audio_codec == AudioCodec::Copy {
            command.args(ALL_CODECS).arg("-copyinkf:a");
        }
        if self.source.is_none() {
            command.args(["-bsf:v:0", &last_duration(self.plan)]);
        }
        if settings.package() != Package::Mkv && self.fits_hvc1()? {
            // Devices of Apple do not play the default, hev1.
            command.args(["-tag:v:0", "hvc1"]);
        }
        Ok(())
    }

    /// Whether the picture is HEVC with parameter sets in its header. Some sources have them only in their packets.
    fn fits_hvc1(&self) -> Result<bool, Failure> {
        let Some(source) = self.source else {
            return Ok(self.recipe.settings.codec == Codec::Hevc);
        };
        Ok(self.plan.streams.codec == "hevc"
            && probe::configuration_bytes(self.tools, source)? > mp4::HEVC_FIELDS_BYTES)
    }

    /// Writes a rendition to `output`, and counts its frames.
    fn finish(&self, mut command: Command, output: &Path) -> Result<(), Failure> {
        command.arg(output);
        tool::run(command)?;
        if self.source.is_some() {
            // A copy keeps the packets that an edit list hides, so their number says nothing.
            return self.complete_copy(output);
        }
        let frames = probe::count_packets(self.tools, output)?;
        match frames == self.plan.frames as usize {
            true => Ok(()),
            false => Err(Failure::unreadable(format!(
                "the joined film contains {frames} frames instead of {}",
                self.plan.frames
            ))),
        }
    }

    /// Hides in a copied picture what its source hides.
    fn complete_copy(&self, output: &Path) -> Result<(), Failure> {
        if self.recipe.settings.package() != Package::Mp4 {
            return Ok(());
        }
        mp4::end_first_track(output, self.plan.length_us)?;
        let crop = self.plan.streams.video.appearance.crop;
        crop.map_or(Ok(()), |crop| mp4::set_crop(output, crop))
    }
}

fn audio_name(at: usize) -> String {
    format!("audio-{}", at + 1)
}

fn write(file: &Path, text: &str) -> Result<(), Failure> {
    fs::write(file, text).map_err(cannot("write", file))
}

/// Takes the tags of the tracks and the attached files from input 1, which is [`metadata`], because they can be longer than
/// an argument.
fn map_tags(command: &mut Command, streams: &Streams, package: Package) {
    let files = streams.attachments.len() * usize::from(package == Package::Mkv);
    let counts = [
        ("v", 1),
        ("a", streams.audio.len()),
        ("s", streams.subtitles.len()),
        ("t", files),
    ];
    let owners = (counts.iter()).flat_map(|(kind, count)| (0..*count).map(move |at| (kind, at)));
    for (number, (kind, at)) in owners.enumerate() {
        command.args([
            format!("-map_metadata:s:{kind}:{at}"),
            format!("1:s:{number}"),
        ]);
    }
}

/// Sets the purposes of the tracks of one kind, and their names and languages in MP4.
fn describe(command: &mut Command, kind: &str, tracks: &[Track], package: Package) {
    for (at, track) in tracks.iter().enumerate() {
        let title = track.tags.get("title").cloned();
        let language = track.language().map(tags::mp4_language);
        // Most players show the handler as the name of a track.
        for (name, value) in [
            ("title", &title),
            ("handler_name", &title),
            ("language", &language),
        ] {
            if let (Some(value), false) = (value, package == Package::Mkv) {
                command.args([
                    format!("-metadata:s:{kind}:{at}"),
                    format!("{name}={value}"),
                ]);
            }
        }
        let purposes = match track.dispositions.is_empty() {
            true => "0".to_owned(),
            false => track.dispositions.join("+"),
        };
        command.args([format!("-disposition:{kind}:{at}"), purposes]);
    }
}

/// The tags of the file with a further one, those of its streams, and the chapters in the time of the film, in the format
/// of ffmpeg.
fn metadata(plan: &Plan, package: Package, further: Option<&(String, String)>) -> String {
    let line = |name: &str, value: &str| {
        let name = match package {
            Package::Mkv => &tags::matroska_name(name),
            _ => name,
        };
        format!("{}={}\n", escaped(name), escaped(value))
    };
    let (streams, mut list) = (&plan.streams, String::from(";FFMETADATA1\n"));
    for (name, value) in streams.tags.iter().chain(further) {
        list += &line(name, value);
    }
    if package == Package::Mkv {
        list.extend(streams.origin.iter().map(|(name, value)| line(name, value)));
    }
    let tracks = streams.audio.iter().chain(&streams.subtitles);
    for tags in [&streams.video_tags]
        .into_iter()
        .chain(tracks.map(|it| &it.tags))
        .chain(&streams.attachments)
    {
        list += "[STREAM]\n";
        list.extend(tags.iter().map(|(name, value)| line(name, value)));
    }
    for chapter in plan.chapters() {
        let (start_us, end_us) = (chapter.start_us, chapter.end_us);
        list += &format!("[CHAPTER]\nTIMEBASE=1/1000000\nSTART={start_us}\nEND={end_us}\n");
        list += &line("title", &chapter.title);
        list.extend(chapter.tags.iter().map(|(name, value)| line(name, value)));
    }
    list
}

fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if "=;#\\\r\n".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    // ffmpeg continues a line that ends with a backslash, even if it is escaped.
    if text.ends_with('\\') {
        escaped.push(' ');
    }
    escaped
}

/// The filter that sets the duration of the last frame. With B-frames, this is not the last packet. MP4 takes its own
/// duration from the one and the end of the display from the other. No other frame may end later, although the duration
/// that ffmpeg reads for it is the time until the next packet.
fn last_duration(plan: &Plan) -> String {
    let last_s = (plan.length_us - plan.last_frame_us) as f64 / 1e6;
    let duration_s = plan.last_frame_us as f64 / 1e6;
    let length_s = plan.length_us as f64 / 1e6;
    let last_packet = plan.frames.saturating_sub(1);
    format!(
        r"setts=pts=PTS:dts=DTS:duration=if(gte(PTS*TB\,{last_s:.6}-0.0005)+eq(N\,{last_packet})\,{duration_s:.6}/TB\,min(DURATION\,{length_s:.6}/TB-PTS))"
    )
}
