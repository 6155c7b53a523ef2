//! The command that a worker runs for each stage of `pipeline.toml`. It uses only the files and variables of the worker
//! agent, and not the queue.
//!
//! | Exit code | |
//! |---|---|
//! | 0 | done: the files are in `WORK_OUTPUT_DIR` |
//! | 65 | the input cannot be transcoded: the job becomes a dead letter |
//! | 75 | this host cannot run any item, for example without ffmpeg |
//! | 1 | another failure of this host: another attempt may succeed |

use crate::ffmpeg::tool::{self, cannot};
use crate::ffmpeg::{Failure, Tools};
use crate::film::encode::{self, Encoded};
use crate::film::join::{self, Parts};
use crate::film::plan::{Chunk, Plan};
use crate::film::recipe::Recipe;
use crate::film::settings::{Package, Settings};
use crate::film::summary::Summary;
use crate::film::tracks::Track;
use crate::film::{extras, plan_film, split};
pub use crate::json::read_json;
use crate::json::write_json;
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::{Path, PathBuf};

/// Exit code for input that no attempt can transcode (EX_DATAERR of sysexits.h).
pub const EXIT_UNREADABLE: u8 = 65;
/// Exit code for a later attempt, which does not count as a failure (EX_TEMPFAIL of sysexits.h).
pub const EXIT_TRY_LATER: u8 = 75;

/// The stage that cuts the film.
pub const SPLIT: &str = "split";
/// The stage that encodes its pieces.
pub const ENCODE: &str = "encode";
/// The stage that joins them.
pub const PACKAGE: &str = "package";
/// The file with the [`Summary`]. It is the only result of a run that is not a part of the film.
pub const SUMMARY_FILE: &str = "summary.json";
/// The file of an output directory that becomes the payload of the next job.
const PAYLOAD_FILE: &str = "result.json";

/// The payload of the first stage, whose input is the film.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Request {
    /// The settings.
    pub settings: Settings,
    /// The chunk that the demo replaces with invalid data.
    pub spoil: Option<usize>,
    /// The form that the name of the result demands. It is not among the settings, because they identify the run.
    pub package: Option<Package>,
}

impl Request {
    /// Returns the settings with the demanded form.
    pub(crate) fn final_settings(&self) -> Settings {
        Settings {
            package: self.settings.package.or(self.package),
            ..self.settings.clone()
        }
    }
}

/// The part of the plan from which an audio item was made. The item can come from an earlier attempt of the split than the
/// plan, and another version of ffmpeg can find other tracks or another first frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AudioSource {
    /// The number of the track among all streams of the source.
    pub index: usize,
    /// See [`Plan::origin_us`].
    pub origin_us: i64,
}

impl AudioSource {
    fn new(plan: &Plan, track: &Track) -> Self {
        Self {
            index: track.index,
            origin_us: plan.origin_us,
        }
    }
}

/// The payload of a job that encodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Piece {
    /// The summary and the files of [`extras`], which are passed on.
    Extras,
    /// An audio track.
    Audio {
        /// Its number, from 1.
        number: usize,
        /// Its bit rate.
        kbps: u32,
        /// Its stream and its start.
        source: AudioSource,
    },
    /// A chunk.
    Chunk {
        /// Its number, from 0.
        number: usize,
        /// Number of frames in the result. The worker agent uses it to show the progress.
        frames: u32,
        /// The frames to encode.
        chunk: Chunk,
        /// The renditions and settings.
        recipe: Box<Recipe>,
    },
}

/// The result of a job that encodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Made {
    /// See [`Piece::Extras`].
    Extras,
    /// An audio track.
    Audio {
        /// Its stream and its start.
        source: AudioSource,
    },
    /// A chunk.
    Chunk {
        /// Its number, from 0.
        number: usize,
        /// The number of frames.
        frames: u32,
        /// The result for each rendition.
        encoded: Vec<Encoded>,
    },
}

/// The files and variables from the worker agent.
#[derive(Clone, Debug)]
pub struct Contract {
    /// The ID of the job.
    pub job: String,
    /// The name of the stage.
    pub stage: String,
    /// The payload.
    pub item: PathBuf,
    /// The inputs.
    pub inputs: PathBuf,
    /// Directory for the results.
    pub outputs: PathBuf,
    /// File for the progress.
    pub progress: Option<PathBuf>,
    /// The items of the previous stage, for a join.
    pub manifest: Option<PathBuf>,
}

impl Contract {
    /// Reads them from the environment.
    pub fn from_env() -> Result<Self, Failure> {
        let optional = |name: &str| std::env::var_os(name).map(PathBuf::from);
        let required = |name: &str| {
            optional(name).ok_or_else(|| {
                Failure::machine(format!(
                    "{name} is not set: `transcode item` is run by a worker agent, \
                     as in `quorate work QUEUE -- transcode item`"
                ))
            })
        };
        Ok(Self {
            job: std::env::var("WORK_JOB_ID").unwrap_or_default(),
            stage: std::env::var("WORK_STAGE").unwrap_or_default(),
            item: required("WORK_ITEM_FILE")?,
            inputs: required("WORK_INPUT_DIR")?,
            outputs: required("WORK_OUTPUT_DIR")?,
            progress: optional("WORK_PROGRESS_FILE"),
            manifest: optional("WORK_MANIFEST_FILE"),
        })
    }

