//! Hides the margins of a copied picture, as in the video of a Live Photo. ffmpeg copies them only from version 7.1 on.

use super::rewrite::replace_movie;
use super::{Kind, boxed, children, clean_aperture, find, movie};
use crate::ffmpeg::Failure;
use crate::film::appearance::Crop;
use std::path::Path;

/// The boxes on the way from the movie to the descriptions of its samples.
const PATH_TO_DESCRIPTIONS: [&Kind; 5] = [b"trak", b"mdia", b"minf", b"stbl", b"stsd"];
/// The version and the number of the descriptions precede them.
const DESCRIPTIONS_START: usize = 8;

/// States the visible part of the first track of a file from ffmpeg, unless the file has such a statement.
pub(crate) fn set_crop(path: &Path, crop: Crop) -> Result<(), Failure> {
    let (_, boxes) = movie(path)?;
    if find(&boxes, b"trak").and_then(clean_aperture).is_some() {
        return Ok(());
    }
    let [left, top, right, bottom] = crop.margins;
    // The visible size and the offsets of its center, as fractions. An offset has a sign.
    let fractions = [
        [crop.width, 1],
        [crop.height, 1],
        [left.wrapping_sub(right), 2],
        [top.wrapping_sub(bottom), 2],
    ];
    let numbers = fractions.as_flattened().iter();
    let content: Vec<u8> = numbers.flat_map(|number| number.to_be_bytes()).collect();
    let aperture = boxed(b"clap", &[&content]);
    let add = |movie: &[u8]| add_to_description(movie, &PATH_TO_DESCRIPTIONS, &aperture);
    replace_movie(path, add, &[])
}

/// Returns the content of a box with `added` at the end of the only description below it. `path` follows the first box of each type.
fn add_to_description(content: &[u8], path: &[&Kind], added: &[u8]) -> Option<Vec<u8>> {
    let Some((next, rest)) = path.split_first() else {
        let (start, descriptions) = content.split_at_checked(DESCRIPTIONS_START)?;
        let (codec, description) = children(descriptions).next()?;
        return Some([start, &boxed(&codec, &[description, added])].concat());
    };
    let position = children(content).position(|(kind, _)| kind == **next)?;
    let mut changed = Vec::new();
    for (at, (kind, child)) in children(content).enumerate() {
        if at == position {
            changed.extend(boxed(&kind, &[&add_to_description(child, rest, added)?]));
        } else {
            changed.extend(boxed(&kind, &[child]));
        }
    }
    Some(changed)
}
