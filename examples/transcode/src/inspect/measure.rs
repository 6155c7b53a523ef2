//! Measures one range of a film with ffmpeg.
//!
//! Each value of a frame depends only on that frame and the two before it, and each block of loudness only on the last 400 ms.
//! Decoding starts early enough to include these, so the values do not depend on the borders of the ranges.

use super::cache::hash;
use super::message::{
    BLOCK_MS, DURATION_MAX_MS, FROZEN_MIN_MS, Header, Part, SILENCE_LUFS, Span, Thumbnail,
};
use super::source::Source;
use crate::ffmpeg::streams::parse_clock;
use crate::ffmpeg::{Failure, Tools};
use crate::film::appearance::HIDE_COLORS;
use base64::Engine as _;
use serde_json::Value;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// The score of the filter `scdet` from which a frame starts a new scene. Its documentation recommends 8 to 14.
const CUT_SCORE_MIN: f64 = 8.0;

/// The mean difference in percent below which two frames are the same. It is the default of the filter `freezedetect`.
const SAME_PERCENT_MAX: f64 = 0.1;

/// The first distance before a range at which decoding starts. Most containers then go back to a key frame themselves.
const PICTURE_LEAD_S: i64 = 1;

/// The distance before a range from which the sound is read. Containers store it up to a few seconds before the picture.
const SOUND_LEAD_S: i64 = 4;

/// The most output of one process that is kept. A frame needs 100 bytes.
const OUTPUT_BYTES_MAX: u64 = 64 << 20;

/// The most error messages of one process that are kept.
const ERROR_BYTES_MAX: u64 = 1 << 20;

/// The errors with which newer versions of ffmpeg end after any other one.
const CONSEQUENCES: [&str; 4] = [
    "Nothing was written",
    "Task finished with",
    "Terminating thread",
    "Could not open encoder",
];
/// Parts of the messages with which ffmpeg reports that it cannot read further. Its exit code is 0 nevertheless.
const READ_ERRORS: [&str; 5] = [
    "prematurely",
    "partial file",
    "Input/output error",
    "Connection",
    "Server returned",
];

/// Reads the header and the first packets.
pub(super) async fn header(tools: &Tools, source: &Source) -> Result<Header, Failure> {
    let entries = "format=format_name,start_time,duration,size:stream=codec_type,codec_name,width,height,start_time,duration:\
                   stream_tags=DURATION:stream_disposition=attached_pic:packet=data_hash";
    let mut command = tools.ffprobe();
    command
        .args(["-v", "error", "-of", "json", "-read_intervals", "%+#64"])
        .args(["-show_data_hash", "sha256", "-show_entries", entries]);
    source.add_to(&mut command);
    let report: Value = serde_json::from_str(&run(command, source).await?).unwrap_or_default();
    let reject = |reason: &str| Failure::unreadable(format!("{} {reason}", source.name));
    let stream = |kind: &str| {
        let mut streams = report["streams"].as_array()?.iter();
        streams.find(|it| it["codec_type"] == kind && it["disposition"]["attached_pic"] != 1)
    };
    let video = stream("video").ok_or_else(|| reject("has no picture"))?;
    let size = |name: &str| video[name].as_u64().unwrap_or(0) as u32;
    let format = &report["format"];
    let [start_us, mut duration_us] =
        ["start_time", "duration"].map(|it| micros(&format[it]).unwrap_or(0));
    // Matroska stores the end instead of the duration.
    if format["format_name"] == "matroska,webm" && (0..duration_us).contains(&start_us) {
        duration_us -= start_us;
    }
    let duration_ms = duration_us / 1_000;
    if !(1..=DURATION_MAX_MS).contains(&duration_ms) {
        return Err(reject(
            "has no duration or is longer than 24 hours; copy it or a part of it with `ffmpeg -i FILM -c copy NEW.mkv`",
        ));
    }
    let picture_end_us = match micros(&video["start_time"]).zip(micros(&video["duration"])) {
        Some((from_us, length_us)) => from_us.checked_add(length_us),
        // Matroska has only this tag, which also contains the end.
        None => micros(&video["tags"]["DURATION"]),
    };
    let packets = report["packets"].as_array().into_iter().flatten();
    let packets: String = packets.filter_map(|it| it["data_hash"].as_str()).collect();
    Ok(Header {
        start_us,
        duration_ms,
        picture_end_ms: picture_end_us.map(|us| us.saturating_sub(start_us) / 1_000),
        codec: video["codec_name"].as_str().unwrap_or("unknown").to_owned(),
        width: size("width"),
        height: size("height"),
        has_sound: stream("audio").is_some(),
        fingerprint: hash(&format!("{} {duration_ms} {packets}", format["size"])),
    })
}

