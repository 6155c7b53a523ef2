//! Cuts the source into one file for each chunk and one for each audio track.
//!
//! The pictures are not decoded. ffmpeg's segment muxer receives the cuts as packet numbers, so that rounded times
//! cannot move them. If chunks overlap (see [`super::plan`]), several segment muxers run at the same time, each for
//! chunks that do not. The segments between them are deleted.
//!
//! No container supports all codecs, and ffmpeg does not always report an error. The first picture of each chunk is
//! therefore compared with the source. If no container works, the pictures are converted to a lossless codec first. The
//! sound is always converted, because that is fast, and because a copy would lose its start and its gaps.

use super::encode::{SHOW_ALL, run_decoder, trim};
use super::plan::Plan;
use super::ratio::Ratio;
use crate::ffmpeg::tool::{self, CHECKSUM, TIME, cannot, column};
use crate::ffmpeg::{Failure, Tools};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Containers for chunks, in order of preference. NUT stores time bases exactly. Matroska rounds to
/// milliseconds but supports some codecs that NUT does not.
const CONTAINERS: [(&str, &str); 2] = [("nut", "nut"), ("matroska", "mkv")];

/// The fewest ticks in a second with which NUT keeps a time base.
const NUT_TICKS_MIN: u32 = 48_000;
/// The samples in a block of FLAC. Newer versions of ffmpeg would take the size of the first block of the source, which the cut
/// at the start can make too small.
const FLAC_BLOCK: &str = "4096";

/// The number of chunks that one ffmpeg examines. It takes long to start, and keeps a decoder for each.
const FILES_AT_ONCE: usize = 16;

/// Writes one file for each chunk to `dir`, in the first container that works, and returns the files in order. Both paths
/// must be absolute. The plan receives the times in the files. If the pictures have to be converted, its packet numbers change.
pub fn pictures(
    tools: &Tools,
    source: &Path,
    plan: &mut Plan,
    dir: &Path,
) -> Result<Vec<PathBuf>, Failure> {
    let containers = match (plan.untimed, plan.has_equal_times) {
        (true, _) => &[][..],
        // Matroska would round the separated times together again.
        (false, true) => &CONTAINERS[..1],
        (false, false) => &CONTAINERS,
    };
    for (muxer, extension) in containers {
        let attempt = split_video(tools, source, plan, dir, muxer, extension)
            .and_then(|chunks| Ok((same_pictures(tools, source, plan, &chunks)?, chunks)));
        match attempt {
            Ok((true, chunks)) => return Ok(chunks),
            Err(failure @ Failure::Machine(_)) => return Err(failure),
            // The container does not support the codec.
            Ok(_) | Err(Failure::Unreadable(_)) => {}
        }
    }
    let copy = dir.join("lossless.nut");
    convert_video(tools, source, plan, &copy)?;
    plan.use_intra_copy();
    let (muxer, extension) = CONTAINERS[0];
    let chunks = split_video(tools, &copy, plan, dir, muxer, extension)?;
    fs::remove_file(&copy).map_err(cannot("remove", &copy))?;
    Ok(chunks)
}

