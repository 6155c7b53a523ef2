//! Encodes one chunk in all renditions, or one audio track.

mod check;
mod draft;
mod hdr_units;
mod key_frames;
mod sound;
mod units;

pub(crate) use sound::{Sampling, aac_options};
pub use sound::{audio, audio_kbps};

use super::appearance::Orientation;
use super::cause::Cause;
use super::codec::{self, Rate};
use super::ladder::Rendition;
use super::mp4::{self, Header};
use super::plan::Chunk;
use super::quality::{self, Quality};
use super::recipe::Recipe;
use super::verdict::ChunkVerdict;
use crate::ffmpeg::{Failure, Tools};
use crate::ffmpeg::{probe, tool};
use check::Tap;
use draft::Draft;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The option of ffmpeg with which the H.264 decoder returns all pictures of a short chunk that begins with an open group.
pub(super) const SHOW_ALL: [&str; 2] = ["-flags", "+output_corrupt"];
/// The option with which the HEVC decoder reports a slice that it abandons. It then also drops a picture for a harmless fault.
const STRICT_DECODER: [&str; 2] = ["-err_detect", "+explode"];
/// The option that gives each frame a duration. Newer versions of ffmpeg know none if the rate varies, and would hide the last
/// frame with the edit list. The join sets the real durations.
const LASTING_FRAMES: [&str; 2] = ["-bsf:v", r"setts=pts=PTS:dts=DTS:duration=max(DURATION\,1)"];
/// How often a chunk is encoded at most. The steps are estimated from the measured quality, so a target that is still
/// missed is out of reach.
const TRIES_MAX: u32 = 5;

/// A chunk in one rendition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Encoded {
    /// The size of its file.
    pub bytes: u64,
    /// How often it was encoded.
    pub tries: u32,
    /// Its quality, if it was measured.
    pub quality: Option<Quality>,
}

/// Returns the file of a rendition in the directory of a chunk.
pub fn part(dir: &Path, rendition: &Rendition) -> PathBuf {
    dir.join(format!("{}.mp4", rendition.name()))
}

/// Encodes `input`, a file of the split, into one [`part`] in `dir` for each rendition. The first frame of each is at
/// time 0. Renditions that miss the target are encoded again with a higher quality.
/// Also compares the renditions with the source, if the recipe asks for that and their frames are plain.
pub fn chunk(
    tools: &Tools,
    recipe: &Recipe,
    chunk: &Chunk,
    input: &Path,
    dir: &Path,
) -> Result<(Vec<Encoded>, Option<ChunkVerdict>), Failure> {
    let (input, dir) = (&tool::absolute(input)?, &tool::absolute(dir)?);
    let encoder = Encoder {
        tools,
        recipe,
        chunk,
        input,
    };
    let (renditions, settings) = (&recipe.renditions, &recipe.settings);
    let mut results = vec![Encoded::default(); renditions.len()];
    // The renditions that are still to be encoded, and their steps above the requested quality.
    let mut pending: Vec<(usize, u32)> = (0..renditions.len()).map(|at| (at, 0)).collect();
    let rate = |(at, boost): (usize, u32)| codec::rate(recipe, &renditions[at], boost);
    let mut tap = None;
    while !pending.is_empty() {
        let outputs = pending.iter().map(|it| (&renditions[it.0], rate(*it)));
        let outputs: Vec<_> = outputs.collect();
        if recipe.checks_chunks && results.iter().all(|result| result.tries == 0) {
            tap = encoder.encode_with_tap(&outputs, dir)?;
        } else {
            encoder.encode(&outputs, dir, |_| {})?;
        }
        for (at, _) in &pending {
            let file = part(dir, &renditions[*at]);
            let header = Header::read(&file)?;
            if header.samples != chunk.frames {
                let sign = format!(
                    "the chunk contains {} readable frames of {}",
                    header.samples, chunk.frames
                );
                return Err(match recipe.from_packets {
                    true => Cause::Damaged.refusal(sign),
                    false => Failure::unreadable(format!("{sign}: its data is damaged")),
                });
            }
            if recipe.video.appearance.orientation != Orientation::default() {
                // The filters have applied it, but newer versions of ffmpeg also copy it from a chunk in Matroska.
                mp4::set_upright(&file)?;
            }
            results[*at].bytes = header.bytes;
            results[*at].tries += 1;
        }
        if settings.quality.is_none() && !settings.measure {
            break;
        }
        let measured = pending.iter().zip(encoder.measure(&outputs, dir)?);
        let again = measured.filter_map(|(&(at, boost), quality)| {
            results[at].quality = Some(quality);
            let target = settings.quality.filter(|it| !it.is_met(quality))?;
            let next = (at, boost + target.missing_steps(quality));
            (results[at].tries < TRIES_MAX && rate(next) != rate((at, boost))).then_some(next)
        });
        pending = again.collect();
    }
    key_frames::check(tools, recipe, dir)?;
    let verdict = tap.map(|tap| encoder.check(&tap, dir)).transpose()?;
    Ok((results, verdict.flatten()))
}