/// Parses a time such as `62.5` or `00:01:02.5`.
fn micros(time: &Value) -> Option<i64> {
    Some((parse_clock(time.as_str()?)? * 1e6).round() as i64)
}

/// Measures the first video stream and the first audio stream within a range.
pub(super) async fn range(
    tools: &Tools,
    source: &Source,
    header: &Header,
    range: Span,
) -> Result<Part, Failure> {
    let mut lead_s = PICTURE_LEAD_S;
    let part = loop {
        match picture(tools, source, header, range, lead_s).await? {
            Some(part) => break part,
            // A transport stream continues at the next key frame instead of the previous one.
            None => lead_s *= 8,
        }
    };
    let (blocks_lufs, video_bytes) = sound_and_packets(tools, source, header, range).await?;
    Ok(Part {
        blocks_lufs,
        video_bytes,
        ..part
    })
}

/// Returns a command that reads from about this second, with times that count from the start of the film.
fn ffmpeg(tools: &Tools, source: &Source, header: &Header, from_s: i64) -> Command {
    let mut command = tools.ffmpeg();
    // If the offset is exactly the start of a transport stream, ffmpeg replaces it with the start of the streams that it
    // reads. Picture and sound would then have different times.
    let offset = format!("{}us", 1_i64.saturating_sub(header.start_us));
    command.args(["-threads", "1", "-filter_threads", "1"]);
    command.args(["-copyts", "-itsoffset", &offset]);
    if from_s > 0 {
        command.args(["-noaccurate_seek", "-ss", &from_s.to_string()]);
    }
    source.add_to(&mut command);
    command
}

/// Returns `None` if decoding must start earlier.
async fn picture(
    tools: &Tools,
    source: &Source,
    header: &Header,
    range: Span,
    lead_s: i64,
) -> Result<Option<Part>, Failure> {
    let dir = tempfile::tempdir().map_err(temporary)?;
    let seek_s = range.from_ms / 1_000 - lead_s;
    let (from_us, end) = (range.from_ms * 1_000, format!("{}ms", range.to_ms));
    let step_us = header.thumbnail_step_ms() * 1_000;
    // Frames before the first key frame are incomplete.
    let intact = if seek_s > 0 { "key+selected_n" } else { "1" };
    let start = format!("select={intact},settb=AVTB,trim=end={end},{HIDE_COLORS}");
    let all = format!(
        "{start},scale=160:90:flags=area,format=yuv420p,scdet,blackframe,metadata=print:file=-"
    );
    let some = format!(
        "{start},select='gte(pts,{from_us})*not(eq(floor(pts/{step_us}),floor(prev_pts/{step_us})))',\
         scale='max(2,256*min(1,dar*9/16))':'max(2,144*min(1,16/9/dar))',setsar=1,format=yuvj420p"
    );
    let mut command = ffmpeg(tools, source, header, seek_s);
    // With one graph for both, ffmpeg 7 fails for a range that has no thumbnail.
    for (filters, output) in [
        (&all, "-f null -"),
        (&some, "-enc_time_base 1:1000 -frame_pts 1 -q:v 5 %d.jpg"),
    ] {
        command.args(["-map", "0:V:0", "-vf", filters, "-fps_mode", "passthrough"]);
        command.args(output.split(' '));
    }
    command.current_dir(dir.path());
    let frames = frames(&run(command, source).await?);
    let before = frames.iter().take_while(|it| it.at_ms < range.from_ms);
    if seek_s > 0 && before.count() < 2 {
        return Ok(None);
    }
    Ok(Some(Part {
        thumbnails: thumbnails(dir.path()).map_err(temporary)?,
        ..events(&frames, range, header.picture_end_ms)
    }))
}