/// Decodes each audio track into a file in `dir`, and returns the files. Both paths must be absolute. The tracks start with
/// the first frame of the film. Earlier sound is cut, and missing sound is replaced by silence.
pub fn audio(
    tools: &Tools,
    source: &Path,
    plan: &Plan,
    dir: &Path,
) -> Result<Vec<PathBuf>, Failure> {
    let zero_s = plan.origin_us as f64 / 1e6;
    let mut command = tools.ffmpeg();
    command.args(["-copyts", "-i"]).arg(source);
    let (mut outputs, mut copies) = (Vec::new(), Vec::new());
    for track in &plan.streams.audio {
        let mut map = format!("0:{}", track.index);
        let mut shift = format!("atrim=start={zero_s:.6},asetpts=PTS-{zero_s:.6}/TB");
        // ffmpeg restarts its filters when the format changes, and would insert the silence since time 0 again.
        if track.changes_format {
            // The default layouts with an LFE channel are 5.1 and 7.1.
            let channels = match (track.has_lfe, track.channels) {
                (true, ..=6) => 6,
                (true, _) => 8,
                (false, channels) => channels,
            };
            let copy = dir.join(format!("audio-{}.nut", track.index));
            let mut convert = tools.ffmpeg();
            convert
                .args(["-copyts", "-i"])
                .arg(source)
                .args(["-map", &map, "-af", &shift])
                .args(["-ac", &channels.to_string()])
                .args(["-map_metadata", "-1", "-map_chapters", "-1"])
                .args(["-c:a", "pcm_s16le", "-f", "nut"])
                .arg(&copy);
            tool::run(convert)?;
            command.arg("-i").arg(&copy);
            copies.push(copy);
            (map, shift) = (format!("{}:a", copies.len()), "anull".to_owned());
        }
        let output = dir.join(format!("audio-{}.flac", track.index));
        // The encoder would mix 2.1 and 3.1 into the nearest layouts, which have no LFE channel.
        let layout = match track.has_lfe {
            true => ",aformat=channel_layouts=5.1|7.1",
            false => "",
        };
        command
            .args(["-map", &map, "-af"])
            .arg(format!("{shift},aresample=async=1:first_pts=0{layout}"))
            .args(["-map_metadata", "-1", "-map_chapters", "-1"])
            .args([
                "-sample_fmt",
                "s16",
                "-frame_size",
                FLAC_BLOCK,
                "-f",
                "flac",
            ])
            .arg(&output);
        outputs.push(output);
    }
    if !outputs.is_empty() {
        tool::run(command)?;
    }
    for copy in &copies {
        fs::remove_file(copy).map_err(cannot("remove", copy))?;
    }
    Ok(outputs)
}

/// Decodes the pictures and stores each as a key frame.
fn convert_video(tools: &Tools, source: &Path, plan: &Plan, output: &Path) -> Result<(), Failure> {
    let mut command = tools.ffmpeg();
    let guard_us = plan.chunks.first().map_or(0, |chunk| chunk.guard_us);
    let mut filters = if plan.has_no_times {
        let frame_s = plan.length_us as f64 / 1e6 / f64::from(plan.frames);
        format!("setpts=round(N*{frame_s}/TB)")
    } else if plan.lead_in > 0 {
        // ffmpeg invents times for these frames.
        format!("trim=start_frame={}", plan.lead_in)
    } else {
        trim(plan.origin_us as f64 / 1e6, guard_us)
    };
    filters.push_str(&format!(
        ",{}",
        plan.streams.video.appearance.input_filter()
    ));
    if plan.has_equal_times {
        filters.push_str(",setpts='if(isnan(PREV_OUTPTS),PTS,max(PTS,PREV_OUTPTS+1))'");
    }
    // Without the option, newer versions of ffmpeg convert the full range again for the encoder.
    let (appearance, mut range_option) = (&plan.streams.video.appearance, Vec::new());
    if let (false, Some(range)) = (appearance.rgb, &appearance.range) {
        filters.push_str(&format!(",scale=out_range={range}"));
        range_option = vec!["-color_range", range];
    }
    // FFV1 supports more pixel formats, but has no closed captions.
    let encoder: &[&str] = match plan.streams.has_captions {
        true => &["-c:v", "libx264", "-preset", "ultrafast", "-qp", "0"],
        false => &["-c:v", "ffv1"],
    };
    if !plan.untimed {
        command.args(["-fflags", "+genpts"]);
    }
    command
        .args(["-noautorotate", "-copyts", "-i"])
        .arg(source)
        .args(["-map", "0:V:0", "-fps_mode", "passthrough"])
        .args(["-vf", &filters])
        .args(["-enc_time_base", &plan.streams.video.time_base.to_string()])
        .args(encoder)
        .args(range_option)
        .args(["-g", "1", "-f", "nut"])
        .arg(output);
    run_decoder(command, plan.from_packets)
}

