//! Encodes one audio track.

use crate::ffmpeg::{Failure, Tools, tool};
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

/// From this bit rate for each channel, the fast search of ffmpeg's AAC encoder sounds as good as its default one, which takes
/// two to five times as long. At half this rate, it is clearly worse.
const FAST_CHANNEL_KBPS_MIN: u32 = 64;
/// The fast search is worse for music at 16 kHz. Tracks with few samples need little time anyway.
const FAST_SAMPLE_RATE_MIN: u32 = 44_100;
/// The length of the start of a FLAC file whose last three bytes state its [`Sampling`].
const FLAC_START_BYTES: usize = 21;

/// The properties of a track that decide how it is encoded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sampling {
    pub(crate) channels: u32,
    /// In Hz.
    pub(crate) sample_rate: u32,
}

/// Encodes an audio track, a file of the split, into `output` (MP4).
pub fn audio(tools: &Tools, kbps: u32, input: &Path, output: &Path) -> Result<(), Failure> {
    let mut command = tools.ffmpeg();
    command
        .arg("-i")
        .arg(input)
        // AAC describes other layouts in a way that browsers do not support.
        .args([
            "-af",
            "aformat=channel_layouts=mono|stereo|3.0|4.0|5.0|5.1|7.1",
        ])
        .args(aac_options(kbps, flac_sampling(input)))
        .args(["-f", "mp4"])
        .arg(output);
    tool::run(command)
}

/// Returns the bit rate of a track, if a pair of channels has `pair_kbps`.
pub fn audio_kbps(pair_kbps: u32, channels: u32) -> u32 {
    pair_kbps.saturating_mul(channels.div_ceil(2).max(1))
}

/// Returns the options of ffmpeg that encode a track with `kbps` for all its channels.
pub(crate) fn aac_options(kbps: u32, sampling: Option<Sampling>) -> Vec<String> {
    let is_fast = sampling.is_some_and(|sampling| suits_fast_search(kbps, sampling));
    let rate = format!("{kbps}k");
    let mut options = vec!["-c:a", "aac", "-b:a", &rate];
    if is_fast {
        options.extend(["-aac_coder", "fast"]);
    }
    options.into_iter().map(str::to_owned).collect()
}

fn suits_fast_search(kbps: u32, sampling: Sampling) -> bool {
    let kbps_min = sampling.channels.saturating_mul(FAST_CHANNEL_KBPS_MIN);
    kbps >= kbps_min && sampling.sample_rate >= FAST_SAMPLE_RATE_MIN
}

/// Reads the first block of a FLAC file, which spares each track a start of ffprobe.
fn flac_sampling(file: &Path) -> Option<Sampling> {
    let mut start = [0; FLAC_START_BYTES];
    File::open(file).ok()?.read_exact(&mut start).ok()?;
    let [b'f', b'L', b'a', b'C', .., high, middle, low] = start else {
        return None;
    };
    // The sample rate has 20 bits. The next 3 are the number of channels minus one.
    let bits = u32::from_be_bytes([0, high, middle, low]);
    Some(Sampling {
        channels: ((bits >> 1) & 0b111) + 1,
        sample_rate: bits >> 4,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_high_bit_rates_and_sample_rates_get_the_fast_search() {
        let cases = [
            (160, 2, 48_000, true),
            (128, 2, 44_100, true),
            (127, 2, 48_000, false),
            (160, 2, 32_000, false),
            (64, 1, 96_000, true),
            (480, 6, 48_000, true),
            (288, 6, 48_000, false),
        ];
        for (kbps, channels, sample_rate, expected) in cases {
            let sampling = Sampling {
                channels,
                sample_rate,
            };
            let is_fast = suits_fast_search(kbps, sampling);
            assert_eq!(is_fast, expected, "{kbps} kbit/s, {sampling:?}");
        }
    }
}
