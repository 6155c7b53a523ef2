//! Creates films, and runs the steps of the pipeline on them without a queue.

pub(crate) use crate::programs::tools;
use clap::{Args as _, FromArgMatches as _};
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::process::Command;
use transcode::ffmpeg::{Failure, Tools, probe};
use transcode::film::encode::{self, Encoded};
use transcode::film::plan::Plan;
use transcode::film::property::Property;
use transcode::film::recipe::Recipe;
use transcode::film::settings::Settings;
use transcode::film::sync::{self, Decoded};
use transcode::film::tracks::Selection;
use transcode::film::verdict::Verdicts;
use transcode::film::verify::{self, Check, Survey};
use transcode::film::{extras, join, plan_film, split};

pub(crate) const PICTURE: &str = "-f lavfi -i testsrc2=s=160x96:r=25:d=3";
pub(crate) const SOUND: &str = "-f lavfi -i sine=frequency=440:sample_rate=48000:duration=3";
pub(crate) const SHORT: &str = "-f lavfi -i testsrc2=s=160x96:r=25:d=0.4";
/// A message of H.264 with a closed caption.
pub(crate) const CAPTION: &[u8] =
    b"\0\0\x01\x06\x04\x14\xb5\0\x31GA94\x03\x43\xff\xfc\x94\x25\xfc\xc8\xe9\xfc\x94\xad\xff\x80";

/// Returns a command that runs ffmpeg or ffprobe.
pub(crate) fn program(name: &str) -> Command {
    let mut command = Command::new(name);
    command.env("PATH", crate::programs::search_path());
    command
}

/// Returns the major version of the installed ffmpeg. A build without a number counts as the newest.
pub(crate) fn ffmpeg_version() -> u32 {
    let version = tools().version().unwrap();
    let major = version.trim_start_matches('n').split('.').next().unwrap();
    major.parse().unwrap_or(u32::MAX)
}

/// Returns fast settings with these further options.
pub(crate) fn settings_with(options: &str) -> Settings {
    let command = Settings::augment_args(clap::Command::new("run")).args_override_self(true);
    let args = format!("run --preset superfast --chunk-seconds 1 {options}");
    let matches = command.get_matches_from(args.split_whitespace());
    Settings::from_arg_matches(&matches)
        .unwrap()
        .within_encoder()
}

/// Creates a film with these ffmpeg arguments.
pub(crate) fn make(args: &str, output: &Path) {
    let made = program("ffmpeg")
        .args(["-v", "error", "-nostdin", "-y"])
        .args(args.split_whitespace())
        .arg(output)
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&made.stderr);
    assert!(made.status.success(), "ffmpeg {args}: {errors}");
}

/// Returns what ffprobe prints for these entries.
pub(crate) fn show(film: &Path, entries: &str) -> String {
    let output = program("ffprobe")
        .args([
            "-v",
            "error",
            "-of",
            "default=nk=1:nw=1",
            "-show_entries",
            entries,
        ])
        // ffprobe reads the path of a playlist as a URL.
        .current_dir(film.parent().unwrap())
        .arg(film.file_name().unwrap())
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().collect::<Vec<_>>().join(" ")
}

/// Decodes a film like the checks, and asserts that separate decodes by ffprobe and ffmpeg give the same.
pub(crate) fn decode_both_ways(film: &Path) -> Result<Decoded, Failure> {
    let tools = tools();
    let contents = probe::read(&tools, film)?;
    let miniatures = sync::miniatures(&tools, film, &contents.streams.video.appearance)?;
    let decoded = sync::decode(&tools, film, &Selection::default(), None).unwrap();
    assert_eq!(decoded.contents, contents, "{film:?}");
    assert!(decoded.miniatures == miniatures, "{film:?}");
    Ok(decoded)
}

/// A film that is split.
pub(crate) struct Work {
    pub(crate) tools: Tools,
    pub(crate) plan: Plan,
    pub(crate) recipe: Recipe,
    pub(crate) source: PathBuf,
    pub(crate) dir: tempfile::TempDir,
    /// The file of each chunk.
    pub(crate) chunks: Vec<PathBuf>,
    /// The file of each audio track.
    pub(crate) audio: Vec<PathBuf>,
    /// The results of the encoded chunks.
    pub(crate) encoded: RefCell<Vec<Vec<Encoded>>>,
    /// What the steps have checked.
    pub(crate) verdicts: RefCell<Verdicts>,
}

