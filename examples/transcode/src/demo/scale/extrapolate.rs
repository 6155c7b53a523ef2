//! Derives the profile of a long film from those of short ones.
//!
//! Each phase has a fixed cost, such as the starts of ffmpeg, and a cost for each second of film. A line through two lengths
//! separates them. The chunks have their full length in each recording, so their cost is proportional.

use super::profile::{Bytes, ClientWork, Job, Profile};

/// The profiles of three loops of one clip.
pub(super) struct Recordings {
    /// A film of one chunk.
    pub(super) short: Profile,
    /// A film of several chunks.
    pub(super) long: Profile,
    /// A film that was only uploaded and split. It is long enough to show when the chunks are emitted, and how they get
    /// shorter at the end.
    pub(super) only_split: Profile,
}

impl Recordings {
    /// Returns the profile of a film that is at least as long as the longest recording.
    pub(super) fn extrapolate(&self, length_s: f64) -> Profile {
        let by_run =
            |value: &dyn Fn(&Profile) -> f64| line(&self.short, &self.long, length_s, value);
        let by_split =
            |value: &dyn Fn(&Profile) -> f64| line(&self.short, &self.only_split, length_s, value);
        let split_s = by_split(&|film| film.split.cpu_s);
        let first_s = by_split(&Profile::first_chunk_s).min(split_s);
        let last_s = by_split(&Profile::last_chunk_s).clamp(first_s, split_s);
        let track = |(at, job): (usize, &Job)| {
            let same = |film: &Profile| film.tracks.get(at).copied().unwrap_or_default();
            Job {
                ready_s: by_split(&|film| same(film).ready_s),
                cpu_s: by_run(&|film| same(film).cpu_s),
                ..*job
            }
        };
        Profile {
            upload: ClientWork {
                cpu_s: by_split(&|film| film.upload.cpu_s),
                ..self.only_split.upload
            },
            meanwhile: ClientWork {
                cpu_s: by_run(&|film| film.meanwhile.cpu_s),
                ..self.long.meanwhile
            },
            finish: ClientWork {
                cpu_s: by_run(&|film| film.finish.cpu_s),
                ..self.long.finish
            },
            split: Job {
                cpu_s: split_s,
                ..self.only_split.split
            },
            tracks: self
                .only_split
                .tracks
                .iter()
                .enumerate()
                .map(track)
                .collect(),
            chunks: self.chunks(length_s, first_s, last_s),
            join: Job {
                cpu_s: by_run(&|film| film.join.cpu_s),
                ..self.long.join
            },
            nodes_s: 0.0,
            bytes: Bytes {
                source: by_split(&|film| film.bytes.source),
                pieces: by_split(&|film| film.bytes.pieces),
                encoded_chunks: by_run(&|film| film.bytes.encoded_chunks),
                encoded_tracks: by_run(&|film| film.bytes.encoded_tracks),
                result: by_run(&|film| film.bytes.result),
            },
        }
    }

    /// Repeats the first chunk of the longest recording until the film has its length. The split emits the chunks at an
    /// even pace from `first_s` to `last_s`.
    fn chunks(&self, length_s: f64, first_s: f64, last_s: f64) -> Vec<Job> {
        let recorded = &self.only_split.chunks;
        let Some(first) = recorded.first() else {
            return Vec::new();
        };
        let further = ((length_s - self.only_split.length_s()) / first.length_s).round();
        let mut chunks = vec![*first; further as usize];
        chunks.extend(recorded);
        let cpu_per_s = self.long.chunks_s() / self.long.length_s();
        let later_s: f64 = chunks[1..].iter().map(|chunk| chunk.length_s).sum();
        let pace = (last_s - first_s) / later_s.max(f64::MIN_POSITIVE);
        let mut cut_s = -first.length_s;
        for chunk in &mut chunks {
            cut_s += chunk.length_s;
            chunk.ready_s = first_s + pace * cut_s;
            chunk.cpu_s = cpu_per_s * chunk.length_s;
        }
        chunks
    }
}

/// Returns a value at `length_s` on the line through two films. Noise cannot make it fall with the length.
fn line(short: &Profile, long: &Profile, length_s: f64, value: &dyn Fn(&Profile) -> f64) -> f64 {
    let slope = (value(long) - value(short)) / (long.length_s() - short.length_s());
    value(long) + slope.max(0.0) * (length_s - long.length_s()).max(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A film whose split and join cost 1 s and a further 0.125 s for each second. A chunk costs 3 s for each second.
    fn film(lengths_s: &[f64]) -> Profile {
        let mut film = Profile::default();
        for &length_s in lengths_s {
            let ready_s = 1.0 + 0.125 * (film.length_s() + length_s);
            film.chunks.push(Job {
                ready_s,
                cpu_s: 3.0 * length_s,
                priority: 8,
                length_s,
            });
        }
        film.split.cpu_s = film.last_chunk_s();
        film.join.cpu_s = film.last_chunk_s();
        film
    }

    fn recordings() -> Recordings {
        Recordings {
            short: film(&[8.0]),
            long: film(&[8.0; 3]),
            only_split: film(&[8.0, 8.0, 8.0, 4.0, 4.0]),
        }
    }

    #[test]
    fn a_longer_film_has_the_fixed_costs_once_and_the_same_short_chunks_at_its_end() {
        let expected = film(&[8.0, 8.0, 8.0, 8.0, 8.0, 8.0, 8.0, 4.0, 4.0]);
        assert_eq!(recordings().extrapolate(64.0), expected);
    }

    #[test]
    fn a_split_that_emits_at_its_end_also_does_so_for_a_longer_film() {
        let mut recordings = recordings();
        for chunk in &mut recordings.only_split.chunks {
            chunk.ready_s = recordings.only_split.split.cpu_s;
        }
        assert_eq!(recordings.extrapolate(64.0).first_chunk_s(), 9.0);
    }

    #[test]
    fn noise_does_not_make_a_longer_film_cheaper() {
        let mut recordings = recordings();
        recordings.short.join.cpu_s = 0.3;
        recordings.long.join.cpu_s = 0.2;
        assert_eq!(recordings.extrapolate(3600.0).join.cpu_s, 0.2);
    }
}
