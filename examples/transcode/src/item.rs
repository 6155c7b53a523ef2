//! The command that a worker runs for each stage of `pipeline.toml`. It uses only the files and variables of the worker
//! agent, and not the queue.
//!
//! | Exit code | |
//! |---|---|
//! | 0 | done: the files are in `WORK_OUTPUT_DIR` |
//! | 65 | the input cannot be transcoded: the job becomes a dead letter |
//! | 75 | this host cannot run the item, for example without ffmpeg or the encoder |
//! | 1 | another failure of this host: another attempt may succeed |

pub mod ability;
mod package;
pub(crate) mod payload;
mod split;

use crate::ffmpeg::probe::{self, DecodedSound};
use crate::ffmpeg::tool::{self, cannot};
use crate::ffmpeg::{Failure, Tools};
use crate::film::encode::{self, Encoded};
use crate::film::plan::{Chunk, Plan};
use crate::film::recipe::Recipe;
use crate::film::settings::{Package, Settings};
use crate::film::tracks::Track;
use crate::film::verdict::ChunkVerdict;
pub use crate::json::read_json;
use crate::json::write_json;
use payload::Payload;
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::PathBuf;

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
/// The file with the [`Summary`](crate::film::summary::Summary). It is the only result of a run that is not a part of the film.
pub const SUMMARY_FILE: &str = "summary.json";
/// The file of an output directory that becomes the payload of the next job.
const PAYLOAD_FILE: &str = "result.json";
/// The output of the job of an audio track.
const AUDIO_FILE: &str = "audio.m4a";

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
    /// The summary and the files of [`extras`](crate::film::extras), which are passed on.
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
    /// An audio track that is passed on as it is.
    CopiedAudio {
        /// Its number, from 1.
        number: usize,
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
        /// Set if the result was decoded without an error.
        verdict: Option<DecodedSound>,
    },
    /// A chunk.
    Chunk {
        /// Its number, from 0.
        number: usize,
        /// The number of frames.
        frames: u32,
        /// The result for each rendition.
        encoded: Vec<Encoded>,
        /// Set if they were compared with the source.
        verdict: Option<Box<ChunkVerdict>>,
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
    /// The name of the film without its extension, in a run that `quorate pipeline run` has started.
    pub origin_stem: Option<PathBuf>,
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
            origin_stem: optional("WORK_ORIGIN_STEM"),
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

    /// Returns the directory for the files of the finished film. In the directory of `--to`, each film needs its own.
    fn results(&self) -> Result<PathBuf, Failure> {
        let Some(stem) = &self.origin_stem else {
            return self.items();
        };
        // The extension keeps the name apart from `items`.
        let dir = self.outputs.join(format!("{}.film", stem.display()));
        fs::create_dir_all(&dir).map_err(cannot("create", &dir))?;
        Ok(dir)
    }
}

/// Runs the job.
pub fn run(tools: &Tools, contract: &Contract) -> Result<(), Failure> {
    let tools = &tools.clone().reporting_to(contract.progress.clone());
    match &*contract.stage {
        SPLIT => split::run(tools, contract),
        ENCODE => encode_piece(tools, contract),
        PACKAGE => package::run(tools, contract),
        _ => Err(Failure::unreadable(format!(
            "the job does not belong to the stage {SPLIT}, {ENCODE} or {PACKAGE} of a pipeline; \
             start a film with `transcode run`"
        ))),
    }
}

fn encode_piece(tools: &Tools, contract: &Contract) -> Result<(), Failure> {
    let outputs = &contract.outputs;
    let made = match read_json::<Payload<Piece>>(&contract.item)?.content {
        Piece::Extras => {
            for file in contract.input_files()? {
                let to = outputs.join(file.file_name().unwrap_or_default());
                fs::copy(file, &to).map_err(cannot("write", &to))?;
            }
            Made::Extras
        }
        Piece::Audio { kbps, source, .. } => {
            let file = tool::absolute(&outputs.join(AUDIO_FILE))?;
            encode::audio(tools, kbps, &contract.input()?, &file)?;
            let verdict = probe::decode_sound(tools, &file)?;
            Made::Audio { source, verdict }
        }
        Piece::CopiedAudio { source, .. } => {
            // The join recognizes Matroska by its content.
            let file = outputs.join(AUDIO_FILE);
            fs::copy(contract.input()?, &file).map_err(cannot("write", &file))?;
            Made::Audio {
                source,
                verdict: None,
            }
        }
        Piece::Chunk {
            number,
            frames,
            chunk,
            recipe,
        } => {
            let input = contract.input()?;
            let (encoded, verdict) = encode::chunk(tools, &recipe, &chunk, &input, outputs)?;
            Made::Chunk {
                number,
                frames,
                encoded,
                verdict: verdict.map(Box::new),
            }
        }
    };
    write_json(&outputs.join(PAYLOAD_FILE), &made)
}