/// Returns the blocks of loudness and the bytes of each second. The process that decodes the picture cannot list the packets,
/// because it would stop one packet too early.
async fn sound_and_packets(
    tools: &Tools,
    source: &Source,
    header: &Header,
    range: Span,
) -> Result<(Vec<f64>, Vec<u64>), Failure> {
    // The first second fills the window of the meter. Resampling aligns the blocks with those of the other ranges.
    let from_s = range.from_ms / 1_000;
    let start_s = (from_s - 1).max(0);
    let filters = format!(
        "atrim=start={start_s}:end={}ms,aresample=48000,aresample=48000:async=1:first_pts={},\
         ebur128=metadata=1,asettb=AVTB,ametadata=print:key=lavfi.r128.M:file=-",
        range.to_ms,
        start_s * 48_000
    );
    let mut command = ffmpeg(tools, source, header, from_s - SOUND_LEAD_S);
    let dir = tempfile::tempdir().map_err(temporary)?;
    let copy = format!(
        "-map 0:V:0 -c copy -copyinkf -to {}ms -f framecrc packets",
        range.to_ms
    );
    command.args(copy.split(' ')).current_dir(dir.path());
    let mut blocks = Vec::new();
    if header.has_sound {
        command.args(["-map", "0:a:0", "-af", &filters, "-f", "null", "-"]);
        blocks.resize(range.steps(BLOCK_MS), SILENCE_LUFS);
    }
    for frame in frames(&run(command, source).await?) {
        let at_ms = frame.at_ms + BLOCK_MS / 2;
        if range.contains(at_ms) {
            // If the channels change, ffmpeg starts the filters again, and they repeat the earlier blocks as silence.
            let block = &mut blocks[((at_ms - range.from_ms) / BLOCK_MS) as usize];
            *block = block.max(
                frame
                    .lufs
                    .filter(|it| it.is_finite())
                    .unwrap_or(SILENCE_LUFS),
            );
        }
    }
    let packets = std::fs::read_to_string(dir.path().join("packets")).map_err(temporary)?;
    Ok((blocks, bytes_per_second(&packets, range)))
}

#[allow(clippy::needless_pass_by_value, reason = "an argument of map_err")]
fn temporary(error: io::Error) -> Failure {
    Failure::machine(format!("cannot use temporary files: {error}"))
}

/// The values that the filters print for a frame.
#[derive(Debug, Default)]
struct Frame {
    at_ms: i64,
    is_cut: bool,
    is_black: bool,
    /// Whether it is the same as the previous frame.
    is_repeated: bool,
    lufs: Option<f64>,
}

fn frames(printed: &str) -> Vec<Frame> {
    let mut frames: Vec<Frame> = Vec::new();
    for line in printed.lines() {
        if let Some((_, rest)) = line.split_once(" pts:") {
            let us = rest.split(' ').next().and_then(|us| us.parse::<i64>().ok());
            let previous_ms = frames.last().map_or(0, |frame| frame.at_ms);
            frames.push(Frame {
                at_ms: us.map_or(previous_ms, |us| us.div_euclid(1_000)),
                ..Frame::default()
            });
        } else if let (Some((name, value)), Some(frame)) = (line.split_once('='), frames.last_mut())
        {
            let value: f64 = value.parse().unwrap_or(f64::NAN);
            match name {
                "lavfi.scd.score" => frame.is_cut = value >= CUT_SCORE_MIN,
                "lavfi.scd.mafd" => frame.is_repeated = value < SAME_PERCENT_MAX,
                "lavfi.blackframe.pblack" => frame.is_black = true,
                "lavfi.r128.M" => frame.lufs = Some(value),
                _ => {}
            }
        }
    }
    frames
}

/// Finds the cuts and the black and frozen spans. A frame lasts until the next one, or until the end of the range or
/// of the picture.
fn events(frames: &[Frame], range: Span, picture_end_ms: Option<i64>) -> Part {
    // The stated end is wrong if a frame follows it.
    let end_ms = picture_end_ms.filter(|ms| frames.iter().all(|it| it.at_ms <= *ms));
    let end_ms = end_ms.map_or(range.to_ms, |ms| ms.min(range.to_ms));
    let (mut black, mut frozen) = (Vec::new(), Vec::new());
    for (i, frame) in frames.iter().enumerate() {
        let to_ms = frames.get(i + 1).map_or(end_ms, |next| next.at_ms);
        if to_ms <= range.from_ms {
            continue;
        }
        let continued = frames[..i].last().filter(|previous| {
            previous.is_black == frame.is_black && (frame.is_black || frame.is_repeated)
        });
        let span = Span::new(continued.unwrap_or(frame).at_ms.max(0), to_ms);
        match frame.is_black {
            true => black.push(span),
            false => frozen.push(span),
        }
    }
    let mut frozen = Span::union(frozen);
    frozen.retain(|it| {
        it.length_ms() >= FROZEN_MIN_MS || it.from_ms < range.from_ms || it.to_ms == range.to_ms
    });
    let own = || frames.iter().filter(|it| range.contains(it.at_ms));
    Part {
        range,
        frames: own().count(),
        cuts_ms: own().filter(|it| it.is_cut).map(|it| it.at_ms).collect(),
        black: Span::union(black),
        frozen,
        ..Part::default()
    }
}

