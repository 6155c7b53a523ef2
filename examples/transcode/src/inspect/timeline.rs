//! Merges the parts of a film into one timeline, which is also the JSON result.

use super::message::{BLOCK_MS, FROZEN_MIN_MS, Header, Part, SILENCE_LUFS, Span, Thumbnail, clock};
use serde::Serialize;
use std::fmt;

/// Blocks that are this much quieter than the average do not count for the loudness of a film (ITU-R BS.1770).
const RELATIVE_GATE_LU: f64 = 10.0;

/// The most spans of one kind that the summary lists.
const LISTED_MAX: usize = 8;

#[derive(Debug, Default, Serialize)]
pub(super) struct Timeline {
    pub(super) complete: bool,
    pub(super) missing: Vec<Missing>,
    pub(super) film: Header,
    pub(super) frames: usize,
    pub(super) cuts_ms: Vec<i64>,
    pub(super) black: Vec<Span>,
    pub(super) frozen: Vec<Span>,
    /// The integrated loudness of the measured ranges, unless they are silent.
    pub(super) loudness_lufs: Option<f64>,
    /// The average bitrate of the picture in the measured ranges.
    pub(super) video_kbps: Option<f64>,
    /// The values of each second. They are absent in missing ranges.
    pub(super) seconds: Vec<Option<Second>>,
    pub(super) calls: Calls,
    #[serde(skip)]
    pub(super) thumbnails: Vec<Thumbnail>,
}

/// Adjacent ranges that are missing for the same reason.
#[derive(Debug, Serialize)]
pub(super) struct Missing {
    #[serde(flatten)]
    pub(super) range: Span,
    pub(super) reason: String,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Second {
    pub(super) loudness_lufs: Option<f64>,
    pub(super) video_kbps: f64,
}

/// The numbers of ranges and of additional calls.
#[derive(Debug, Default, Serialize)]
pub(super) struct Calls {
    pub(super) ranges: u32,
    pub(super) measured: u32,
    pub(super) cached: u32,
    pub(super) hedges: u32,
    pub(super) retries: u32,
}

impl Timeline {
    /// Merges the outcomes of all ranges, which must be in order.
    pub(super) fn merge(
        film: Header,
        outcomes: impl Iterator<Item = Result<Part, Missing>>,
        calls: Calls,
    ) -> Self {
        let mut whole = Self {
            film,
            calls,
            ..Self::default()
        };
        let (mut blocks_lufs, mut bytes, mut known_ms) = (Vec::new(), 0, 0);
        for outcome in outcomes {
            whole.calls.ranges += 1;
            match outcome {
                Ok(part) => {
                    blocks_lufs.extend_from_slice(&part.blocks_lufs);
                    bytes += part.video_bytes.iter().sum::<u64>();
                    known_ms += part.range.length_ms();
                    whole.add(part);
                }
                Err(missing) => whole.add_missing(missing),
            }
        }
        whole.black = Span::union(whole.black);
        whole.frozen = Span::union(whole.frozen);
        whole.frozen.retain(|it| it.length_ms() >= FROZEN_MIN_MS);
        whole.complete = whole.missing.is_empty();
        whole.loudness_lufs = integrated_lufs(blocks_lufs).map(rounded);
        whole.video_kbps = (known_ms > 0).then(|| kbps(bytes, known_ms));
        whole
    }

    fn add(&mut self, part: Part) {
        match part.cached {
            true => self.calls.cached += 1,
            false => self.calls.measured += 1,
        }
        // The overlap of a span must not extend into a missing range.
        let known_from_ms = self.missing.last().map_or(0, |it| it.range.to_ms);
        let clip = |span: Span| Span::new(span.from_ms.max(known_from_ms), span.to_ms);
        self.black.extend(part.black.into_iter().map(clip));
        self.frozen.extend(part.frozen.into_iter().map(clip));
        self.frames += part.frames;
        self.cuts_ms.extend(part.cuts_ms);
        self.thumbnails.extend(part.thumbnails);
        let mut blocks = part.blocks_lufs.chunks((1_000 / BLOCK_MS) as usize);
        self.seconds.extend(part.video_bytes.iter().map(|bytes| {
            Some(Second {
                loudness_lufs: blocks.next().and_then(second_lufs).map(rounded),
                video_kbps: kbps(*bytes, 1_000),
            })
        }));
    }

