//! Decides which films get pictures, how large these are, and which moment they show.

use crate::batch::tally::{Row, State};
use std::time::Duration;

/// The number of films with pictures. Small pairs take about 7 kB, so this keeps a report at a size that can be mailed.
const FILMS_MAX: usize = 2000;
/// Up to this number of films, the pictures are large enough to compare details.
const LARGE_MAX: usize = 200;
/// The longer side of a large and of a small picture, in pixels.
const LARGE: u32 = 480;
const SMALL: u32 = 160;
/// After this time, only the films of this command get new pictures, which cost little against their encoding.
pub(super) const TIME_FOR_EARLIER_FILMS: Duration = Duration::from_secs(60);
/// The place of the picture in a film, which is past its titles.
const MOMENT: f64 = 0.3;

/// Returns the numbers of the rows that get pictures: first the films of this command, then those that have grown.
pub(super) fn choose(rows: &[Row]) -> Vec<usize> {
    let rank = |(at, row): (usize, &Row)| {
        let is_earlier = matches!(row.state, State::Unchanged(_));
        Some((is_earlier, row.facts()?.bytes <= row.bytes, at))
    };
    let mut ranks: Vec<_> = rows.iter().enumerate().filter_map(rank).collect();
    ranks.sort_unstable();
    ranks
        .into_iter()
        .take(FILMS_MAX)
        .map(|(.., at)| at)
        .collect()
}

/// Returns the longer side of the pictures in a report with this number of pairs.
pub(super) fn side(films: usize) -> u32 {
    if films <= LARGE_MAX { LARGE } else { SMALL }
}

/// Returns the time of the picture in a film of which only the first `share` of the bytes can be read.
pub(super) fn moment_s(length_s: f64, share: f64) -> f64 {
    // The bit rate varies, so the moment stays well within that part.
    length_s * MOMENT.min(share / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::tally::Facts;

    fn row(state: fn(Facts) -> State, bytes: u64) -> Row {
        let json = format!(
            r#"{{"bytes":{bytes},"length_s":1,"renditions":"","ssim":null,"checks":1,"notes":[]}}"#
        );
        Row {
            state: state(serde_json::from_str(&json).unwrap()),
            ..Row::new("film".into(), 100)
        }
    }

    #[test]
    fn new_and_grown_results_come_first_and_the_number_is_bounded() {
        let mut rows = vec![row(State::Unchanged, 50); FILMS_MAX];
        rows.push(row(State::Unchanged, 150));
        rows.push(row(State::Done, 50));
        rows.push(Row::new("unfinished".into(), 100));
        let chosen = choose(&rows);
        assert_eq!(chosen[..3], [FILMS_MAX + 1, FILMS_MAX, 0]);
        assert_eq!((chosen.len(), side(chosen.len())), (FILMS_MAX, SMALL));
    }

    #[test]
    fn the_moment_is_within_the_part_that_can_be_read() {
        for (share, expected_s) in [(1.0, 300.0), (0.01, 5.0)] {
            assert_eq!(moment_s(1000.0, share), expected_s);
        }
    }
}