/// Whether the first picture of each chunk is a picture of the source.
fn same_pictures(
    tools: &Tools,
    source: &Path,
    plan: &Plan,
    chunks: &[PathBuf],
) -> Result<bool, Failure> {
    // Key frames are decoded much faster than all frames, but some decoders do not return all of them.
    for skipped in ["nokey", "default"] {
        let skip_lead = |command: &mut Command, at: usize| {
            if skipped != "nokey" {
                let chunk = &plan.chunks[at];
                command.args(["-vf", &trim(chunk.first_s(), chunk.guard_us)]);
            }
        };
        let (sums, first) = tool::both(
            || checksums(tools, source, skipped),
            || first_of_each(tools, chunks, skipped, skip_lead),
        );
        let Some(first) = first? else { continue };
        let sums = sums?;
        if first.iter().all(|(_, sum)| sums.contains(sum)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the checksums of the pictures of a file, without the skipped ones.
fn checksums(tools: &Tools, file: &Path, skipped: &str) -> Result<BTreeSet<String>, Failure> {
    let mut command = tools.ffmpeg();
    read(&mut command, file, skipped);
    command.args(["-map", "0:V:0", "-fps_mode", "passthrough"]);
    command.args(["-f", "framecrc", "-"]);
    let mut sums = BTreeSet::new();
    tool::lines(command, |line| {
        sums.extend(column(line, CHECKSUM).map(str::to_owned));
    })?;
    Ok(sums)
}

/// Adds an input of which the decoder skips these frames.
fn read(command: &mut Command, file: &Path, skipped: &str) {
    command
        .args(SHOW_ALL)
        .args(["-skip_frame", skipped, "-noautorotate", "-copyts", "-i"])
        .arg(file);
}

/// Returns the time in microseconds and the checksum of the first picture of each file, unless a file has none. `output`
/// adds options for the file with this number.
fn first_of_each(
    tools: &Tools,
    files: &[PathBuf],
    skipped: &str,
    output: impl Fn(&mut Command, usize),
) -> Result<Option<Vec<(i64, String)>>, Failure> {
    let scratch = tool::scratch()?;
    let list = |at: usize| scratch.path().join(at.to_string());
    let mut first = Vec::with_capacity(files.len());
    for files in files.chunks(FILES_AT_ONCE) {
        let mut command = tools.ffmpeg();
        for file in files {
            read(command.args(["-threads", "1"]), file, skipped);
        }
        for at in 0..files.len() {
            command.args(["-map", &format!("{at}:V:0"), "-frames:v", "1"]);
            output(&mut command, first.len() + at);
            command.args(["-fps_mode", "passthrough", "-f", "framecrc"]);
            command.arg(list(at));
        }
        tool::run(command)?;
        for list in (0..files.len()).map(list) {
            let text = fs::read_to_string(&list).map_err(cannot("read", &list))?;
            let base = text.lines().find_map(|line| line.strip_prefix("#tb 0: "));
            let base = base.and_then(|base| base.parse::<Ratio>().ok());
            let picture = text.lines().find_map(|line| {
                let time_us = base?.micros(column(line, TIME)?.parse().ok()?);
                Some((time_us, column(line, CHECKSUM)?.to_owned()))
            });
            let Some(picture) = picture else {
                return Ok(None);
            };
            first.push(picture);
        }
    }
    Ok(Some(first))
}

fn split_video(
    tools: &Tools,
    source: &Path,
    plan: &mut Plan,
    dir: &Path,
    muxer: &str,
    extension: &str,
) -> Result<Vec<PathBuf>, Failure> {
    let lanes = lanes(plan);
    let mut command = tools.ffmpeg();
    // ffmpeg would replace a % in the name of the directory too.
    command
        .current_dir(dir)
        // Like ffprobe, ignore the empty packets of AVI files.
        .args(["-fflags", "+genpts", "-copyts", "-discard", "default", "-i"])
        .arg(source);
    for (number, lane) in lanes.iter().enumerate() {
        let cuts: Vec<String> = lane.cuts().map(|at| at.to_string()).collect();
        command
            .args(["-map", "0:V:0", "-c", "copy", "-copytb", "1", "-copyinkf:v"])
            .args(["-f", "segment", "-segment_format", muxer]);
        if plan.has_equal_times {
            separate_times(&mut command, plan.streams.video.time_base);
        }
        if cuts.is_empty() {
            // Without a list the muxer would cut every two seconds.
            command.args(["-segment_time", "1000000000"]);
        } else {
            command.args(["-segment_frames", &cuts.join(",")]);
        }
        command.arg(format!("lane{number}-%05d.{extension}"));
    }
    tool::run(command)?;
    let mut chunks: Vec<PathBuf> = Vec::with_capacity(plan.chunks.len());
    for index in 0..plan.chunks.len() {
        chunks.push(dir.join(format!("chunk-{index:05}.{extension}")));
    }
    for (number, lane) in lanes.iter().enumerate() {
        lane.sort_out(plan, &chunks, |at| {
            dir.join(format!("lane{number}-{at:05}.{extension}"))
        })?;
    }
    let packets = first_of_each(tools, &chunks, "default", |command, _| {
        command.args(["-c", "copy", "-copytb", "1", "-copyinkf:v"]);
    })?;
    let packets = packets.ok_or_else(|| Failure::unreadable("a chunk contains no packet"))?;
    for (chunk, (time_us, _)) in plan.chunks.iter_mut().zip(packets) {
        chunk.file_us = time_us;
    }
    Ok(chunks)
}

/// Adds the options with which each copied packet is at least one tick of the source after the one before it.
fn separate_times(command: &mut Command, time_base: Ratio) {
    // The filter calculates with a wrong time base if the container changes it.
    let (numerator, denominator) = time_base.parts();
    let factor = u64::from(NUT_TICKS_MIN.div_ceil(denominator));
    command
        .arg("-time_base")
        .arg(format!("1/{}", u64::from(denominator) * factor));
    let tick = u64::from(numerator) * factor;
    command
        .arg("-bsf:v")
        .arg(format!(r"setts=ts=max(PTS\,PREV_OUTPTS+{tick})"));
}

/// One pass of a segment muxer: the chunks it makes, which do not overlap each other.
#[derive(Default)]
struct Lane {
    chunks: Vec<usize>,
    /// Packet numbers at which a segment begins, 0 included.
    starts: BTreeSet<u32>,
}

impl Lane {
    fn cuts(&self) -> impl Iterator<Item = u32> + '_ {
        self.starts.iter().copied().filter(|at| *at > 0)
    }

    /// Renames the segments that are chunks and removes the others.
    fn sort_out(
        &self,
        plan: &Plan,
        names: &[PathBuf],
        segment: impl Fn(usize) -> PathBuf,
    ) -> Result<(), Failure> {
        let mut wanted = self.chunks.iter().copied().peekable();
        for (at, start) in self.starts.iter().enumerate() {
            let file = segment(at);
            if !file.is_file() {
                return Err(Failure::unreadable(format!(
                    "ffmpeg did not cut before packet {start}: its parser sees other key frames than ffprobe"
                )));
            }
            match wanted.next_if(|chunk| plan.chunks[*chunk].first_packet == *start) {
                Some(chunk) => fs::rename(&file, &names[chunk]),
                None => fs::remove_file(&file),
            }
            .map_err(cannot("rename", &file))?;
        }
        let beyond = segment(self.starts.len());
        match wanted.next().is_none() && !beyond.exists() {
            true => Ok(()),
            false => Err(Failure::unreadable(
                "ffmpeg made other segments than planned",
            )),
        }
    }
}

fn lanes(plan: &Plan) -> Vec<Lane> {
    let mut lanes: Vec<Lane> = Vec::new();
    for (at, chunk) in plan.chunks.iter().enumerate() {
        let is_free = |lane: &Lane| {
            let end = lane
                .chunks
                .last()
                .and_then(|it| plan.chunks[*it].end_packet);
            end.is_some_and(|end| end <= chunk.first_packet)
        };
        let number = lanes.iter().position(is_free).unwrap_or(lanes.len());
        lanes.resize_with(lanes.len().max(number + 1), Lane::default);
        lanes[number].chunks.push(at);
        let starts = [0, chunk.first_packet].into_iter().chain(chunk.end_packet);
        lanes[number].starts.extend(starts);
    }
    lanes
}
