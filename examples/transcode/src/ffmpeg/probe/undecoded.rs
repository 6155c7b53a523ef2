//! Finds the properties of a film that neither its header nor the side data of its frames shows.

use super::VideoFrames;
use crate::ffmpeg::streams::{Report, Streams};
use crate::ffmpeg::tool::{self, Failure, Tools};
use crate::film::appearance::HIDE_COLORS;
use crate::film::property::Property;
use std::path::Path;

/// The starts of messages (ITU-T T.35) with HDR10+, Dolby Vision, SMPTE ST 2094-10 in ATSC, and HDR Vivid.
const DYNAMIC_HDR: [&[u8]; 4] = [
    b"\xb5\0\x3c\0\x01\x04",
    b"\xb5\0\x3b\0\0\x08\0",
    b"\xb5\0\x31GA94\x09",
    b"\x26\0\x04\0\x05",
];
/// The alpha value, of 255, below which a pixel is transparent. Lossy codecs and conversions change 255 a little.
const OPAQUE_MIN: u8 = 250;

/// Adds these properties and the timecode of the pictures to `streams`.
pub(super) fn add(
    tools: &Tools,
    file: &Path,
    report: &Report,
    video: &VideoFrames,
    streams: &mut Streams,
) -> Result<(), Failure> {
    streams.changes_header = video.changes_header;
    let is_hdr = streams.video.appearance.is_hdr();
    if report.has_alpha() && is_transparent(tools, file)? {
        streams.properties.insert(Property::Transparency);
    }
    let is_known = streams.properties.contains(&Property::DynamicHdr);
    if is_hdr && !is_known && has_dynamic_hdr(tools, file, report.codec())? {
        streams.properties.insert(Property::DynamicHdr);
    }
    if video.has_additions && !report.has_separate_alpha() {
        // VP9 has no place for HDR10+ in its frames.
        streams.properties.insert(match is_hdr {
            true => Property::DynamicHdr,
            false => Property::Data,
        });
    }
    let has_timecode = (streams.tags.iter()).any(|(name, _)| name.eq_ignore_ascii_case("timecode"));
    // Each MPEG-2 film has a timecode, and it starts at zero unless it was set.
    let is_set = |it: &&String| it.contains(|digit| ('1'..='9').contains(&digit));
    let first = video.frames.first().and_then(|it| video.timecodes.get(it));
    if let (false, Some(timecode)) = (has_timecode, first.filter(is_set)) {
        streams.tags.push(("timecode".to_owned(), timecode.clone()));
    }
    Ok(())
}

/// Whether the messages between the pictures contain dynamic HDR metadata. The decoders of ffmpeg 5.1 report only some of
/// it, and only in HEVC.
fn has_dynamic_hdr(tools: &Tools, file: &Path, codec: Option<&str>) -> Result<bool, Failure> {
    // The types of the units that contain such messages.
    let units = match codec {
        Some("h264") => "6",
        Some("hevc") => "39|40",
        Some("av1") => "5",
        _ => return Ok(false),
    };
    let mut command = tools.ffmpeg();
    command
        .arg("-i")
        .arg(file)
        .args(["-map", "0:V:0", "-c", "copy"])
        .args(["-bsf:v", &format!("filter_units=pass_types={units}")])
        .args(["-f", "data", "-"]);
    let (mut last, mut is_found) = (0_u64, false);
    tool::blocks(command, 1, |byte| {
        last = last << 8 | u64::from(byte[0]);
        is_found |= (DYNAMIC_HDR.iter()).any(|it| last.to_be_bytes().ends_with(it));
    })?;
    Ok(is_found)
}

/// Whether a pixel of a film with an alpha channel is transparent. Many such films do not use the channel.
fn is_transparent(tools: &Tools, file: &Path) -> Result<bool, Failure> {
    let select = format!("select:key=lavfi.signalstats.YMIN:function=less:value={OPAQUE_MIN}");
    let mut command = tools.ffmpeg();
    command
        .arg("-i")
        .arg(file)
        .args(["-map", "0:V:0", "-frames:v", "1", "-vf"])
        .arg(format!(
            "{HIDE_COLORS},format=rgba,alphaextract,signalstats,metadata={select}"
        ))
        .args(["-fps_mode", "passthrough", "-f", "framecrc", "-"]);
    let mut is_found = false;
    tool::lines(command, |line| {
        is_found |= tool::column(line, tool::CHECKSUM).is_some();
    })?;
    Ok(is_found)
}
