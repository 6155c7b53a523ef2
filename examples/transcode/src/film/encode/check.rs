//! Compares an encoded chunk with its source.
//!
//! The frames of the source come from the decode that feeds the encoder, before any of its filters. Each rendition is decoded
//! from its file. If anything is unusual, the chunk gets no verdict, and the client decodes the whole film.

use super::{Encoder, part, units};
use crate::ffmpeg::frame_log::{self, LoggedFrames};
use crate::ffmpeg::packets::{self, PacketList, display_times};
use crate::ffmpeg::{Failure, tool};
use crate::film::appearance::Appearance;
use crate::film::ladder::Rendition;
use crate::film::sync::{self, Miniature};
use crate::film::verdict::{
    ChunkVerdict, ComparedRendition, ComparedSource, Edges, ParameterSets, Picture,
    mp4_configuration,
};
use crate::film::verify::Resemblance;
use std::fs::{self, File};
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The most flashes in a verdict, whose size is limited. Only those of the test film matter, which has one in a second.
const FLASHES_MAX: usize = 500;

// The files in which an ffmpeg describes what it decodes.
const LOG: &str = "frames.log";
const MINIATURES: &str = "miniatures";
const PACKETS: &str = "packets";
/// The data that configures the decoder, followed by the first packet.
const START: &str = "start";
const DATA: &str = "data";

/// The further outputs of an ffmpeg that decodes one file.
pub(super) struct Tap {
    dir: tempfile::TempDir,
}

/// The content of these outputs.
struct DecodedFile {
    list: PacketList,
    frames: LoggedFrames,
    miniatures: Vec<Miniature>,
}

impl Tap {
    pub(super) fn new() -> Result<Self, Failure> {
        let dir = tool::scratch()?;
        Ok(Self { dir })
    }

    fn file(&self, name: &str) -> PathBuf {
        let file = self.dir.path().join(name);
        // The encoder runs in another directory.
        std::path::absolute(&file).unwrap_or(file)
    }

    /// Adds the outputs to the command of an encoder, whose input is a chunk of a source with this appearance.
    pub(super) fn attach_to_source(&self, command: &mut Command, appearance: &Appearance) {
        self.attach(command, &sync::chunk_filters(appearance));
        command.args(packets::COPY_PICTURE);
        command.args(["-bsf:v", "dump_extra=freq=all", "-frames:v", "1"]);
        command.args(["-f", "data"]).arg(self.file(START));
        command.args(packets::COPY_PICTURE);
        // This format refuses two equal times of decoding, which ffmpeg can guess at the start of an open group.
        command.args(["-bsf:v", "setts=ts=N"]);
        command.args(["-f", "data"]).arg(self.file(DATA));
    }

    fn attach(&self, command: &mut Command, filters: &str) {
        frame_log::request(command, &self.file(LOG));
        command.args(["-map", "0:V:0"]);
        sync::write_logged(command, filters, &self.file(MINIATURES));
        PacketList::request(command, &self.file(PACKETS));
    }

    /// Returns the parameter sets within the packets of the source, unless these need pictures of an earlier chunk.
    fn parameter_sets(&self, list: &PacketList) -> Option<ParameterSets> {
        let syntax = match &*list.codec {
            "h264" => units::H264,
            "hevc" => units::HEVC,
            // Their key frames have all parameters, and their decoders report a missing reference.
            "av1" | "vp9" => return Some(ParameterSets::default()),
            _ => return None,
        };
        let start = fs::read(self.file(START)).ok()?;
        let (header, first_packet) = start.split_at_checked(list.configuration_bytes)?;
        let data = BufReader::new(File::open(self.file(DATA)).ok()?);
        syntax.examine(header, first_packet, data)
    }

    fn read(&self) -> Option<DecodedFile> {
        let frames = frame_log::read(&self.file(LOG))?;
        let bytes = fs::read(self.file(MINIATURES)).ok()?;
        let miniatures = bytes.as_chunks().0.to_vec();
        let is_in_order = frames.times.is_sorted_by(|earlier, later| earlier < later);
        (is_in_order && miniatures.len() == frames.times.len()).then_some(DecodedFile {
            list: PacketList::read(&self.file(PACKETS))?,
            frames,
            miniatures,
        })
    }
}