pub(crate) fn split_film(tools: &Tools, source: &Path) -> Result<Work, Failure> {
    split_with(tools, source, settings_with("--accept-damage"))
}

#[allow(clippy::needless_pass_by_value, reason = "shorter calls")]
pub(crate) fn split_with(
    tools: &Tools,
    source: &Path,
    settings: Settings,
) -> Result<Work, Failure> {
    // ffmpeg would read a part of this name as a pattern, a query or a quote.
    let dir = tempfile::Builder::new()
        .prefix("100%d ?#'\n")
        .tempdir()
        .unwrap();
    let mut plan = plan_film(tools, source, &settings)?;
    if plan.from_packets {
        let decoding = Settings {
            accept_damage: true,
            ..settings.clone()
        };
        let mut decoded = plan_film(tools, source, &decoding).unwrap();
        assert!(!decoded.from_packets);
        decoded.from_packets = true;
        assert_eq!(
            plan, decoded,
            "the packets and the frames give the same plan"
        );
    }
    let recipe = Recipe::new(&plan, &settings)?;
    let pieces = dir.path().join("pieces");
    std::fs::create_dir(&pieces).unwrap();
    let audio = split::audio(tools, source, &plan, &pieces)?;
    let chunks = split::pictures(tools, source, &mut plan, &pieces)?;
    let verdicts = Verdicts {
        chunks: vec![None; chunks.len()],
        source_sounds: plan.decoded_sounds.clone(),
        sounds: Vec::new(),
    };
    Ok(Work {
        verdicts: RefCell::new(verdicts),
        tools: tools.clone(),
        plan,
        recipe,
        source: source.to_owned(),
        dir,
        chunks,
        audio,
        encoded: RefCell::default(),
    })
}

impl Work {
    fn new_dir(&self, name: &str) -> PathBuf {
        let dir = self.dir.path().join(name);
        std::fs::create_dir_all(&dir).unwrap();
        dir
    }

    /// Encodes a chunk, and returns the directory of its renditions.
    pub(crate) fn encode(&self, index: usize) -> Result<PathBuf, Failure> {
        let dir = self.new_dir(&format!("chunk-{index}"));
        let (chunk, input) = (&self.plan.chunks[index], &self.chunks[index]);
        let (encoded, verdict) = encode::chunk(&self.tools, &self.recipe, chunk, input, &dir)?;
        self.verdicts.borrow_mut().chunks[index] = verdict;
        self.encoded.borrow_mut().push(encoded);
        Ok(dir)
    }

    /// Joins these chunks and compares the film with the source.
    pub(crate) fn join(
        &self,
        chunks: &[PathBuf],
        accept_damage: bool,
    ) -> Result<Vec<Check>, Failure> {
        self.package(chunks)?;
        self.verify(accept_damage)
    }

    /// Encodes the sound, and joins it with these chunks.
    pub(crate) fn package(&self, chunks: &[PathBuf]) -> Result<(), Failure> {
        let (tools, package) = (&self.tools, self.recipe.settings.package());
        let mut parts = join::Parts::default();
        for rendition in &self.recipe.renditions {
            let files = chunks.iter().map(|dir| encode::part(dir, rendition));
            parts.renditions.push(files.collect());
        }
        for input in &self.audio {
            parts.audio.push(input.with_extension("m4a"));
            encode::audio(tools, 160, input, &input.with_extension("m4a"))?;
        }
        let sounds = parts
            .audio
            .iter()
            .map(|file| probe::decode_sound(tools, file));
        self.verdicts.borrow_mut().sounds = sounds.collect::<Result<_, _>>()?;
        for file in extras::extract(tools, &self.source, &self.plan, package, self.dir.path())? {
            let name = file.file_name().unwrap().to_str().unwrap().to_owned();
            parts.extras.push((name, file));
        }
        let dir = self.new_dir("film");
        join::join(tools, &self.plan, &self.recipe, &parts, &dir)
    }