/// Adds up the packets in the format `framecrc`, whose lines contain the stream, both times, the duration and the size.
fn bytes_per_second(packets: &str, range: Span) -> Vec<u64> {
    let number = |text: &str| text.trim().parse::<i64>().ok().map(i128::from);
    let time_base = packets.lines().find_map(|line| {
        let (numerator, denominator) = line.strip_prefix("#tb 0:")?.split_once('/')?;
        number(numerator).zip(number(denominator))
    });
    let packet = |line: &str| {
        let fields: Vec<i128> = line.split(',').map_while(number).collect();
        let (numerator, denominator) = time_base?;
        let [_, decoded, shown, _, bytes] = fields[..] else {
            return None;
        };
        // A missing time is the smallest number.
        let ms = (shown.max(decoded) * numerator * 1_000).checked_div_euclid(denominator)?;
        i64::try_from(ms).ok().zip(u64::try_from(bytes).ok())
    };
    let mut seconds = vec![0; range.steps(1_000)];
    for (at_ms, bytes) in packets.lines().filter_map(packet) {
        if range.contains(at_ms) {
            seconds[((at_ms - range.from_ms) / 1_000) as usize] += bytes;
        }
    }
    seconds
}

/// Reads the files whose names are times.
fn thumbnails(dir: &Path) -> io::Result<Vec<Thumbnail>> {
    let mut thumbnails = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let file = entry?.path();
        if let Some(at_ms) = file.file_stem().and_then(|it| it.to_str()?.parse().ok()) {
            let jpeg_base64 =
                base64::engine::general_purpose::STANDARD.encode(std::fs::read(file)?);
            thumbnails.push(Thumbnail { at_ms, jpeg_base64 });
        }
    }
    thumbnails.sort_by_key(|thumbnail| thumbnail.at_ms);
    Ok(thumbnails)
}

/// Returns the standard output of a command. Unlike with the functions of [`crate::ffmpeg::tool`], dropping the future kills
/// the process.
async fn run(command: Command, source: &Source) -> Result<String, Failure> {
    let mut command = tokio::process::Command::from(command);
    command.stdin(Stdio::null()).kill_on_drop(true);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let local = |error: io::Error| Failure::machine(format!("cannot run ffmpeg: {error}"));
    let mut child = command.spawn().map_err(local)?;
    let output = read(child.stdout.take(), OUTPUT_BYTES_MAX);
    let errors = read(child.stderr.take(), ERROR_BYTES_MAX);
    let (output, errors, status) = tokio::try_join!(output, errors, child.wait()).map_err(local)?;
    let errors = errors.replace(&*source.location.to_string_lossy(), &source.name);
    let is_read_error = |line: &&str| READ_ERRORS.iter().any(|words| line.contains(words));
    let is_consequence = |line: &str| CONSEQUENCES.iter().any(|words| line.contains(words));
    let reason = match errors.lines().find(is_read_error) {
        Some(line) => line,
        None if status.code().is_none() => {
            return Err(Failure::machine(format!("ffmpeg ended with {status}")));
        }
        None if !status.success() => errors
            .lines()
            .rfind(|line| !is_consequence(line))
            .unwrap_or("ffmpeg failed"),
        None if output.len() as u64 >= OUTPUT_BYTES_MAX => "a range has too many frames",
        None => return Ok(output),
    };
    let reason = reason.split_once("] ").map_or(reason, |(_, text)| text);
    let reason = reason.trim_start_matches("[error] ");
    let reason = reason
        .strip_prefix(&format!("{}: ", source.name))
        .unwrap_or(reason);
    let name = &source.name;
    let advice = match source.version.is_none() && reason.contains("partial file") {
        true => "; the film is incomplete, or its web server does not support range requests",
        false => "",
    };
    Err(Failure::unreadable(format!(
        "cannot read {name}: {reason}{advice}"
    )))
}

/// Reads a pipe to its end, and returns the first bytes.
async fn read(pipe: Option<impl AsyncRead + Unpin>, bytes_max: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    if let Some(mut pipe) = pipe {
        (&mut pipe).take(bytes_max).read_to_end(&mut bytes).await?;
        tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await?;
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
