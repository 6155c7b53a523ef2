//! Finds the scene cuts of a film in the miniatures of its frames. An encoder needs a key frame there anyway, so a chunk
//! that starts at one costs no bits, and a change of quality is not visible.

use super::sync::{MINIATURE_BYTES, Miniature};

/// The least mean difference, of 255, between the pictures of two scenes.
const DIFFERENCE_MIN: u32 = 16;
/// A change that lasts for at most this number of frames is a flash.
const FLASH_FRAMES: usize = 6;

/// Returns the first frames of all scenes but the first.
pub fn cuts(frames: &[Miniature]) -> Vec<usize> {
    let difference = |a: usize, b: usize| {
        let pixels = frames[a].iter().zip(&frames[b.min(frames.len() - 1)]);
        pixels.map(|(a, b)| u32::from(a.abs_diff(*b))).sum::<u32>() / MINIATURE_BYTES as u32
    };
    let is_cut = |at: &usize| {
        let (at, before) = (*at, at - 1);
        let jump = difference(before, at);
        // Fast motion changes every frame, and after a flash, the picture returns.
        jump >= DIFFERENCE_MIN.max(2 * difference(before.saturating_sub(1), before))
            && 2 * difference(before, at + FLASH_FRAMES) >= jump
            && 2 * difference(before.saturating_sub(FLASH_FRAMES), at) >= jump
    };
    (1..frames.len()).filter(is_cut).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_change_is_a_cut_and_a_flash_is_not() {
        let parts = [(40, 10), (255, 3), (42, 10), (120, 10), (125, 10)];
        let frames = parts.map(|(value, count)| vec![[value; MINIATURE_BYTES]; count]);
        assert_eq!(cuts(&frames.concat()), [23]);
        assert!(cuts(&[]).is_empty());
    }
}
