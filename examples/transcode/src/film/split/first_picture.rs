//! Tests whether the first picture in the file of a chunk is a picture of the source.
//!
//! No container supports all codecs, and ffmpeg does not always report an error. The source is decoded while the chunks are
//! tested, and a test waits only until its picture has appeared.

use super::ChunkFile;
use crate::ffmpeg::tool::{self, CHECKSUM, TIME, cannot, column};
use crate::ffmpeg::{Failure, Tools};
use crate::film::encode::{SHOW_ALL, trim};
use crate::film::ratio::Ratio;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, Receiver};
use std::thread::Scope;

/// The values of `-skip_frame` with which a decoder returns the key frames, and all frames.
const KEY_FRAMES: &str = "nokey";
const ALL_FRAMES: &str = "default";
/// The options of an output that receives the packets.
const COPY: [&str; 5] = ["-c", "copy", "-copytb", "1", "-copyinkf:v"];

/// The start of the file of a chunk.
pub(super) struct Start {
    /// The time of its first packet, in microseconds.
    pub(super) time_us: i64,
    /// The checksum of its first key frame, if that was requested and the decoder has returned one.
    pub(super) key_frame: Option<String>,
}

/// Reads the starts of these files with one ffmpeg.
pub(super) fn read_starts(
    tools: &Tools,
    files: &[PathBuf],
    with_key_frames: bool,
) -> Result<Vec<Start>, Failure> {
    let lists = Lists(tool::scratch()?);
    let mut command = tools.ffmpeg();
    let skipped = if with_key_frames {
        KEY_FRAMES
    } else {
        ALL_FRAMES
    };
    for file in files {
        add_input(command.args(["-threads", "1"]), file, skipped);
    }
    for input in 0..files.len() {
        lists.add_output(&mut command, input, "packet", &COPY);
        if with_key_frames {
            lists.add_output(&mut command, input, "picture", &[]);
        }
    }
    tool::run(command)?;
    let start = |input| {
        let packet = lists.read(input, "packet")?;
        let (time_us, _) =
            packet.ok_or_else(|| Failure::unreadable("a chunk contains no packet"))?;
        let picture = if with_key_frames {
            lists.read(input, "picture")?
        } else {
            None
        };
        let key_frame = picture.map(|(_, checksum)| checksum);
        Ok(Start { time_us, key_frame })
    };
    (0..files.len()).map(start).collect()
}

/// The pictures of the source. Each decode starts when a test needs it, and serves all later tests.
pub(super) struct SourcePictures<'scope, 'env> {
    scope: &'scope Scope<'scope, 'env>,
    tools: &'env Tools,
    source: &'env Path,
    key_frames: Option<Checksums>,
    first_frame: Option<Checksums>,
    all_frames: Option<Checksums>,
}

impl<'scope, 'env> SourcePictures<'scope, 'env> {
    pub(super) fn new(
        scope: &'scope Scope<'scope, 'env>,
        tools: &'env Tools,
        source: &'env Path,
    ) -> Self {
        Self {
            scope,
            tools,
            source,
            key_frames: None,
            first_frame: None,
            all_frames: None,
        }
    }

    /// Returns the number of chunks before the first one that fails the test.
    pub(super) fn count_passed(
        &mut self,
        chunks: &[ChunkFile],
        starts: &[Start],
    ) -> Result<usize, Failure> {
        // Key frames are decoded much faster than all frames, but some decoders do not return all of them.
        let mut doubtful = Vec::new();
        for (at, (chunk, start)) in chunks.iter().zip(starts).enumerate() {
            if !self.has_key_frame(start)? {
                doubtful.push((at, chunk));
            }
        }
        let files: Vec<&ChunkFile> = doubtful.iter().map(|(_, chunk)| *chunk).collect();
        let pictures = first_pictures(self.tools, &files)?;
        for ((at, chunk), picture) in doubtful.into_iter().zip(pictures) {
            match picture {
                Some(checksum) if self.has_frame(chunk, &checksum)? => {}
                _ => return Ok(at),
            }
        }
        Ok(chunks.len())
    }

    fn has_key_frame(&mut self, start: &Start) -> Result<bool, Failure> {
        let Some(checksum) = &start.key_frame else {
            return Ok(false);
        };
        let decode = || Checksums::start(self.scope, self.tools, self.source, KEY_FRAMES, &[]);
        self.key_frames
            .get_or_insert_with(decode)
            .contains(checksum)
    }