    /// Runs the full checks. If the verdicts accept the film, these must have the same outcomes.
    pub(crate) fn verify(&self, accept_damage: bool) -> Result<Vec<Check>, Failure> {
        let (film, tracks) = (self.film(), &self.recipe.settings.tracks);
        let checks =
            verify::verify(&self.tools, &self.source, &film, tracks, accept_damage)?.checks;
        if self.verdicts.borrow().chunks.iter().all(Option::is_some) {
            let (others, packets) = self.verify_with_verdicts();
            if packets.passed == Some(true) {
                assert_eq!(
                    outcomes(&others),
                    outcomes(&checks),
                    "{others:#?} {checks:#?}"
                );
            }
        }
        Ok(checks)
    }

    /// Runs the checks of `transcode run`. Returns those that the full checks have too, and the check `packets`.
    pub(crate) fn verify_with_verdicts(&self) -> (Vec<Check>, Check) {
        let (tools, source, settings) = (&self.tools, &self.source, &self.recipe.settings);
        let survey = || Survey::of_source(tools, source, &settings.tracks);
        let verdicts = self.verdicts.borrow();
        let verified =
            verify::verify_with_verdicts(tools, source, &self.film(), settings, &verdicts, survey);
        let mut checks = verified.unwrap().checks;
        let packets = checks.pop().unwrap();
        assert_eq!(packets.name, "packets");
        (checks, packets)
    }

    pub(crate) fn finish(&self, accept_damage: bool) -> Result<Vec<Check>, Failure> {
        let parts = (0..self.plan.chunks.len())
            .map(|index| self.encode(index))
            .collect::<Result<Vec<_>, _>>()?;
        self.join(&parts, accept_damage)
    }

    /// Returns the file or the directory of the result.
    pub(crate) fn film(&self) -> PathBuf {
        let (dir, settings) = (self.dir.path().join("film"), &self.recipe.settings);
        let file = dir.join(self.recipe.renditions[0].name());
        match settings.is_directory() {
            true => dir,
            false => file.with_extension(settings.package().extension()),
        }
    }
}

/// Transcodes the film that `args` create. All checks must pass.
pub(crate) fn transcode(args: &str, name: &str) -> Work {
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join(name);
    make(args, &source);
    transcode_with(&source, "")
}

/// Creates a film in a directory that has subtitles, a font and a cover. `DIR` in `args` is this directory.
pub(crate) fn source(args: &str, name: &str) -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let cue = "1\n00:00:01,200 --> 00:00:02,000\nGrüße\n";
    std::fs::write(dir.path().join("text.srt"), cue).unwrap();
    std::fs::write(dir.path().join("font.ttf"), "a font").unwrap();
    if args.contains("cover.png") {
        let cover = "-f lavfi -i color=red:s=32x32 -frames:v 1";
        make(cover, &dir.path().join("cover.png"));
    }
    let source = dir.path().join(name);
    let args = args.replace("DIR", dir.path().to_str().unwrap());
    make(&args, &source);
    (dir, source)
}

/// Creates a film with the metadata of HDR10.
pub(crate) fn hdr10_film() -> (tempfile::TempDir, PathBuf) {
    let colors = "colorprim=bt2020:transfer=smpte2084:colormatrix=bt2020nc";
    let display = "G(13250,34500)B(7500,3000)R(34000,16000)WP(15635,16450)L(10000000,50)";
    let args = format!(
        "{SHORT} -pix_fmt yuv420p10le -c:v libx265 -preset ultrafast -x265-params \
         log-level=none:keyint=25:{colors}:master-display={display}:max-cll=1000,400"
    );
    source(&args, "film.mkv")
}

/// Asserts that the first packet of a result has the metadata of [`hdr10_film`].
pub(crate) fn assert_hdr_metadata(film: &Path, codec: &str) {
    let headers = program("ffmpeg")
        .args(["-nostdin", "-v", "trace", "-i"])
        .arg(film)
        .args(["-c", "copy", "-bsf:v", "trace_headers", "-frames:v", "1"])
        .args(["-f", "null", "-"])
        .output()
        .unwrap();
    let headers = String::from_utf8_lossy(&headers.stderr).into_owned();
    let expected = match codec {
        "av1" => [
            ("primary_chromaticity_x[0]", "= 44564"),
            ("luminance_max", "= 256000"),
            ("max_cll", "= 1000"),
        ],
        _ => [
            ("display_primaries_x[2]", "= 34000"),
            ("max_display_mastering_luminance", "= 10000000"),
            ("max_content_light_level", "= 1000"),
        ],
    };
    for (name, value) in expected {
        let line = headers.lines().find(|line| line.contains(name));
        let is_kept = line.is_some_and(|line| line.ends_with(value));
        assert!(is_kept, "{codec} {name}: {line:?}");
    }
}

