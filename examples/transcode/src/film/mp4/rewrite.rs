//! Replaces the movie box of a file with one of another size.

use super::{Kind, at, boxed, children, movie, unexpected_header};
use crate::ffmpeg::{Failure, tool};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// The boxes on the way from the movie to the offsets of its data.
const PARENTS_OF_OFFSETS: [&Kind; 4] = [b"trak", b"mdia", b"minf", b"stbl"];
/// The bytes that are moved at a time.
const BLOCK_BYTES: u64 = 1 << 20;

/// Gives `change` the content of the movie box, stores its result, and appends `trailer` to the file.
///
/// The file changes in place, so it must be a draft. A copy would need twice the space, and a worker would emit it as soon as
/// it is renamed.
pub(super) fn replace_movie(
    path: &Path,
    change: impl FnOnce(&[u8]) -> Option<Vec<u8>>,
    trailer: &[u8],
) -> Result<(), Failure> {
    let (content_start, old) = movie(path)?;
    let old_end = content_start + old.len() as u64;
    let new = change(&old).and_then(|new| fit(&new, old.len(), old_end));
    let new = new.ok_or_else(unexpected_header)?;
    let write = || {
        let file = File::options().read(true).write(true).open(path)?;
        let end = move_rest(&file, old_end, (new.len() - old.len()) as u64)?;
        file.write_all_at(&boxed(b"moov", &[&new]), content_start - 8)?;
        file.write_all_at(trailer, end)
    };
    write().map_err(tool::cannot("write", path))
}

/// Returns the content of a movie that replaces one of `old_bytes`. It is not shorter, and its offsets account for its growth.
fn fit(movie: &[u8], old_bytes: usize, old_end: u64) -> Option<Vec<u8>> {
    let mut movie = movie.to_vec();
    if movie.len() < old_bytes {
        movie.extend(boxed(b"free", &[&vec![0; old_bytes - movie.len()]]));
    }
    // The growth can push an offset beyond 32 bits, and wider offsets cause further growth.
    [false, true].into_iter().find_map(|is_wide| {
        let growth = with_offsets(&movie, is_wide, &|offset| offset)?.len() - old_bytes;
        let moved = |offset: u64| {
            if offset < old_end {
                offset
            } else {
                offset + growth as u64
            }
        };
        with_offsets(&movie, is_wide, &moved)
    })
}

/// Returns the boxes with each offset of the data `moved`, and with 64 bits for all of them if `is_wide`. Returns `None` if one
/// does not fit.
fn with_offsets(boxes: &[u8], is_wide: bool, moved: &dyn Fn(u64) -> u64) -> Option<Vec<u8>> {
    let mut changed = Vec::with_capacity(boxes.len());
    for (kind, content) in children(boxes) {
        changed.extend(match &kind {
            b"stco" | b"co64" => offset_table(kind, content, is_wide, moved)?,
            _ if PARENTS_OF_OFFSETS.contains(&&kind) => {
                boxed(&kind, &[&with_offsets(content, is_wide, moved)?])
            }
            _ => boxed(&kind, &[content]),
        });
    }
    Some(changed)
}

fn offset_table(
    kind: Kind,
    content: &[u8],
    is_wide: bool,
    moved: &dyn Fn(u64) -> u64,
) -> Option<Vec<u8>> {
    let was_wide = &kind == b"co64";
    let is_wide = is_wide || was_wide;
    // A version and the number of the offsets precede them.
    let mut table = at::<8>(content, 0)?.to_vec();
    for bytes in content[8..].chunks_exact(if was_wide { 8 } else { 4 }) {
        let offset = moved(
            bytes
                .iter()
                .fold(0, |sum, byte| sum << 8 | u64::from(*byte)),
        );
        if is_wide {
            table.extend(offset.to_be_bytes());
        } else {
            table.extend(u32::try_from(offset).ok()?.to_be_bytes());
        }
    }
    Some(boxed(if is_wide { b"co64" } else { b"stco" }, &[&table]))
}

/// Moves the bytes from `start` on by `distance` toward the end, and returns the new length of the file.
fn move_rest(file: &File, start: u64, distance: u64) -> io::Result<u64> {
    let length = file.metadata()?.len();
    let mut block = vec![0; BLOCK_BYTES as usize];
    let mut end = length;
    while end > start && distance > 0 {
        let from = end.saturating_sub(BLOCK_BYTES).max(start);
        let part = &mut block[..(end - from) as usize];
        file.read_exact_at(part, from)?;
        file.write_all_at(part, from + distance)?;
        end = from;
    }
    Ok(length + distance)
}

#[cfg(test)]
mod tests {
    use super::super::find;
    use super::*;

    fn movie_with(offset: u32) -> Vec<u8> {
        let table = boxed(b"stco", &[&[0, 0, 0, 0, 0, 0, 0, 1], &offset.to_be_bytes()]);
        let parents = PARENTS_OF_OFFSETS.iter().rev();
        parents.fold(table, |child, kind| boxed(kind, &[&child]))
    }

    fn first_offset(movie: &[u8]) -> u64 {
        let table = PARENTS_OF_OFFSETS
            .into_iter()
            .try_fold(movie, find)
            .unwrap();
        let (_, content) = children(table).next().unwrap();
        content[8..]
            .iter()
            .fold(0, |sum, byte| sum << 8 | u64::from(*byte))
    }

    #[test]
    fn an_offset_still_finds_its_data_after_the_movie_has_grown_or_shrunk() {
        let data: Vec<u8> = (0..3 * BLOCK_BYTES).map(|at| (at % 251) as u8).collect();
        let tag = boxed(b"udta", &[&[0; 40]]);
        let start = 8 + movie_with(0).len() + tag.len() + 8;
        let track = movie_with(start as u32);
        for tag_bytes in [0, 39, 40, 5000] {
            let file = tempfile::NamedTempFile::new().unwrap();
            let boxes = [boxed(b"moov", &[&track, &tag]), boxed(b"mdat", &[&data])];
            std::fs::write(&file, boxes.concat()).unwrap();
            let changed = [track.clone(), boxed(b"udta", &[&vec![1; tag_bytes]])].concat();
            replace_movie(file.path(), |_| Some(changed), b"end").unwrap();
            let offset = first_offset(&movie(file.path()).unwrap().1) as usize;
            let bytes = std::fs::read(&file).unwrap();
            assert!(
                bytes[offset..] == [&data[..], b"end"].concat(),
                "{tag_bytes}"
            );
        }
    }

    #[test]
    fn an_offset_that_passes_4_gib_gets_64_bits() {
        let old = movie_with(u32::MAX - 10);
        let grown = [old.clone(), boxed(b"udta", &[&[0; 92]])].concat();
        let new = fit(&grown, old.len(), 100).unwrap();
        assert_eq!(first_offset(&new), u64::from(u32::MAX) - 10 + 100 + 4);
    }
}
