//! Cuts the source into one file for each chunk and one for each audio track.
//!
//! The packets of the pictures are copied. Each chunk is passed on when it and the next one have passed a test of their first
//! pictures, so that encoders can start while the rest is cut. From a chunk that fails, the split continues with the next
//! container, and finally with a lossless conversion. The earlier chunks stay, because each file is decoded on its own.

mod first_picture;
mod lossless;
mod segments;
mod sound;

pub use sound::audio;

use super::plan::{Chunk, Plan};
use crate::ffmpeg::tool::cannot;
use crate::ffmpeg::{Failure, Tools};
use first_picture::{SourcePictures, read_starts};
use segments::{Container, MATROSKA, NUT, Segments};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The number of chunks that the first ffmpeg examines. No encoder starts before it has ended.
const FIRST_GROUP_CHUNKS: usize = 4;
/// The most chunks that one ffmpeg examines. It takes long to start, and keeps a decoder for each.
const GROUP_CHUNKS_MAX: usize = 16;

/// A chunk that is cut.
pub(crate) struct ChunkFile {
    /// Its number, from 0.
    pub(crate) number: usize,
    /// Its part of the plan, with the time in its file. If the pictures were converted, it has the packet numbers of the copy.
    pub(crate) chunk: Chunk,
    pub(crate) file: PathBuf,
}

/// Writes one file for each chunk to `dir`, in the first container that works, and returns the files in order. Both paths
/// must be absolute. The plan receives the times in the files. The packet numbers change for chunks whose pictures have to be
/// converted.
pub fn pictures(
    tools: &Tools,
    source: &Path,
    plan: &mut Plan,
    dir: &Path,
) -> Result<Vec<PathBuf>, Failure> {
    let mut chunks = Vec::new();
    let mut files = Vec::new();
    let collect = |cut: ChunkFile| {
        chunks.push(cut.chunk);
        files.push(cut.file);
        Ok(())
    };
    each_chunk(tools, source, plan, dir, || Ok(()), collect)?;
    plan.chunks = chunks;
    Ok(files)
}

/// Cuts like [`pictures`], and passes each chunk to `accept` as soon as possible, once and in order. While the first packets
/// are copied, `wait_for_turn` can hold back the tests, so that they do not slow down more urgent work.
pub(crate) fn each_chunk(
    tools: &Tools,
    source: &Path,
    plan: &Plan,
    dir: &Path,
    wait_for_turn: impl Fn() -> Result<(), Failure>,
    mut accept: impl FnMut(ChunkFile) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut split = Split {
        tools,
        dir,
        wait_for_turn: &wait_for_turn,
        accept: &mut accept,
        accepted: 0,
    };
    let is_complete = std::thread::scope(|scope| {
        let mut pictures = SourcePictures::new(scope, tools, source);
        for container in containers(plan) {
            match split.cut(source, plan, *container, Some(&mut pictures)) {
                Ok(()) => return Ok(true),
                Err(Stop::Unsupported(_)) => {}
                Err(Stop::Fatal(failure)) => return Err(failure),
            }
        }
        Ok(false)
    })?;
    if is_complete {
        return Ok(());
    }
    split.cut_lossless_copy(source, plan)
}

/// Returns the containers into which the packets may be copied, in order of preference.
fn containers(plan: &Plan) -> &'static [Container] {
    if plan.untimed {
        &[]
    } else if plan.has_equal_times {
        // Matroska would round the separated times together again.
        &[NUT]
    } else {
        &[NUT, MATROSKA]
    }
}

/// The reason why a container has not provided all chunks.
enum Stop {
    /// Another container may work.
    Unsupported(Failure),
    Fatal(Failure),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Unreadable(_) => Self::Unsupported(failure),
            Failure::Machine(_) => Self::Fatal(failure),
        }
    }
}

/// The state that lasts from one container to the next.
struct Split<'a> {
    tools: &'a Tools,
    dir: &'a Path,
    wait_for_turn: &'a dyn Fn() -> Result<(), Failure>,
    accept: &'a mut dyn FnMut(ChunkFile) -> Result<(), Failure>,
    /// The number of chunks that were passed on.
    accepted: usize,
}

