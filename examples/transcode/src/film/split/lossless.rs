//! Converts pictures whose packets cannot be copied into chunks.

use crate::ffmpeg::{Failure, Tools};
use crate::film::encode::{run_decoder, trim};
use crate::film::plan::Plan;
use std::path::Path;

/// Decodes the pictures and stores each as a key frame.
pub(super) fn convert(
    tools: &Tools,
    source: &Path,
    plan: &Plan,
    output: &Path,
) -> Result<(), Failure> {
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
    let appearance = &plan.streams.video.appearance;
    let mut range_option = Vec::new();
    if let (false, Some(range)) = (appearance.rgb, &appearance.range) {
        filters.push_str(&format!(",scale=out_range={range}"));
        range_option = vec!["-color_range", range];
    }
    // FFV1 supports more pixel formats, but has no closed captions.
    let encoder: &[&str] = if plan.streams.has_captions {
        &["-c:v", "libx264", "-preset", "ultrafast", "-qp", "0"]
    } else {
        &["-c:v", "ffv1"]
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