impl Encoder<'_> {
    /// Compares the renditions in `dir` with the frames that `tap` has taken from a decode without errors.
    pub(super) fn check(&self, tap: &Tap, dir: &Path) -> Result<Option<ChunkVerdict>, Failure> {
        let Some((source, originals)) = self.compared_source(tap) else {
            return Ok(None);
        };
        let mut renditions = Vec::new();
        for rendition in &self.recipe.renditions {
            let file = part(dir, rendition);
            let decoded = self.decode_part(&file)?;
            let Some(compared) =
                decoded.and_then(|decoded| compare(rendition, &file, &decoded, &originals))
            else {
                return Ok(None);
            };
            renditions.push(compared);
        }
        Ok(Some(ChunkVerdict { source, renditions }))
    }

    /// Describes the input, and returns the miniatures of the frames that belong to the chunk.
    fn compared_source(&self, tap: &Tap) -> Option<(ComparedSource, Vec<Miniature>)> {
        let DecodedFile {
            list,
            frames,
            miniatures,
        } = tap.read()?;
        let start_s = self.chunk.first_s() - self.chunk.guard_us as f64 / 1e6;
        let is_earlier = |time: &i64| list.time_base.seconds(*time) < start_s;
        let first = frames.times.partition_point(is_earlier);
        let count = self.chunk.frames as usize;
        let times = frames.times.get(first..first + count)?;
        let originals = &miniatures[first..first + count];

        let packet_times = display_times(&list.packets);
        let skipped = packet_times.binary_search(times.first()?).ok()?;
        let key_frame = frames
            .times
            .binary_search(&list.packets.first()?.pts)
            .ok()?;
        let has_packet = |time: &i64| packet_times.binary_search(time).is_ok();
        // A picture that is displayed before the key frame can refer to packets of the previous chunk.
        let is_sound = key_frame <= first
            && packet_times.get(skipped..skipped + count)? == times
            && frames.times.iter().all(has_packet);
        let source = ComparedSource {
            packets: list.fingerprint(),
            first_packet: self.chunk.first_packet as usize,
            parameter_sets: tap.parameter_sets(&list)?,
            skipped,
            frames: count,
            appearance: self.recipe.video.appearance.clone(),
            has_dynamic_hdr: frames.has_dynamic_hdr,
            key_frame: Picture(miniatures[key_frame]),
            edges: Edges::of(originals)?,
        };
        is_sound.then(|| (source, originals.to_vec()))
    }

    /// Decodes a rendition. Returns `None` after any error.
    fn decode_part(&self, file: &Path) -> Result<Option<DecodedFile>, Failure> {
        let tap = Tap::new()?;
        let threads = self.recipe.settings.threads.to_string();
        // The progress of the job stays that of the encoder.
        let mut command = self.tools.clone().reporting_to(None).ffmpeg();
        command.args(["-filter_threads", &threads, "-threads", &threads, "-i"]);
        command.arg(file);
        let appearance = self.recipe.video.appearance.of_result();
        tap.attach(&mut command, &appearance.input_filter());
        match tool::lines(command, |_| {}) {
            Ok(errors) if errors.count == 0 => Ok(tap.read()),
            Ok(_) | Err(Failure::Unreadable(_)) => Ok(None),
            Err(failure) => Err(failure),
        }
    }
}

/// Returns `None` unless the file has one packet and one frame for each of the `originals`.
fn compare(
    rendition: &Rendition,
    file: &Path,
    decoded: &DecodedFile,
    originals: &[Miniature],
) -> Option<ComparedRendition> {
    let pictures = &decoded.miniatures;
    if pictures.len() != originals.len()
        || decoded.frames.times != display_times(&decoded.list.packets)
    {
        return None;
    }
    let size = (rendition.width, rendition.height);
    let mut flashes = sync::flashes(pictures);
    flashes.truncate(FLASHES_MAX);
    Some(ComparedRendition {
        name: rendition.name(),
        packets: decoded.list.fingerprint(),
        mp4_configuration: mp4_configuration(file),
        size,
        has_dynamic_hdr: decoded.frames.has_dynamic_hdr,
        resemblance: Resemblance::measure(pictures, originals, size),
        flashes,
        edges: Edges::of(pictures)?,
    })
}
