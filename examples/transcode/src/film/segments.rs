//! Cuts tracks into CMAF segments, and puts them together again for the checks.

use super::mp4::{self, Fragment};
use crate::ffmpeg::{Failure, Tools, tool};
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// The least duration of a segment: a little less than two groups of pictures.
const SEGMENT_US: &str = "3900000";
/// The file that players of HLS open.
pub const MASTER: &str = "master.m3u8";
/// The file that players of DASH open.
pub const MANIFEST: &str = "manifest.mpd";

/// Returns the options with which ffmpeg writes a track in fragments. The header waits for the first one, so that an
/// edit list hides the delay of the encoder. With [`CMAF`] alone, ffmpeg writes none, and then reads the picture too late.
pub fn options(is_video: bool) -> [&'static str; 10] {
    let flags = "dash+delay_moov+frag_keyframe+skip_trailer";
    // Sound has no key frames at which ffmpeg would cut.
    let duration = match is_video {
        true => "-min_frag_duration",
        false => "-frag_duration",
    };
    [
        "-movflags",
        flags,
        "-use_editlist",
        "1",
        // A timecode would become a second track.
        "-write_tmcd",
        "0",
        duration,
        SEGMENT_US,
        "-f",
        "mp4",
    ]
}

/// The further options that select CMAF.
pub const CMAF: [&str; 2] = ["-movflags", "+cmaf"];
/// The further options for ffmpeg 7, which writes no edit with [`CMAF`]. They select only its brand.
pub const CMAF_BRAND: [&str; 2] = ["-brand", "cmfc"];

/// Returns the name of the segment that initializes the decoder of a track.
pub fn init(track: &str) -> String {
    format!("{track}-init.mp4")
}

/// Returns the name of a segment. They are numbered from 1.
pub fn segment(track: &str, number: impl std::fmt::Display) -> String {
    format!("{track}-{number}.m4s")
}

/// Writes the fragments of `file` to `dir`, as the segments of the track `name`.
pub fn cut(file: &Path, name: &str, dir: &Path) -> Result<Vec<Fragment>, Failure> {
    let fragments = mp4::fragments(file)?;
    let whole = File::open(file).map_err(tool::cannot("read", file))?;
    let head = fragments.first().map_or(0, |first| first.bytes.start);
    let numbered = fragments.iter().zip(1..);
    let segments = numbered.map(|(it, n)| (segment(name, n), it.bytes.end - it.bytes.start));
    for (name, bytes) in [(init(name), head)].into_iter().chain(segments) {
        let path = dir.join(name);
        File::create(&path)
            .and_then(|mut file| io::copy(&mut (&whole).take(bytes), &mut file))
            .map_err(tool::cannot("write", &path))?;
    }
    Ok(fragments)
}

/// The tracks that a master playlist names.
#[derive(Debug, Default)]
pub struct Stream {
    /// The name and the file of each rendition.
    pub renditions: Vec<(String, PathBuf)>,
    /// The files of the audio and subtitle tracks.
    others: Vec<PathBuf>,
}

impl Stream {
    /// Follows the playlists in `dir` like a player, and writes each track to one file in `scratch`.
    pub fn read(dir: &Path, scratch: &Path) -> Result<Self, Failure> {
        let mut stream = Self::default();
        for (at, (playlist, is_rendition)) in addresses(&dir.join(MASTER))?.iter().enumerate() {
            let Some(name) = playlist.strip_suffix(".m3u8") else {
                continue;
            };
            let path = scratch.join(format!("track-{at}"));
            let mut track = File::create(&path).map_err(tool::cannot("write", &path))?;
            for (segment, _) in addresses(&dir.join(playlist))? {
                let mut segment = File::open(dir.join(&segment))
                    .map_err(|error| Failure::unreadable(format!("{segment}: {error}")))?;
                io::copy(&mut segment, &mut track).map_err(tool::cannot("write", &path))?;
            }
            match is_rendition {
                true => stream.renditions.push((name.to_owned(), path)),
                false => stream.others.push(path),
            }
        }
        Ok(stream)
    }

    /// Copies a rendition and all other tracks to one MP4 file, with their times.
    pub fn combine(&self, tools: &Tools, rendition: &Path, film: &Path) -> Result<(), Failure> {
        let mut command = tools.ffmpeg();
        command.args(["-copyts", "-i"]).arg(rendition);
        for track in &self.others {
            command.arg("-i").arg(track);
        }
        for input in 0..=self.others.len() {
            command.args(["-map", &input.to_string()]);
        }
        command.args(["-c", "copy", "-c:s", "mov_text", "-f", "mp4"]);
        command.arg(film);
        tool::run(command)
    }
}

/// Returns the addresses in a playlist, and for each whether it is a line and not an attribute.
fn addresses(playlist: &Path) -> Result<Vec<(String, bool)>, Failure> {
    let text = fs::read_to_string(playlist)
        .map_err(|error| Failure::unreadable(format!("{}: {error}", playlist.display())))?;
    let address = |line: &str| match line.starts_with('#') {
        true => {
            let (_, address) = line.strip_suffix('"')?.rsplit_once("URI=\"")?;
            Some((address.to_owned(), false))
        }
        false => (!line.is_empty()).then(|| (line.to_owned(), true)),
    };
    Ok(text.lines().filter_map(address).collect())
}
