//! The JSON messages between the root and the leaves. Times count from the start of the film.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The most ranges of a film. Their calls fit into the 200 streams of one HTTP/2 connection.
const RANGES_MAX: i64 = 192;

/// The longest range, which limits the memory of one measurement.
pub(super) const RANGE_MAX_S: i64 = 600;

/// The longest film. Its ranges stay below [`RANGE_MAX_S`].
pub(super) const DURATION_MAX_MS: i64 = 24 * 3_600_000;

/// The number of thumbnails on the contact sheet.
pub(super) const THUMBNAILS: i64 = 24;

/// The distance between two blocks of loudness (ITU-R BS.1770).
pub(super) const BLOCK_MS: i64 = 100;

/// The loudness that counts as silence (ITU-R BS.1770).
pub(super) const SILENCE_LUFS: f64 = -70.0;

/// The shortest time for which a picture must stay the same to count as frozen.
pub(super) const FROZEN_MIN_MS: i64 = 2_000;

/// A request to a leaf.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) film: String,
    pub(super) query: Query,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Query {
    /// Returns the [`Header`].
    Header,
    /// Returns the [`Parts`] that are in the cache.
    Cached(Plan),
    /// Returns [`Parts`] with the range whose number is the ID of the shard.
    Measure(Plan),
}

/// The version of a film and its division into ranges.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) fingerprint: String,
    pub(super) range_s: i64,
}

/// The properties of a film that are known without decoding it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Header {
    /// The timestamp in the file at which the film starts.
    pub(super) start_us: i64,
    pub(super) duration_ms: i64,
    /// The end of the last frame, if the container states it. Sound and subtitles can last longer.
    pub(super) picture_end_ms: Option<i64>,
    pub(super) codec: String,
    pub(super) width: u32,
    pub(super) height: u32,
    pub(super) has_sound: bool,
    /// A hash of the size, the duration and the first packets. It is the same for all copies of the film.
    pub(super) fingerprint: String,
}

impl Header {
    /// Divides the film into ranges that start at whole seconds. A rest of less than a second belongs to the last one.
    pub(super) fn ranges(&self, range_s: i64) -> Vec<Span> {
        let shortest_s = (self.duration_ms - 1) / (RANGES_MAX * 1_000) + 1;
        let length_ms = range_s.min(RANGE_MAX_S).max(shortest_s) * 1_000;
        let starts = (0..(self.duration_ms - 999).max(1)).step_by(length_ms as usize);
        let range = |from_ms: i64| match from_ms + length_ms {
            to_ms if to_ms + 1_000 <= self.duration_ms => Span::new(from_ms, to_ms),
            _ => Span::new(from_ms, self.duration_ms),
        };
        starts.map(range).collect()
    }

    /// Returns the distance between two thumbnails.
    pub(super) fn thumbnail_step_ms(&self) -> i64 {
        (self.duration_ms - 1) / THUMBNAILS + 1
    }
}

/// An interval of time without its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Span {
    pub(super) from_ms: i64,
    pub(super) to_ms: i64,
}

impl Span {
    pub(super) fn new(from_ms: i64, to_ms: i64) -> Self {
        Self { from_ms, to_ms }
    }

    pub(super) fn length_ms(self) -> i64 {
        self.to_ms - self.from_ms
    }

    pub(super) fn contains(self, at_ms: i64) -> bool {
        (self.from_ms..self.to_ms).contains(&at_ms)
    }

    /// Returns the number of steps that start within it.
    pub(super) fn steps(self, step_ms: i64) -> usize {
        ((self.length_ms() + step_ms - 1) / step_ms) as usize
    }

    /// Joins the spans that overlap. They must be sorted by their start. Spans that only touch stay separate, because two
    /// frozen pictures can follow each other.
    pub(super) fn union(spans: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut joined: Vec<Self> = Vec::new();
        for span in spans {
            match joined.last_mut() {
                Some(last) if span.from_ms < last.to_ms => last.to_ms = last.to_ms.max(span.to_ms),
                _ => joined.push(span),
            }
        }
        joined
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}–{}", clock(self.from_ms), clock(self.to_ms))
    }
}

/// Formats a time as `1:02:03`, `2:03` or `2:03.45`.
pub(super) fn clock(ms: i64) -> String {
    let (hours, minutes, seconds) = (ms / 3_600_000, ms / 60_000 % 60, ms / 1_000 % 60);
    let fraction = format!(".{:03}", ms % 1_000);
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    match hours {
        0 => format!("{minutes}:{seconds:02}{fraction}"),
        _ => format!("{hours}:{minutes:02}:{seconds:02}{fraction}"),
    }
}

/// The response of a leaf, and also the merged response of all leaves.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Parts {
    pub(super) parts: Vec<Part>,
}

/// The measurements of one range.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Part {
    pub(super) range: Span,
    /// Whether the leaf took it from its cache.
    pub(super) cached: bool,
    pub(super) frames: usize,
    /// The first frame of each new scene.
    pub(super) cuts_ms: Vec<i64>,
    /// Black frames. A span that continues one of the previous range starts before this range, so the two overlap.
    pub(super) black: Vec<Span>,
    /// Unchanged pictures, with the same overlap. Spans at the borders may be shorter than [`FROZEN_MIN_MS`].
    pub(super) frozen: Vec<Span>,
    /// For each [`BLOCK_MS`], the loudness of the 400 ms that end with it.
    pub(super) blocks_lufs: Vec<f64>,
    /// For each second, the size of the video packets.
    pub(super) video_bytes: Vec<u64>,
    pub(super) thumbnails: Vec<Thumbnail>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Thumbnail {
    pub(super) at_ms: i64,
    pub(super) jpeg_base64: String,
}
