//! Lists the packets of one stream with their times, so that a copy of it can be compared with its source.

use super::packets::HASH;
use super::tool::{self, Failure, Tools};
use crate::film::ratio::Ratio;
use std::path::Path;

/// The column of the size in the format `framehash`.
const SIZE: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct TimedPacket {
    /// Its display time in its file.
    pub(crate) time_s: f64,
    pub(crate) bytes: u64,
    pub(crate) hash: u128,
}

/// Returns the packets of the stream with this specifier in the order of the file, after a bitstream filter.
pub(crate) fn list(
    tools: &Tools,
    file: &Path,
    stream: &str,
    filter: Option<&str>,
) -> Result<Vec<TimedPacket>, Failure> {
    let mut command = tools.ffmpeg();
    command.args(["-copyts", "-i"]).arg(file);
    command.args(["-map", &format!("0:{stream}")]);
    command.args(["-c", "copy", "-copytb", "1", "-copyinkf"]);
    command.args(filter.into_iter().flat_map(|filter| ["-bsf", filter]));
    command.args(["-f", "framehash", "-hash", HASH, "-"]);
    let mut time_base = None;
    let mut packets = Vec::new();
    tool::lines(command, |line| match line.strip_prefix("#tb 0: ") {
        Some(text) => time_base = text.parse().ok(),
        None if line.starts_with('#') => {}
        None => packets.push(time_base.and_then(|base| parse(line, base))),
    })?;
    let packets: Option<Vec<TimedPacket>> = packets.into_iter().collect();
    packets.ok_or_else(|| Failure::machine("ffmpeg listed a packet in an unexpected form"))
}

fn parse(line: &str, time_base: Ratio) -> Option<TimedPacket> {
    Some(TimedPacket {
        time_s: time_base.seconds(tool::column(line, tool::TIME)?.parse().ok()?),
        bytes: tool::column(line, SIZE)?.parse().ok()?,
        hash: u128::from_str_radix(tool::column(line, tool::CHECKSUM)?, 16).ok()?,
    })
}