    fn input_files(&self) -> Result<Vec<PathBuf>, Failure> {
        let entries = self.inputs.read_dir();
        let files = entries.and_then(|it| it.map(|entry| Ok(entry?.path())).collect());
        files.map_err(cannot("read", &self.inputs))
    }

    fn input(&self) -> Result<PathBuf, Failure> {
        match &self.input_files()?[..] {
            [file] => tool::absolute(file),
            _ => Err(Failure::unreadable("the job needs exactly one input file")),
        }
    }

    /// Returns the directory of which each entry becomes an item. An entry that is renamed into it is emitted at once. The
    /// others follow in the order of their names when the command has succeeded.
    fn items(&self) -> Result<PathBuf, Failure> {
        let dir = self.outputs.join("items");
        fs::create_dir_all(&dir).map_err(cannot("create", &dir))?;
        Ok(dir)
    }
}

/// Runs the job.
pub fn run(tools: &Tools, contract: &Contract) -> Result<(), Failure> {
    let tools = &tools.clone().reporting_to(contract.progress.clone());
    match &*contract.stage {
        SPLIT => split_film(tools, contract),
        ENCODE => encode_piece(tools, contract),
        PACKAGE => package(tools, contract),
        _ => Err(Failure::unreadable(format!(
            "the job does not belong to the stage {SPLIT}, {ENCODE} or {PACKAGE} of a pipeline; \
             start a film with `transcode run`"
        ))),
    }
}

fn split_film(tools: &Tools, contract: &Contract) -> Result<(), Failure> {
    let request: Request = read_json(&contract.item)?;
    let settings = request.final_settings();
    let (source, items) = (contract.input()?, contract.items()?);
    let mut plan = plan_film(tools, &source, &settings)?;
    let recipe = Recipe::new(&plan, &settings)?;
    // It is on the same disk as the items, so that they are not copied.
    let scratch = tempfile::tempdir_in(&contract.outputs);
    let scratch = scratch.map_err(cannot("write to", &contract.outputs))?;
    let dir = &tool::absolute(scratch.path())?;
    let original = plan.clone();
    let (tracks, chunk_files) = tool::both(
        || emit_audio(tools, &source, &original, &settings, dir, &items),
        || split::pictures(tools, &source, &mut plan, dir),
    );
    let (tracks, chunk_files) = (tracks?, chunk_files?);
    if let Some(number) = request.spoil {
        let file = chunk_files.get(number);
        let file =
            file.ok_or_else(|| Failure::unreadable(format!("there is no chunk {number}")))?;
        fs::write(file, "this is no film").map_err(cannot("write", file))?;
    }
    let mut files = extras::extract(tools, &source, &plan, recipe.settings.package(), dir)?;
    let summary = Summary {
        plan,
        recipe,
        encoded: Vec::new(),
        join: None,
    };
    files.push(dir.join(SUMMARY_FILE));
    write_json(&dir.join(SUMMARY_FILE), &summary)?;

    // These items are written in place, because another attempt may choose another container for the chunks.
    write_item(&items.join(item_name(tracks)), &Piece::Extras, &files)?;
    let chunks = summary.plan.chunks.into_iter().zip(chunk_files);
    for (number, (chunk, file)) in chunks.enumerate() {
        let piece = Piece::Chunk {
            number,
            frames: chunk.frames,
            chunk,
            recipe: Box::new(summary.recipe.clone()),
        };
        write_item(&items.join(item_name(tracks + 1 + number)), &piece, &[file])?;
    }
    Ok(())
}

/// Prepares an item for each audio track in `dir`, renames it into `items`, and returns the number of tracks. Each track is
/// one long job, which can thus start while the pictures are still being split.
fn emit_audio(
    tools: &Tools,
    source: &Path,
    plan: &Plan,
    settings: &Settings,
    dir: &Path,
    items: &Path,
) -> Result<usize, Failure> {
    let files = split::audio(tools, source, plan, dir)?;
    for (at, (track, file)) in plan.streams.audio.iter().zip(files).enumerate() {
        let piece = Piece::Audio {
            number: at + 1,
            kbps: encode::audio_kbps(settings.audio_kbps, track.channels),
            source: AudioSource::new(plan, track),
        };
        let (draft, item) = (dir.join(item_name(at)), items.join(item_name(at)));
        write_item(&draft, &piece, &[file])?;
        fs::rename(draft, &item).map_err(cannot("write", &item))?;
    }
    Ok(plan.streams.audio.len())
}

fn item_name(at: usize) -> String {
    format!("{at:06}")
}