    fn add_missing(&mut self, missing: Missing) {
        let seconds = missing.range.steps(1_000);
        self.seconds.extend(std::iter::repeat_n(None, seconds));
        match self.missing.last_mut() {
            Some(last)
                if last.range.to_ms == missing.range.from_ms && last.reason == missing.reason =>
            {
                last.range.to_ms = missing.range.to_ms;
            }
            _ => self.missing.push(missing),
        }
    }

    /// Returns the duration, the size and the codec as text.
    pub(super) fn description(&self) -> String {
        let film = &self.film;
        let (duration, frames) = (clock(film.duration_ms), self.frames);
        let (width, height, codec) = (film.width, film.height, &film.codec);
        format!("{duration}, {width}×{height} {codec}, {frames} frames inspected")
    }

    /// Returns the loudness as text.
    pub(super) fn loudness(&self) -> String {
        match self.loudness_lufs {
            Some(lufs) => format!("{lufs:.1} LUFS"),
            None if !self.film.has_sound => "no sound".to_owned(),
            None if self.complete => "silent".to_owned(),
            None => "unknown".to_owned(),
        }
    }

    /// Returns the average bitrate as text.
    pub(super) fn bitrate(&self) -> String {
        self.video_kbps.map_or("unknown".to_owned(), bitrate)
    }
}

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "film      {}", self.description())?;
        writeln!(f, "cuts      {}", self.cuts_ms.len())?;
        writeln!(f, "black     {}", list(&self.black))?;
        writeln!(f, "frozen    {}", list(&self.frozen))?;
        writeln!(f, "loudness  {}", self.loudness())?;
        writeln!(f, "bitrate   {}", self.bitrate())?;
        for Missing { range, reason } in &self.missing {
            writeln!(f, "MISSING   {range}: {reason}")?;
        }
        let calls = &self.calls;
        write!(
            f,
            "ranges    {} of {} measured, {} from caches; {} hedges, {} retries",
            calls.measured, calls.ranges, calls.cached, calls.hedges, calls.retries
        )
    }
}

fn list(spans: &[Span]) -> String {
    let first: Vec<String> = spans.iter().take(LISTED_MAX).map(Span::to_string).collect();
    match spans.len() - first.len() {
        _ if spans.is_empty() => "none".to_owned(),
        0 => first.join(", "),
        more => format!("{}, and {more} more", first.join(", ")),
    }
}

/// Formats a bitrate with its unit.
pub(super) fn bitrate(kbps: f64) -> String {
    match kbps < 1_000.0 {
        true => format!("{kbps:.0} kbit/s"),
        false => format!("{:.1} Mbit/s", kbps / 1_000.0),
    }
}

fn kbps(bytes: u64, ms: i64) -> f64 {
    rounded(bytes as f64 * 8.0 / ms as f64)
}

fn rounded(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

/// Returns the loudness of the mean energy.
fn mean_lufs(blocks: &[f64]) -> Option<f64> {
    let energy: f64 = blocks.iter().map(|lufs| 10_f64.powf(lufs / 10.0)).sum();
    (!blocks.is_empty()).then(|| 10.0 * (energy / blocks.len() as f64).log10())
}

/// Returns the loudness of a second. Its first three blocks start in the previous second.
fn second_lufs(blocks: &[f64]) -> Option<f64> {
    mean_lufs(blocks.get(3..)?)
}

/// Applies both gates of ITU-R BS.1770. The second one depends on the whole film, so the leaves cannot apply it.
fn integrated_lufs(mut blocks: Vec<f64>) -> Option<f64> {
    blocks.retain(|lufs| *lufs > SILENCE_LUFS);
    let gate = mean_lufs(&blocks)? - RELATIVE_GATE_LU;
    blocks.retain(|lufs| *lufs > gate);
    mean_lufs(&blocks)
}
