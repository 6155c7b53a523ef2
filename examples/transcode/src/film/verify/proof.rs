//! Proves that the verdicts of the workers cover a source and its result. This module is pure.
//!
//! The source must consist of the packets that the workers decoded, and each of its frames must have been compared once. The
//! result must consist of the packets that they compared. The key frames at the joints show that a player displays these
//! packets as the workers did.

use super::pictures::Resemblance;
use super::survey::Survey;
use crate::ffmpeg::Failure;
use crate::ffmpeg::packets::display_times;
use crate::ffmpeg::probe::DecodedSound;
use crate::film::appearance::{Appearance, Hdr, Orientation};
use crate::film::sync::{self, Miniature};
use crate::film::verdict::{ChunkVerdict, ComparedRendition};
use std::collections::BTreeSet;

/// The largest difference, of 255, between two miniatures of the same frame. Versions of ffmpeg round differently.
const SAME_FRAME_DIFFERENCE_MAX: u8 = 4;

/// The reason why the verdicts do not show that a result is right.
#[derive(Debug)]
pub(super) enum Gap {
    /// The result may be right.
    Unproven(String),
    /// The result has other packets than those that were checked.
    Changed(String),
    /// A tool has failed.
    Failed(Failure),
}

impl From<Failure> for Gap {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

pub(super) fn unproven(reason: impl Into<String>) -> Gap {
    Gap::Unproven(reason.into())
}

/// Fails unless the workers have decoded all packets of the source, and have compared each of its frames once and in order.
pub(super) fn covers_source(chunks: &[&ChunkVerdict], source: &Survey) -> Result<(), Gap> {
    let stored = &source.stored;
    let mut compared_times = Vec::new();
    let mut decoded_packets = 0;
    let mut confirmed_joints = 0;
    let mut earlier_sets = BTreeSet::new();
    let frames = stored.frames();
    for (number, ChunkVerdict { source: input, .. }) in chunks.iter().enumerate() {
        let first = input.first_packet;
        let found = stored.fingerprint(first, input.packets.count);
        if first > decoded_packets || found.as_ref() != Some(&input.packets) {
            return Err(unproven(format!(
                "chunk {number} was not made from the packets of the source"
            )));
        }
        let packets = &stored.packets[first..][..input.packets.count];
        decoded_packets = decoded_packets.max(first + packets.len());
        let times = display_times(packets).into_iter();
        compared_times.extend(times.skip(input.skipped).take(input.frames));

        if !earlier_sets.is_subset(&input.parameter_sets.at_start) {
            return Err(unproven(format!(
                "chunk {number} may need the parameters of an earlier one"
            )));
        }
        earlier_sets.extend(input.parameter_sets.all.iter().cloned());
        if without_hdr(&input.appearance) != without_hdr(&source.streams.video.appearance) {
            return Err(unproven("the workers saw another header of the source"));
        }
        // An edit list can hide the key frame with which a film starts.
        let key = packets.first().map(|packet| packet.pts);
        if let Some(time) = key.filter(|time| frames.binary_search(time).is_ok()) {
            confirm(source, time, &input.key_frame.0, "source")?;
            confirmed_joints += 1;
        }
    }
    let is_in_order = frames.is_sorted_by(|earlier, later| earlier < later);
    if decoded_packets < stored.packets.len() || compared_times != frames || !is_in_order {
        return Err(unproven(
            "the chunks do not contain each frame of the source once",
        ));
    }
    if confirmed_joints == 0 {
        return Err(unproven("no chunk starts with a visible key frame"));
    }
    Ok(())
}

/// The metadata of HDR does not change a miniature, and the header does not show all of it.
fn without_hdr(appearance: &Appearance) -> Appearance {
    Appearance {
        hdr: Hdr::default(),
        ..appearance.clone()
    }
}

/// Fails unless the key frame with this time looks as it did to a worker.
fn confirm(file: &Survey, time: i64, expected: &Miniature, what: &str) -> Result<(), Gap> {
    let frame = file.key_frames.get(&time);
    if frame.is_some_and(|frame| sync::difference(frame, expected) <= SAME_FRAME_DIFFERENCE_MAX) {
        return Ok(());
    }
    let time_s = file.streams.video.time_base.seconds(time);
    Err(unproven(format!(
        "the frame at {time_s:.3} s of the {what} does not confirm what a worker saw"
    )))
}

/// The chunks of one rendition, and those of the source.
pub(super) struct CheckedRendition<'a> {
    chunks: &'a [&'a ChunkVerdict],
    parts: Vec<&'a ComparedRendition>,
}

