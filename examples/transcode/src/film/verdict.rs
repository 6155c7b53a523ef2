//! What the workers have measured, and of which packets.
//!
//! A verdict is true for certain bytes, wherever they are. It says nothing about the film until [`super::verify`] has found
//! these bytes at the right place of the source and of the result.

use super::appearance::Appearance;
use super::mp4::Header;
use super::sync::Miniature;
use super::verify::Resemblance;
use crate::ffmpeg::packets::Fingerprint;
use crate::ffmpeg::probe::DecodedSound;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::path::Path;

/// The verdicts of all jobs of a film. Stored results of version 0.1.2 have none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Verdicts {
    /// One for each chunk, in order.
    pub chunks: Vec<Option<ChunkVerdict>>,
    /// The audio tracks of the source that were decoded without an error.
    pub source_sounds: Vec<DecodedSound>,
    /// One for each audio track of the result, in order.
    pub sounds: Vec<Option<DecodedSound>>,
}

/// The comparison of an encoded chunk with its source. Each of its packets was decoded without an error to a
/// frame that `ffmpeg::frame_log` calls plain.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ChunkVerdict {
    pub(super) source: ComparedSource,
    pub(super) renditions: Vec<ComparedRendition>,
}

/// The input of the job of a chunk. Its first packet resets the decoder.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ComparedSource {
    pub(super) packets: Fingerprint,
    /// The place at which the source should have these packets.
    pub(super) first_packet: usize,
    pub(super) parameter_sets: ParameterSets,
    /// The number of packets that are displayed before the first compared frame.
    pub(super) skipped: usize,
    /// The number of compared frames. The packets after them belong to the next chunk.
    pub(super) frames: usize,
    /// How the frames were displayed for the comparison.
    pub(super) appearance: Appearance,
    pub(super) has_dynamic_hdr: bool,
    /// The frame of the first packet.
    pub(super) key_frame: Picture,
    pub(super) edges: Edges,
}

/// The checksums of the parameter sets that the packets of a chunk have, and the header of the film has not.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ParameterSets {
    /// Those in the first packet.
    pub(super) at_start: BTreeSet<String>,
    pub(super) all: BTreeSet<String>,
}

/// One output of the job of a chunk. It has a packet for each compared frame.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ComparedRendition {
    pub(super) name: String,
    pub(super) packets: Fingerprint,
    /// See [`mp4_configuration`].
    pub(super) mp4_configuration: Option<String>,
    /// The width and the height for which the frames were compared.
    pub(super) size: (u32, u32),
    pub(super) has_dynamic_hdr: bool,
    pub(super) resemblance: Resemblance,
    /// The frames with which a flash begins, if no frame precedes the chunk.
    pub(super) flashes: Vec<usize>,
    pub(super) edges: Edges,
}

/// Returns a checksum of the data that configures the decoder of an MP4 file. Unlike that in a [`Fingerprint`], it survives the
/// join of HEVC with each version of ffmpeg.
pub(super) fn mp4_configuration(file: &Path) -> Option<String> {
    let bytes = Header::read(file).ok()?.unmarked_configuration()?;
    Some(STANDARD.encode(Sha256::digest(bytes)))
}

/// The first and the last compared frame. Their neighbors are in other chunks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Edges {
    pub(super) first: Picture,
    pub(super) last: Picture,
}

impl Edges {
    pub(super) fn of(frames: &[Miniature]) -> Option<Self> {
        Some(Self {
            first: Picture(*frames.first()?),
            last: Picture(*frames.last()?),
        })
    }
}

/// A miniature, which JSON holds in Base64.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct Picture(pub(super) Miniature);

impl From<Picture> for String {
    fn from(picture: Picture) -> Self {
        STANDARD.encode(picture.0)
    }
}

impl TryFrom<String> for Picture {
    type Error = &'static str;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        let bytes = STANDARD.decode(text).map_err(|_| "invalid Base64")?;
        let miniature = bytes.try_into().map_err(|_| "a picture of another size")?;
        Ok(Self(miniature))
    }
}
