//! Creates the films of the benchmark. Each is a loop of a clip, which needs no encoding.

use crate::ffmpeg::{Failure, Tools, streams, tool};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The seconds in the clip of the validation, which are also those of its chunks.
pub(super) const TINY_CLIP_S: u32 = 1;

/// A short film.
#[derive(Clone, Debug)]
pub(super) struct Clip {
    tools: Tools,
    file: PathBuf,
}

impl Clip {
    /// Creates a clip as a camera records it: 720p30 in H.264 at 8 Mbit/s, with stereo sound.
    pub(super) fn typical(tools: &Tools, seconds: u32, dir: &Path) -> Result<Self, Failure> {
        let picture = "testsrc2=size=1280x720:rate=30,noise=alls=12:allf=t";
        let mut command = generate(tools, picture, seconds);
        command.args(["-b:v", "8M", "-g", "60", "-c:a", "aac", "-b:a", "192k"]);
        Self::write(tools, command, dir.join("clip.mp4"))
    }

    /// Creates a clip whose encoding costs little more than the start of ffmpeg.
    pub(super) fn tiny(tools: &Tools, dir: &Path) -> Result<Self, Failure> {
        let mut command = generate(tools, "testsrc2=size=160x90:rate=10", TINY_CLIP_S);
        // Unlike AAC, this is exactly as long as the picture, so that the loop has a constant rate.
        command.args(["-ar", "8000", "-c:a", "pcm_s16le"]);
        Self::write(tools, command, dir.join("tiny.mov"))
    }

    /// Copies the start of a film.
    pub(super) fn start_of(
        tools: &Tools,
        film: &Path,
        seconds: u32,
        dir: &Path,
    ) -> Result<Self, Failure> {
        let mut command = tools.ffmpeg();
        command.arg("-i").arg(film);
        command.args([
            "-t",
            &seconds.to_string(),
            "-map",
            "0:V:0",
            "-map",
            "0:a?",
            "-c",
            "copy",
        ]);
        let extension = film.extension().unwrap_or("mkv".as_ref());
        Self::write(tools, command, dir.join("clip").with_extension(extension))
    }

    /// Writes a loop of about this length into a new directory, and returns its file.
    pub(super) fn repeat(&self, seconds: u32, dir: &Path) -> Result<PathBuf, Failure> {
        std::fs::create_dir_all(dir).map_err(tool::cannot("create", dir))?;
        let clip_s = streams::duration_s(&self.tools, &self.file)?.filter(|clip_s| *clip_s > 0.0);
        let clip_s =
            clip_s.ok_or_else(|| Failure::unreadable("the length of the film is unknown"))?;
        let repetitions = ((f64::from(seconds) / clip_s).round() - 1.0) as u32;
        let file = dir
            .join("film")
            .with_extension(self.file.extension().unwrap_or_default());
        let mut command = self.tools.ffmpeg();
        command
            .args(["-stream_loop", &repetitions.to_string(), "-i"])
            .arg(&self.file);
        command
            .args(["-map", "0:V:0", "-map", "0:a?", "-c", "copy"])
            .arg(&file);
        tool::run(command)?;
        Ok(file)
    }

    fn write(tools: &Tools, mut command: Command, file: PathBuf) -> Result<Self, Failure> {
        command.arg(&file);
        tool::run(command)?;
        Ok(Self {
            tools: tools.clone(),
            file,
        })
    }
}

/// Returns a command that encodes this picture with a tone and some noise in each of two channels.
fn generate(tools: &Tools, picture: &str, seconds: u32) -> Command {
    let sound = "aevalsrc='0.3*sin(2*PI*440*t)+0.1*random(0)|0.3*sin(2*PI*554*t)+0.1*random(1)':sample_rate=48000";
    let mut command = tools.ffmpeg();
    command
        .args(["-f", "lavfi", "-i", picture, "-f", "lavfi", "-i", sound])
        .args(["-t", &seconds.to_string(), "-pix_fmt", "yuv420p"])
        .args(["-c:v", "libx264", "-preset", "veryfast"]);
    command
}