    fn has_frame(&mut self, chunk: &ChunkFile, checksum: &str) -> Result<bool, Failure> {
        let decode =
            |options| Checksums::start(self.scope, self.tools, self.source, ALL_FRAMES, options);
        // An edit list often hides the first key frame, which is no reason to decode the whole film.
        if chunk.number == 0 {
            let first_frame = self
                .first_frame
                .get_or_insert_with(|| decode(&["-frames:v", "1"]));
            if first_frame.contains(checksum)? {
                return Ok(true);
            }
        }
        self.all_frames
            .get_or_insert_with(|| decode(&[]))
            .contains(checksum)
    }
}

/// The checksums of the pictures that a running decoder returns.
struct Checksums {
    /// The checksums that have not been read yet, and then the failure of the decoder. The number of frames bounds them.
    unread: Receiver<Result<String, Failure>>,
    read: BTreeSet<String>,
    failure: Option<Failure>,
}

impl Checksums {
    /// Starts to decode a file without the `skipped` frames, and with these `options` of the output.
    fn start<'scope>(
        scope: &'scope Scope<'scope, '_>,
        tools: &Tools,
        file: &Path,
        skipped: &str,
        options: &[&str],
    ) -> Self {
        let mut command = tools.ffmpeg();
        add_input(&mut command, file, skipped);
        command.args(["-map", "0:V:0", "-fps_mode", "passthrough"]);
        command.args(options).args(["-f", "framecrc", "-"]);
        let (sender, unread) = mpsc::channel();
        scope.spawn(move || {
            // A send fails only if no chunk is left to test.
            let result = tool::lines(command, |line| {
                let _unused =
                    column(line, CHECKSUM).map(|checksum| sender.send(Ok(checksum.to_owned())));
            });
            let _unused = result.map_err(|failure| sender.send(Err(failure)));
        });
        Self {
            unread,
            read: BTreeSet::new(),
            failure: None,
        }
    }

    /// Waits until a picture with this checksum appears, or the decoder ends.
    fn contains(&mut self, checksum: &str) -> Result<bool, Failure> {
        while !self.read.contains(checksum) {
            match self.unread.recv() {
                Ok(Ok(next)) => self.read.extend([next]),
                Ok(Err(failure)) => self.failure = Some(failure),
                Err(_) => return self.failure.clone().map_or(Ok(false), Err),
            }
        }
        Ok(true)
    }
}

/// Returns the checksum of the first frame of each chunk, if the decoder returns one.
fn first_pictures(tools: &Tools, chunks: &[&ChunkFile]) -> Result<Vec<Option<String>>, Failure> {
    if chunks.is_empty() {
        return Ok(Vec::new());
    }
    let lists = Lists(tool::scratch()?);
    let mut command = tools.ffmpeg();
    for chunk in chunks {
        add_input(command.args(["-threads", "1"]), &chunk.file, ALL_FRAMES);
    }
    for (input, ChunkFile { chunk, .. }) in chunks.iter().enumerate() {
        let skip_lead = trim(chunk.first_s(), chunk.guard_us);
        lists.add_output(&mut command, input, "picture", &["-vf", &skip_lead]);
    }
    tool::run(command)?;
    let picture = |input| Ok(lists.read(input, "picture")?.map(|(_, checksum)| checksum));
    (0..chunks.len()).map(picture).collect()
}

/// Adds an input of which the decoder skips these frames.
fn add_input(command: &mut Command, file: &Path, skipped: &str) {
    command
        .args(SHOW_ALL)
        .args(["-skip_frame", skipped, "-noautorotate", "-copyts", "-i"])
        .arg(file);
}

/// A directory for outputs in the format `framecrc`. Each has the first packet or picture of one input.
struct Lists(tempfile::TempDir);

impl Lists {
    fn path(&self, input: usize, name: &str) -> PathBuf {
        self.0.path().join(format!("{name}-{input}"))
    }

    fn add_output(&self, command: &mut Command, input: usize, name: &str, options: &[&str]) {
        command
            .args(["-map", &format!("{input}:V:0"), "-frames:v", "1"])
            .args(options)
            .args(["-fps_mode", "passthrough", "-f", "framecrc"])
            .arg(self.path(input, name));
    }

    /// Returns the time in microseconds and the checksum, unless the output is empty.
    fn read(&self, input: usize, name: &str) -> Result<Option<(i64, String)>, Failure> {
        let list = self.path(input, name);
        let text = fs::read_to_string(&list).map_err(cannot("read", &list))?;
        let base = text.lines().find_map(|line| line.strip_prefix("#tb 0: "));
        let base = base.and_then(|base| base.parse::<Ratio>().ok());
        Ok(text.lines().find_map(|line| {
            let time_us = base?.micros(column(line, TIME)?.parse().ok()?);
            Some((time_us, column(line, CHECKSUM)?.to_owned()))
        }))
    }
}
