//! Converts each audio track into a file of its own. A copy would lose the start and the gaps of the sound.

use crate::ffmpeg::tool::{self, cannot};
use crate::ffmpeg::{Failure, Tools};
use crate::film::plan::Plan;
use std::fs;
use std::path::{Path, PathBuf};

/// The samples in a block of FLAC. Newer versions of ffmpeg would take the size of the first block of the source, which the cut
/// at the start can make too small.
const FLAC_BLOCK: &str = "4096";
/// The options with which the FLAC encoder tries only one coding of each block. All chunks wait for these files, which are
/// a tenth larger that way.
const FLAC_WITHOUT_SEARCH: &str = "-compression_level 0 -ch_mode indep -min_prediction_order 2 -max_prediction_order 2 \
                                   -min_partition_order 0 -max_partition_order 0";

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
        let layout = if track.has_lfe {
            ",aformat=channel_layouts=5.1|7.1"
        } else {
            ""
        };
        command
            .args(["-map", &map, "-af"])
            .arg(format!("{shift},aresample=async=1:first_pts=0{layout}"))
            .args(["-map_metadata", "-1", "-map_chapters", "-1"])
            .args(["-sample_fmt", "s16", "-frame_size", FLAC_BLOCK])
            .args(FLAC_WITHOUT_SEARCH.split(' '))
            .args(["-f", "flac"])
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