impl Split<'_> {
    fn cut_lossless_copy(&mut self, source: &Path, plan: &Plan) -> Result<(), Failure> {
        let copy = self.dir.join("lossless.nut");
        lossless::convert(self.tools, source, plan, &copy)?;
        let mut plan = plan.clone();
        plan.use_intra_copy();
        let result = self.cut(&copy, &plan, NUT, None);
        result.map_err(|(Stop::Unsupported(failure) | Stop::Fatal(failure))| failure)?;
        fs::remove_file(&copy).map_err(cannot("remove", &copy))
    }

    /// Cuts the remaining chunks, and passes them on until one does not start with one of the `pictures`.
    fn cut(
        &mut self,
        source: &Path,
        plan: &Plan,
        container: Container,
        pictures: Option<&mut SourcePictures<'_, '_>>,
    ) -> Result<(), Stop> {
        segments::cut(
            self.tools,
            source,
            plan,
            self.accepted,
            container,
            self.dir,
            |mut segments| {
                (self.wait_for_turn)().map_err(Stop::Fatal)?;
                self.test_groups(plan, container, &mut segments, pictures)
            },
        )
    }

    fn test_groups(
        &mut self,
        plan: &Plan,
        container: Container,
        segments: &mut Segments<'_>,
        mut pictures: Option<&mut SourcePictures<'_, '_>>,
    ) -> Result<(), Stop> {
        let mut passed: Vec<ChunkFile> = Vec::new();
        let mut film_offset_us = None;
        for group in groups(self.accepted..plan.chunks.len()) {
            let files = group.clone().map(|number| segments.file(number));
            let files: Vec<PathBuf> = files.collect::<Result<_, _>>()?;
            let starts = read_starts(self.tools, &files, pictures.is_some())?;
            let mut chunks = Vec::new();
            for ((number, file), start) in group.zip(files).zip(&starts) {
                let chunk = Chunk {
                    file_us: start.time_us,
                    ..plan.chunks[number].clone()
                };
                if number == 0 {
                    film_offset_us = Some(offset_us(&chunk));
                }
                // ffmpeg cuts late if it misses a key frame. Unless the time rules that out, the number of segments must.
                if !film_offset_us.is_some_and(|film_us| {
                    (offset_us(&chunk) - film_us).abs() <= i128::from(chunk.guard_us)
                }) {
                    segments.finish()?;
                }
                chunks.push(ChunkFile {
                    number,
                    chunk,
                    file,
                });
            }
            let count = match &mut pictures {
                Some(pictures) => pictures.count_passed(&chunks, &starts)?,
                None => chunks.len(),
            };
            passed.extend(chunks.drain(..count));
            // The start of a chunk can be right although the decoder needs a new header within it. The next chunk shows that,
            // unless the old header returns, so a film with several headers must pass as a whole.
            if !plan.streams.changes_header {
                let confirmed = passed.len().saturating_sub(1);
                self.pass_on(passed.drain(..confirmed), container)?;
            }
            if !chunks.is_empty() {
                return Err(Failure::unreadable(
                    "a chunk does not start with a picture of the source",
                )
                .into());
            }
        }
        segments.finish()?;
        self.pass_on(passed.into_iter(), container)
    }

    fn pass_on(
        &mut self,
        chunks: impl Iterator<Item = ChunkFile>,
        container: Container,
    ) -> Result<(), Stop> {
        for chunk in chunks {
            let file = self
                .dir
                .join(format!("chunk-{:05}.{}", chunk.number, container.extension));
            fs::rename(&chunk.file, &file).map_err(cannot("rename", &chunk.file))?;
            (self.accept)(ChunkFile { file, ..chunk }).map_err(Stop::Fatal)?;
            self.accepted += 1;
        }
        Ok(())
    }
}

/// Returns the time of the first frame of a chunk in its file, minus its time in the film. Correct cuts have the same offset.
fn offset_us(chunk: &Chunk) -> i128 {
    i128::from(chunk.file_us) + i128::from(chunk.lead_us) - i128::from(chunk.start_us)
}

/// Divides the numbers of chunks into groups, each twice as large as the one before it up to the limit.
fn groups(numbers: Range<usize>) -> impl Iterator<Item = Range<usize>> {
    let group = move |start: usize, size: usize| {
        (start < numbers.end).then(|| start..numbers.end.min(start + size))
    };
    let first = group(numbers.start, FIRST_GROUP_CHUNKS);
    std::iter::successors(first, move |last| {
        group(last.end, GROUP_CHUNKS_MAX.min(2 * last.len()))
    })
}
