//! Compares the miniatures of a rendition with those of its source.

use super::{Check, MINIATURE_DIFFERENCE_MAX};
use crate::film::sync::{self, Miniature};

/// The least width and height of the area that a pixel of a miniature stands for, in pixels of the rendition. Encoders and scalers move colors by a few pixels,
/// which changes the mean of a smaller area even without any loss in the encoder.
const AREA_SIDE_MIN: usize = 16;
/// Largest mean difference, of 255, between all dark or all bright pixels and their source's. Wrong colors change the
/// mean, and noise does not. If limited and full range are confused, it is 16 or more.
const COLOR_DIFFERENCE_MAX: f64 = 6.0;
/// Values up to this one are dark, and those as far from white are bright.
const DARK_MAX: u8 = 48;

/// Compares each frame of a rendition with this width and height with the frame of the source at the same position.
pub(super) fn same_pictures(seen: &[Miniature], source: &[Miniature], size: (u32, u32)) -> Check {
    let difference = |at: usize| {
        let own = sync::difference(&seen[at], &source[at]);
        // Blurring would hide the small motion between two frames. Noise does not make a frame resemble its neighbor.
        let mut neighbors = source.iter().skip(at.saturating_sub(1)).take(3);
        let is_misplaced = neighbors.any(|it| sync::difference(&seen[at], it) < own / 2);
        match is_misplaced {
            true => own,
            false => sync::difference(&blur(&seen[at], size), &blur(&source[at], size)),
        }
    };
    let worst = (0..seen.len().min(source.len()))
        .map(|at| (at, difference(at)))
        .max_by_key(|(_, difference)| *difference);
    let (frame, difference) = worst.unwrap_or((0, u8::MAX));
    let is_similar = difference <= MINIATURE_DIFFERENCE_MAX;
    let mut text = format!("frame {frame} differs most, by {difference} of 255");
    if seen.len() != source.len() {
        text = format!("{} of {} are decoded", seen.len(), source.len());
    } else if !is_similar {
        text += &format!(
            ", and {MINIATURE_DIFFERENCE_MAX} are allowed; try more bits or a slower --preset"
        );
    }
    Check::new("pictures", seen.len() == source.len() && is_similar, text)
}

/// Replaces each pixel with the mean of as many pixels as cover [`AREA_SIDE_MIN`] in a picture with this size.
fn blur(miniature: &Miniature, (width, height): (u32, u32)) -> Miniature {
    let (columns, rows) = sync::MINIATURE;
    let window = |at: usize, cells: usize, pixels: u32| {
        let count = (AREA_SIDE_MIN * cells).div_ceil(pixels as usize).min(cells);
        let first = at.min(cells - count);
        first..first + count
    };
    if width as usize >= AREA_SIDE_MIN * columns && height as usize >= AREA_SIDE_MIN * rows {
        return *miniature;
    }
    std::array::from_fn(|at| {
        let plane = &miniature[at - at % (columns * rows)..];
        let xs = window(at % columns, columns, width);
        let ys = window(at / columns % rows, rows, height);
        let values = ys.clone().flat_map(|y| &plane[y * columns..][xs.clone()]);
        (values.map(|it| usize::from(*it)).sum::<usize>() / (xs.len() * ys.len())) as u8
    })
}

pub(super) fn same_colors(seen: &[Miniature], source: &[Miniature], size: (u32, u32)) -> Check {
    let pixels = || {
        let frames = seen.iter().zip(source);
        frames.flat_map(|(a, b)| blur(a, size).into_iter().zip(blur(b, size)))
    };
    let mean = |chosen: fn(u8) -> bool| {
        let (mut sum, mut count) = (0_i64, 0_i64);
        for (seen, source) in pixels().filter(|(_, source)| chosen(*source)) {
            sum += i64::from(seen) - i64::from(source);
            count += 1;
        }
        sum as f64 / count.max(1) as f64
    };
    let dark = mean(|value| value <= DARK_MAX);
    let bright = mean(|value| value >= u8::MAX - DARK_MAX);
    Check::new(
        "colors",
        dark.abs().max(bright.abs()) <= COLOR_DIFFERENCE_MAX,
        format!("dark ones differ by {dark:.1} of 255 on average, bright ones by {bright:.1}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_swapped_picture_fails() {
        let (a, b) = ([10; sync::MINIATURE_BYTES], [90; sync::MINIATURE_BYTES]);
        for size in [(1920, 1080), (28, 16)] {
            let passes =
                |seen: &[_], source: &[_]| same_pictures(seen, source, size).passed.unwrap();
            let (right, swapped, wrong) = ([a, b], [b, a], [a, [200; sync::MINIATURE_BYTES]]);
            assert!(passes(&right, &right));
            assert!(!passes(&swapped, &right) && !passes(&wrong, &right));
            assert!(!passes(&right[..1], &right) && !passes(&[], &[]));
        }
    }

    #[test]
    fn a_moved_detail_passes_only_in_a_tiny_picture_and_if_it_is_not_that_of_the_next_frame() {
        let dot = |place| std::array::from_fn(|at| if at == place { 80 } else { 0 });
        let passes =
            |seen: [usize; 2], size| same_pictures(&seen.map(dot), &[20, 22].map(dot), size).passed;
        assert_eq!(passes([21, 22], (128, 72)), Some(true));
        assert_eq!(passes([21, 22], (256, 144)), Some(false));
        assert_eq!(passes([22, 22], (128, 72)), Some(false));
    }

    #[test]
    fn a_wrong_range_fails_and_noise_does_not() {
        let black_and_white: Miniature =
            std::array::from_fn(|at| if at % 2 == 0 { 0 } else { 255 });
        let noisy = black_and_white.map(|value| value.abs_diff(5));
        let washed_out = black_and_white.map(|value| 16 + (u32::from(value) * 219 / 255) as u8);
        let passes = |seen| same_colors(&[seen], &[black_and_white], (640, 360)).passed;
        assert_eq!(passes(noisy), Some(true));
        assert_eq!(passes(washed_out), Some(false));
    }
}