/// Transcodes a film with these options. All checks must pass.
pub(crate) fn transcode_with(source: &Path, options: &str) -> Work {
    let work = split_with(&tools(), source, settings_with(options)).unwrap();
    let checks = work.finish(false).unwrap();
    assert!(
        verify::all_passed(&checks),
        "{source:?} {options}: {checks:#?}"
    );
    work
}

/// Returns the reason for which a film is refused with these options.
pub(crate) fn refusal(source: &Path, options: &str) -> String {
    let result = split_with(&tools(), source, settings_with(options));
    result.err().expect(options).to_string()
}

/// Asserts that the film is converted by default and with `--drop NAME`, that `--drop none` refuses it, and that the checks name
/// the loss.
pub(crate) fn loses(film: &Path, name: &str, description: &str) {
    loses_with("", film, name, description);
}

/// Like [`loses`], with further options. Returns the result.
pub(crate) fn loses_with(options: &str, film: &Path, name: &str, description: &str) -> Work {
    let reason = refusal(film, &format!("{options} --drop none"));
    let advice = format!("add --drop {name} to");
    let is_clear = reason.contains(description) && reason.contains(&advice);
    assert!(is_clear, "{film:?}: {reason}");
    plan_and_check(film, &format!("{options} --drop {name}")).unwrap();
    let mut work = transcode_with(film, options);
    work.recipe.settings.tracks.drop = vec![Property::Nothing];
    let checks = work.verify(false).unwrap();
    assert_eq!(failed(&checks), ["properties"]);
    assert!(checks.iter().any(|check| check.seen.contains(description)));
    work
}

fn plan_and_check(film: &Path, options: &str) -> Result<Recipe, Failure> {
    let settings = settings_with(options);
    Recipe::new(&plan_film(&tools(), film, &settings)?, &settings)
}

/// Replaces the last code of four letters in an MP4 file.
pub(crate) fn rename_box(film: &Path, old: &[u8; 4], new: &[u8; 4]) {
    let mut bytes = std::fs::read(film).unwrap();
    let at = bytes.windows(4).rposition(|code| code == old).unwrap();
    bytes[at..][..4].copy_from_slice(new);
    std::fs::write(film, bytes).unwrap();
}

/// Inserts `data` into a file at each place where `is_place` accepts the rest of the file.
pub(crate) fn insert(file: &Path, data: &[u8], is_place: impl Fn(&[u8]) -> bool) {
    let (plain, mut bytes) = (std::fs::read(file).unwrap(), Vec::new());
    for (at, byte) in plain.iter().enumerate() {
        if is_place(&plain[at..]) {
            bytes.extend_from_slice(data);
        }
        bytes.push(*byte);
    }
    std::fs::write(file, bytes).unwrap();
}

/// Marks the last track of an MP4 file as rotated by a quarter turn. No option does so in all versions of ffmpeg.
pub(crate) fn rotate(film: &Path) {
    let mut bytes = std::fs::read(film).unwrap();
    let matrix = [0, -1 << 16, 0, 1 << 16, 0].map(i32::to_be_bytes).concat();
    let header = bytes.windows(4).rposition(|it| it == b"tkhd").unwrap();
    bytes[header + 44..][..matrix.len()].copy_from_slice(&matrix);
    std::fs::write(film, bytes).unwrap();
}

fn outcomes(checks: &[Check]) -> Vec<(&str, &str, Option<bool>)> {
    let outcomes = checks.iter();
    outcomes
        .map(|check| (&*check.rendition, check.name, check.passed))
        .collect()
}

pub(crate) fn failed(checks: &[Check]) -> Vec<&str> {
    let failed = checks.iter().filter(|check| check.passed == Some(false));
    failed.map(|check| check.name).collect()
}
