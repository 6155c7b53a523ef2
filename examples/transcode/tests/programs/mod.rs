//! Finds ffmpeg, which is not in `PATH` if a user without root has run `make setup`. Each function panics if it is missing.

use quorate_harness::find_program;
use transcode::ffmpeg::Tools;

pub(crate) fn tools() -> Tools {
    let ffmpeg = find_program("ffmpeg");
    let ffprobe = ffmpeg.with_file_name("ffprobe");
    Tools::at(ffmpeg, ffprobe)
}

/// Returns a value of `PATH` with which a child process finds ffmpeg and ffprobe.
pub(crate) fn search_path() -> String {
    let (ffmpeg, rest) = (find_program("ffmpeg"), std::env::var("PATH").unwrap());
    format!("{}:{rest}", ffmpeg.parent().unwrap().display())
}