impl<'a> CheckedRendition<'a> {
    /// Selects the rendition with this name. An empty name stands for the first one.
    pub(super) fn new(chunks: &'a [&'a ChunkVerdict], name: &str) -> Result<Self, Gap> {
        let is_named = |part: &&ComparedRendition| name.is_empty() || part.name == name;
        let parts = chunks.iter();
        let parts = parts.map(|chunk| chunk.renditions.iter().find(is_named));
        let parts: Option<Vec<_>> = parts.collect();
        let parts = parts.ok_or_else(|| unproven(format!("no worker has checked {name}")))?;
        Ok(Self { chunks, parts })
    }

    pub(super) fn has_dynamic_hdr(&self) -> bool {
        self.parts.iter().any(|part| part.has_dynamic_hdr)
    }

    /// Fails unless a file consists of exactly these packets, and displays all of them as the workers did. `original` is the
    /// appearance of the source.
    pub(super) fn is_content_of(&self, result: &Survey, original: &Appearance) -> Result<(), Gap> {
        let stored = &result.stored;
        let count: usize = self.parts.iter().map(|part| part.packets.count).sum();
        if count != stored.packets.len() {
            let found = stored.packets.len();
            return Err(Gap::Changed(format!(
                "it has {found} pictures, and the workers checked {count}"
            )));
        }
        let mut times = Vec::with_capacity(count);
        let mut joints = Vec::new();
        // Matroska can round the times of two frames to the same one, which is no damage.
        let mut has_same_order = true;
        for (number, part) in self.parts.iter().enumerate() {
            let first = times.len();
            let found = stored.fingerprint(first, part.packets.count);
            let Some(found) = found.filter(|found| found.checksum == part.packets.checksum) else {
                return Err(Gap::Changed(format!(
                    "chunk {number} differs from the one that a worker checked"
                )));
            };
            times.extend(display_times(&stored.packets[first..][..found.count]));
            has_same_order &= found.order == part.packets.order;
            joints.push((found.configuration, times.get(first).copied()));
        }
        let is_in_order = times.is_sorted_by(|earlier, later| earlier < later);
        if !has_same_order || !is_in_order || times != stored.frames() {
            return Err(unproven("the result does not display each packet in turn"));
        }
        for (part, (configuration, time)) in self.parts.iter().zip(joints) {
            let video = &result.streams.video;
            let has_same_configuration = configuration == part.packets.configuration
                || part.mp4_configuration.is_some()
                    && part.mp4_configuration == result.mp4_configuration;
            let has_same_header = has_same_configuration
                && (video.width, video.height) == part.size
                && shows_pictures_unchanged(&video.appearance, original);
            let (Some(time), true) = (time, has_same_header) else {
                return Err(unproven("the result has another header than its chunks"));
            };
            confirm(result, time, &part.edges.first.0, "result")?;
        }
        Ok(())
    }

    /// Returns what a comparison of all frames would find.
    pub(super) fn resemblance(&self) -> Resemblance {
        let mut all = Resemblance::default();
        let mut previous: Option<[Miniature; 2]> = None;
        for (chunk, part) in self.chunks.iter().zip(&self.parts) {
            let originals = &chunk.source.edges;
            if let Some([picture, original]) = previous {
                let pictures = [picture, part.edges.first.0];
                all.add_joint(&pictures, &[original, originals.first.0], part.size);
            }
            all.append(&part.resemblance);
            previous = Some([part.edges.last.0, originals.last.0]);
        }
        all
    }

    /// Returns the frames with which a flash begins.
    pub(super) fn flashes(&self) -> Vec<usize> {
        let mut flashes = Vec::new();
        let mut first_frame = 0;
        let mut is_flashing = false;
        for part in &self.parts {
            let begun = part.flashes.iter();
            let begun = begun.filter(|frame| **frame > 0 || !is_flashing);
            flashes.extend(begun.map(|frame| first_frame + frame));
            first_frame += part.packets.count;
            is_flashing = sync::is_flash(&part.edges.last.0);
        }
        flashes
    }
}

/// Whether the header of a result neither moves its pictures nor gives them other colors than the encoder did.
fn shows_pictures_unchanged(result: &Appearance, original: &Appearance) -> bool {
    result.crop.is_none()
        && result.orientation == Orientation::default()
        && result.fields.is_none()
        && result.range.as_deref() != Some("pc")
        && result.matrix.as_deref() == original.result_matrix()
}

/// Fails if an audio track of a result has other bytes than a worker checked. A track with another number of packets is
/// decoded instead, because containers treat the packets before time 0 differently.
pub(super) fn keeps_sounds(result: &Survey, sounds: &[Option<DecodedSound>]) -> Result<(), Gap> {
    for ((track, sound), number) in result.streams.audio.iter().zip(sounds).zip(1..) {
        let Some((found, sound)) = result.stored.sound_fingerprint(track).zip(sound.as_ref())
        else {
            continue;
        };
        if found.count == sound.packets.count && found.checksum != sound.packets.checksum {
            return Err(Gap::Changed(format!(
                "audio track {number} differs from the one that a worker checked"
            )));
        }
    }
    Ok(())
}