/// Encodes a range of frames of one file.
pub struct Encoder<'a> {
    /// The tools.
    pub tools: &'a Tools,
    /// The parameters of the film.
    pub recipe: &'a Recipe,
    /// The frames.
    pub chunk: &'a Chunk,
    /// The absolute path of the file.
    pub input: &'a Path,
}

impl Encoder<'_> {
    /// Writes the renditions to `dir` from one decode in each pass. `more` adds further outputs to the last pass.
    pub fn encode(
        &self,
        outputs: &[(&Rendition, Rate)],
        dir: &Path,
        more: impl Fn(&mut Command),
    ) -> Result<(), Failure> {
        self.encode_passes(&[], outputs, dir, more).map(drop)
    }

    /// Like [`Self::encode`], and returns the decoded frames of the source unless ffmpeg has printed an error.
    fn encode_with_tap(
        &self,
        outputs: &[(&Rendition, Rate)],
        dir: &Path,
    ) -> Result<Option<Tap>, Failure> {
        let tap = Tap::new()?;
        let appearance = &self.recipe.video.appearance;
        let is_strict = self.recipe.source_codec == "hevc";
        let options: &[&str] = if is_strict { &STRICT_DECODER } else { &[] };
        let attach = |command: &mut Command| tap.attach_to_source(command, appearance);
        match self.encode_passes(options, outputs, dir, attach) {
            Ok(0) => Ok(Some(tap)),
            Ok(_) if !is_strict => Ok(None),
            // Neither the further outputs nor the strict decoder must be the reason for which a film is refused.
            Ok(_) | Err(Failure::Unreadable(_)) => self.encode(outputs, dir, |_| {}).map(|()| None),
            Err(failure) => Err(failure),
        }
    }

    /// Returns the number of errors that ffmpeg has printed without failing.
    fn encode_passes(
        &self,
        decoder_options: &[&str],
        outputs: &[(&Rendition, Rate)],
        dir: &Path,
        more: impl Fn(&mut Command),
    ) -> Result<usize, Failure> {
        let scratch = tool::scratch()?;
        let run = |draft: &Draft<'_>| self.run_passes(decoder_options, outputs, draft, dir, &more);
        let mut draft = Draft::new(self.recipe, tool::absolute(scratch.path())?);
        let mut outcome = run(&draft);
        if (outputs.iter()).any(|(rendition, _)| draft.has_lost_count(rendition)) {
            draft = draft.unnumbered();
            outcome = run(&draft);
        }
        let errors = outcome?;
        for (rendition, _) in outputs {
            draft.complete(rendition, dir)?;
        }
        Ok(errors)
    }

    fn run_passes(
        &self,
        decoder_options: &[&str],
        outputs: &[(&Rendition, Rate)],
        draft: &Draft<'_>,
        dir: &Path,
        more: impl Fn(&mut Command),
    ) -> Result<usize, Failure> {
        let mut errors = 0;
        let settings = &self.recipe.settings;
        let has_average = (outputs.iter()).any(|(_, rate)| matches!(rate, Rate::Average(_)));
        let has_two = has_average && settings.encoder.has_two_passes(settings.codec);
        for pass in if has_two { 1..=2 } else { 2..=2 } {
            let mut command = self.decode(decoder_options);
            command.current_dir(&draft.scratch);
            for (rendition, rate) in outputs {
                let filters = self.filters(rendition) + &draft.filters(rendition);
                command
                    .args(["-map", "0:V:0", "-frames:v", &self.chunk.frames.to_string()])
                    .args(["-vf", &filters, "-fps_mode", "passthrough"])
                    .args(["-enc_time_base", &draft.time_base().to_string()]);
                codec::configure(&mut command, self.recipe, rendition, *rate, pass);
                match pass {
                    1 => command.args(["-f", "null", "-"]),
                    _ => command
                        .args(LASTING_FRAMES)
                        .args(["-f", "mp4"])
                        .arg(part(draft.directory(dir), rendition)),
                };
            }
            if pass == 2 {
                more(&mut command);
            }
            let counted = count_errors(command, self.recipe.from_packets);
            errors += counted.map_err(|failure| self.blame_encoder(failure))?;
        }
        Ok(errors)
    }

    /// Turns an error of another encoder than the usual one into a failure of this host. A GPU can run out of sessions or
    /// memory, and the film must not be recorded as unreadable for that.
    fn blame_encoder(&self, failure: Failure) -> Failure {
        let settings = &self.recipe.settings;
        let name = settings.encoder.name(settings.codec);
        match failure {
            Failure::Unreadable(said)
                if !settings.encoder.is_usual(settings.codec)
                    && said.contains(&format!("[{name}]")) =>
            {
                Failure::Machine(said)
            }
            other => other,
        }
    }

    fn measure(&self, outputs: &[(&Rendition, Rate)], dir: &Path) -> Result<Vec<Quality>, Failure> {
        let mut command = self.decode(&[]);
        let threads = self.recipe.settings.threads.to_string();
        command.args(["-filter_complex_threads", &threads]);
        for (rendition, _) in outputs {
            command.args(["-threads", &threads, "-i"]);
            command.arg(part(dir, rendition));
        }
        let filters = outputs.iter().map(|(it, _)| self.filters(it));
        quality::measure(command, &filters.collect::<Vec<_>>())
    }

    fn decode(&self, options: &[&str]) -> Command {
        let threads = self.recipe.settings.threads.to_string();
        let mut command = self.tools.ffmpeg();
        command
            .args(["-filter_threads", &threads, "-threads", &threads])
            .args(SHOW_ALL)
            .args(options)
            .args(["-fflags", "+genpts", "-noautorotate", "-copyts", "-i"])
            .arg(self.input);
        command
    }

    fn filters(&self, rendition: &Rendition) -> String {
        let first_s = self.chunk.first_s();
        let appearance = &self.recipe.video.appearance;
        let mut filters = vec![trim(first_s, self.chunk.guard_us)];
        if self.recipe.from_packets {
            // Only a decoder shows that the times contradict the order of the pictures. The chunk then lacks a frame.
            filters.push("select='not(lte(pts,prev_pts))'".to_owned());
            // A frame of the next group, or one that an edit list hides, must not take the place of a missing one.
            let chunk = self.chunk;
            let packets = chunk
                .end_packet
                .map(|end| end.saturating_sub(chunk.first_packet));
            if packets.is_none_or(|packets| packets > chunk.frames) {
                // The filter rounds to a tick, and excludes the frame at that time.
                let length_s = match self.recipe.constant_rate {
                    Some(rate) => (f64::from(chunk.frames) - 0.5) / rate.value(),
                    None => chunk.length_us as f64 / 1e6,
                };
                filters.push(format!("trim=end={:.6}", first_s + length_s));
            }
        }
        filters.extend(appearance.filters(rendition, self.recipe.is_deep()));
        // Frames are not counted, because the count starts again if the source changes its size. With a constant rate,
        // the time base rounds each time to that of its frame.
        let base = self.recipe.time_base;
        filters.push(format!("setpts=round(PTS-{first_s:.6}/TB),settb={base}"));
        filters.join(",")
    }
}

/// Runs an ffmpeg that decodes pictures of the source. If the plan was made `from_packets`, nothing has decoded them before,
/// so an error of the decoder rejects the film.
pub(super) fn run_decoder(command: Command, from_packets: bool) -> Result<(), Failure> {
    count_errors(command, from_packets).map(drop)
}

/// Like [`run_decoder`], and returns the number of errors that do not reject the film.
fn count_errors(command: Command, from_packets: bool) -> Result<usize, Failure> {
    let printed = tool::lines(command, |_| {})?;
    let mut errors = printed.first;
    errors.retain(|text| text.starts_with("[h264]") || text.starts_with("[hevc]"));
    errors.truncate(probe::ERRORS_MAX);
    match from_packets && !errors.is_empty() {
        true => Err(Cause::Damaged.refusal(probe::decoding_errors("picture", &errors))),
        false => Ok(printed.count),
    }
}

/// The filter that drops the frames before the first one. They are in the file of a chunk if a group of pictures is
/// open, or if the chunk starts at a scene cut.
pub(super) fn trim(first_s: f64, guard_us: i64) -> String {
    format!("trim=start={:.6}", first_s - guard_us as f64 / 1e6)
}
