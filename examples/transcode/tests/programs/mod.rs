//! Finds ffmpeg, which is not in `PATH` if a user without root has run `make setup`. Each function panics if it is missing.

use quorate_harness::find_program;
use std::path::PathBuf;
use transcode::ffmpeg::Tools;

/// `TEST_FFMPEG` selects another version.
fn ffmpeg() -> PathBuf {
    std::env::var_os("TEST_FFMPEG").map_or_else(|| find_program("ffmpeg"), PathBuf::from)
}

pub(crate) fn tools() -> Tools {
    let ffmpeg = ffmpeg();
    let ffprobe = ffmpeg.with_file_name("ffprobe");
    Tools::at(ffmpeg, ffprobe)
}

/// Returns a value of `PATH` with which a child process finds ffmpeg and ffprobe.
pub(crate) fn search_path() -> String {
    let (ffmpeg, rest) = (ffmpeg(), std::env::var("PATH").unwrap());
    format!("{}:{rest}", ffmpeg.parent().unwrap().display())
}
