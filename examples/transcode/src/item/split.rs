//! The job that splits a film, and emits its pieces while it runs.
//!
//! A later attempt must begin with the items that were emitted before, and a worker of any version can run it. The order is therefore
//! fixed: the audio tracks, the extras, and the chunks by their numbers.

use super::payload::Payload;
use super::{AudioSource, Contract, PAYLOAD_FILE, Piece, Request, SUMMARY_FILE, read_json};
use crate::ffmpeg::tool::{self, cannot};
use crate::ffmpeg::{Failure, Tools};
use crate::film::copy::sound;
use crate::film::recipe::Recipe;
use crate::film::split::{self, ChunkFile};
use crate::film::summary::Summary;
use crate::film::{encode, extras, plan_film};
use crate::json::write_json;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

pub(super) fn run(tools: &Tools, contract: &Contract) -> Result<(), Failure> {
    let request = read_json::<Payload<Request>>(&contract.item)?.content;
    let settings = request.final_settings();
    let source = contract.input()?;
    let plan = plan_film(tools, &source, &settings)?;
    let recipe = Recipe::new(&plan, &settings)?;
    if let Some(number) = request.spoil.filter(|number| *number >= plan.chunks.len()) {
        return Err(Failure::unreadable(format!("there is no chunk {number}")));
    }
    // It is on the same disk as the items, so that they are not copied.
    let scratch = tempfile::tempdir_in(&contract.outputs);
    let scratch = scratch.map_err(cannot("write to", &contract.outputs))?;
    let job = Job {
        tools,
        source,
        summary: Summary::new(plan, recipe),
        spoil: request.spoil,
        dir: tool::absolute(scratch.path())?,
        items: contract.items()?,
    };
    job.emit_all()
}

/// The split of a planned film.
struct Job<'a> {
    tools: &'a Tools,
    source: PathBuf,
    /// It is emitted before the chunks, so its plan has the times and packets of the source, and not those of their files.
    summary: Summary,
    spoil: Option<usize>,
    /// The directory in which the items are prepared.
    dir: PathBuf,
    items: PathBuf,
}

impl Job<'_> {
    fn emit_all(&self) -> Result<(), Failure> {
        // One thread emits these items. The other one cuts the pictures meanwhile, and then waits for the same result.
        let first_items = LazyLock::new(|| self.emit_audio_and_extras());
        let wait_for_first_items = || LazyLock::force(&first_items).clone();
        let emit_chunks = || {
            let plan = &self.summary.plan;
            let emit = |chunk| self.emit_chunk(chunk);
            split::each_chunk(
                self.tools,
                &self.source,
                plan,
                &self.dir,
                wait_for_first_items,
                emit,
            )
        };
        let (first_items, chunks) = tool::both(wait_for_first_items, emit_chunks);
        first_items.and(chunks)
    }

    fn emit_audio_and_extras(&self) -> Result<(), Failure> {
        let Summary { plan, recipe, .. } = &self.summary;
        let package = recipe.settings.package();
        let (copied_audio, files) = tool::both(
            || self.emit_audio(),
            || extras::extract(self.tools, &self.source, plan, package, &self.dir),
        );
        let summary = Summary {
            copied_audio: copied_audio?,
            ..self.summary.clone()
        };
        let mut files = files?;
        let summary_file = self.dir.join(SUMMARY_FILE);
        write_json(&summary_file, &summary)?;
        files.push(summary_file);
        self.emit(plan.streams.audio.len(), &Piece::Extras, &files)
    }

    /// Returns the positions of the tracks that are copies.
    fn emit_audio(&self) -> Result<Vec<usize>, Failure> {
        let Summary { plan, recipe, .. } = &self.summary;
        let files = sound::extract(self.tools, &self.source, plan, recipe, &self.dir)?;
        for (at, (track, file)) in plan.streams.audio.iter().zip(&files).enumerate() {
            let number = at + 1;
            let source = AudioSource::new(plan, track);
            let piece = if file.is_copy {
                Piece::CopiedAudio { number, source }
            } else {
                let kbps = encode::audio_kbps(recipe.settings.audio_kbps, track.channels);
                Piece::Audio {
                    number,
                    kbps,
                    source,
                }
            };
            self.emit(at, &piece, std::slice::from_ref(&file.path))?;
        }
        Ok(sound::copied_positions(&files))
    }

    fn emit_chunk(
        &self,
        ChunkFile {
            number,
            chunk,
            file,
        }: ChunkFile,
    ) -> Result<(), Failure> {
        if self.spoil == Some(number) {
            fs::write(&file, "this is no film").map_err(cannot("write", &file))?;
        }
        let piece = Piece::Chunk {
            number,
            frames: chunk.frames,
            chunk,
            recipe: Box::new(self.summary.recipe.clone()),
        };
        let tracks = self.summary.plan.streams.audio.len();
        self.emit(tracks + 1 + number, &piece, &[file])
    }

    /// Emits the item at this position by a rename, which passes it to the next stage at once.
    fn emit(&self, position: usize, piece: &Piece, files: &[PathBuf]) -> Result<(), Failure> {
        let name = format!("{position:06}");
        let draft = self.dir.join(&name);
        write_item(&draft, piece, files)?;
        let item = self.items.join(name);
        fs::rename(draft, &item).map_err(cannot("write", &item))
    }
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
