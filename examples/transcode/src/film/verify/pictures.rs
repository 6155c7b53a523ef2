//! Compares the miniatures of a rendition with those of its source.

use super::{Check, MINIATURE_DIFFERENCE_MAX};
use crate::film::sync::{self, Miniature};
use serde::{Deserialize, Serialize};

/// The least width and height of the area that a pixel of a miniature stands for, in pixels of the rendition. Encoders and scalers move colors by a few pixels,
/// which changes the mean of a smaller area even without any loss in the encoder.
const AREA_SIDE_MIN: usize = 16;
/// Largest mean difference, of 255, between all dark or all bright pixels and their source's. Wrong colors change the
/// mean, and noise does not. If limited and full range are confused, it is 16 or more.
const COLOR_DIFFERENCE_MAX: f64 = 6.0;
/// Values up to this one are dark, and those as far from white are bright.
const DARK_MAX: u8 = 48;

/// How consecutive frames resemble those of the source. The results for parts of a film add up to that for the whole.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Resemblance {
    frames: usize,
    source_frames: usize,
    /// The largest difference of a frame, of 255, and the number of this frame.
    worst: Option<(u8, usize)>,
    dark: Deviation,
    bright: Deviation,
}

/// The differences between some pixels and their source's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Deviation {
    sum: i64,
    count: i64,
}

impl Deviation {
    fn add(&mut self, other: Self) {
        self.sum += other.sum;
        self.count += other.count;
    }

    fn mean(self) -> f64 {
        self.sum as f64 / self.count.max(1) as f64
    }
}

impl Resemblance {
    /// Compares each frame of a rendition with this width and height with the frame of the source at the same position.
    pub(crate) fn measure(seen: &[Miniature], source: &[Miniature], size: (u32, u32)) -> Self {
        let mut all = Self {
            frames: seen.len(),
            source_frames: source.len(),
            ..Self::default()
        };
        for (at, (picture, original)) in seen.iter().zip(source).enumerate() {
            let blurred = blur(picture, size);
            let blurred_original = blur(original, size);
            let own = sync::difference(picture, original);
            // Blurring would hide the small motion between two frames. Noise does not make a frame resemble its neighbor.
            let mut neighbors = source.iter().take(at + 2).skip(at.saturating_sub(1));
            let difference = if neighbors.any(|other| sync::difference(picture, other) < own / 2) {
                own
            } else {
                sync::difference(&blurred, &blurred_original)
            };
            all.worst = all.worst.max(Some((difference, at)));
            all.add_colors(&blurred, &blurred_original);
        }
        all
    }

    fn add_colors(&mut self, picture: &Miniature, original: &Miniature) {
        for (&value, &original) in picture.iter().zip(original) {
            let deviation = Deviation {
                sum: i64::from(value) - i64::from(original),
                count: 1,
            };
            if original <= DARK_MAX {
                self.dark.add(deviation);
            } else if original >= u8::MAX - DARK_MAX {
                self.bright.add(deviation);
            }
        }
    }

    /// Compares the last frame and the one that will be appended next with each other's source.
    pub(super) fn add_joint(
        &mut self,
        seen: &[Miniature; 2],
        source: &[Miniature; 2],
        size: (u32, u32),
    ) {
        let joint = Self::measure(seen, source, size);
        self.add_worst(&joint, self.frames.saturating_sub(1));
    }

    /// Adds the frames that follow.
    pub(super) fn append(&mut self, next: &Self) {
        self.add_worst(next, self.frames);
        self.frames += next.frames;
        self.source_frames += next.source_frames;
        self.dark.add(next.dark);
        self.bright.add(next.bright);
    }

    fn add_worst(&mut self, part: &Self, first_frame: usize) {
        let worst = part.worst;
        let worst = worst.map(|(difference, frame)| (difference, first_frame + frame));
        self.worst = self.worst.max(worst);
    }

    pub(super) fn same_pictures(&self) -> Check {
        let (difference, frame) = self.worst.unwrap_or((u8::MAX, 0));
        let is_similar = difference <= MINIATURE_DIFFERENCE_MAX;
        let is_complete = self.frames == self.source_frames;
        let mut text = format!("frame {frame} differs most, by {difference} of 255");
        if !is_complete {
            text = format!("{} of {} are decoded", self.frames, self.source_frames);
        } else if !is_similar {
            text += &format!(
                ", and {MINIATURE_DIFFERENCE_MAX} are allowed; try more bits or a slower --preset"
            );
        }
        Check::new("pictures", is_complete && is_similar, text)
    }

    pub(super) fn same_colors(&self) -> Check {
        let dark = self.dark.mean();
        let bright = self.bright.mean();
        Check::new(
            "colors",
            dark.abs().max(bright.abs()) <= COLOR_DIFFERENCE_MAX,
            format!("dark ones differ by {dark:.1} of 255 on average, bright ones by {bright:.1}"),
        )
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn same_pictures(seen: &[Miniature], source: &[Miniature], size: (u32, u32)) -> Check {
        Resemblance::measure(seen, source, size).same_pictures()
    }

    fn same_colors(seen: &[Miniature], source: &[Miniature], size: (u32, u32)) -> Check {
        Resemblance::measure(seen, source, size).same_colors()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn two_chunks_and_their_joint_add_up_to_the_whole(
            places in prop::collection::vec((20..23_usize, 20..23_usize), 2..5),
            cut in any::<prop::sample::Index>(),
        ) {
            let dot = |place| std::array::from_fn(|at| if at == place { 80 } else { 0 });
            let frames = places.iter().map(|(seen, source)| (dot(*seen), dot(*source)));
            let (seen, source): (Vec<Miniature>, Vec<Miniature>) = frames.unzip();
            let cut = 1 + cut.index(seen.len() - 1);
            let size = (128, 72);
            let mut sum = Resemblance::measure(&seen[..cut], &source[..cut], size);
            sum.add_joint(&[seen[cut - 1], seen[cut]], &[source[cut - 1], source[cut]], size);
            sum.append(&Resemblance::measure(&seen[cut..], &source[cut..], size));
            prop_assert_eq!(sum, Resemblance::measure(&seen, &source, size));
        }
    }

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
