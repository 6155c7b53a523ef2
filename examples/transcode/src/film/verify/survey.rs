//! What the client reads from a file by itself if the workers have decoded it: the header, all packets, and the key frames.

use crate::ffmpeg::probe::{StoredFile, StoredHeader};
use crate::ffmpeg::streams::Streams;
use crate::ffmpeg::{Failure, Tools, tool};
use crate::film::appearance::Appearance;
use crate::film::sync::{self, Miniature};
use crate::film::tracks::Selection;
use crate::film::verdict::mp4_configuration;
use std::collections::BTreeMap;
use std::path::Path;

/// A file of which only the key frames were decoded.
#[derive(Debug)]
pub struct Survey {
    pub(super) stored: StoredFile,
    pub(super) streams: Streams,
    /// It is set for a result in MP4.
    pub(super) mp4_configuration: Option<String>,
    /// The key frames by their display times, as a player shows them.
    pub(super) key_frames: BTreeMap<i64, Miniature>,
}

impl Survey {
    /// Reads a source with the chosen tracks. Returns `None` if only a full decode can describe it.
    pub fn of_source(
        tools: &Tools,
        file: &Path,
        tracks: &Selection,
    ) -> Result<Option<Self>, Failure> {
        Self::read(tools, file, tracks, None)
    }

    /// Like [`Self::of_source`], for a rendition of a source with this appearance.
    pub(super) fn of_result(
        tools: &Tools,
        file: &Path,
        original: &Appearance,
    ) -> Result<Option<Self>, Failure> {
        let appearance = original.of_result();
        let survey = Self::read(tools, file, &Selection::default(), Some(&appearance))?;
        Ok(survey.map(|survey| Self {
            mp4_configuration: mp4_configuration(file),
            ..survey
        }))
    }

    fn read(
        tools: &Tools,
        file: &Path,
        tracks: &Selection,
        appearance: Option<&Appearance>,
    ) -> Result<Option<Self>, Failure> {
        let Some(header) = StoredHeader::read(tools, file)? else {
            return Ok(None);
        };
        let streams = header.streams(tracks)?;
        let appearance = appearance.unwrap_or(&streams.video.appearance);
        let (stored, key_frames) = tool::both(
            || header.with_packets(tools),
            || sync::key_frames(tools, file, &streams, appearance),
        );
        let Some(stored) = stored? else {
            return Ok(None);
        };
        // Without them, the joints cannot be confirmed, but changed packets are still found.
        let key_frames = key_frames?.unwrap_or_default();
        Ok(Some(Self {
            stored,
            streams,
            mp4_configuration: None,
            key_frames,
        }))
    }
}