/// Creates the directory of an item, and moves its files into it.
fn write_item(item: &Path, piece: &Piece, files: &[PathBuf]) -> Result<(), Failure> {
    fs::create_dir(item).map_err(cannot("create", item))?;
    for file in files {
        let to = item.join(file.file_name().unwrap_or_default());
        fs::rename(file, &to).map_err(cannot("write", &to))?;
    }
    write_json(&item.join(PAYLOAD_FILE), piece)
}

fn encode_piece(tools: &Tools, contract: &Contract) -> Result<(), Failure> {
    let outputs = &contract.outputs;
    let made = match read_json(&contract.item)? {
        Piece::Extras => {
            for file in contract.input_files()? {
                let to = outputs.join(file.file_name().unwrap_or_default());
                fs::copy(file, &to).map_err(cannot("write", &to))?;
            }
            Made::Extras
        }
        Piece::Audio { kbps, source, .. } => {
            encode::audio(tools, kbps, &contract.input()?, &outputs.join("audio.m4a"))?;
            Made::Audio { source }
        }
        Piece::Chunk {
            number,
            frames,
            chunk,
            recipe,
        } => Made::Chunk {
            number,
            frames,
            encoded: encode::chunk(tools, &recipe, &chunk, &contract.input()?, outputs)?,
        },
    };
    write_json(&outputs.join(PAYLOAD_FILE), &made)
}

fn package(tools: &Tools, contract: &Contract) -> Result<(), Failure> {
    let manifest = contract.manifest.as_deref().ok_or_else(|| {
        Failure::unreadable("WORK_MANIFEST_FILE is missing: the last stage must be a join")
    })?;
    let text = fs::read_to_string(manifest).map_err(cannot("read", manifest))?;
    let (mut summary, parts) = read_manifest(&text)?;
    let items = contract.items()?;
    join::join(tools, &summary.plan, &summary.recipe, &parts, &items)?;
    summary.join = Some(contract.job.clone());
    write_json(&items.join(SUMMARY_FILE), &summary)
}

/// One line of the manifest: the outputs of one job that encoded.
#[derive(Debug, Deserialize)]
struct ManifestLine {
    payload: Made,
    inputs: Vec<ManifestFile>,
}

#[derive(Debug, Deserialize)]
struct ManifestFile {
    uri: String,
    path: PathBuf,
}

impl ManifestFile {
    fn name(&self) -> &str {
        self.uri.rsplit('/').next().unwrap_or_default()
    }
}

impl ManifestLine {
    fn file(&self, name: &Path) -> Result<PathBuf, Failure> {
        let file = self.inputs.iter().find(|it| Path::new(it.name()) == name);
        let missing = || Failure::unreadable(format!("a job left no {}", name.display()));
        Ok(file.ok_or_else(missing)?.path.clone())
    }
}

/// Returns the summary with the results of the chunks, and the files. The lines are in the order of the split.
fn read_manifest(text: &str) -> Result<(Summary, Parts), Failure> {
    let invalid = |error| Failure::unreadable(format!("the manifest is invalid: {error}"));
    let lines = text
        .lines()
        .map(|line| serde_json::from_str(line).map_err(invalid));
    let mut lines: Vec<ManifestLine> = lines.collect::<Result<_, _>>()?;
    let at = lines.iter().position(|line| line.payload == Made::Extras);
    let at = at.ok_or_else(|| Failure::unreadable("the manifest does not contain the plan"))?;
    let extras = lines.remove(at);
    if lines.iter().any(|line| line.payload == Made::Extras) {
        return Err(Failure::unreadable(
            "the join has received several films; add by = \"input\" to the stage package, or use `transcode run`",
        ));
    }
    let mut summary: Summary = read_json(&extras.file(Path::new(SUMMARY_FILE))?)?;
    let renditions = &summary.recipe.renditions;
    let mut parts = Parts::default();
    let named = |file: &ManifestFile| (file.name().to_owned(), file.path.clone());
    parts.extras = extras.inputs.iter().map(named).collect();
    parts.renditions = vec![Vec::new(); renditions.len()];
    summary.encoded = vec![Vec::new(); renditions.len()];
    let mut expected = 0;
    for line in &lines {
        match &line.payload {
            Made::Audio { source } => {
                let track = summary.plan.streams.audio.get(parts.audio.len());
                if track.map(|track| AudioSource::new(&summary.plan, track)) != Some(*source) {
                    return Err(Failure::unreadable(
                        "an audio track does not match the plan, because two attempts of the split read the film \
                         differently; give all workers the same ffmpeg, and add --again",
                    ));
                }
                parts.audio.push(line.file(Path::new("audio.m4a"))?);
            }
            Made::Chunk {
                number, encoded, ..
            } if *number == expected => {
                for (at, (rendition, encoded)) in renditions.iter().zip(encoded).enumerate() {
                    parts.renditions[at].push(line.file(&encode::part(Path::new(""), rendition))?);
                    summary.encoded[at].push(*encoded);
                }
                expected += 1;
            }
            _ => {
                return Err(Failure::unreadable(format!(
                    "the manifest does not continue with chunk {expected}; a film cannot be joined without a job"
                )));
            }
        }
    }
    Ok((summary, parts))
}
