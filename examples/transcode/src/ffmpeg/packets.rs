//! Identifies a sequence of packets by its content, whichever container holds it.
//!
//! ffmpeg and ffprobe hash the packets while they read them. The hash only has to detect accidents, so it is a fast one.

use crate::film::ratio::Ratio;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::path::Path;
use std::process::Command;

/// The name of the hash function in ffmpeg.
pub(super) const HASH: &str = "murmur3";
/// The options of an output that receives each packet of the picture. In another time base, a variable rate causes errors.
pub(crate) const COPY_PICTURE: [&str; 7] =
    ["-map", "0:V:0", "-c", "copy", "-copytb", "1", "-copyinkf:v"];
/// The bytes of a checksum that are kept.
const CHECKSUM_BYTES: usize = 16;
/// The column of the hash in the format `framehash`. Side data follows it.
const HASH_COLUMN: usize = 5;

/// A packet of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HashedPacket {
    /// Its display time in the time base of its file.
    pub(crate) pts: i64,
    pub(crate) hash: u128,
}

/// The identity of consecutive packets. It does not depend on the times that a container gives them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fingerprint {
    pub(crate) count: usize,
    /// The checksum of their bytes, in the order of the file.
    pub(crate) checksum: String,
    /// The checksum of their order of display.
    pub(crate) order: String,
    /// The hash of the data that configures their decoder. It is empty if the codec has none.
    pub(crate) configuration: String,
}

impl Fingerprint {
    pub(crate) fn new(packets: &[HashedPacket], configuration: &str) -> Self {
        let times = display_times(packets);
        let rank = |packet: &HashedPacket| times.partition_point(|time| *time < packet.pts) as u128;
        Self {
            count: packets.len(),
            checksum: checksum(packets.iter().map(|packet| packet.hash)),
            order: checksum(packets.iter().map(rank)),
            configuration: configuration.to_owned(),
        }
    }
}

fn checksum(numbers: impl Iterator<Item = u128>) -> String {
    let mut hasher = Sha256::new();
    for number in numbers {
        hasher.update(number.to_be_bytes());
    }
    quorate_core::text::hex(&hasher.finalize()[..CHECKSUM_BYTES])
}

/// Returns the display times of the packets in ascending order.
pub(crate) fn display_times(packets: &[HashedPacket]) -> Vec<i64> {
    let mut times: Vec<i64> = packets.iter().map(|packet| packet.pts).collect();
    times.sort_unstable();
    times
}

/// Returns the digits of a hash that ffprobe has printed.
pub(super) fn digits(printed: &str) -> &str {
    printed.rsplit(':').next().unwrap_or_default()
}

/// The packets of the picture, as an ffmpeg has listed them while it decoded a file.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PacketList {
    pub(crate) codec: String,
    pub(crate) time_base: Ratio,
    pub(crate) packets: Vec<HashedPacket>,
    configuration: String,
    pub(crate) configuration_bytes: usize,
}

impl PacketList {
    /// Adds an output that lists the packets of the first input in the file `list`.
    pub(crate) fn request(command: &mut Command, list: &Path) {
        command
            .args(COPY_PICTURE)
            .args(["-f", "framehash", "-hash", HASH])
            .arg(list);
    }

    /// Reads that file. Returns `None` if a packet has side data, which the hash does not cover.
    pub(crate) fn read(list: &Path) -> Option<Self> {
        Self::parse(&std::fs::read_to_string(list).ok()?)
    }

    fn parse(text: &str) -> Option<Self> {
        let header = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
        let configuration = header("#extradata 0,").and_then(|line| line.split_once(','));
        let (configuration_bytes, configuration) = configuration.unwrap_or(("0", ""));
        let packet = |line: &str| {
            let columns: Vec<&str> = line.split(',').map(str::trim).collect();
            let has_side_data = columns.len() > HASH_COLUMN + 1;
            let packet = HashedPacket {
                pts: columns.get(super::tool::TIME)?.parse().ok()?,
                hash: u128::from_str_radix(columns.get(HASH_COLUMN)?, 16).ok()?,
            };
            (!has_side_data).then_some(packet)
        };
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        Some(Self {
            codec: header("#codec_id 0: ")?.to_owned(),
            time_base: header("#tb 0: ")?.parse().ok()?,
            packets: lines.map(packet).collect::<Option<_>>()?,
            configuration: configuration.trim().to_owned(),
            configuration_bytes: configuration_bytes.trim().parse().ok()?,
        })
    }

    pub(crate) fn fingerprint(&self) -> Fingerprint {
        Fingerprint::new(&self.packets, &self.configuration)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fingerprint(packets: &[(i64, u128)]) -> Fingerprint {
        let packets = packets
            .iter()
            .map(|&(pts, hash)| HashedPacket { pts, hash });
        Fingerprint::new(&packets.collect::<Vec<_>>(), "")
    }

    #[test]
    fn other_times_keep_the_fingerprint_unless_they_change_the_order_of_display() {
        let original = fingerprint(&[(0, 7), (2, 8), (1, 9)]);
        assert_eq!(fingerprint(&[(500, 7), (580, 8), (541, 9)]), original);
        for changed in [
            &[(0, 7), (1, 8), (2, 9)][..],
            &[(0, 7), (1, 8), (1, 9)],
            &[(0, 7), (1, 9), (2, 8)],
            &[(0, 7), (2, 8), (1, 6)],
            &[(0, 7), (2, 8)],
        ] {
            assert_ne!(fingerprint(changed), original, "{changed:?}");
        }
    }

    #[test]
    fn a_list_with_side_data_is_not_used() {
        let text = "#extradata 0,    124, 5377\n#tb 0: 1/600\n#codec_id 0: hevc\n0, -20, 40, 20, 788, c4\n";
        let list = PacketList::parse(text).unwrap();
        assert_eq!(list.packets, [HashedPacket { pts: 40, hash: 196 }]);
        assert_eq!(list.fingerprint().configuration, "5377");
        let with_side_data = text.replace("c4", "c4, S=1, 40, 1f");
        assert_eq!(PacketList::parse(&with_side_data), None);
    }
}
